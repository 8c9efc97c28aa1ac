"""Every kind of past data that an adapter declares goes from its stand-in through the log into its own table."""

import asyncio
import time
from contextlib import closing
from dataclasses import replace
from decimal import Decimal

import pytest

from ingestors.exchanges.past.grid import GridPages
from ingestors.exchanges.past.port import PastPlan, rows_record
from ingestors.exchanges.registry import definition_of
from ingestors.simulation.contract_state import interest_samples, price_candles
from ingestors.simulation.server import SimulatedExchange
from relay.errors import PeerError
from relay.eventlog import PAST_TOPIC
from relay.manager.engine.evidence import JobDecision, decide_job_action
from relay.manager.engine.model import Job, JobKind, JobState
from relay.manager.fetches.lookups import gather_evidence
from relay.model.evidence import source_of
from relay.model.kinds.kind import time_number
from relay.model.kinds.registry import KINDS, MARK, OPEN_INTEREST
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker
from relay.protocol.envelope import encode_record
from relay.protocol.v1.contract_pb2 import Funding, PastFunding
from relay.protocol.v1.market_pb2 import PastRows
from relay.protocol.v1.work_pb2 import DataRequest
from relay.tables.port import FeedRange
from relay.tables.reader import open_tables
from relay.tables.rows.deleted import Deletion
from relay.tables.upkeep.deletion import TableDeleter
from spark_jobs.imports.job import ImportRequest, run_import
from tests.integration.spark_jobs.fetch.test_past_trades import ALWAYS, DAY, Lake, S
from tests.support.exchanges.simulated import GENEROUS
from tests.support.feeds.ingestors import bench

BINANCE = "BTC/USDT:USDT.BINANCE"
MINUTE = 60 * S
TODAY = time.time_ns() // DAY * DAY
YESTERDAY = Range(TODAY - 2 * DAY, TODAY - DAY)


@pytest.fixture
def lake(tmp_path):
    return Lake(tmp_path)


def fetch(lake, ticker, kinds, span, *, change=lambda _sources: None, api="binance-usdm", stores=True):
    """Return the estimate and the result for each kind, and the simulated market."""

    async def run():
        async with SimulatedExchange(limits=GENEROUS) as server:
            used = bench(ticker.rpartition(".")[2], simulation_url=server.url, log=lake.log)
            change(used.exchange.of(ticker).sources)
            types = DataRequest.PAST_COST, DataRequest.PAST
            try:
                requests = [lake.request(ticker, span, one, of=kind) for kind in kinds for one in types]
                results = [await used.runner.run(request, lambda *_: None) for request in requests]
            finally:
                await used.exchange.close()
            return results, server.markets(api).get(ticker.rpartition(".")[0])

    found = asyncio.run(run())
    if stores:
        lake.past.turn()
    return found


def stored(lake, kind, ticker=BINANCE):
    tables = open_tables(lake.settings.tables())
    [proved] = tables.proved_of([FeedRange(ticker, kind.name, ALWAYS)])
    return tables.read_records(kind, [ticker], within=ALWAYS).to_pylist(), proved


