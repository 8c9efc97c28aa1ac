"""The real manager and ingestors, with the models in place of sockets, threads and disks."""

from __future__ import annotations

import asyncio
import math
from collections import deque
from contextlib import ExitStack, contextmanager
from functools import partial
from operator import attrgetter
from types import SimpleNamespace
from unittest.mock import patch

from ingestors.exchanges.definition import BestPrices, BookSync, ConsecutiveIds, LocalNumbers
from ingestors.exchanges.registry import segment_name
from ingestors.feeds.connections import LiveConnections
from ingestors.feeds.dependencies import FeedDependencies
from ingestors.feeds.engine.commands import GapFillRules
from ingestors.feeds.engine.connections.commands import PlanRules
from ingestors.feeds.engine.ordering import DistinctEvents, Rising
from ingestors.feeds.forwarder import LogForwarder
from ingestors.feeds.lanes import ExchangeLanes
from ingestors.feeds.live_market import LiveMarket
from ingestors.feeds.service import LiveService
from ingestors.slots.engine.job_state import ExchangeSlots, JobResult
from ingestors.slots.engine.leases import SlotEngine
from ingestors.slots.worker import Worker
from relay.errors import RelayError
from relay.manager.engine.quotas import Quotas
from relay.manager.loop import turn
from relay.manager.service import ManagerService
from relay.manager.settings import ManagerSettings
from relay.manager.workers import SerialQueue
from relay.model.kinds.registry import KINDS
from relay.model.ranges import Range
from relay.observability import Counters
from relay.protocol.envelope import encode
from relay.protocol.stamps import Stamper
from relay.protocol.topics import feed_name
from relay.protocol.v1.market_pb2 import Market
from relay.protocol.v1.work_pb2 import DataRequest
from relay.transport import SendOutcome
from tests.simulation.exchange import LIMITS, Socket
from tests.simulation.past import fetch_past
from tests.simulation.scheduler import MS, SECOND, Host, Pipe, Process
from tests.simulation.storage import LogClient
from tests.support.feeds.in_memory import NullSink
from tests.support.store_memory import MemoryJobStore
from tests.support.stored.tables import coverage_row

RECORDED_KINDS = ("tick", "book", "quote")
HANDOVER = 90 * SECOND
_SLOTS = 24
_SEGMENT_ENTRIES = 100


@contextmanager
def replaced_borders(world):
    """Put the models where the product opens sockets, reads the clock or draws ids."""

    async def open_socket(socket, url, **_):
        name, kind, *_ = url.removeprefix("ws://").split("/")
        return await world.exchanges[name].open(socket, kind)

    replacements = {
        "ingestors.feeds.connections.LiveSocket": Socket,
        "ingestors.feeds.connections.open_socket": open_socket,
        "ingestors.slots.worker.open_async_socket": lambda link, *_, **__: link,
        "ingestors.slots.worker.receive": _Link.receive,
        "ingestors.slots.worker.send": _Link.send,
        "ingestors.slots.worker.reconnect": lambda link, _: link.connect(),
        "ingestors.slots.worker.key_of": lambda _: None,
        "ingestors.slots.worker.refusal_of": lambda *_, **__: None,
        "relay.manager.executor.send": _Port.send,
        "relay.manager.publisher.send": _Port.send,
        "relay.manager.publisher.receive": _Port.receive,
        "relay.manager.loop.time": world.manager.host,
        "relay.manager.service._new_job_id": lambda: f"{world.random.getrandbits(64):x}",
        "relay.manager.service._new_epoch": lambda: world.random.getrandbits(62) | 1,
    }
    with ExitStack() as stack:
        for target, replacement in replacements.items():
            stack.enter_context(patch(target, replacement))
        yield


class _Port:
    """A socket of the manager."""

    def __init__(self, deliver=lambda _: SendOutcome.SENT):
        self.waiting = deque()
        self.deliver = deliver

    def send(self, frames):
        return self.deliver(frames)

    def receive(self):
        return self.waiting.popleft() if self.waiting else None

    def receive_all(self):
        messages = list(self.waiting)
        self.waiting.clear()
        return messages


