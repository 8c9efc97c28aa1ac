"""What exchanges do besides sending messages. Every registered adapter meets each habit.

That a feed, a fetch, a capture and a file give equal rows is in ``test_routes.py``.
"""

import asyncio
import time
from decimal import Decimal

import pytest

from ingestors.clock import Clock
from ingestors.exchanges.definition import LocalNumbers
from ingestors.exchanges.exchange import open_exchange
from ingestors.feeds.engine.commands import FeedPhase
from ingestors.feeds.factory import open_live_service
from ingestors.settings import IngestorSettings
from ingestors.simulation.faults import FaultKind, HttpFault
from ingestors.simulation.server import SimulatedExchange
from ingestors.simulation.socket_faults import SocketFault, SocketFaultKind
from ingestors.simulation.stand_in import stand_ins
from relay.model.books.stored import read_stretches, sampled
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker
from relay.observability import Counters
from relay.protocol.v1.work_pb2 import DataRequest
from relay.transport import new_context
from spark_jobs.run import STREAMING_JOBS
from spark_jobs.sink.job import SINKS
from tests.conformance.test_adapters import OTHER_APIS
from tests.conformance.test_routes import markets
from tests.support.exchanges.archives import DAY, MIDNIGHT, ArchiveLake, S
from tests.support.exchanges.limited_exchange import LimitedExchange
from tests.support.exchanges.simulated import GENEROUS
from tests.support.feeds.ingestors import bench, no_jitter
from tests.support.feeds.limited_ingestor import Subscriber
from tests.support.feeds.live import lift_budget
from tests.support.feeds.routes import SteppingLoop, elapse_ns
from tests.support.stored.stream_jobs import DrivenJob
from tests.support.virtual_time import elapse, virtually

pytest.importorskip("ccxt")

APIS = [name.upper() for name in stand_ins()]
RECONNECT_SECONDS = {"KRAKEN": 20}
"""Where the exchange's limit on connections allows no attempt every few seconds."""


@pytest.mark.parametrize("api", APIS)
@virtually(0.25)
async def test_an_exchange_that_is_back_after_minutes_of_errors_is_connected_within_seconds(api):
    with LimitedExchange(api, 3).serving() as server:
        ingestor = Subscriber(server, ["tick", "book"])
        await ingestor.seconds_until_up()
        server.outage = "errors"
        server.close_all()
        await elapse(300)
        server.outage = ""
        seconds = await ingestor.seconds_until_up()
        await ingestor.stop()
    assert seconds <= RECONNECT_SECONDS.get(api, 10)
    assert not server.guard.refusals


@pytest.mark.parametrize("api", [api for api in APIS if api != "UPBIT"])
@virtually(0.25)
async def test_all_books_come_although_a_large_request_closes_the_connection(api):
    """Upbit's one request names all markets of a connection, so it can have no such cap."""
    with LimitedExchange(api, 25).serving() as server:
        server.names_max = 6
        ingestor = Subscriber(server, ["book"])
        seconds = await ingestor.seconds_until_up(most=120)
        await ingestor.stop()
    assert seconds <= 120


@pytest.mark.parametrize("api", APIS)
@virtually(0.25)
async def test_markets_that_are_added_one_by_one_start_soon_and_interrupt_no_other(api):
    with LimitedExchange(api, 25).serving() as server:
        listings = server.listings
        server.listings = listings[:5]
        ingestor = Subscriber(server, ["tick"])
        await ingestor.seconds_until_up()
        server.listings = listings
        for listing in listings[5:]:
            ingestor.add([listing])
            await elapse(0.25)
        seconds = await ingestor.seconds_until_up()
        interrupted = set(ingestor.interrupted)
        await ingestor.stop()
    assert (seconds <= 10, interrupted, server.guard.refusals) == (True, set(), {})


