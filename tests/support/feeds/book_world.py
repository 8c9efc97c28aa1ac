"""Simulated exchange, connection plan, adapters and book engines together, without sockets and in virtual time."""

import json
import random
from collections import Counter, deque
from decimal import Decimal
from types import SimpleNamespace

from ingestors.engine.values import Listing
from ingestors.exchanges.binance.books import BinanceBookProtocol, read_snapshot
from ingestors.exchanges.binance.stand_in.books import depth_answer
from ingestors.exchanges.coinbase.advanced.books import CoinbaseAdvancedBookProtocol
from ingestors.exchanges.coinbase.books import CoinbaseBookProtocol
from ingestors.exchanges.deribit.socket import DeribitBooks
from ingestors.exchanges.hyperliquid.socket import HyperliquidBooks
from ingestors.exchanges.kraken.books import KrakenBookProtocol
from ingestors.feeds.engine.books.engine import BookEngine
from ingestors.feeds.engine.books.schedule import BookAction
from ingestors.feeds.engine.connections.commands import PlanRules
from ingestors.feeds.engine.connections.isolation import FaultIsolatingProtocol
from ingestors.feeds.engine.connections.plan import ConnectionPlan
from ingestors.feeds.engine.values import BadMessage, BookChange, Connected, Disconnected, Stalled
from ingestors.simulation.markets.driven_market import RateControlledMarket
from ingestors.simulation.markets.market import modelled_markets
from ingestors.simulation.serving.socket_hub import SocketHub
from ingestors.simulation.socket_faults import SocketFault, SocketFaultKind, SocketFaultSchedule
from ingestors.simulation.socket_values import CloseSession, Moment, Ping, SessionLimits
from ingestors.simulation.stand_in import stand_ins
from relay.model.books.journal import BookJournal
from relay.model.tickers import parse_ticker
from relay.protocol.v1.book_pb2 import BookUpdate
from tests.support.exchanges.declared import protocol_maker
from tests.support.feeds.in_memory import MemorySockets

START_NS = 1_750_000_000 * 10**9
TURN_NS = 100_000_000
PROTOCOLS = {
    "binance": BinanceBookProtocol,
    "kraken": lambda: KrakenBookProtocol(25),
    "coinbase": CoinbaseBookProtocol,
    "coinbase-advanced": CoinbaseAdvancedBookProtocol,
    "okx": protocol_maker("OKX", "book"),
    "bybit": protocol_maker("BYBIT", "book"),
    "deribit": DeribitBooks,
}
"""Those that send deltas."""
_ALL = PROTOCOLS | {"hyperliquid": HyperliquidBooks}
_QUOTES = {"kraken": "USD", "coinbase": "USD", "coinbase-advanced": "USD", "hyperliquid": "USDC:USDC"}


class _Link:
    """A connection to the simulated exchange's hub."""

    unsent_bytes = 0

    def __init__(self, hub, session):
        self.session = session
        self.inbox = deque()
        self._hub = hub

    def send(self, items):
        self.inbox.extend(items)

    def on_text(self, data, now_ns):
        self._hub.say(self, list(self.session.received(data, Moment(now_ns, now_ns))))

    def on_ping(self, number, now_ns):
        if number:
            self.inbox.appendleft(number)

    def due(self, now_ns):
        while self.inbox:
            item = self.inbox.popleft()
            if isinstance(item, Ping):
                self.session.ponged(item.payload, Moment(now_ns, now_ns))
            else:
                yield None if isinstance(item, CloseSession) else item

    def close(self):
        self._hub.remove(self)


class Kept:
    """One book, with everything that it has published and stored."""

    def __init__(self, ticker, decimals, *, is_fetched, count):
        self.published, self.stored = [], []
        self.journal = BookJournal(ticker, store=self.stored.append, publish=self.published.append)
        self.engine = BookEngine(self.journal, decimals, is_fetched=is_fetched, count=count)

    @property
    def reasons(self):
        return [one.reason for one in map(BookUpdate.FromString, self.published) if one.reason]


