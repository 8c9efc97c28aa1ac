"""An ingestor's live service for one exchange, without sockets or a log, on a clock that its caller moves."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import replace
from decimal import Decimal
from functools import partial
from typing import Any, cast

import msgspec

from benchmarks.feeds.book_exchange import Levels
from benchmarks.feeds.declared_mix import DeclaredMix
from benchmarks.feeds.real_mix import FIRST_NUMBER, STREAMS
from ingestors.clock import Clock
from ingestors.engine.values import Listing, ListingStatus
from ingestors.exchanges.definition import AdapterContext, BookSync, ConsecutiveIds, LocalNumbers, Ordering
from ingestors.exchanges.registry import definition_of, segment_name
from ingestors.feeds.connections import LiveConnections
from ingestors.feeds.dependencies import FeedDependencies
from ingestors.feeds.engine.commands import GapFillRules
from ingestors.feeds.engine.connections.commands import OpenSocket, PlanRules
from ingestors.feeds.engine.connections.isolation import FaultIsolatingProtocol
from ingestors.feeds.engine.values import BookChange, LiveTrade
from ingestors.feeds.lanes import ExchangeLanes
from ingestors.feeds.live_market import LiveMarket
from ingestors.feeds.live_socket import SocketBounds
from ingestors.feeds.service import LiveService
from ingestors.settings import IngestorSettings
from relay.model.kinds.registry import KINDS
from relay.model.periods import SECOND_NS
from relay.model.tickers import parse_ticker
from relay.observability import Counters
from relay.protocol.stamps import Stamper
from relay.protocol.topics import feed_name
from relay.protocol.v1.work_pb2 import DataRequest
from tests.support.feeds.in_memory import NullForwarder, NullSink

__all__ = ["MemoryIngestor", "MemorySocket", "MovedLoop"]

_START_NS = 1_750_000_000 * SECOND_NS
_FETCHED_LEVELS = 1_000


class MovedLoop(asyncio.SelectorEventLoop):
    """Its time passes only when ``now_ns`` is raised, so a slow ingestor is never late."""

    now_ns = 0

    def time(self) -> float:
        """Return the monotonic time."""
        return self.now_ns / SECOND_NS

    def wall_ns(self) -> int:
        """Return the wall time."""
        return _START_NS + self.now_ns


class _Sink(NullSink):
    knows_readers = True
    has_readers = False


class _Log(NullForwarder):
    """The forwarder to the event log."""

    def __init__(self) -> None:
        self.partitions = {}

    def turn(self) -> None:
        pass

    def refusal_of(self, _topic: str, _key: bytes) -> str:
        return ""

    def close(self) -> None:
        pass


class _Service(LiveService):
    async def _load_log_topics(self) -> None:
        pass


class MemorySocket:
    """One connection. It answers at the event loop's next iteration."""

    def __init__(self, owner: _Connections, number: int) -> None:
        self._owner = owner
        self._number = number
        self._loop = cast("MovedLoop", asyncio.get_running_loop())

    def deliver(self, messages: list[bytes]) -> None:
        """Pass the messages of one read to the ingestor."""
        self._owner.socket_messages(self._number, messages, self._loop.wall_ns())

    def send_text(self, data: bytes) -> None:
        """Take the ingestor's request."""
        self._loop.call_soon(self._owner.on_request, self, data)

    def send_ping(self, number: int) -> None:
        """Answer a ping."""
        self._loop.call_soon(self._owner.socket_pong, self._number, number, self._loop.wall_ns())

    def set_reading(self, is_on: bool) -> None:
        """Ignore the backlog's limit."""

    def close(self) -> None:
        """End the connection."""

    async def closed(self) -> None:
        """Wait for nothing."""


class _Connections(LiveConnections):
    on_request: Callable[[MemorySocket, bytes], None]

    async def _open(self, command: OpenSocket) -> None:
        del self._opening[command.connection]
        self.socket_opened(command.connection, cast("Any", MemorySocket(self, command.connection)))


