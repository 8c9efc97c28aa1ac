"""The true exchange, the real connection plan and feeds, and the SDK's engines, on a virtual clock."""

import asyncio
from collections import defaultdict
from decimal import Decimal
from functools import partial

import pyarrow as pa

from ingestors.engine.values import Listing
from ingestors.exchanges.binance.books import BinanceBookProtocol, BinanceQuoteProtocol, read_snapshot
from ingestors.exchanges.binance.usdm.socket import UsdmBooks, UsdmQuotes
from ingestors.exchanges.definition import BookSync
from ingestors.feeds.dependencies import FeedDependencies
from ingestors.feeds.engine.connections.commands import PlanRules
from ingestors.feeds.engine.connections.plan import ConnectionPlan
from ingestors.feeds.engine.messages.engine import MessageEngine
from ingestors.feeds.engine.ordering import Rising
from ingestors.feeds.engine.records import FeedRecordEncoder
from ingestors.feeds.kinds.books import BookFeed
from ingestors.feeds.kinds.messages import MessageFeed
from relay.model.books.samples import sample_table
from relay.model.books.stored import missing_of
from relay.model.books.updates import update_pages
from relay.model.evidence import find_consecutive_runs, joined, proved
from relay.model.kinds.registry import BOOK, KINDS, QUOTE
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker
from relay.observability import Counters
from relay.protocol.record_batch import batch_messages
from relay.protocol.stamps import Stamper
from relay.protocol.topics import feed_name, parse_market_topic
from relay.protocol.v1.market_pb2 import Heartbeat
from relay_client import Book, BookSamples, BookUnavailable, BookUpdates, Quote
from relay_client.engine.feeds.book_feed import BookDeliveryOptions
from relay_client.engine.feeds.feed_group import FeedGroup
from relay_client.engine.feeds.rules import FeedRules
from relay_client.stored.stored_records import rows_to_records
from tests.support.exchanges.true_exchange import (
    GRACE_NS,
    SNAPSHOT_LEVELS,
    Judge,
    Pong,
    S,
    TrueExchange,
    books_of_updates,
    sides_of,
)
from tests.support.feeds.books import pager
from tests.support.feeds.in_memory import MemorySockets, NullForwarder, NullSink

START_NS = 1_750_000_000 * S
TURN_NS = S // 10
_PROTOCOLS = {
    ("book", False): BinanceBookProtocol,
    ("quote", False): BinanceQuoteProtocol,
    ("book", True): UsdmBooks,
    ("quote", True): UsdmQuotes,
}


class _Link:
    """A connection to the true exchange, in the form that ``MemorySockets`` takes."""

    def __init__(self, exchange):
        self._link = exchange.connect()
        self.on_text = self._link.on_text
        self.on_ping = self._link.on_ping
        self.close = partial(exchange.links.remove, self._link)

    def due(self, now_ns):
        if self._link.is_cut:
            return [None]
        return [one.payload if isinstance(one, Pong) else one.encode() for one in self._link.due(now_ns)]


class _Subscriber:
    """What a user of one topic takes for the present state."""

    def __init__(self, topic):
        self.topic = parse_market_topic(topic)
        self.group = FeedGroup(FeedRules(), shape=BookDeliveryOptions(0, is_conflating=True))
        self.group.add(self.topic, start_ns=None, now_ns=START_NS)
        self.group.on_subscribed(START_NS, was_interrupted=False)
        self.events = []
        self._value = None

    def shown(self):
        self.group.deliver_books()
        for item in self.group.out:
            if isinstance(item, Book | Quote):
                self._value = item
            else:
                self._value = None if isinstance(item, BookUnavailable) else self._value
                self.events.append(item)
        self.group.out.clear()
        is_up = self.group.states()[self.topic.feed] == "UP"
        return self._value if is_up or isinstance(self._value, Book) else None


