"""Exchanges that remember everything they did."""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from ingestors.engine.outcomes import CallOutcome, ExchangeError, OutcomeKind
from ingestors.engine.values import ListingStatus
from ingestors.exchanges.binance.books import read_snapshot
from ingestors.exchanges.trade_paging import IdPage, page_by_id
from ingestors.feeds.engine.values import LiveLimits, LiveTrade
from relay.errors import PeerError
from relay.protocol.codes import ErrorCode
from relay.protocol.v1.book_pb2 import Quote
from tests.simulation.scheduler import MINUTE, MS, SECOND, Pipe
from tests.simulation.wires import PRICE, BinanceWire, BybitWire, symbol_of
from tests.support.feeds.live import listing

LIMITS = LiveLimits(
    tickers_max=2,
    messages_per_second_max=5,
    connects_max=60,
    connects_window_ns=MINUTE,
    silence_ns=20 * SECOND,
    lifetime_ns=8 * MINUTE,
)
_PAGE = 50


class Trade(NamedTuple):
    """``serial`` is unique in a market, and travels as the amount."""

    trade_id: int
    time_ns: int
    serial: int


class Book(NamedTuple):
    """Levels are (price, amount), best first."""

    sequence: int
    time_ns: int
    bids: tuple
    asks: tuple

    @property
    def best(self):
        return (*self.bids[0], *self.asks[0])

    @property
    def top(self):
        return self._replace(bids=self.bids[:1], asks=self.asks[:1])


@dataclass
class MuteBook:
    """What a mute subscription to a book has left out, and whether the ingestor has ended that by itself."""

    first_ns: int = 0
    sequences: set = field(default_factory=set)
    is_noticed: bool = False


class Market:
    """All trades and books that there ever were.

    Attributes:
        served: the trades of the present listing.
        delivered: the serials that an ingestor has read from a socket.
        subscribed_ns: when its trades were last subscribed.
        revealed_ns: for each trade that was not sent, when a later one showed that.
    """

    def __init__(self, ticker, pause, first_id, now):
        self.ticker = ticker
        self.pause = pause
        self.next_id = first_id
        self.is_listed = True
        self.listed_ns = now
        self.trades = []
        self.served = []
        self.delivered = set()
        self.subscribed_ns = 0
        self.unrevealed_trades = set()
        self.revealed_ns = {}
        self.mute_books = []
        self.lost_sequences = set()
        self.unrevealed_sequences = set()
        self.books = [Book(1, now, ((99, 1), (98, 1)), ((101, 1), (102, 1)))]