class _Pool:
    """The manager's worker threads: a task has ended by the next turn."""

    has_log = False

    def __init__(self):
        self._started = []

    def new_queue(self, crash_event, *, is_reserved=False):
        return SerialQueue(crash_event, lambda lane: self._started.append(lane), is_reserved=is_reserved)  # noqa: PLW0108

    def collect(self, *, now_ns):
        commands = []
        lanes = self._started
        self._started = []
        for lane in lanes:
            work, done = lane.tasks.popleft()
            if lane.tasks:
                self._started.append(lane)
            try:
                result = work()
            except RelayError as error:
                result = error
            commands += done(result, now_ns) or ()
        return commands


class Manager:
    """The manager's machine. Its job table outlives a process."""

    def __init__(self, world):
        self.host = Host(world.scheduler)
        self.process = None
        self.service = None
        self.links = {}
        self.subscribed = set()
        self.started_ns = 0
        self._world = world
        self._store = MemoryJobStore()
        self._settings = ManagerSettings(
            catalog_uri="sqlite:///none", warehouse="file:///none", exchanges=tuple(world.exchanges), repair_jobs_max=0
        )

    def start(self):
        self.process = Process(self._world.scheduler, self.host)
        self.started_ns = self._world.scheduler.now
        self.counters = Counters()
        self.sockets = SimpleNamespace(
            requests=_Port(),
            work=_Port(self._to_ingestor),
            notifications=_Port(),
            publish=_Port(),
            quotas=Quotas(),
            receive=_Port.receive_all,
        )
        self.sockets.publish.waiting.extend([b"\x01" + topic] for topic in sorted(self.subscribed))
        self.service = ManagerService(
            self._settings,
            store=self._store,
            pool=_Pool(),
            open_tables=lambda: self._world.tables,
            sockets=self.sockets,
            counters=self.counters,
            now_ns=self.host.time_ns(),
        )
        self._is_woken = False
        self.process.call_soon(self._loop, self.process)

    def kill(self):
        self.process.kill()
        self.links.clear()

    def request(self, message):
        self.sockets.requests.waiting.append([b"gateway", b"client", *encode(message)])

    def subscribe(self, topic, *, is_on):
        (self.subscribed.add if is_on else self.subscribed.discard)(topic)
        self.sockets.publish.waiting.append([bytes([is_on]) + topic])

    def from_ingestor(self, link, route, frames):
        if self.process.is_dead:
            return
        if route == link.route:
            self.links[route] = link
        self.sockets.work.waiting.append([route, *frames])
        if not self._is_woken:
            self._is_woken = True
            self.process.call_soon(self._turn, self.process)

    def _to_ingestor(self, frames):
        link = self.links.get(frames[0])
        if link is None:
            return SendOutcome.UNREACHABLE
        link.to_ingestor(frames[1:])
        return SendOutcome.SENT

    def _loop(self, process):
        if not process.is_dead:
            self._turn(process)
            process.call_later(0.1, self._loop, process)

    def _turn(self, process):
        self._is_woken = False
        if not process.is_dead:
            turn(self.service, self.sockets)


class _Link:
    """An ingestor's socket to the manager.

    Attributes:
        loss: the share of messages that are lost, as ZeroMQ loses them when a connection breaks.
    """

    def __init__(self, world, process):
        self.route = b""
        self.loss = 0
        self.up = Pipe(world.scheduler, MS)
        self.down = Pipe(world.scheduler, MS)
        self._world = world
        self._process = process
        self._received = asyncio.Queue()
        self.connect()

    def connect(self):
        self.close()
        self.route = b"%x" % self._world.random.getrandbits(64)

    def close(self, _linger=0):
        self._world.manager.links.pop(self.route, None)
        self.route = b""

    def send(self, frames):
        if not self._process.is_dead and not self._is_lost():
            self.up.send(self._world.manager.from_ingestor, self, self.route, frames)
        return SendOutcome.SENT

    def receive(self):
        return None if self._received.empty() else self._received.get_nowait()

    async def send_multipart(self, frames):
        self.send(frames)

    async def recv_multipart(self):
        return await self._received.get()

    def to_ingestor(self, frames):
        if not self._is_lost():
            self.down.send(self._process.call_soon, self._received.put_nowait, frames)

    def _is_lost(self):
        return self.loss and self._world.random.random() < self.loss


