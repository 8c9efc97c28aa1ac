"""The exchanges' daily files show each wrong trade, and their result is kept."""

import asyncio
from contextlib import closing

import pyarrow as pa
import pytest

from ingestors.fetch.archived_trades import ArchivedTrades
from ingestors.settings import IngestorSettings
from ingestors.simulation.server import SimulatedExchange
from relay.model.kinds.registry import TICK
from relay.model.ranges import Range
from relay.tables.store.bulk import BulkWriter
from relay.tables.verify.stored import VerdictWriter
from relay.tables.verify.verdicts import VerifiedDay
from spark_jobs.verify import daily_files
from spark_jobs.verify.finished_days import verify_finished_days
from spark_jobs.verify.row_witnesses import RowWitnesses
from tests.support.exchanges.archives import DAY, MIDNIGHT, SWITCHES, ArchiveLake, S
from tests.support.exchanges.simulated import GENEROUS
from tests.support.exchanges.stand_in import in_loop
from tests.support.feeds.ingestors import bench

WHOLE_DAY = Range(MIDNIGHT, MIDNIGHT + DAY)
TRADED = Range(MIDNIGHT + 10 * S, MIDNIGHT + 70 * S)


def store_with_faults(lake, ticker):
    """Store the fetched trades as a feed's; return the times of the two that are wrong."""
    rows = [
        row | {"fetched_from": None, "backfill": False, "received_ns": row["time_ns"] + S}
        for row in lake.rows(ticker, "tick").to_pylist()
    ]
    rows[20]["taker_buy"] ^= True
    rows[-20]["price"] += 1
    writer = BulkWriter(lake.settings.tables())
    view = writer.view(TICK.storage.table, ticker)
    writer.commit(view, view.write(pa.Table.from_pylist(rows, TICK.storage.columns)), replaced=[WHOLE_DAY])
    return [rows[20]["time_ns"], rows[-20]["time_ns"]]


def night(lake, settings):
    tables = lake.settings.tables()
    with closing(ArchivedTrades(IngestorSettings(**settings))) as archives:
        verify_finished_days(tables, WHOLE_DAY, tell=lambda _: None, rows=RowWitnesses(tables, archives))
    return stored_verdict(lake)


def stored_verdict(lake):
    [row] = lake.tables.read_verdicts("*", within=WHOLE_DAY).to_pylist()
    return VerifiedDay.of_row(row)


@pytest.mark.parametrize(
    ("api", "ticker"),
    [
        ("bybit", "BTC/USDT:USDT.BYBIT"),
        ("binance-usdm", "BTC/USDT:USDT.BINANCE"),
        ("okx", "BTC/USDT:USDT.OKX"),
    ],
)
@in_loop
async def test_a_wrong_side_and_a_wrong_price_are_found_once_the_archive_is_on(tmp_path, monkeypatch, api, ticker):
    monkeypatch.setattr(daily_files, "_ROWS_AT_ONCE", 10)
    lake = ArchiveLake(tmp_path)
    symbol, _, exchange = ticker.rpartition(".")
    async with SimulatedExchange(clock=lambda: MIDNIGHT + 5 * DAY, limits=GENEROUS) as server:
        for rate, from_ns in (
            (0, MIDNIGHT - DAY),
            (5, MIDNIGHT),
            (0, TRADED.end_ns + 10 * S),
            (1, MIDNIGHT + DAY),
            (0, MIDNIGHT + DAY + 9 * S),
        ):
            server.drive(api, symbol, rate, from_ns)
        settings = {"simulation_url": server.url, "public_data": SWITCHES, "spill_path": tmp_path}
        used = bench(exchange, log=lake.log, **settings)
        await used.runner.run(lake.request(ticker, TRADED, of="tick"), lambda *_: None)
        await used.exchange.close()
        lake.past.turn()
        planted = store_with_faults(lake, ticker)
        without = await asyncio.to_thread(night, lake, settings | {"public_data": ()})
        day = await asyncio.to_thread(night, lake, settings)
    assert without.verdict == "unchecked"
    assert [one.time_ns for one in day.differences] == planted, day.results[-1].skip_reason
    side = day.differences[0]
    assert {side.stored.split()[1], side.witnessed.split()[1]} == {"buy", "sell"}
    assert day.confirmed_share > 0
    with closing(VerdictWriter(lake.settings.tables())) as writer:
        writer.store([without])
    assert stored_verdict(lake).differences == day.differences