class MemoryIngestor:
    """Records every kind of every market. Nobody subscribes.

    Attributes:
        sockets: for each channel's kind and market, the connections that have subscribed it.
    """

    def __init__(self, mix: DeclaredMix, markets: int, book: Levels, *, has_lanes: bool) -> None:
        self._mix = mix
        self._book = book
        self._has_lanes = has_lanes
        self._loop = cast("MovedLoop", asyncio.get_running_loop())
        self._clock = Clock(self._loop.wall_ns, lambda: self._loop.now_ns, lambda ns: asyncio.sleep(ns / SECOND_NS))
        self.counters = Counters()
        self.sockets: defaultdict[tuple[str, int], list[MemorySocket]] = defaultdict(list)
        self._listings = {str(listing.ticker): listing for listing in map(self._listing, range(markets))}
        outputs = cast("Any", _Sink()), Stamper(1), cast("Any", _Log())
        clocks = self._clock.wall_ns, self._clock.monotonic_ns
        self._shared = FeedDependencies(*outputs, "", *clocks, self.counters, is_batched=True)
        source = segment_name(next(iter(self._listings)))
        live = {feed_name(source, kind): self._market(kind) for kind in STREAMS}
        self.service = _Service(
            shared=self._shared,
            log=cast("Any", None),
            markets=live,
            source_id="",
            rules=GapFillRules(),
            clock=self._clock,
        )
        self._attempts: list[asyncio.Task[Any]] = []

    def start(self) -> None:
        """Start the feeds."""
        self.service.start()
        for ticker in self._listings:
            for kind in STREAMS:
                request = DataRequest(job_id=feed_name(ticker, kind), ticker=ticker, attempt=1, realtime={"kind": kind})
                self._attempts.append(asyncio.create_task(self.service.run(request, lambda *_: None)))

    def leave_unused(self) -> None:
        """Tell the feeds that no trigger uses them, as the manager does."""
        for attempt in self.service.attempts.values():
            attempt.set_in_use(is_in_use=False)

    def _listing(self, market: int) -> Listing:
        settle = ":USDT" if self._mix.segment_name or self._mix.exchange == "KRAKENFUTURES" else ""
        ticker = parse_ticker(f"C{market:04}/USDT{settle}.{self._mix.exchange}")
        symbol = self._mix.symbol(market)
        listing = Listing(ticker, symbol, socket_symbol=symbol, status=ListingStatus.ACTIVE)
        return replace(listing, price_increment=Decimal("0.01"), amount_increment=Decimal("0.000001"))

    def _market(self, kind: str) -> LiveMarket:
        exchange = self._mix.exchange
        context = AdapterContext(IngestorSettings().config_of(exchange), self._clock, lambda _: 0, self.counters)
        side = definition_of(exchange).of_segment(self._mix.segment_name).live[kind](context, cast("Any", None))
        is_book = isinstance(side.ordering, BookSync)
        has_local_numbers = isinstance(side.ordering, LocalNumbers)
        make_protocol = side.make_protocol
        if is_book or has_local_numbers:
            make_protocol = partial(
                FaultIsolatingProtocol.around, make_protocol, bytes_max=SocketBounds().message_bytes_max
            )
        lanes = None
        if self._has_lanes and side.dialect:
            lanes = ExchangeLanes(side.dialect, side.symbol_of, epoch=1, sink=self._shared.sink, counters=self.counters)
        limits = make_protocol().limits
        rules = PlanRules(
            tickers_max=limits.books_max if is_book else limits.tickers_max,
            tracks_freshness=KINDS[kind].has_state,
            has_local_numbers=has_local_numbers,
            has_books=is_book,
        )
        connections = _Connections(
            exchange,
            make_protocol,
            base_url="ws://memory",
            clock=self._clock,
            counters=self.counters,
            jitter=lambda _: 0,
            rules=rules,
            lanes=lanes,
        )
        connections.on_request = self._answer
        return LiveMarket(
            connections, self._without_rest(side.ordering), self._find, sends_changes_only=side.sends_changes_only
        )

    def _without_rest(self, ordering: Ordering) -> Ordering:
        if isinstance(ordering, ConsecutiveIds):
            return ConsecutiveIds(cast("Any", None))
        if isinstance(ordering, LocalNumbers):
            return LocalNumbers(_no_trades)
        if isinstance(ordering, BookSync) and ordering.fetch is not None:
            return replace(ordering, fetch=self._fetch_snapshot)
        return ordering

    def _answer(self, socket: MemorySocket, request: bytes) -> None:
        now_ns = self._loop.wall_ns()
        texts, kind, markets = self._mix.reply(request, now_ns)
        for market in markets:
            self.sockets[kind, market].append(socket)
        if kind == "book" and self._mix.has_streamed_snapshots:
            texts += [self._mix.snapshot(market, FIRST_NUMBER, self._book, now_ns) for market in markets]
        if texts:
            socket.deliver(texts)

    async def _find(self, ticker: str) -> Listing:
        return self._listings[ticker]

    async def _fetch_snapshot(self, listing: Listing) -> BookChange:
        bids, asks = (msgspec.json.encode(side[:_FETCHED_LEVELS]) for side in self._book)
        now_ns = self._loop.wall_ns()
        has_sequences = "sequence" in self._mix.frames["book"].forms.data[0].template.names
        sequence = FIRST_NUMBER if has_sequences else now_ns // 1_000
        return BookChange(str(listing.ticker), bids, asks, now_ns - 1, now_ns, is_snapshot=True, sequence=sequence)


async def _no_trades(_listing: Listing) -> Sequence[LiveTrade]:
    return ()