class Exchange:
    """One exchange.

    Args:
        has_ids: its trade ids count up, and books and quotes begin by REST. Otherwise ids are opaque, and the present
            state comes on the stream.

    Attributes:
        refusal: the answer to every handshake; None accepts it.
        handshake: how long that answer takes.
    """

    def __init__(self, name, scheduler, random, *, has_ids, on_read, has_quote_times=True):
        self.on_read = on_read
        self.has_quote_times = has_quote_times
        self.name = name
        self.has_ids = has_ids
        self.wire = BinanceWire(has_quote_times=has_quote_times) if has_ids else BybitWire()
        self.markets = {}
        self.sockets = []
        self.refusal = None
        self.handshake = 50 * MS
        self.rest_latency = 50 * MS
        self.is_rest_down = False
        self.is_rest_refusing = False
        self.scheduler = scheduler
        self._random = random

    def list_market(self, base, pause, quote="USDT"):
        ticker = f"{base}/{quote}.{self.name}"
        market = self.markets[ticker] = Market(ticker, pause, 1_000_000, self.scheduler.now)
        self._plan(market, self._trade)
        self._plan(market, self._change_book)
        return market

    def delist(self, market):
        market.is_listed = False

    def relist(self, market):
        """The ids start again, and the old trades are not served any more."""
        market.is_listed = True
        market.next_id = 1
        market.served = []

    def liquidate(self, market):
        """Storms have no liquidations. Only a test that records them makes some."""
        self._broadcast("liquidation", market.ticker, "liquidation", self.scheduler.now)

    def _plan(self, market, act):
        def step():
            if market.is_listed:
                act(market)
            self._plan(market, act)

        self.scheduler.after(MS + round(self._random.expovariate(1) * market.pause / MS) * MS, step)

    def _trade(self, market):
        for _ in range(self._random.choice((1, 1, 1, 3))):
            trade = Trade(market.next_id, self.scheduler.now, len(market.trades) + 1)
            market.next_id += 1
            market.trades.append(trade)
            market.served.append(trade)
            self._broadcast("tick", market.ticker, "trade", tuple(trade))

    def _change_book(self, market):
        before = market.books[-1]
        amount = before.sequence + 1
        if self._random.random() < 0.5:
            book = before._replace(bids=((99, amount), before.bids[1]))
        else:
            book = before._replace(asks=((101, amount), before.asks[1]))
        book = book._replace(sequence=amount, time_ns=self.scheduler.now)
        market.books.append(book)
        bids = book.bids[:1] if book.bids != before.bids else ()
        asks = book.asks[:1] if book.asks != before.asks else ()
        self._broadcast("book", market.ticker, "delta", (book.sequence, book.time_ns, bids, asks))
        self._broadcast("quote", market.ticker, "quote", book.top)

    def _broadcast(self, kind, ticker, what, content):
        for socket in self.sockets:
            if socket.kind == kind and ticker in socket.tickers:
                socket.push(what, ticker, content)
            elif socket.kind == kind and (mute := socket.mute_books.get(ticker)) is not None:
                mute.first_ns = mute.first_ns or self.scheduler.now
                mute.sequences.add(content[0])

    async def open(self, socket, kind):
        """Answer a handshake."""
        await asyncio.sleep(self.handshake / SECOND)
        if self.refusal is None and not socket.process.is_dead:
            socket.attach(self, kind)
            return None
        return self.refusal or CallOutcome(OutcomeKind.TRANSIENT, "killed")

    async def _rest(self, ticker):
        await asyncio.sleep(self.rest_latency / SECOND)
        if self.is_rest_down:
            raise ExchangeError(CallOutcome(OutcomeKind.TRANSIENT, "HTTP 502"))
        if self.is_rest_refusing or not self.markets[ticker].is_listed:
            raise ExchangeError(CallOutcome(OutcomeKind.BAD_SYMBOL, "invalid symbol"))
        return self.markets[ticker]

    async def find(self, ticker):
        if ticker not in self.markets:
            raise PeerError(f"{ticker} is not listed", code=ErrorCode.UNKNOWN_SYMBOL)
        found = listing(ticker, symbol_of(ticker), price_increment="1", amount_increment="1")
        found = replace(found, socket_symbol=found.native_symbol)
        return found if self.markets[ticker].is_listed else replace(found, status=ListingStatus.DELISTED)

    async def fill(self, wanted, *, first, last, after_time_ns):
        async def fetch(from_id):
            served = (await self._rest(str(wanted.ticker))).served
            start = bisect_left(served, (from_id,))
            return IdPage(self._read(served[start : start + _PAGE]), is_end=start + _PAGE > len(served))

        async for page in page_by_id(fetch, first=first, last=last):
            yield page

    async def newest(self, wanted):
        served = (await self._rest(str(wanted.ticker))).served
        return served[-1].trade_id if served else None

    async def first_at(self, wanted, time_ns):
        served = (await self._rest(str(wanted.ticker))).served
        at = bisect_left(served, time_ns, key=lambda trade: trade.time_ns)
        return served[at][:2] if at < len(served) else None

    async def recent(self, wanted):
        return self._read((await self._rest(str(wanted.ticker))).served[-_PAGE:])

    async def snapshot(self, wanted):
        ticker = str(wanted.ticker)
        book = (await self._rest(ticker)).books[-1]
        return _snapshot(ticker, book)

    async def best_prices(self, wanted):
        """As at Binance's contracts, these quotes have the time of the last change, and no sequence."""
        await asyncio.sleep(self.rest_latency / SECOND)
        if self.is_rest_down or self.is_rest_refusing:
            raise ExchangeError(CallOutcome(OutcomeKind.TRANSIENT, "HTTP 502"))
        markets = [self.markets[str(one.ticker)] for one in wanted]
        now_ns = _wall_ns()
        times = {} if self.has_quote_times else {"time_ns": now_ns}
        return [_quote(one.ticker, one.books[-1]._replace(**times), now_ns) for one in markets]

    def _read(self, trades):
        return [_live_trade(trade, _wall_ns(), has_ids=self.has_ids) for trade in trades]


