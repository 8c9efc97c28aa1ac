"""One feed behind its real connections and protocol, on a clock that a test moves, with its outputs in lists."""

from dataclasses import replace
from decimal import Decimal
from types import SimpleNamespace

from ingestors.engine.values import Listing, ListingStatus
from ingestors.exchanges.definition import AdapterContext, BookSync, ConsecutiveIds, LocalNumbers
from ingestors.exchanges.registry import definition_of
from ingestors.feeds.connections import LiveConnections
from ingestors.feeds.dependencies import FeedDependencies
from ingestors.feeds.engine.commands import GapFillRules
from ingestors.feeds.engine.connections.commands import PlanRules
from ingestors.feeds.engine.positions import Positioned
from ingestors.feeds.engine.values import Subscribed
from ingestors.feeds.kinds.books import BookFeed
from ingestors.feeds.kinds.builder import FeedBuilder
from ingestors.feeds.lanes import ExchangeLanes
from ingestors.feeds.live_market import LiveMarket
from ingestors.feeds.scheduler import FeedScheduler
from ingestors.settings import IngestorSettings
from relay.model.kinds.registry import KINDS
from relay.model.tickers import parse_ticker
from relay.observability import Counters
from relay.protocol.stamps import Stamper
from relay.protocol.v1 import market_pb2, work_pb2
from relay.transport.broadcast import record_of
from spark_jobs.runtime.records import RawRecord
from spark_jobs.ticks.checks import messages_of
from tests.support.accelerator import accelerator
from tests.support.feeds.in_memory import NullForwarder, NullSink
from tests.support.feeds.lane_frames import SYMBOL

EPOCH = 2**63 + 5
START_NS = 1_709_251_100 * 10**9


class _Confirming:
    """A protocol for which every exchange's acknowledgement is the same."""

    def __init__(self, protocol, ticker):
        self._protocol = protocol
        self._ticker = ticker

    def __getattr__(self, name):
        return getattr(self._protocol, name)

    def on_message(self, data, received_ns):
        return [Subscribed(self._ticker)] if data == b"ack" else self._protocol.on_message(data, received_ns)


class _Connections(LiveConnections):
    """Its sockets are the test's."""

    async def _run_timer(self):
        pass

    async def _open(self, command):
        self.number = command.connection
        self.socket_opened(self.number, self)
        self._on_messages(self.number, [b"ack"], self._clock.wall_ns())

    def send_text(self, data):
        if b"unsub" not in data.lower() and b"sub" in data.lower():
            self.owes_ack = True

    def send_ping(self, number):
        self.ping = number

    def close(self):
        pass