@pytest.mark.parametrize("api", APIS)
@virtually(0.25)
async def test_a_book_that_sends_no_snapshot_is_asked_again_without_its_neighbors(api):
    with LimitedExchange(api, 10).serving() as server:
        ingestor = Subscriber(server, ["book"])
        await ingestor.seconds_until_up()
        still = server.listings[0]
        for _ in range(8):
            ingestor.resubscribe(still)
            await elapse(10)
        interrupted = ingestor.interrupted - {str(still.ticker)}
        await ingestor.stop()
    assert interrupted == set()


class Recording:
    """One market's trades and book on real sockets, in virtual time."""

    def __init__(self, lake, api, ticker):
        self.lake = lake
        self.api = api
        self.ticker = ticker
        self.name = parse_ticker(ticker).exchange
        # Upbit has no clock to ask, so its time must be the machine's.
        self.start_ns = (time.time_ns() // DAY - 1) * DAY + 3_600 * S if self.name == "UPBIT" else MIDNIGHT + 3_600 * S
        self.position = {}
        self.attempts = 0
        self.result = None

    def now_ns(self):
        return self.start_ns + self._selector.elapsed_ns

    async def play(self):
        self._selector = asyncio.get_running_loop().selector
        self._clock = Clock(self.now_ns, lambda: 10**13 + self._selector.elapsed_ns, elapse_ns)
        async with SimulatedExchange(clock=self.now_ns, wall_clock=self.now_ns, limits=GENEROUS) as server:
            symbol = self.ticker.rpartition(".")[0]
            self.market = server.markets(self.api)[symbol]
            own = {self.name.lower(): OTHER_APIS.get(self.api, {})}
            self._settings = {"simulation_url": server.url, "spill_path": self.lake.folder / "spill", "exchange": own}
            server.drive(self.api, symbol, 10)
            await self._start()
            await elapse_ns(2 * S)
            start_ns = self.now_ns()
            self._report()
            await elapse_ns(S)
            self.killed_ns = self.now_ns()
            await self._stop(is_killed=True)
            await elapse_ns(2 * S)
            server.socket_faults.add(SocketFault(SocketFaultKind.DROP_HANDSHAKE, count=1))
            self.handshake_seconds = await self._start()
            await elapse_ns(3 * S)
            self.cut_ns = self.now_ns()
            await self._cut_off(server, symbol)
            await self._seconds_until_up()
            await elapse_ns(7 * S)
            self.recorded = Range(start_ns, self.now_ns() - 3 * S)
            await self._stop(is_killed=False)
            self._store()
            self.start_ns += 120 * S
            await self._fetch_missing()

    async def _cut_off(self, server, symbol):
        """Keep the exchange away for more trades than its recent ones."""
        server.socket_faults.add(SocketFault(SocketFaultKind.REFUSE))
        server.socket_faults.add(SocketFault(SocketFaultKind.DISCONNECT))
        server.faults.add(HttpFault(FaultKind.HTML))
        await elapse_ns(S)
        server.drive(self.api, symbol, 300)
        await elapse_ns(4 * S)
        server.drive(self.api, symbol, 10)
        server.socket_faults.clear()
        server.faults.clear()

    async def _start(self):
        self.attempts += 1
        settings = IngestorSettings(**self._settings, relay_endpoints=(f"inproc://{id(self)}",), raw_days=0)
        shared = {"clock": self._clock, "counters": Counters(), "jitter": no_jitter}
        self._exchange = open_exchange(self.name, settings, **shared)
        for part in (self._exchange, *self._exchange.separate_segments.values()):
            lift_budget(part)
        await self._exchange.of(self.ticker).markets.find(self.ticker)
        self._context = new_context()
        parts = {"context": self._context, "log": self.lake.log, "source_id": "a", "epoch": self.attempts, "raw": None}
        self._service = open_live_service(settings, {self.name: self._exchange}, **parts, **shared)
        self._service.start()
        asked = {"tick": self.position, "book": {"kind": "book"}}
        requests = [DataRequest(job_id=k, ticker=self.ticker, attempt=self.attempts, realtime=asked[k]) for k in asked]
        self._jobs = [asyncio.create_task(self._service.run(request, lambda *_: None)) for request in requests]
        return await self._seconds_until_up()

    async def _seconds_until_up(self):
        began_ns = self.now_ns()
        while len(feeds := self._feeds()) < 2 or any(feed.phase is not FeedPhase.UP for feed in feeds):
            assert self.now_ns() - began_ns < 120 * S
            await elapse_ns(S // 4)
        return (self.now_ns() - began_ns) / S

    def _feeds(self):
        return [attempt.feed for attempt in self._service.attempts.values()]

    def _report(self):
        attempt = self._service.attempts[self.ticker]
        ordering = attempt.market.ordering
        self.has_past = not isinstance(ordering, LocalNumbers) or ordering.older is not None
        names = "resume_after_trade_id", "resume_after_time", "resume_until_time"
        self.position = dict(zip(names, attempt.feed.logged, strict=True))

    async def _stop(self, *, is_killed):
        for feed in self._feeds():
            feed.output.is_open = not is_killed
        for job in self._jobs:
            job.cancel()
        await asyncio.wait(self._jobs)
        await self._service.close()
        await self._exchange.close()
        self._context.term()

    def _store(self):
        self.lake.past.turn()
        for name in SINKS:
            DrivenJob(lambda name=name: STREAMING_JOBS[name](self.lake.context())).turn()

    async def _fetch_missing(self):
        """As a recording does."""
        if not self.has_past or not self.lake.missing(self.ticker, "tick", self.recorded):
            return
        used = bench(self.name, log=self.lake.log, **self._settings)
        proved = self.lake.proved_of(self.ticker, "tick", self.recorded)
        self.result = await used.runner.run(
            self.lake.request(self.ticker, self.recorded, delivered=proved), lambda *_: None
        )
        await used.exchange.close()
        self.lake.past.turn()


@pytest.fixture(scope="module", params=markets(), ids="-".join)
def recording(request, tmp_path_factory):
    played = Recording(ArchiveLake(tmp_path_factory.mktemp("habits")), *request.param)
    with asyncio.Runner(loop_factory=SteppingLoop) as runner:
        runner.run(played.play())
    return played


def test_a_dropped_handshake_costs_seconds(recording):
    assert recording.handshake_seconds <= 10


def test_a_kill_and_an_outage_lose_only_trades_that_the_exchange_does_not_serve_and_those_are_missing(recording):
    lake, ticker, market, recorded = recording.lake, recording.ticker, recording.market, recording.recorded
    missing = lake.missing(ticker, "tick", recorded)
    if recording.has_past:
        assert missing == [], recording.result
    else:
        assert all(
            min(abs(hole.start_ns - at) for at in (recording.killed_ns, recording.cut_ns)) < S for hole in missing
        )
    rows = lake.rows(ticker, "tick").to_pylist()
    ids = [row["exchange_trade_id"] or row["trade_number"] for row in rows]
    assert len(ids) == len(set(ids))
    # Whole seconds are compared, because some sources round the times down to them.
    for span in lake.proved_of(ticker, "tick", recorded):
        whole = Range(-(-max(span.start_ns, recorded.start_ns) // S) * S, min(span.end_ns, recorded.end_ns) // S * S)
        true = market.trades(market.position_at(whole.start_ns), market.position_at(whole.end_ns))
        stored = [row for row in rows if whole.start_ns <= row["time_ns"] < whole.end_ns]
        step = Decimal(1).scaleb(-market.listing.price_decimals)
        assert sorted(row["price"] for row in stored) == sorted(one.price_units * step for one in true)


def test_a_book_that_the_exchange_has_cut_at_a_depth_does_not_claim_the_levels_beyond(recording):
    time_ns = recording.recorded.end_ns - 2 * S
    stretches = read_stretches(recording.lake.book_reader(recording.ticker), Range(time_ns, time_ns + 1))
    [cursor] = sampled(stretches, [time_ns])
    true = recording.market.book.state(recording.market.book.position_at(time_ns))
    for is_ask, bound, levels in zip((False, True), cursor.bounds, (true.bids, true.asks), strict=True):
        count = len(cursor.levels.side(is_ask, 0, 10**6))
        assert bound is not None or count >= 0.9 * len(levels)
