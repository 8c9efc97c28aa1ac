"""Feeds that number their trades: two attempts never publish the same one, also through ccxt's client."""

import asyncio
import time
from contextlib import asynccontextmanager
from itertools import pairwise

import pytest

from ingestors.clock import system_clock
from ingestors.exchanges import registry
from ingestors.exchanges.ccxt.stream import CcxtStream
from ingestors.exchanges.definition import ExchangeDefinition
from ingestors.exchanges.exchange import open_exchange
from ingestors.feeds.dependencies import unlimited_lease_end_ns
from ingestors.feeds.factory import open_live_service
from ingestors.settings import IngestorSettings
from ingestors.simulation.server import SimulatedExchange
from ingestors.simulation.socket_faults import SocketFault, SocketFaultKind
from relay.eventlog import TICK_TOPIC
from relay.model.kinds.registry import LIQUIDATION
from relay.observability import Counters
from relay.protocol.v1 import contract_pb2, market_pb2, work_pb2
from relay.transport import new_context
from spark_jobs.runtime.records import RawRecord
from spark_jobs.ticks.checks import messages_of
from tests.integration.ingestors.feeds.test_service import new_log
from tests.support.exchanges.stand_in import in_loop
from tests.support.feeds.ingestors import no_jitter
from tests.support.processes import eventually

pytest.importorskip("ccxt")

BYBIT = "BTC/USDT:USDT.BYBIT"


@asynccontextmanager
async def attempt(
    server, log, folder, ticker, *, epoch, lease_end_ns=unlimited_lease_end_ns, counters=None, **realtime
):
    """Run the live side of an ingestor with one feed."""
    name, context = ticker.rpartition(".")[2], new_context()
    relay = f"ipc://{folder.parent}/none"
    settings = IngestorSettings(simulation_url=server.url, spill_path=folder, relay_endpoints=(relay,))
    shared = {"clock": system_clock(), "jitter": no_jitter, "counters": counters or Counters()}
    exchange = open_exchange(name, settings, **shared)
    live = open_live_service(settings, {name: exchange}, context=context, log=log, source_id="a", epoch=epoch, **shared)
    live.start()
    request = work_pb2.DataRequest(ticker=ticker, attempt=epoch, realtime=realtime)
    job = asyncio.create_task(live.run(request, lambda *_: None, lease_end_ns))
    try:
        yield live
    finally:
        job.cancel()
        await asyncio.wait([job])
        await live.close()
        await exchange.close()
        context.term()


def logged(log, ticker, kind=market_pb2.Tick):
    topic = LIQUIDATION.log_topic if kind is contract_pb2.Liquidation else TICK_TOPIC
    records = log.read(topic, key=ticker.encode(), limit=1_000_000)
    found = (message for one in records for message in messages_of(RawRecord("", 0, 0, one.key, one.value)))
    return [one for one in found if isinstance(one, kind)]


async def flow(log, ticker, count=10):
    since_ns = time.time_ns()
    await eventually(lambda: sum(one.timestamp > since_ns for one in logged(log, ticker)) >= count, what="trades")


def unfillable(log):
    return [one for one in logged(log, BYBIT, market_pb2.Gap) if one.state == one.UNFILLABLE]


