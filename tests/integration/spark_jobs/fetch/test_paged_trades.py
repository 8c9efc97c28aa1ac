"""Trades without consecutive ids from the pages of an API, through the log into the tables."""

import asyncio
import time
from contextlib import closing

import pyarrow as pa
import pytest

from ingestors.exchanges.declared.declaration import DeclaredTrades
from ingestors.exchanges.registry import definition_of, segment_of
from ingestors.simulation.markets.market import ModelledMarket
from ingestors.simulation.stand_in import stand_ins
from relay.model.kinds.registry import TICK
from relay.model.ranges import Range
from relay.protocol.envelope import encode_record
from relay.protocol.v1.market_pb2 import Tick
from relay.protocol.v1.work_pb2 import DataRequest
from relay.tables.rows.deleted import Deletion
from relay.tables.store.bulk import BulkWriter
from relay.tables.upkeep.deletion import TableDeleter
from spark_jobs.run import STREAMING_JOBS
from tests.support.exchanges.archives import DAY, MIDNIGHT, ArchiveLake, S
from tests.support.stored.stream_jobs import DrivenJob

SPAN = Range(MIDNIGHT, MIDNIGHT + 1_200 * S)
BITGET = "BTC/USDT.BITGET"


def paged_markets():
    """Return a market of each segment that pages trades without consecutive ids."""
    found = {("BINANCEUS", ""): "BTC/USDT.BINANCEUS"}
    for exchange, stand_in in stand_ins().values():
        for ticker in (f"{symbol}.{exchange}" for symbol in stand_in.symbols):
            declared = definition_of(exchange).of_segment(segment_of(ticker)).declaration
            if declared and any(isinstance(feed, DeclaredTrades) and feed.past for feed in declared.feeds):
                found.setdefault((exchange, segment_of(ticker)), ticker)
    return list(found.values())


@pytest.fixture
def lake(tmp_path):
    return ArchiveLake(tmp_path)