@pytest.mark.parametrize(
    ("ticker", "api"), [(BINANCE, "binance-usdm"), ("BTC/USDT:USDT.OKX", "okx"), ("BTC/USD:BTC.BYBIT", "bybit")]
)
def test_open_interest_and_price_candles_equal_the_exchanges_and_make_no_bars(lake, ticker, api):
    span = Range(YESTERDAY.start_ns, YESTERDAY.start_ns + 1_020 * MINUTE)
    results, market = fetch(lake, ticker, ("openinterest", "mark", "index"), span, api=api)
    assert [(one.success, one.code, one.rows) for one in results] == [(True, "", n) for n in (204, 204, *[1_020] * 4)]
    span_ms = span.start_ns // 10**6, span.end_ns // 10**6 - 1
    rows, proved = stored(lake, OPEN_INTEREST, ticker)
    true = [(time_ms * 10**6, Decimal(amount)) for time_ms, amount in interest_samples(market, span_ms, now_ns=TODAY)]
    assert ([(row["time_ns"], row["amount"]) for row in rows], proved) == (true, [span])
    for name in ("mark", "index"):
        rows, proved = stored(lake, KINDS[name], ticker)
        candles = price_candles(market, span_ms, now_ns=TODAY, is_index=name == "index")
        found = [(row["time_ns"] // 10**6, row["open"], row["high"], row["low"], row["close"]) for row in rows]
        assert (found, proved) == ([(start_ms, *map(Decimal, prices)) for start_ms, *prices in candles], [span])
        assert {row["fetched_from"] for row in rows} == {"api"}
    assert not len(open_tables(lake.settings.tables()).read_bars(ticker, 60, within=ALWAYS))


def test_what_the_exchange_has_dropped_or_not_finished_stays_missing(lake):
    now_ns = time.time_ns()
    (_, result), _ = fetch(lake, BINANCE, ["openinterest"], Range(now_ns - 31 * DAY, now_ns - 29 * DAY))
    assert (result.code, "relay import" in result.message) == ("BEFORE_LISTING", True)
    [proved] = stored(lake, OPEN_INTEREST)[1]
    assert now_ns - 30 * DAY < proved.start_ns < now_ns - 29 * DAY <= proved.end_ns
    fetch(lake, BINANCE, ["mark"], Range(now_ns - 30 * MINUTE, now_ns + 30 * MINUTE))
    rows, [proved] = stored(lake, MARK)
    assert rows[-1]["time_ns"] + MINUTE == proved.end_ns <= time.time_ns() - MINUTE


def test_a_kind_that_a_market_lacks_is_refused_with_the_reason(lake):
    (spot, _), _ = fetch(lake, "BTC/USDT.BINANCE", ["mark"], YESTERDAY)
    (book, _), _ = fetch(lake, BINANCE, ["liquidation"], YESTERDAY)
    assert (spot.code, spot.message[:19]) == ("NOT_IMPLEMENTED", "expected a contract")
    assert (book.code, book.message[:57]) == (spot.code, "BINANCE serves no past data of the kind liquidation here;")
    assert "mark" not in definition_of("DERIBIT").past


class HalfArchive:
    """Has the first hour of any range, and then fails."""

    def __init__(self, api):
        self._api = api

    async def plan(self, task, ranges):
        hour = Range(ranges[0].start_ns, ranges[0].start_ns + 60 * MINUTE)

        async def run():
            await task.emit(rows_record("archive:half", await self._api.page(task.listing, hour), [hour]))
            raise PeerError("the next file is damaged")

        return PastPlan([hour], 60, "60 rows in 1 file", run)


def test_sources_are_asked_in_turn_for_what_is_left_and_a_hole_stays_missing(lake):
    span = Range(YESTERDAY.start_ns, YESTERDAY.start_ns + 180 * MINUTE)
    lost_ns = span.start_ns + 100 * MINUTE
    asked = []

    def with_archive(sources):
        [api] = sources["mark"]

        async def page(listing, within):
            asked.append(within)
            return [row for row in await api.page(listing, within) if row.timestamp != lost_ns]

        sources["mark"] = [HalfArchive(api), GridPages(page, 60, 1_000)]

    (cost, result), _ = fetch(lake, BINANCE, ["mark"], span, change=with_archive)
    assert (cost.rows, cost.message) == (180, "60 rows in 1 file; 120 rows from BINANCE, in 1 request")
    assert (asked, result.rows) == ([Range(span.start_ns + 60 * MINUTE, span.end_ns)], 179)
    rows, proved = stored(lake, MARK)
    assert [row["fetched_from"] for row in rows] == ["archive:half"] * 60 + ["api"] * 119
    assert proved == [Range(span.start_ns, lost_ns), Range(lost_ns + MINUTE, span.end_ns)]


def test_the_manager_ends_a_request_only_when_its_rows_are_in_the_tables(lake):
    span = Range(YESTERDAY.start_ns, YESTERDAY.start_ns + 30 * DAY // 24)
    fetch(lake, BINANCE, ["funding"], span, stores=False)
    job = Job("job-2", JobKind.PAST, BINANCE, "BINANCE", 0, fetch=span, data_kind="funding")
    delivered = replace(job, state=JobState.DELIVERED, attempt=1)

    def verdicts():
        found = gather_evidence(open_tables(lake.settings.tables()), [delivered])
        found += gather_evidence(open_tables(lake.settings.tables()), [job])
        return [decide_job_action(*pair, attempts_max=3) for pair in zip((delivered, job), found, strict=True)], found[
            0
        ].bars

    assert verdicts() == ([JobDecision.WAIT, JobDecision.FETCH], 0)
    lake.past.turn()
    assert verdicts() == ([JobDecision.END, JobDecision.END], 4)


def test_rows_that_were_fetched_before_a_deletion_leave_neither_rows_nor_evidence(lake):
    span = Range(YESTERDAY.start_ns, YESTERDAY.start_ns + 10 * MINUTE)
    middle_ns = span.start_ns + 5 * MINUTE
    fetch(lake, BINANCE, ["mark"], span, stores=False)
    with closing(TableDeleter(lake.settings.tables())) as tables:
        tables.order("one", Deletion(BINANCE, "mark", 0, 0, middle_ns, time.time_ns()))
    lake.past.turn()
    rows, proved = stored(lake, MARK)
    assert (len(rows), proved) == (5, [Range(middle_ns, span.end_ns)])


@pytest.mark.parametrize("shift_ms", [-40, 40])
def test_a_fetch_does_not_double_imported_settlements_and_their_undoing_leaves_them_missing(lake, shift_ms):
    times = list(range(YESTERDAY.start_ns + DAY // 6, YESTERDAY.end_ns, DAY // 3))
    path = lake.folder / "rates.csv"
    path.write_text("time,funding_rate\n" + "".join(f"{at // 10**6 + shift_ms},0.0001\n" for at in times[:2]))
    run_import(ImportRequest([path], parse_ticker(BINANCE)), lake.settings.tables())
    settlements = [Funding(timestamp=at, number=time_number(at), rate="0.0001") for at in times]
    record = rows_record("api", settlements, [YESTERDAY])
    record.MergeFrom(PastRows(ticker=BINANCE, kind="funding", job_id="job", fetched_at=TODAY))
    lake.log.append(PAST_TOPIC, key=BINANCE.encode(), value=encode_record(record))
    lake.past.turn()
    rows, proved = stored(lake, KINDS["funding"])
    assert ([row["imported_from"] for row in rows], proved) == (["rates.csv", "rates.csv", None], [YESTERDAY])
    with closing(TableDeleter(lake.settings.tables())) as tables:
        tables.order("one", Deletion(BINANCE, "", 0, 0, TODAY, time.time_ns(), imported_from="rates.csv"))
    _, proved = stored(lake, KINDS["funding"])
    assert [at for at in times for one in proved if one.start_ns <= at < one.end_ns] == times[2:]


def test_funding_that_an_ingestor_of_0_3_0_has_logged_is_stored(lake):
    record = PastFunding(ticker=BINANCE, origin="job/1", fetched_at=TODAY)
    record.settlements.append(Funding(timestamp=YESTERDAY.start_ns, number=-5, rate="0.0001"))
    record.covered.add(start=YESTERDAY.start_ns, end=YESTERDAY.end_ns)
    lake.log.append(PAST_TOPIC, key=BINANCE.encode(), value=encode_record(record))
    lake.past.turn()
    rows, proved = stored(lake, KINDS["funding"])
    assert ([row["rate"] for row in rows], proved) == ([Decimal("0.0001")], [YESTERDAY])
    spans = open_tables(lake.settings.tables()).read_spans(KINDS["funding"], BINANCE, within=ALWAYS)
    assert list(map(source_of, spans.to_pylist())) == ["api"]