class Socket:
    """Stands for ``LiveSocket``, with the exchange's end of the connection.

    Attributes:
        skipped: how many of the next messages are lost.
    """

    def __init__(self, number, owner, **_):
        self.process = asyncio.get_running_loop()
        self.kind = ""
        self.tickers = []
        self.skipped = 0
        self.mute_books = {}
        self.down = Pipe(self.process.scheduler, 20 * MS)
        self._up = Pipe(self.process.scheduler, 20 * MS)
        self.number = number
        self._owner = owner
        self._exchange = None
        self._is_closed = False
        self._lost = {}

    def attach(self, exchange, kind):
        self._exchange = exchange
        self.kind = kind
        exchange.sockets.append(self)
        self._owner.socket_opened(self.number, self)

    def push(self, *message):
        if self.skipped and message[0] in ("trade", "delta"):
            self.skipped -= 1
            if message[0] == "trade":
                self._exchange.markets[message[1]].unrevealed_trades.add(message[2])
                self._lost.setdefault(message[1], set()).add(message[2])
            if message[0] == "delta":
                market = self._exchange.markets[message[1]]
                market.lost_sequences.add(message[2][0])
                market.unrevealed_sequences.add(message[2][0])
                self._lost.setdefault(market.ticker, set()).add(message[2][0])
            return
        self.down.send(self.process.call_soon, self._receive, *message)

    def mute(self, ticker):
        """The subscription sends nothing more."""
        self.tickers.remove(ticker)
        if self.kind == "book":
            self.mute_books[ticker] = MuteBook()
            self._exchange.markets[ticker].mute_books.append(self.mute_books[ticker])

    def drop(self):
        """The exchange ends the connection."""
        self._detach()
        self.down.send(self.process.call_soon, self._call_owner, "socket_ended", "closed by the exchange")

    def ping(self):
        """The exchange sends a frame without a timestamp."""
        self.down.send(self.process.call_soon, lambda: self._call_owner("socket_alive", _wall_ns()))

    def send_text(self, data):
        self._up.send(self._on_request, self._exchange.wire.request(data))

    def send_ping(self, number):
        self._up.send(self.down.send, self.process.call_soon, self._on_pong, number)

    def set_reading(self, is_on):
        pass

    def close(self):
        self._is_closed = True
        self._detach()

    async def closed(self):
        pass

    def _detach(self):
        if self._exchange is not None and self in self._exchange.sockets:
            self._exchange.sockets.remove(self)

    def _on_request(self, request):
        """One unknown market fails a whole subscription."""
        by_symbol = {symbol_of(ticker): one for ticker, one in self._exchange.markets.items()}
        is_on = request.action == "subscribe"
        unknown = [symbol for symbol in request.symbols if is_on and not by_symbol[symbol].is_listed]
        self.down.send(self.process.call_soon, self._read, self._exchange.wire.answer(request, unknown))
        for market in map(by_symbol.get, unknown or request.symbols):
            ticker = market.ticker
            if ticker in self.tickers:
                self.tickers.remove(ticker)
            if is_on and (mute := self.mute_books.pop(ticker, None)) is not None:
                mute.is_noticed = True
            # The deltas of a new subscription follow a new snapshot, and so reveal no earlier loss.
            self._lost.pop(ticker, None)
            if is_on and not unknown:
                self._subscribe(market)

    def _subscribe(self, market):
        self.tickers.append(market.ticker)
        book = market.books[-1]._replace(time_ns=self.process.scheduler.now)
        if self.kind == "book" and not self._exchange.has_ids:
            self.push("snapshot", market.ticker, tuple(book))
        elif self.kind == "quote" and not self._exchange.has_ids:
            self.push("quote", market.ticker, book.top)
        elif self.kind == "tick":
            market.subscribed_ns = self.process.scheduler.now

    def _receive(self, what, ticker, content):
        if what == "delta" and not self._is_closed:
            revealed = {one for one in self._lost.get(ticker, ()) if one < content[0]}
            self._exchange.markets[ticker].unrevealed_sequences -= revealed
        if what == "trade" and not self._is_closed:
            revealed = {one for one in self._lost.get(ticker, ()) if one < content}
            market = self._exchange.markets[ticker]
            market.revealed_ns |= dict.fromkeys(revealed & market.unrevealed_trades, self.process.scheduler.now)
            market.unrevealed_trades -= revealed
            if not self.process.is_dead:
                market.delivered.add(Trade(*content).serial)
        self._read(self._exchange.wire.message(what, ticker, content))
        if what not in ("snapshot", "liquidation") and not (self._is_closed or self.process.is_dead):
            self._exchange.on_read(self, ticker, content)

    def _read(self, data):
        self._call_owner("socket_messages", [data], _wall_ns())

    def _on_pong(self, number):
        self._call_owner("socket_pong", number, _wall_ns())

    def _call_owner(self, method, *arguments):
        if not self._is_closed:
            getattr(self._owner, method)(self.number, *arguments)


def _wall_ns():
    return asyncio.get_running_loop().host.time_ns()


def _quote(ticker, book, received_ns):
    prices = dict(zip(("bid_price", "bid_amount", "ask_price", "ask_amount"), book.best, strict=True))
    return Quote(ticker=ticker, timestamp=book.time_ns, received_at=received_ns, **prices)


def _live_trade(trade, received_ns, *, has_ids):
    fields = trade.time_ns, PRICE, trade.serial, 0, 0, True, received_ns
    if has_ids:
        return LiveTrade(trade.trade_id, *fields)
    return LiveTrade(trade.time_ns // 1_000, *fields, trade.time_ns // MS, str(trade.serial), str(trade.serial), False)


def _snapshot(ticker, book):
    bids, asks = ([list(map(str, level)) for level in side] for side in (book.bids, book.asks))
    return read_snapshot(ticker, {"lastUpdateId": book.sequence, "bids": bids, "asks": asks}, _wall_ns(), 1_000)
