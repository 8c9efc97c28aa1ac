"""Trades from the files of public archives are stored once, and prove only what a file proves."""

import gzip

import pyarrow as pa
import pyarrow.compute as pc
import pytest

from ingestors.simulation.archive_files import zipped
from ingestors.simulation.faults import FaultKind, HttpFault
from relay.errors import PeerError
from relay.model.kinds.registry import TICK
from relay.model.ranges import Range
from relay.protocol.codes import ErrorCode
from relay.protocol.envelope import encode_record
from relay.protocol.v1.market_pb2 import Tick
from relay.protocol.v1.work_pb2 import DataRequest
from relay.tables.store.bulk import BulkWriter
from spark_jobs.run import STREAMING_JOBS
from tests.support.exchanges.archives import DAY, MIDNIGHT, ArchiveLake, S, unzipped
from tests.support.stored.stream_jobs import DrivenJob

LINEAR, INVERSE, SPOT = "BTC/USDT:USDT.BYBIT", "BTC/USD:BTC.BYBIT", "BTC/USDT.BYBIT"
AROUND = Range(MIDNIGHT - 3_600 * S, MIDNIGHT + 3_600 * S)
EARLY = Range(MIDNIGHT, MIDNIGHT + 3_600 * S)


@pytest.fixture
def lake(tmp_path):
    return ArchiveLake(tmp_path)


def with_rows(change):
    def changed(_name, packed):
        header, *rows = gzip.decompress(packed).splitlines()
        return gzip.compress(b"\n".join([header, *change(rows), b""]), 1)

    return changed


@pytest.mark.parametrize("ticker", [LINEAR, INVERSE, SPOT])
def test_bybits_trades_equal_the_exchanges_and_have_no_time_of_receipt(lake, ticker):
    result = lake.fetch_missing(ticker, "tick", AROUND)
    assert (result.success, result.code, result.message) == (True, "", "")
    assert lake.stored_trades(ticker) == lake.true_trades(AROUND) != []
    assert (lake.proved_of(ticker, "tick"), lake.span_sources(ticker, "tick")) == ([AROUND], {"archive:bybit"})
    rows = lake.rows(ticker, "tick")
    assert set(rows["received_ns"].to_pylist()) == {0}
    # The ids of a spot file only count its rows.
    assert rows["exchange_trade_id"].null_count == (len(rows) if ticker == SPOT else 0)


@pytest.mark.parametrize("ticker", [LINEAR, SPOT])
def test_recorded_trades_are_not_doubled_and_the_holes_between_them_close(lake, tmp_path, ticker):
    other = ArchiveLake(tmp_path / "other")
    other.fetch_missing(ticker, "tick", EARLY)
    true = other.rows(ticker, "tick")
    writer = BulkWriter(lake.settings.tables())
    for run in (true[10:30], true[31:40], true[90:91]):
        first = run["time_ns"][0].as_py() // 1_000
        numbered = run.set_column(1, run.schema.field(1), pa.array(range(first, first + len(run))))
        at = run.schema.get_field_index("fetched_from")
        view = writer.view(TICK.storage.table, ticker)
        writer.commit(view, view.write(numbered.set_column(at, run.schema.field(at), pa.nulls(len(run), pa.string()))))
    assert len(lake.missing(ticker, "tick", EARLY)) == 3
    lake.fetch_missing(ticker, "tick", EARLY, stores=False)
    lake.fetch_missing(ticker, "tick", EARLY)
    assert lake.stored_trades(ticker) == lake.true_trades(EARLY)
    assert lake.proved_of(ticker, "tick") == [EARLY]
    rows = lake.rows(ticker, "tick")
    assert (rows["fetched_from"].null_count, pc.count_distinct(rows["trade_number"]).as_py()) == (30, len(rows))