class _Spill:
    """A process's view of the spill, which outlives it. The next process reads each undeleted segment again."""

    bytes_max = 1 << 30
    damaged = 0

    def __init__(self, ingestor):
        self._ingestor = ingestor
        self._entries = ingestor.spill
        self._process = ingestor.process
        self._entries.extendleft(reversed([entry for segment in ingestor.read_segments for entry in segment]))
        self._read = ingestor.read_segments = deque([[]])

    @property
    def spent(self):
        return len(self._read) - 1

    def delete_consumed_segment(self):
        self._read.popleft()

    retain_consumed_segment = delete_consumed_segment

    def adopt(self):
        pass

    @property
    def is_half_full(self):
        return 2 * len(self._entries) >= self._ingestor.spill_max

    def __bool__(self):
        return bool(self._entries) and not self._process.is_dead

    @property
    def waiting_bytes(self):
        return len(self._entries)

    def append(self, entry, *, is_kept=False):
        if len(self._entries) >= self._ingestor.spill_max and not is_kept:
            return False
        if not self._process.is_dead:
            if not self._entries:
                self._ingestor.spilling_since_ns = self._process.scheduler.now
            self._entries.append(entry)
        return True

    def append_accepted(self, entry):
        self.append(entry, is_kept=True)

    def peek(self):
        return self._entries[0] if self else None

    def take(self):
        self._read[-1].append(self._entries.popleft())
        if not self._entries or len(self._read[-1]) == _SEGMENT_ENTRIES:
            self._read.append([])

    def close(self):
        pass


class _Sink(NullSink):
    """The fast path. Its subscribers see everything at once."""

    def __init__(self, world, process):
        self.has_readers = world.is_read
        self._world = world
        self._process = process

    def publish(self, topic, body):
        if not self._process.is_dead:
            self._world.on_published(topic, body, self._process)


