"""Past capacity, live trades are still delivered, dropped time is missing, and what waits stays within its bound."""

import asyncio
import json
import time
from contextlib import asynccontextmanager
from decimal import Decimal

import pyarrow as pa
import pytest
import zmq
from aiohttp import web

from ingestors.clock import system_clock
from ingestors.engine.values import Listing
from ingestors.exchanges.definition import LocalNumbers
from ingestors.feeds.connections import LiveConnections
from ingestors.feeds.dependencies import FeedDependencies
from ingestors.feeds.engine.commands import GapFillRules
from ingestors.feeds.engine.connections.commands import PlanRules
from ingestors.feeds.engine.ordering import Rising
from ingestors.feeds.forwarder import LogForwarder
from ingestors.feeds.lanes import ExchangeLanes
from ingestors.feeds.live_market import LiveMarket
from ingestors.feeds.live_socket import SocketBounds
from ingestors.feeds.service import LiveService
from ingestors.feeds.spill import Spill
from relay.model.evidence import find_consecutive_runs, proved, unrefuted_spans_from_dicts
from relay.model.kinds.registry import KINDS, QUOTE, TICK
from relay.model.tickers import parse_ticker
from relay.observability import Counters
from relay.protocol.stamps import Stamper
from relay.protocol.topics import feed_name
from relay.protocol.v1 import market_pb2, work_pb2
from relay.transport import SocketKind, new_context, open_socket
from relay.transport.sinks import PublisherSink
from spark_jobs.runtime.records import record_tables
from spark_jobs.sink.decode import decode_records
from tests.integration.ingestors.feeds.test_service import new_log
from tests.support.exchanges.declared import lane_layout, protocol_maker
from tests.support.exchanges.stand_in import in_loop
from tests.support.feeds.ingestors import no_jitter
from tests.support.processes import eventually

pytest.importorskip("relay_accel")

TICKER = "BTC/USDT.BYBIT"
LISTING = Listing(parse_ticker(TICKER), "BTCUSDT", socket_symbol="BTCUSDT", price_increment=Decimal(1))
BOUND_BYTES = 64 * 1024


class Exchange:
    """Speaks Bybit's protocol. ``times_ns`` has the time of each message of a kind, by its sequence."""

    def __init__(self):
        self.sockets = {}
        self.times_ns = {TICK: {}, QUOTE: {}}

    async def serve(self, request):
        socket = web.WebSocketResponse()
        await socket.prepare(request)
        async for message in socket:
            asked = json.loads(message.data)
            await socket.send_json({"success": True, "op": asked["op"], "req_id": asked.get("req_id", "")})
            self.sockets[KINDS[request.path.split("/")[1]]] = socket
        return socket

    async def send(self, kind, count, *, is_compact=True):
        """The accelerator declines JSON that is not compact."""
        for _ in range(count):
            number = len(self.times_ns[kind]) + 1
            time_ms = time.time_ns() // 10**6 - 5
            self.times_ns[kind][number] = time_ms * 10**6
            if kind is TICK:
                topic = "publicTrade.BTCUSDT"
                data = [{"i": f"a{number}", "T": time_ms, "p": "9", "v": "1", "S": "Buy", "seq": number}]
            else:
                topic = "orderbook.1.BTCUSDT"
                data = {"b": [["9", "1"]], "a": [["10", "1"]], "u": number}
            message = {"topic": topic, "type": "snapshot", "ts": time_ms, "data": data}
            await self.sockets[kind].send_str(json.dumps(message, separators=(",", ":") if is_compact else None))


class Recorder:
    """An ingestor with small bounds, its log, and a subscriber of its trades."""

    def __init__(self, url, folder, spill_bytes):
        self.log = new_log()
        self.counters = Counters()
        self.spill = Spill(folder, bytes_max=spill_bytes)
        self.context = new_context()
        self.subscriber = open_socket(self.context, SocketKind.SUB, bind=["tcp://127.0.0.1:*"])
        self.subscriber.setsockopt(zmq.SUBSCRIBE, f"{TICKER}|tick".encode())
        self._delivered = []
        endpoint = self.subscriber.getsockopt_string(zmq.LAST_ENDPOINT)
        self.sink = PublisherSink(self.context, [endpoint], queue_max=100_000, counters=self.counters)
        clock = system_clock()
        forwarder = LogForwarder(self.log, self.spill, acknowledged=lambda _: None, counters=self.counters)
        clocks = clock.wall_ns, clock.monotonic_ns
        shared = FeedDependencies(self.sink, Stamper(1), forwarder, "", *clocks, self.counters, is_batched=True)
        self.markets = {
            TICK: self._market(url, TICK, protocol_maker("BYBIT", "tick"), LocalNumbers(None)),
            QUOTE: self._market(url, QUOTE, protocol_maker("BYBIT", "quote"), Rising),
        }
        markets = {feed_name("BYBIT", kind.name): market for kind, market in self.markets.items()}
        self.live = LiveService(
            shared=shared, log=self.log, markets=markets, source_id="test", rules=GapFillRules(), clock=clock
        )

    def _market(self, url, kind, protocol, ordering):
        async def find(_ticker):
            return LISTING

        dialect = lane_layout("BYBIT", kind.name)
        connections = LiveConnections(
            kind.name,
            protocol,
            base_url=f"{url}/{kind.name}",
            clock=system_clock(),
            counters=self.counters,
            jitter=no_jitter,
            rules=PlanRules(tracks_freshness=kind.has_state),
            bounds=SocketBounds(backlog_bytes_max=BOUND_BYTES),
            lanes=ExchangeLanes(
                dialect, lambda one: one.socket_symbol, epoch=1, sink=self.sink, counters=self.counters
            ),
        )
        return LiveMarket(connections, ordering, find)

    def count(self, name):
        return self.counters.snapshot().get(name, 0)

    def delivered(self):
        while self.subscriber.poll(0):
            self._delivered.append(market_pb2.Tick.FromString(self.subscriber.recv_multipart()[2][1:]).sequence)
        return self._delivered

    def stored(self, kind):
        """Return the sequences of the rows that the sink would store, and the time that they prove."""
        records = self.log.read(kind.log_topic, key=TICKER.encode(), limit=1_000_000)
        if not records:
            return [], []
        kinds = [one for one in KINDS.values() if one.log_topic == kind.log_topic]
        decoded = decode_records(pa.concat_tables(record_tables(iter(records))), kinds, seen_at_us=1)
        assert not len(decoded.quarantine)
        rows = decoded.rows[kind.storage.table]
        runs = find_consecutive_runs(rows, "trade_number" if kind is TICK else kind.storage.number)
        return sorted(rows["sequence"].to_pylist()), proved(
            runs, unrefuted_spans_from_dicts(decoded.spans.to_pylist(), [])
        )


