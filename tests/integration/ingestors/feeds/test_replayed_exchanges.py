"""Captures of OKX, Bybit, Deribit and Hyperliquid, served again by the stand-ins and read by the live adapters."""

import asyncio
import gzip
from decimal import Decimal

import pytest

from ingestors.doctor.run import examine
from ingestors.settings import IngestorSettings
from ingestors.simulation.captures import load_captures
from ingestors.simulation.replay_clock import LiveReplay, ReplayPace
from ingestors.simulation.server import SimulatedExchange
from relay.model.kinds.registry import TICK
from relay.model.scaled import from_scaled
from tests.integration.ingestors.feeds.test_local_numbers import attempt, logged
from tests.integration.ingestors.feeds.test_service import new_log
from tests.integration.spark_jobs.imports.test_import_books import Lake
from tests.support.exchanges.stand_in import in_loop
from tests.support.feeds.book_world import TURN_NS, BookWorld
from tests.support.feeds.books import expected_books, levels_of, pager, stored_books, table_of
from tests.support.feeds.captured_trades import RECORDINGS, captured_trades
from tests.support.processes import eventually

pytest.importorskip("ccxt")


@pytest.mark.parametrize("name", [*RECORDINGS, "deribit-options-2021-07"])
def test_a_replayed_capture_gives_its_expected_books(recorded_data, name):
    recordings = load_captures(recorded_data / "books" / f"{name}.gz")
    world = BookWorld(name.partition("-")[0], recordings=recordings)
    world.run((max(one.end_ns for one in recordings) - world.now_ns) // TURN_NS + 150)
    for ticker, time_ns, levels, _ in expected_books(recorded_data / "books" / f"{name}.expected.json"):
        [book] = stored_books(pager(table_of(world.books[ticker].stored)), [time_ns], 10)
        assert levels_of(book) == levels, (ticker, time_ns)


async def replayed(path, ticker, count, folder):
    """Return the ticks that an ingestor logs of a capture."""
    log = new_log()
    async with (
        SimulatedExchange(recordings=load_captures(path), replay=LiveReplay(ReplayPace.STEP)) as server,
        attempt(server, log, folder / "spill", ticker, epoch=1) as live,
    ):
        await eventually(lambda: live.tickers().get(ticker, {}).get("state") == "UP", what="the feed")
        server.replay_clock.advance_to(2**62)
        await eventually(lambda: len(logged(log, ticker)) >= count, what="all trades")
    return logged(log, ticker)


def numbers(tick):
    price, amount = from_scaled(tick.price, tick.price_decimals), from_scaled(tick.amount, tick.amount_decimals)
    return tick.timestamp, price, amount, tick.taker_buy


@pytest.mark.parametrize(("name", "ticker"), [(name, one) for name, own in RECORDINGS.items() for one in own.values()])
def test_imported_and_replayed_trades_equal_an_independent_parse(recorded_data, tmp_path, name, ticker):
    path, lake = recorded_data / "books" / f"{name}.gz", Lake(tmp_path)
    expected = captured_trades(path)[ticker]
    lake.load(path)
    rows = lake.rows(TICK, ticker).select(["time_ns", "price", "amount", "taker_buy"]).to_pylist()
    assert [tuple(row.values()) for row in rows] == expected != []
    ticks = asyncio.run(replayed(path, ticker, len(expected), tmp_path))
    assert list(map(numbers, ticks)) == expected
    if ticker == "UNI/USD:UNI.OKX":
        assert all(from_scaled(one.quote_amount, one.quote_decimals) == 10 * numbers(one)[2] for one in ticks)


OKX_LIST = '{"data":[{"instType":"FUTURES","instId":"ETH-USDT-250926","ctVal":"0.1","ctValCcy":"ETH"}]}'
DATED = {
    "ETH/USDT:USDT-250926.OKX": (
        f"wss://ws.okx.com/ws/v5/business <-> 1\nhttps://www.okx.com/api/v5/public/instruments -> 1: {OKX_LIST}",
        '{"arg":{"channel":"trades-all","instId":"ETH-USDT-250926"},"data":[{"instId":"ETH-USDT-250926",'
        '"tradeId":"7","px":"2500.5","sz":"30","side":"buy","ts":"1750000000000"}]}',
        Decimal("7501.5"),
    ),
    "ETH/USDT:USDT-250905.BYBIT": (
        "wss://stream.bybit.com/v5/public/linear <-> 1",
        '{"topic":"publicTrade.ETHUSDT-05SEP25","ts":1,"data":[{"T":1750000000000,"S":"Buy","v":"30","p":"2500.5","i":"a"}]}',
        Decimal(75_015),
    ),
    "ETH/USD:ETH-250905.DERIBIT": (
        "wss://www.deribit.com/ws/api/v2 <-> 1",
        '{"params":{"channel":"trades.ETH-5SEP25.raw","data":[{"trade_seq":7,"timestamp":1750000000000,'
        '"price":2500.5,"amount":30,"direction":"buy"}]}}',
        Decimal(30),
    ),
}


@pytest.mark.parametrize("ticker", DATED)
def test_a_dated_contract_is_replayed_under_its_ticker_and_in_its_unit(tmp_path, ticker):
    head, message, quote = DATED[ticker]
    (path := tmp_path / "capture.gz").write_bytes(gzip.compress(f"{head}\n1750000000.1: {message}\n".encode()))
    [tick] = asyncio.run(replayed(path, ticker, 1, tmp_path))
    assert numbers(tick) == (1_750_000_000 * 10**9, Decimal("2500.5"), 30, True)
    assert from_scaled(tick.quote_amount, tick.quote_decimals) == quote


@pytest.mark.release
@pytest.mark.timeout(600)
@pytest.mark.parametrize("api", ["okx", "bybit", "deribit", "hyperliquid"])
@in_loop
async def test_the_doctor_passes_each_exchange_and_its_recording_can_be_replayed(tmp_path, api):
    async with SimulatedExchange() as server:
        for symbol in server.markets(api):
            server.drive(api, symbol, 5)
        settings, path = IngestorSettings(simulation_url=server.url), tmp_path / "report.gz"
        found = await examine(
            settings, [api.upper()], listen_ns=3 * 10**9, deadline_seconds=300, with_segments=True, record=path
        )
    assert [one for one in found if one.state != "ok" and "route" not in one.name] == []
    assert {one.exchange for one in found if one.name == "tick refetch"} == {one.exchange for one in found}
    assert sum(bool(one.times_ns) for one in load_captures(path)) == len({one.exchange for one in found})