class Ingestor:
    """An ingestor's machine."""

    def __init__(self, world, name):
        self.name = name
        self.host = Host(world.scheduler)
        self.process = None
        self.spill = deque()
        self.read_segments = ()
        self.spill_max = math.inf
        self.spilling_since_ns = 0
        self._world = world
        self._epoch = 0

    def start(self):
        world = self._world
        ended_epoch = self._epoch
        self._epoch = world.random.getrandbits(62) | 1
        self.process = Process(world.scheduler, self.host)
        self.counters = Counters()
        self.link = _Link(world, self.process)
        log = LogClient(world.log, self.process)
        forwarder = LogForwarder(
            log,
            _Spill(self),
            acknowledged=lambda entry: live.acknowledged(entry),  # noqa: PLW0108
            counters=self.counters,
            monotonic_ns=self.host.monotonic_ns,
            is_bundled=True,
        )
        shared = FeedDependencies(
            sink=_Sink(world, self.process),
            stamper=Stamper(self._epoch),
            forwarder=forwarder,
            topic_prefix="",
            wall_ns=self.host.time_ns,
            monotonic_ns=self.host.monotonic_ns,
            counters=self.counters,
            is_batched=True,
        )
        markets = {
            feed_name(name, kind): self._live_market(exchange, kind, shared.sink)
            for exchange in world.exchanges.values()
            for name in dict.fromkeys(map(segment_name, exchange.markets))
            for kind in exchange.wire.parsers
        }
        self.live = live = LiveService(
            shared=shared,
            log=log,
            markets=markets,
            source_id=self.name,
            rules=GapFillRules(),
            clock=self.process.clock,
            ended_epoch=ended_epoch,
        )
        slots = [ExchangeSlots(name, 1, _SLOTS) for name in world.exchanges]
        self.worker = Worker(
            SlotEngine(ingestor_id=self.name, ingestor_epoch=self._epoch, slots=slots),
            SimpleNamespace(run=self._fetch),
            live=live,
            exchanges={},
            clock=self.process.clock,
            counters=self.counters,
        )
        self.process.create_task(self._serve(self.process, live, self.worker, self.link))

    def stop(self, *, may_stay=False):
        """As for SIGTERM, or for the signal of ``relay restart``."""
        self.process.call_soon(partial(self.worker.stop, within_ns=5 * SECOND, handover_ns=HANDOVER, may_stay=may_stay))

    def kill(self):
        self.process.kill()
        self.link.close()
        for exchange in self._world.exchanges.values():
            exchange.sockets[:] = [one for one in exchange.sockets if one.process is not self.process]

    async def _serve(self, process, live, worker, link):
        live.start()
        try:
            await worker.run(link, "tcp://manager:5567", message_bytes_max=2**20)
        except Exception as error:  # noqa: BLE001 - the run's verdict names it
            self._world.scheduler.errors.append(f"{self.name} has crashed: {error!r}")
        await live.close()
        if not process.is_dead:
            self.kill()

    def _live_market(self, exchange, kind, sink):
        if kind == "tick":
            ordering = ConsecutiveIds(exchange) if exchange.has_ids else LocalNumbers(exchange.recent)
            newest = exchange.newest if exchange.has_ids else ordering.recent
        elif kind == "liquidation":
            ordering = DistinctEvents
            newest = None
        else:
            ordering = Rising if kind == "quote" else BookSync(exchange.snapshot if exchange.has_ids else None)
            newest = None
        protocol, dialect, layout = exchange.wire.parsers[kind]
        lanes = None
        if self._world.has_lanes and dialect:
            symbol_of = attrgetter("socket_symbol")
            lanes = ExchangeLanes(layout or dialect, symbol_of, epoch=self._epoch, sink=sink, counters=self.counters)
        connections = LiveConnections(
            exchange.name,
            # With such small limits, a few markets need several connections, which are replaced within a run.
            partial(_with_small_limits, protocol),
            base_url=f"ws://{exchange.name}/{kind}",
            clock=self.process.clock,
            counters=self.counters,
            jitter=self._world.random.randrange,
            fetch_latest=newest,
            rules=PlanRules(
                tracks_freshness=KINDS[kind].has_state,
                has_local_numbers=isinstance(ordering, LocalNumbers),
                has_books=kind == "book",
            ),
            lanes=lanes,
        )
        return LiveMarket(
            connections,
            ordering,
            exchange.find,
            sends_changes_only=kind == "quote" and exchange.has_ids,
            best_prices=BestPrices(exchange.best_prices),
            clock_lead_ns=lambda: self.host.offset + SECOND,
        )

    async def _fetch(self, request, _progress, _notice):
        """Of the jobs that are no feeds, only the past and the list of markets matter here."""
        if request.type == DataRequest.PAST:
            exchange = self._world.exchanges[request.ticker.rpartition(".")[2]]
            return await fetch_past(exchange, request, LogClient(self._world.log, self.process), self.process.clock)
        if request.historical.period_seconds:
            asked = Range(request.historical.start_time, request.historical.end_time)
            row = coverage_row(request.job_id, asked, attempt=request.attempt, ticker=request.ticker)
            self._world.tables.commit(row, with_bars=False)
            return JobResult(True, 0)
        exchange = self._world.exchanges[request.ticker]
        await asyncio.sleep(exchange.rest_latency / SECOND)
        if exchange.is_rest_down:
            return JobResult(False, 0, "EXCHANGE_ERROR", "HTTP 502")
        if request.type == DataRequest.SYMBOLS:
            active = {ticker for ticker, market in exchange.markets.items() if market.is_listed}
            if request.only_if_new and active <= {name.ticker for name in request.names if name.is_active}:
                return JobResult(True, 0)
            store_markets(self._world.tables, exchange)
        return JobResult(True, len(exchange.markets))


def store_markets(tables, exchange):
    for ticker, market in exchange.markets.items():
        status = Market.ACTIVE if market.is_listed else Market.DELISTED
        if ticker not in tables.listed or tables.listed[ticker].status != status:
            tables.changed_ns[ticker] = exchange.scheduler.now
        since_ns = tables.changed_ns[ticker]
        tables.listed[ticker] = Market(market_id=ticker, exchange_id=exchange.name, status=status, valid_from=since_ns)


def _with_small_limits(make_protocol):
    protocol = make_protocol()
    # Some protocols have their limits as a property, and others as an attribute.
    protocol.__class__ = type("Limited", (type(protocol),), {"limits": LIMITS})
    protocol.limits = LIMITS
    return protocol