@asynccontextmanager
async def recording(folder, *, spill_bytes):
    exchange = Exchange()
    runner = web.ServerRunner(web.Server(exchange.serve), shutdown_timeout=0.1)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    recorder = Recorder(f"ws://127.0.0.1:{runner.addresses[0][1]}", folder, spill_bytes)
    recorder.live.start()
    requests = [work_pb2.DataRequest(job_id=k.name, ticker=TICKER, realtime={"kind": k.name}) for k in (TICK, QUOTE)]
    jobs = [asyncio.create_task(recorder.live.run(request, lambda *_: None)) for request in requests]
    try:
        await eventually(lambda: len(exchange.sockets) == 2, what="both subscriptions")
        topic = f"{TICKER}|tick".encode()
        await eventually(lambda: not recorder.delivered() and recorder.sink.is_read(topic), what="the subscriber")
        yield exchange, recorder
    finally:
        for job in jobs:
            job.cancel()
        await asyncio.wait(jobs)
        await recorder.live.close()
        await runner.cleanup()
        recorder.subscriber.close(0)
        recorder.context.term()


async def send_both(exchange, recorder, count):
    for kind in (QUOTE, TICK):
        await exchange.send(kind, count)
    await eventually(lambda: len(recorder.delivered()) == len(exchange.times_ns[TICK]), what="the live trades")


async def all_logged(exchange, recorder):
    for kind, times_ns in exchange.times_ns.items():
        await eventually(lambda k=kind, sent=times_ns: len(sent) in recorder.stored(k)[0], what="the newest row")


@in_loop
async def test_while_the_log_is_away_and_the_spill_is_full(tmp_path):
    async with recording(tmp_path, spill_bytes=BOUND_BYTES) as (exchange, recorder):
        for _ in range(2):
            await send_both(exchange, recorder, 20)
            await all_logged(exchange, recorder)
        recorder.log.is_away = True
        while not (recorder.count("live.ticks.dropped") and recorder.count("live.quote.dropped")):
            await send_both(exchange, recorder, 200)
        assert sum(path.stat().st_size for path in tmp_path.glob("*.spill")) <= 1.1 * BOUND_BYTES
        recorder.log.is_away = False
        # Forwarded segments count until the log has acknowledged them, and quotes are dropped for that long.
        await eventually(lambda: not recorder.spill.waiting_bytes, what="an empty spill")
        for _ in range(2):
            await send_both(exchange, recorder, 20)
            await all_logged(exchange, recorder)
        assert recorder.delivered() == list(exchange.times_ns[TICK])
        for kind, times_ns in exchange.times_ns.items():
            stored, known = recorder.stored(kind)
            dropped_ns = [times_ns[number] for number in times_ns.keys() - stored]
            assert len(stored) == len(set(stored))
            assert known[0].end_ns <= min(dropped_ns) <= max(dropped_ns) < known[-1].start_ns
            assert not any(one.start_ns <= time_ns < one.end_ns for one in known for time_ns in dropped_ns)


@in_loop
async def test_a_flood_of_quotes_pauses_its_own_socket_and_holds_up_no_trade(tmp_path):
    async with recording(tmp_path, spill_bytes=2**30) as (exchange, recorder):
        backlog = recorder.markets[QUOTE].connections._backlog
        sizes = []

        async def flood():
            while len(recorder.delivered()) < 10:
                await exchange.send(QUOTE, 2_000, is_compact=False)
                await asyncio.sleep(0)
                sizes.append(backlog.size_bytes)

        flooding = asyncio.create_task(flood())
        await eventually(lambda: recorder.count("live.quote.backlog.full"), what="a full backlog")
        await exchange.send(TICK, 10)
        await flooding
        await all_logged(exchange, recorder)
        # The frames of the read that fills it are still taken.
        assert max(sizes) < BOUND_BYTES + 4 * 1024 * 1024
        assert recorder.stored(QUOTE)[0] == list(exchange.times_ns[QUOTE])