class Ingestor(NullSink, NullForwarder):
    """It is its feed's fast path and log, too."""

    def __init__(
        self,
        ticker,
        kind,
        *,
        is_native,
        is_batched=True,
        is_in_use=True,
        own=None,
        unit=None,
        exchange=None,
        definition=None,
        symbol=SYMBOL,
        start_ns=START_NS,
    ):
        super().__init__()
        accelerator()
        self.published = []
        self.records = []
        self.counters = Counters()
        self.now_ns = 0
        self.start_ns = start_ns
        self.lease_end_ns = 2**62
        self.ticker = ticker
        listing = Listing(
            ticker=parse_ticker(ticker),
            native_symbol=symbol,
            socket_symbol=symbol,
            status=ListingStatus.ACTIVE,
            price_increment=Decimal("0.01"),
            amount_increment=Decimal("0.00001"),
        )
        listing = listing if unit is None else replace(listing, unit=unit)
        name = listing.ticker.exchange
        side = self.side = self._side(definition or definition_of(name), listing.ticker, kind, own or {})
        # The name by which `lane_frames` knows its messages.
        self.dialect = side.dialect if isinstance(side.dialect, str) else side.feed.replace("json", name.lower())
        lanes = ExchangeLanes(side.dialect, side.symbol_of, epoch=EPOCH, sink=self, counters=self.counters)
        self.connections = _Connections(
            "TEST",
            lambda: _Confirming(side.make_protocol(), ticker),
            base_url="ws://127.0.0.1",
            clock=self,
            counters=self.counters,
            jitter=lambda _: 0,
            rules=PlanRules(
                tracks_freshness=KINDS[kind].has_state,
                has_positions=side.ordering is Positioned,
                has_books=kind == "book",
            ),
            lanes=lanes if is_native else None,
        )
        self.connections.ping = self.connections.owes_ack = None
        clocks = self.wall_ns, self.monotonic_ns
        shared = FeedDependencies(self, Stamper(EPOCH), self, "", *clocks, self.counters, is_batched=is_batched)
        rules = GapFillRules(fill_trades_max=0)
        market = LiveMarket(self.connections, self._ordering(side.ordering, exchange), None)
        request = work_pb2.DataRequest(ticker=ticker, attempt=1, realtime={"kind": kind})
        self.feed = FeedBuilder(shared, "test", rules).build(listing, market, request, lambda: self.lease_end_ns)
        self.feed.has_live_readers = is_in_use
        self.agenda = FeedScheduler()
        self.agenda.add(ticker, self.feed)
        self.connections.add(listing, self.feed.on_event, sequence=self.feed.newest_sequence)

    def _side(self, definition, ticker, kind, own):
        name = str(ticker).rpartition(".")[2]
        config = IngestorSettings(exchange={name.lower(): own}).config_of(name)
        open_side = definition.of_segment(definition.segment_of(ticker)).live[kind]
        return open_side(AdapterContext(config, self, lambda _: 0, self.counters), SimpleNamespace())

    def _ordering(self, ordering, exchange):
        if isinstance(ordering, ConsecutiveIds):
            return ConsecutiveIds(None)
        if isinstance(ordering, LocalNumbers):
            return LocalNumbers(exchange.recent)
        is_fetched = isinstance(ordering, BookSync) and ordering.fetch
        return BookSync(exchange.snapshot, evidence=ordering.evidence) if is_fetched else ordering

    @property
    def logged(self):
        found = [one for key, value in self.records for one in messages_of(RawRecord("", 0, 0, key, value))]
        for one in found:
            if isinstance(one, market_pb2.Heartbeat) and not one.feed:
                # A lane of trades measures the clocks' offset at the heartbeat, and Python at each trade.
                one.ClearField("exchange_time_reached")
                one.ClearField("quiet_until")
        # Late states have a batch of their own, so their place among the other rows follows the batches' sizes.
        return sorted(found, key=lambda one: bool(getattr(one, "late_batch", b"")))

    def wall_ns(self):
        return self.start_ns + self.now_ns

    def monotonic_ns(self):
        return self.now_ns

    def publish(self, topic, body):
        if not topic.endswith(b"|heartbeat"):
            self.published.append(record_of(topic, body))

    def publish_records(self, records):
        self.published += records

    def append(self, entry, is_kept=False):
        self.records.append((entry.key, entry.value))
        self.feed.on_acknowledged(entry)
        return True

    def receive(self, *messages):
        self.connections._on_messages(self.connections.number, list(messages), self.wall_ns() - 5)

    def turn(self, *, answers=True):
        """Do what the service and the connections do every few milliseconds."""
        connections = self.connections
        if answers and connections.ping is not None:
            connections._on_pong(connections.ping, connections.number, [], self.wall_ns())
            connections.ping = None
        if connections.owes_ack:
            connections.owes_ack = False
            self.receive(b"ack")
        connections._execute(connections._plan.on_timer(self.now_ns))
        if isinstance(self.feed, BookFeed):
            # The service does this less often, so it notices a little later that a lane's book needs a snapshot.
            self.flush()
        due = self.agenda.due()
        assert bool(due) == (self.feed.idle_while != self.feed.freshness.stale_reason)
        for feed in due:
            feed.on_timer(self.now_ns)

    def flush(self):
        """Flush by the agenda, and check that it has overlooked nothing."""
        self.agenda.due()
        self.agenda.flush()
        self.agenda.flush_deferred()
        if not self.feed.has_live_readers:
            # The check would drain a steady lane.
            return
        logged = len(self.records)
        self.feed.flush()
        assert len(self.records) == logged

    def heartbeat(self):
        self.feed.on_alive(self.connections._plan.alive_ns(self.ticker))
        self.feed.heartbeat()