def true_trades(lake, ticker, span=SPAN):
    step_ns = S if ticker.endswith(".BITGET") else 1
    return [(time_ns // step_ns * step_ns, *values) for time_ns, *values in lake.true_trades(span)]


def as_recorded(tmp_path, ticker):
    """Return the rows that a feed would have stored, with their exact times."""
    other = ArchiveLake(tmp_path / "other")
    other.fetch_missing(ticker, "tick", SPAN)
    rows = replaced(other.rows(ticker, "tick"), "time_ns", [trade[0] for trade in other.true_trades(SPAN)])
    return replaced(rows, "fetched_from", [None] * len(rows))


def replaced(rows, name, values):
    at = rows.schema.get_field_index(name)
    return rows.set_column(at, rows.schema.field(at), pa.array(values, rows.schema.field(at).type))


def store_runs(lake, ticker, runs):
    writer = BulkWriter(lake.settings.tables())
    for run in runs:
        first = run["time_ns"][0].as_py() // 1_000
        view = writer.view(TICK.storage.table, ticker)
        writer.commit(view, view.write(replaced(run, "trade_number", range(first, first + len(run)))))


@pytest.mark.parametrize("ticker", paged_markets())
def test_past_trades_equal_the_exchanges_and_prove_their_time(lake, ticker):
    span = SPAN
    if ticker.endswith(".UPBIT"):
        # Upbit has no clock to ask, and serves each of the last seven days by itself.
        lake.now_ns = time.time_ns()
        midnight_ns = (lake.now_ns // DAY - 2) * DAY
        span = Range(midnight_ns - 600 * S, midnight_ns + 600 * S)
    result = lake.fetch_missing(ticker, "tick", span)
    assert (result.success, result.code, result.message) == (True, "", "")
    assert lake.stored_trades(ticker) == true_trades(lake, ticker, span) != []
    assert (lake.proved_of(ticker, "tick"), lake.span_sources(ticker, "tick")) == ([span], {"api"})


@pytest.mark.parametrize("ticker", [BITGET, "BTC/USDT:USDT.GATE", "BTC/USD:USD.KRAKENFUTURES", "BTC/USDT.BINANCEUS"])
def test_the_holes_of_a_recording_close_and_no_trade_is_doubled(lake, tmp_path, ticker):
    true = as_recorded(tmp_path, ticker)
    store_runs(lake, ticker, [true[3:10], true[11:15], true[20:21], true[-5:]])
    assert len(lake.missing(ticker, "tick", SPAN)) >= 3
    lake.fetch_missing(ticker, "tick", SPAN, stores=False)
    lake.fetch_missing(ticker, "tick", SPAN)
    stored = lake.tables.read_records(TICK, [ticker], within=SPAN)
    assert sorted(stored["exchange_trade_id"].to_pylist()) == sorted(true["exchange_trade_id"].to_pylist())
    assert lake.missing(ticker, "tick", SPAN) == []


@pytest.mark.parametrize("ticker", [BITGET, "BTC/USD:USD.KRAKENFUTURES"])
def test_the_oldest_trades_that_are_served_are_stored_once_although_their_instant_stays_missing(
    lake, ticker, monkeypatch
):
    trades = ModelledMarket.trades

    def since_listing(market, start, end):
        listed = market.position_at(SPAN.start_ns + 600 * S)
        return trades(market, max(start, listed), max(end, listed))

    monkeypatch.setattr(ModelledMarket, "trades", since_listing)
    lake.fetch_missing(ticker, "tick", SPAN)
    lake.fetch_missing(ticker, "tick", SPAN)
    true = true_trades(lake, ticker)
    assert lake.stored_trades(ticker) == true
    [missing] = lake.missing(ticker, "tick", SPAN)
    assert missing.start_ns == SPAN.start_ns
    assert true[0][0] < missing.end_ns <= true[0][0] + S


@pytest.mark.parametrize("ticker", [BITGET, "BTC/USDT:USDT.GATE"])
def test_deleted_trades_come_back_when_they_are_asked_for_and_not_with_their_neighbors(lake, ticker):
    lake.fetch_missing(ticker, "tick", SPAN)
    true = lake.stored_trades(ticker)
    deleted = Range(true[10][0] // S * S, true[20][0] // S * S + S)
    with closing(TableDeleter(lake.settings.tables())) as tables:
        order = Deletion(ticker, "tick", 0, deleted.start_ns, deleted.end_ns, lake.now_ns)
        tables.order("one", order)
        tables.finish()
    kept = lake.stored_trades(ticker)
    assert len(kept) <= len(true) - 11
    lake.now_ns += 60 * S
    for beside in (Range(deleted.start_ns - S // 2, deleted.start_ns - 1), Range(deleted.end_ns + 1, SPAN.end_ns)):
        asyncio.run(lake._run(ticker, lake.request(ticker, beside, DataRequest.PAST, of="tick")))
        lake.past.turn()
    assert lake.stored_trades(ticker) == kept
    lake.fetch_missing(ticker, "tick", SPAN)
    assert lake.stored_trades(ticker) == true


def test_a_deleted_trade_does_not_come_back_with_its_time_rounded_into_a_hole(lake, tmp_path):
    true = as_recorded(tmp_path, BITGET)
    store_runs(lake, BITGET, [true])
    first_ns = next(one for one in true["time_ns"].to_pylist()[10:] if one % S)
    with closing(TableDeleter(lake.settings.tables())) as tables:
        tables.order("one", Deletion(BITGET, "tick", 0, first_ns, first_ns + 100 * S, lake.now_ns))
        tables.finish()
    kept = lake.stored_trades(BITGET)
    lake.now_ns += 60 * S
    lake.fetch_missing(BITGET, "tick", Range(first_ns - 60 * S, first_ns))
    assert lake.stored_trades(BITGET) == kept


def test_whole_seconds_match_stored_neighbors_that_have_no_ids(lake, tmp_path):
    true = as_recorded(tmp_path, BITGET)
    store_runs(lake, BITGET, [replaced(true[:30], "exchange_trade_id", [None] * 30)])
    hole = Range(true["time_ns"][29].as_py(), SPAN.end_ns)
    lake.fetch_missing(BITGET, "tick", hole)
    assert sorted(lake.rows(BITGET, "tick")["amount"].to_pylist()) == sorted(true["amount"].to_pylist())
    assert lake.missing(BITGET, "tick", hole) == []


def test_trades_that_cannot_be_matched_with_their_stored_neighbors_are_refused(lake, tmp_path):
    before = as_recorded(tmp_path, BITGET)[:30]
    before = replaced(before, "amount", [2 * amount for amount in before["amount"].to_pylist()])
    ids = [f"other-{index}" for index in range(len(before))]
    store_runs(lake, BITGET, [replaced(before, "exchange_trade_id", ids)])
    hole = Range(before["time_ns"][-1].as_py(), SPAN.end_ns)
    lake.fetch_missing(BITGET, "tick", hole)
    assert (len(lake.rows(BITGET, "tick")), lake.missing(BITGET, "tick", hole)) == (len(before), [hole])


def test_recorded_trades_that_wait_in_the_log_during_a_fetch_are_not_doubled(lake, tmp_path):
    recorded = as_recorded(tmp_path, BITGET).to_pylist()
    for number, row in enumerate(recorded[20:], recorded[20]["time_ns"] // 1_000):
        tick = Tick(ticker=BITGET, timestamp=row["time_ns"], taker_buy=row["taker_buy"], received_at=row["time_ns"] + 9)
        tick.trade_id = str(number)
        tick.exchange_trade_id = row["exchange_trade_id"]
        tick.price = int(row["price"].scaleb(8))
        tick.amount = int(row["amount"].scaleb(8))
        tick.price_decimals = tick.amount_decimals = 8
        lake.log.append(TICK.log_topic, key=BITGET.encode(), value=encode_record(tick))
    lake.fetch_missing(BITGET, "tick", Range(SPAN.start_ns, SPAN.start_ns + 600 * S))
    DrivenJob(lambda: STREAMING_JOBS["ticks"](lake.context())).turn()
    stored = lake.rows(BITGET, "tick")["exchange_trade_id"].to_pylist()
    assert sorted(stored) == sorted(row["exchange_trade_id"] for row in recorded)