class TrueWorld(NullSink, NullForwarder):
    """Follows and records books and quotes. Use it inside a running event loop.

    Attributes:
        offset_ns: of the host's clock from the exchange's.
    """

    def __init__(self, bases=("BTC", "ETH"), *, is_contract=False, offset_ns=0, seed=1, expires_ns=None):
        super().__init__()
        self.now_ns = START_NS
        self.offset_ns = offset_ns
        self.exchange = TrueExchange(START_NS, seed=seed)
        self.judge = Judge(self.exchange)
        self.tickers = [f"{base}/USDT{':USDT' if is_contract else ''}.BINANCE" for base in bases]
        self.listings = {}
        self.feeds = {}
        self._is_contract = is_contract
        self._paused = Range(0, 0)
        self._rows = defaultdict(list)
        self._sockets = {kind: self._open(kind) for kind in ("book", "quote")}
        shared = FeedDependencies(self, Stamper(1), self, "", self.wall_ns, lambda: self.now_ns, Counters())
        for ticker, base in zip(self.tickers, bases, strict=True):
            steps = {"price_increment": Decimal(1), "amount_increment": Decimal(1)}
            listing = Listing(parse_ticker(ticker), f"{base}USDT", expires_ns=expires_ns, **steps)
            self.listings[ticker] = listing
            for kind, sockets in self._sockets.items():
                sockets.plan.add(listing, self.now_ns)
                records = FeedRecordEncoder(ticker, "a", 1, 1, kind)
                again = partial(sockets.resubscribe, ticker)
                if kind == "book":
                    feed = BookFeed(listing, BookSync(self._fetch), records, shared, again)
                else:
                    engine = MessageEngine(Rising, quiet_ns=5 * S)
                    feed = MessageFeed(listing, engine, records, shared, again)
                self.feeds[feed_name(ticker, kind)] = feed
            self.feeds[f"{ticker}|book"].on_subscription(f"{ticker}|depth:100:0".encode(), is_on=True)
        self.subscribers = {
            (way, ticker): _Subscriber(f"{ticker}|{suffix}")
            for ticker in self.tickers
            for way, suffix in (("book", "book"), ("depth", "depth:100:0"), ("quote", "quote"))
        }

    def pause(self, seconds):
        """The ingestor does not run for a time."""
        start_ns = self._paused.start_ns if self.now_ns < self._paused.end_ns else self.now_ns
        self._paused = Range(start_ns, self.now_ns + seconds * S)

    def set_clock(self, seconds):
        self.offset_ns = seconds * S

    def shown(self, way, ticker):
        return self.subscribers[way, ticker].shown()

    async def run(self, seconds, *, is_judged=True):
        """Let time pass, and judge what each subscriber holds twice a second."""
        for _ in range(round(seconds * S / TURN_NS)):
            self.now_ns += TURN_NS
            self.exchange.step(self.now_ns)
            if self.now_ns >= self._paused.end_ns:
                await self._turn_ingestor()
            for (way, ticker), subscriber in self.subscribers.items():
                subscriber.group.on_timer(self.now_ns)
                if self.now_ns % (S // 2) == 0:
                    shown = sides_of(subscriber.shown())
                    if is_judged:
                        self._judge_live(way, ticker, shown)

    def judge_stored(self, start_ns, end_ns):
        """Judge each second as a sample, in the updates and in the quotes."""
        span = Range(start_ns, end_ns)
        times = range(start_ns, end_ns, S)
        for ticker in self.tickers:
            read = self.reader(ticker)
            samples = BookSamples(ticker, span, (), False, sample_table(read, ticker, times, SNAPSHOT_LEVELS))
            rows = pa.concat_tables([updates for updates, _, _ in update_pages(read, span)])
            missing = [(one.start_ns, one.end_ns) for one in missing_of(read, span)]
            rebuilt = books_of_updates(BookUpdates(ticker, span, (), False, rows), missing, times)
            for time_ns, sample, sides in zip(times, samples, rebuilt, strict=True):
                self.judge.stored("sampled", ticker, sides_of(sample), time_ns)
                self.judge.stored("updates", ticker, sides, time_ns)
            self._judge_quotes(ticker, times)

    def reader(self, ticker, page_rows=200):
        return pager(self.table(BOOK, ticker), page_rows)

    def table(self, kind, ticker):
        messages = self._rows[kind.name, ticker]
        return kind.storage.series_table(messages, [0] * len(messages), [0] * len(messages))

    @property
    def pings(self):
        return {(kind, number): times for kind, one in self._sockets.items() for number, times in one.pings.items()}

    def publish(self, topic, body):
        """The fast path."""
        message = (
            Heartbeat if b"|state:" in topic else (QUOTE if body[0] == QUOTE.type_id else BOOK).message
        ).FromString
        for subscriber in self.subscribers.values():
            if handler := subscriber.group.handlers.get(topic):
                handler(message(body[1:]), self.now_ns)

    def append(self, entry, **_):
        """The event log. Only batches hold rows."""
        for message in batch_messages(entry.value) if entry.value[0] == 4 else ():
            kind = next(kind for kind in KINDS.values() if isinstance(message, kind.message))
            self._rows[kind.name, message.ticker].append(message)
        return True

    def _judge_live(self, way, ticker, shown):
        """A subscriber needs three seconds to notice a pause, and meanwhile holds what was right when it began."""
        paused = self._paused
        is_unnoticed = paused.start_ns <= self.now_ns < min(paused.end_ns, paused.start_ns + GRACE_NS)
        judged_ns = paused.start_ns if is_unnoticed else self.now_ns
        self.judge.live(way, ticker, shown, judged_ns, may_miss_deltas=way != "quote", until_ns=self.now_ns)

    def _judge_quotes(self, ticker, times):
        """Spot quotes have the host's time of receipt."""
        rows = self.table(QUOTE, ticker).sort_by([("time_ns", "ascending"), ("number", "ascending")])
        quotes = list(rows_to_records(QUOTE, rows))
        known = proved(joined(find_consecutive_runs(rows, "number")), [])
        stamps = rows["time_ns"].to_numpy()
        for time_ns in times:
            at_ns = time_ns if self._is_contract else time_ns + self.offset_ns
            is_known = any(one.start_ns <= at_ns < one.end_ns for one in known)
            shown = sides_of(quotes[stamps.searchsorted(at_ns, "right") - 1]) if is_known else None
            self.judge.stored("quotes", ticker, shown, time_ns, within_ns=0 if self._is_contract else GRACE_NS)

    def wall_ns(self):
        # No message is received in the very millisecond of its timestamp.
        return self.now_ns + self.offset_ns + 1_000

    async def _fetch(self, listing):
        answer = self.exchange.markets[listing.native_symbol].snapshot(is_dated=self._is_contract)
        return read_snapshot(str(listing.ticker), answer, self.wall_ns(), SNAPSHOT_LEVELS)

    async def _turn_ingestor(self):
        """Requests and timers come before the sockets, which is the worst order after a pause."""
        for subscriber in self.subscribers.values():
            for topic in subscriber.group.snapshot_requests(self.now_ns)[0]:
                self.feeds[subscriber.topic.feed].on_subscription(topic, is_on=True)
        for name, feed in self.feeds.items():
            ticker, kind = name.split("|")
            feed.on_timer(self.now_ns)
            if self.now_ns % S == 0:
                feed.on_alive(self._sockets[kind].plan.alive_ns(ticker))
                feed.heartbeat()
        await asyncio.sleep(0)
        for sockets in self._sockets.values():
            sockets.receive()
        for sockets in self._sockets.values():
            sockets.on_timer()

    def _open(self, kind):
        def deliver(event):
            self.feeds[feed_name(event.ticker, kind)].on_event(event)

        protocol = _PROTOCOLS[kind, self._is_contract]
        plan = ConnectionPlan(protocol, rules=PlanRules(tracks_freshness=True), jitter=lambda _: 0)
        return MemorySockets(plan, self, partial(_Link, self.exchange), deliver)