@pytest.mark.parametrize("ticker", [LINEAR, SPOT])
def test_recorded_trades_that_wait_in_the_log_during_a_fetch_are_not_doubled(lake, tmp_path, ticker):
    other = ArchiveLake(tmp_path / "other")
    other.fetch_missing(ticker, "tick", AROUND)
    recorded = other.rows(ticker, "tick").to_pylist()[20:]
    # The log has some records twice.
    for number, row in [*enumerate(recorded), *enumerate(recorded[:5])]:
        tick = Tick(ticker=ticker, timestamp=row["time_ns"], taker_buy=row["taker_buy"], received_at=row["time_ns"] + 9)
        tick.trade_id = str(recorded[0]["time_ns"] // 1_000 + number)
        tick.exchange_trade_id = row["exchange_trade_id"] or f"spot-{number}"
        tick.price = int(row["price"].scaleb(8))
        tick.amount = int(row["amount"].scaleb(8))
        tick.price_decimals = tick.amount_decimals = 8
        lake.log.append(TICK.log_topic, key=ticker.encode(), value=encode_record(tick))
    lake.fetch_missing(ticker, "tick", Range(AROUND.start_ns, MIDNIGHT))
    DrivenJob(lambda: STREAMING_JOBS["ticks"](lake.context())).turn()
    assert lake.stored_trades(ticker) == lake.true_trades(AROUND)
    assert lake.rows(ticker, "tick")["fetched_from"].null_count == len(lake.true_trades(EARLY))


@pytest.mark.parametrize(
    "change", [lambda rows: rows[::-1], lambda rows: rows + rows[:50]], ids=["reversed", "doubled"]
)
def test_the_order_of_a_files_rows_does_not_matter(lake, change):
    lake.change = with_rows(change)
    lake.fetch_missing(LINEAR, "tick", EARLY)
    assert lake.stored_trades(LINEAR) == lake.true_trades(EARLY)


@pytest.mark.parametrize(
    "change",
    [
        lambda _, packed: packed[:-100],
        with_rows(lambda rows: []),
        with_rows(lambda rows: [*rows, rows[-1].replace(b",PlusTick", b"x,PlusTick")]),
        with_rows(lambda rows: [*rows, b"%d,%b" % ((MIDNIGHT + DAY) // S, rows[-1].partition(b",")[2])]),
    ],
    ids=["cut", "empty", "bad row", "other day"],
)
def test_a_file_without_ids_proves_nothing_unless_it_is_flawless(lake, change):
    lake.change = change
    result = lake.fetch_missing(LINEAR, "tick", EARLY)
    assert "has a damaged file BTCUSDT2026-03-05.csv.gz" in result.message
    assert (lake.stored_trades(LINEAR), lake.proved_of(LINEAR, "tick")) == ([], [])


OLD = MIDNIGHT - 200 * DAY
OKX_MIDNIGHT = OLD + 16 * 3_600 * S


@pytest.mark.parametrize(
    ("ticker", "midnight_ns"),
    [("BTC/USDT:USDT.OKX", OKX_MIDNIGHT), ("BTC/USD:BTC.OKX", OKX_MIDNIGHT), ("BTC/USDT:USDT.BINANCE", OLD)],
)
def test_numbered_trades_are_proved_across_two_files_without_the_api(lake, ticker, midnight_ns):
    """OKX's days begin at 16:00 UTC. Binance's rows are interleaved and doubled."""
    span = Range(midnight_ns - 1_800 * S, midnight_ns + 1_800 * S)
    exchange = ticker.rpartition(".")[2]
    lake.faults = [HttpFault(kind=FaultKind.HTML, path=path) for path in ("*/history-trades", "/fapi/v1/aggTrades")]
    cost = lake.fetch_missing(ticker, "tick", span, type=DataRequest.PAST_COST)
    assert cost.message == f"trades from {exchange}, in 2 archive files"
    result = lake.fetch_missing(ticker, "tick", span)
    assert (result.success, result.message) == (True, "")
    assert lake.stored_trades(ticker) == lake.true_trades(span) != []
    assert lake.proved_of(ticker, "tick") == [span]
    assert lake.span_sources(ticker, "tick") == {f"archive:{exchange.lower()}"}


def test_the_api_supplies_the_ids_that_a_file_lacks(lake):
    ticker = "BTC/USDT.OKX"
    span = Range(OKX_MIDNIGHT + 900 * S, OKX_MIDNIGHT + 4_000 * S)

    def without_a_row(_name, packed):
        lines = unzipped(packed)
        at = next(at for at, line in enumerate(lines) if at and int(line.split(b",")[-1]) > span.start_ns // 10**6)
        return zipped("trades.csv", b"\n".join([*lines[: at + 9], *lines[at + 10 :], b""]))

    lake.change = without_a_row
    lake.fetch_missing(ticker, "tick", span)
    assert lake.stored_trades(ticker) == lake.true_trades(span)
    assert lake.rows(ticker, "tick")["fetched_from"].to_pylist().count("api") == 1
    assert lake.proved_of(ticker, "tick") == [span]


def test_an_api_that_does_not_reach_so_far_back_does_not_hide_the_archives_reason(lake, monkeypatch):
    async def too_old(*_):
        raise PeerError("it keeps three months of trades", code=ErrorCode.UNSUPPORTED_PERIOD)

    # The stand-in's API keeps all trades.
    monkeypatch.setattr("ingestors.exchanges.past.trades.PastSide.plan", too_old)
    lake.change = lambda *_: b"<html>"
    result = lake.fetch_missing("BTC/USDT.OKX", "tick", Range(OLD, OLD + 60 * S))
    assert (result.success, result.code) == (True, "NO_DATA")
    assert result.message.startswith("OKX's archive has a damaged file BTC-USDT-trades-")
    assert result.message.endswith("it keeps three months of trades")


def test_deribits_unsorted_answers_with_strays_and_holes_give_every_trade_once(lake):
    ticker = "BTC/USD:BTC.DERIBIT"
    span = Range(MIDNIGHT, MIDNIGHT + 5 * 3_600 * S)
    result = lake.fetch_missing(ticker, "tick", span)
    assert (result.message, result.rows > 200) == ("", True)
    assert lake.stored_trades(ticker) == lake.true_trades(span)
    assert (lake.proved_of(ticker, "tick"), lake.span_sources(ticker, "tick")) == ([span], {"archive:deribit"})