class BookWorld:
    """``fetch_turns`` is how long a snapshot takes, and ``fetch_age_ns`` how old it is when it is served."""

    def __init__(
        self, api, bases=("BTC", "ETH"), *, seed=1, limit=1_000, bytes_max=2**25, tickers_max=16, recordings=(), **rules
    ):
        exchange, self._stand_in = stand_ins()[api]
        self.now_ns, self.limit, self.fetch_turns, self.fetch_age_ns = START_NS, limit, 2, 0
        self.faults, self.counts, self.fetches = SocketFaultSchedule(seed=seed), Counter(), []
        markets = {symbol: RateControlledMarket(one, seed=1) for symbol, one in modelled_markets(api, seed=1).items()}
        symbols = [f"{base}/{_QUOTES.get(api, 'USDT')}" for base in bases]
        if recordings:
            self.now_ns = min(one.live_ns for one in recordings) - 20 * TURN_NS
            markets = {one.ticker.symbol: one.with_listing_no_later_than(self.now_ns) for one in recordings}
            symbols = list(markets)
        category = "linear" if ":" in symbols[0] else "spot"
        self._path = {"bybit": f"/bybit-ws/{category}", "okx": "/okx-ws/public"}.get(api, "/stream")
        self.hub = SocketHub(api, self._stand_in.feeds(markets), limits=SessionLimits(), faults=self.faults)
        self.plan = ConnectionPlan(
            lambda: FaultIsolatingProtocol(_ALL[api](), bytes_max=bytes_max),
            rules=PlanRules(tickers_max=tickers_max, **rules),
            jitter=random.Random(seed).randrange,
        )
        self.sockets = MemorySockets(self.plan, self, self._connect, self._on_event)
        self.books = {}
        self.markets = {}
        self._later = []
        for symbol in symbols:
            ticker, own = f"{symbol}.{exchange}", markets[symbol].listing
            name = next(feed.name for feed in self.hub.feeds.values() if feed.source is markets[symbol])
            native = name.partition("/")[2] if api == "bybit" else name
            decimals = own.price_decimals, own.size_decimals
            steps = [Decimal(1).scaleb(-one) for one in decimals]
            listing = Listing(
                parse_ticker(ticker), native, price_increment=steps[0], amount_increment=steps[1], socket_symbol=native
            )
            if recordings:
                # Served earlier, a recorded snapshot would come from the future, and not be stored.
                self._later.append((markets[symbol].book.times_ns[0] - 3 * TURN_NS, listing))
            else:
                self.plan.add(listing, 0)
            count = lambda name: self.counts.update([name])  # noqa: E731
            self.books[ticker] = Kept(ticker, decimals, is_fetched=api == "binance", count=count)
            self.markets[ticker] = markets[symbol]

    def fault(self, kind, **more):
        self.faults.add(SocketFault(SocketFaultKind(kind), **more))

    def run(self, turns):
        for _ in range(turns):
            self.now_ns += TURN_NS
            for due in [one for one in self._later if one[0] <= self.now_ns]:
                self._later.remove(due)
                self.plan.add(due[1], self.now_ns)
            self.hub.turn(self._moment)
            self.sockets.on_timer()
            self.sockets.receive()
            for ticker, kept in self.books.items():
                action = kept.engine.on_timer(self.now_ns) if kept.engine.has_deadline else None
                if action is BookAction.RESUBSCRIBE:
                    self.sockets.resubscribe(ticker)
                elif action is BookAction.FETCH:
                    step = self.markets[ticker].book.fetched(self.now_ns - self.fetch_age_ns, self.limit)
                    self.fetches.append((self.now_ns + self.fetch_turns * TURN_NS, ticker, depth_answer(step)))
            for _, ticker, answer in [one for one in self.fetches if one[0] == self.now_ns]:
                self.books[ticker].engine.on_fetched(read_snapshot(ticker, json.loads(answer), self.now_ns, self.limit))
        return self

    @property
    def is_valid(self):
        return all(kept.journal.levels is not None for kept in self.books.values())

    @property
    def _moment(self):
        return Moment(self.now_ns, self.now_ns)

    def wall_ns(self):
        return self.now_ns

    def _connect(self):
        request = SimpleNamespace(match_info={}, path=self._path, query={})
        link = _Link(self.hub, self._stand_in.session(self.hub.feeds, self.hub.limits, request))
        self.hub.add(link, self._moment)
        return link

    def _on_event(self, event):
        match event:
            case BookChange():
                self.books[event.ticker].engine.on_change(event)
            case Connected(ticker):
                self.books[ticker].engine.on_connected(self.now_ns)
            case Disconnected(ticker) | Stalled(ticker):
                self.books[ticker].engine.on_disconnected("disconnected", self.now_ns)
            case BadMessage(ticker, text):
                self.books[ticker].engine.fail(text, self.now_ns)