def jumps(source, ticks):
    """Check that no trade is doubled or missing within a run of numbers, and return how often a new run starts."""
    trades = source.trades(source.position_at(min(one.timestamp for one in ticks)), source.position_at(time.time_ns()))
    ids = {one.time_ns // 10**6 * 10**6: one.trade_id for one in trades}
    pairs = list(pairwise(sorted((int(one.trade_id), ids[one.timestamp]) for one in ticks)))
    assert all(early[1] < late[1] for early, late in pairs)
    assert all(late[1] == early[1] + 1 for early, late in pairs if late[0] == early[0] + 1)
    return sum(late[0] > early[0] + 1 for early, late in pairs)


@pytest.mark.parametrize("ticker", [BYBIT, "BTC/USDT:USDT.OKX"])
@pytest.mark.parametrize(("kind", "name"), [("tick", "ticks"), ("quote", "quote"), ("book", "book")])
@in_loop
async def test_an_exchange_whose_markets_may_have_several_tickers_uses_its_lanes(tmp_path, ticker, kind, name):
    pytest.importorskip("relay_accel")
    counters = Counters()
    async with SimulatedExchange() as server:
        server.drive(ticker.rpartition(".")[2].lower(), "BTC/USDT:USDT", 100)
        async with attempt(server, new_log(), tmp_path / "a", ticker, epoch=1, counters=counters, kind=kind):
            await eventually(lambda: counters.snapshot().get(f"live.{name}.native"), what="a message through a lane")


@in_loop
async def test_an_attempt_that_nobody_stops_and_its_successor_publish_no_trade_twice(tmp_path):
    log, lease_ends = new_log(), [float("inf")]

    def lease_end_ns():
        """A lease is never shortened; it is only no longer renewed."""
        return int(min(lease_ends[0], time.monotonic() + 1) * 1e9)

    async with SimulatedExchange() as server:
        server.drive("bybit", "BTC/USDT:USDT", 100)
        async with attempt(server, log, tmp_path / "a", BYBIT, epoch=1, lease_end_ns=lease_end_ns):
            await flow(log, BYBIT)
            lease_ends[0] = time.monotonic() + 1
            async with attempt(
                server, log, tmp_path / "b", BYBIT, epoch=2, predecessor_epoch=1, predecessor_lease_ms=1_000
            ):
                await eventually(
                    lambda: any(one.stamp.publisher_epoch == 2 for one in logged(log, BYBIT)), what="the successor"
                )
                await flow(log, BYBIT)
        assert jumps(server.markets("bybit")["BTC/USDT:USDT"], logged(log, BYBIT)) == 1
    resumed_ns = min(one.timestamp for one in logged(log, BYBIT) if one.stamp.publisher_epoch == 2)
    assert all(one.quiet_until < resumed_ns for one in logged(log, BYBIT, market_pb2.Heartbeat) if one.attempt == 1)


@in_loop
async def test_nor_do_they_publish_a_liquidation_twice(tmp_path):
    log, lease_ends, kind = new_log(), [float("inf")], {"kind": LIQUIDATION.name}

    def liquidations(since_ns=0):
        return [one.timestamp for one in logged(log, BYBIT, contract_pb2.Liquidation) if one.timestamp > since_ns]

    async with SimulatedExchange() as server:
        server.drive("bybit", "BTC/USDT:USDT", 100)
        async with attempt(
            server, log, tmp_path / "a", BYBIT, epoch=1, lease_end_ns=lambda: int(min(lease_ends[0], 1e9) * 1e9), **kind
        ):
            await eventually(liquidations, what="a liquidation")
            lease_ends[0], resumed_ns = time.monotonic() + 0.5, time.time_ns() + 1_600_000_000
            before = {"predecessor_epoch": 1, "predecessor_lease_ms": 500}
            async with attempt(server, log, tmp_path / "b", BYBIT, epoch=2, **before, **kind):
                await eventually(lambda: len(liquidations(resumed_ns)) >= 3, what="the successor's liquidations")
    assert len(liquidations()) == len(set(liquidations()))


@in_loop
async def test_gaps_after_leases_lost_in_a_row_cover_no_delivered_trade(tmp_path):
    """The manager hears from none of the attempts, so it starts each from the same trade."""
    log = new_log()
    before_ns = time.time_ns() - 600 * 10**9
    stale = {"resume_after_trade_id": str(before_ns // 1_000), "resume_after_time": before_ns}
    async with SimulatedExchange() as server:
        server.drive("bybit", "BTC/USDT:USDT", 100)
        async with attempt(server, log, tmp_path / "a", BYBIT, epoch=1, **stale) as live:
            await flow(log, BYBIT)
            for number in (2, 3):
                request = work_pb2.DataRequest(ticker=BYBIT, attempt=number, realtime=stale)
                job = asyncio.create_task(live.run(request, lambda *_: None))
                await eventually(lambda n=number: len(unfillable(log)) == n, what="the attempt's gap")
                await flow(log, BYBIT)
            job.cancel()
            await asyncio.wait([job])
    gaps = unfillable(log)
    assert all(early.to_time <= late.from_time for early, late in pairwise(gaps))
    numbers = [int(one.trade_id) for one in logged(log, BYBIT)]
    assert not any(int(gap.from_trade_id) <= one <= int(gap.to_trade_id) for gap in gaps for one in numbers)


@in_loop
async def test_a_restart_in_the_same_spill_folder_does_not_wait_for_the_lease(tmp_path):
    log = new_log()
    async with SimulatedExchange() as server:
        server.drive("bybit", "BTC/USDT:USDT", 100)
        for epoch in (1, 2):
            before = {"predecessor_epoch": 1, "predecessor_lease_ms": 10**9} if epoch == 2 else {}
            async with attempt(server, log, tmp_path / "a", BYBIT, epoch=epoch, **before):
                await flow(log, BYBIT)
        assert jumps(server.markets("bybit")["BTC/USDT:USDT"], logged(log, BYBIT)) == 1


@in_loop
async def test_trades_through_ccxts_client_are_numbered_and_a_reconnect_is_bridged_or_reported(tmp_path, monkeypatch):
    """The simulation serves no unregistered exchange, so Deribit stands in without its own sockets."""
    own, ticker, log = registry.definition_of("DERIBIT"), "BTC/USDT.DERIBIT", new_log()
    plain = ExchangeDefinition(own.settings, own.open_rest, open_stream=CcxtStream)
    monkeypatch.setattr("ingestors.exchanges.deribit.DEFINITION", plain)
    monkeypatch.setattr(own.settings, "simulated_paths", {"socket_url": "/deribit-ws"})
    async with SimulatedExchange() as server:
        server.drive("deribit", "BTC/USDT", 50)
        async with attempt(server, log, tmp_path / "a", ticker, epoch=1) as live:
            await flow(log, ticker)
            server.socket_faults.add(SocketFault(SocketFaultKind.DISCONNECT, exchange="deribit", count=1))
            await eventually(
                lambda: any(one.from_trade_id for one in logged(log, ticker, market_pb2.Gap)), what="a gap"
            )
            await flow(log, ticker)
        assert live.feeds == {"DERIBIT": "ccxt trade"}
        count = jumps(server.markets("deribit")["BTC/USDT"], logged(log, ticker))
    gaps = [one for one in logged(log, ticker, market_pb2.Gap) if one.from_trade_id]
    assert count == sum(one.state == one.UNFILLABLE for one in gaps)
