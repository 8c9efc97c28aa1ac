"""Exchanges that publish and correct late: real adapters, the manager's engines and Iceberg, on a test clock."""

import asyncio
from dataclasses import replace
from decimal import Decimal

import pyarrow as pa
import pytest

from ingestors.simulation.candle_conventions import volume_with_float_noise
from ingestors.simulation.faults import FaultKind, HttpFault
from ingestors.simulation.grids import FixedGrid
from ingestors.simulation.records import VisibilityCutoff
from ingestors.simulation.server import SimulatedExchange
from relay.manager.fetches.engine.refetch import repair_jobs
from relay.model.ranges import Range, from_wire
from relay.model.scaled import from_scaled
from relay.model.settling import NO_SETTLING, default_settling
from relay.model.times import parse_iso_ns
from relay.protocol.envelope import encode_record
from relay.protocol.v1 import work_pb2
from relay.tables.offsets import SourceOffsets
from relay.tables.port import SeriesRange
from relay.tables.reader import open_tables
from relay_client.engine.stored.plan import HistoryQuery
from relay_client.stored.outcome import Outcome
from relay_client.stored.table_reads import count_changes, read_history, read_stored_coverage
from spark_jobs.fetch.bars.decode import decode_records
from tests.support.exchanges.simulated import APIS, GENEROUS
from tests.support.feeds.ingestors import batches, bench
from tests.support.stored.empty_tables import copied_tables
from tests.support.stored.lake import lake_in
from tests.unit.relay.manager.world import MINUTE, SECOND, World, request

NOON = parse_iso_ns("2024-03-05T12:00:00Z")
LAST_30 = Range(NOON - 30 * MINUTE, NOON)
LAG = HttpFault(FaultKind.LAGGING, delay_ms=220_000)
OFFSETS = SourceOffsets("history", "cluster", "topic", {0: 1})


class Pipeline:
    def __init__(self, folder, exchange="BINANCE", api="exchange", symbol="BTC/USDT", shape="binance"):
        self.exchange, self.api, self.ticker = exchange, api, f"{symbol}.{exchange}"
        self.source = SimulatedExchange(clock=lambda: NOON).markets(shape)[symbol]
        self.writer, self.tables = copied_tables(lake_in(folder)), open_tables(lake_in(folder))
        self.world = World(now_ns=NOON + SECOND, tables=self.tables, exchanges={exchange})
        self.faults, self.is_version_1, self.exchange_behind_ns = [LAG], False, 0
        self.fetches = []

    def history(self, span=LAST_30, *, refresh=False):
        asked = request(ticker=self.ticker, start_ns=span.start_ns, end_ns=span.end_ns, refresh=refresh)
        self.world.submit(asked)
        self.advance(0)
        return self.read(span, [Outcome.of(self.world.published[asked.request_id]).raise_for_status()])

    def read(self, span=LAST_30, outcomes=()):
        return read_history(self.tables, HistoryQuery(self.ticker, 60, span.start_ns, span.end_ns), outcomes)

    def advance(self, seconds):
        world = self.world
        world.advance(seconds)
        world.reconcile()
        world.offer(self.exchange)
        world.sent.clear()
        world.run(world.work.assign(world.now_ns))
        for work in [sent.message for sent in world.sent if isinstance(sent.message, work_pb2.DataRequest)]:
            result = asyncio.run(self._fetch(work))
            world.complete(work, "" if result.success else result.code)
            world.reconcile()

    def rewrite(self, batch):
        """Leave a batch as the ingestor wrote it."""

    async def _fetch(self, work):
        now_ns = self.world.now_ns
        async with SimulatedExchange(
            clock=lambda: now_ns - self.exchange_behind_ns, limits=GENEROUS, faults=self.faults
        ) as server:
            used = bench(self.exchange, base_urls=server.base_urls, coinbase_api=self.api)
            if self.is_version_1:
                used.exchange.settling = NO_SETTLING
            result = await used.run(work)
        self.fetches.append((work, sum(used.clock.slept_ns)))
        records = []
        for batch in batches(used.log):
            batch.fetched_at = now_ns
            if self.is_version_1:
                batch.ClearField("settling_seconds")
                as_released(batch)
            self.rewrite(batch)
            place = {"topic": "t", "partition": 0, "offset": len(self.fetches) * 100 + len(records)}
            records.append(place | {"key": self.ticker.encode(), "value": encode_record(batch)})
        decoded = decode_records(pa.Table.from_pylist(records), seen_at_us=now_ns // 1000)
        assert decoded.quarantine.to_pylist() == []
        if len(decoded.bars):
            self.writer.merge_bars(decoded.bars, reached=OFFSETS, batch_id=1)
        self.writer.append("coverage", decoded.coverage, reached=OFFSETS, batch_id=1)
        return result

    def true_volumes(self):
        candles = self.source.candles(
            FixedGrid(60), start_ns=LAST_30.start_ns, end_ns=NOON, visible=VisibilityCutoff(NOON)
        )
        listing = self.source.listing
        exact = [from_scaled(candle.volume_units, listing.size_decimals) for candle in candles]
        if self.exchange != "COINBASE":
            return exact
        return [
            Decimal(volume_with_float_noise(listing, candle) or volume)
            for candle, volume in zip(candles, exact, strict=True)
        ]


def as_released(batch):
    """Versions before 0.3.0 covered the time after the newest row too."""
    batch.covered[-1].end, batch.is_bracketed = batch.end_time, False
    batch.status, batch.error_code = batch.OK, ""
    batch.ClearField("unknown")


def volumes(history):
    return [bar.volume for bar in history if bar.volume]


@pytest.mark.parametrize("api", APIS, ids=lambda api: api[3])
def test_young_bars_are_provisional_and_are_corrected_without_a_request_even_after_a_restart(tmp_path, api):
    pipeline = Pipeline(tmp_path, *api)
    settling_s = default_settling(api[0]).bars_seconds
    edge = NOON - settling_s * SECOND
    first = pipeline.history()
    assert (first.status, first.missing) == ("OK", ())
    assert (first.coverage, first.provisional) == ((Range(LAST_30.start_ns, edge),), (Range(edge, NOON),))
    assert first.requests[0].provisional == first.provisional
    assert [bar.is_provisional for bar in first] == [bar.start.timestamp() >= edge // SECOND for bar in first]
    assert volumes(first) != pipeline.true_volumes()
    rolled = first.rolled_up("15m")
    assert ([bar.is_provisional for bar in rolled], rolled.missing) == ([False, True], ())

    pipeline.world.restart()
    pipeline.advance(settling_s - 10)
    assert len(pipeline.fetches) == 1
    pipeline.advance(20)
    settled = pipeline.read()
    assert (settled.coverage, settled.provisional) == ((LAST_30,), ())
    assert volumes(settled) == pipeline.true_volumes()
    assert not any(bar.is_provisional for bar in settled)
    assert not pipeline.world.table.jobs


def test_an_unpublished_trailing_edge_is_not_covered_and_costs_no_waiting(tmp_path):
    pipeline, span = Pipeline(tmp_path), Range(NOON - 2 * MINUTE, NOON)
    empty = pipeline.history(span)
    assert (len(empty), empty.coverage, empty.provisional) == (0, (), (span,))
    assert pipeline.fetches[0][1] == 0
    pipeline.advance(310)
    assert volumes(pipeline.read(span)) == pipeline.true_volumes()[-2:]


@pytest.mark.parametrize(("faults", "age_s", "is_reused"), [([], 30, True), ([], 61, False), ([LAG], 3, False)])
def test_recent_provisional_bars_answer_a_repeated_call_unless_some_were_absent(tmp_path, faults, age_s, is_reused):
    pipeline = Pipeline(tmp_path)
    pipeline.faults = faults
    query = pipeline.history().query
    stored = read_stored_coverage(pipeline.tables, query, now_ns=pipeline.world.now_ns + age_s * SECOND, reuse_s=60)
    assert (stored.reusable == [LAST_30], stored.delivered) == (is_reused, [LAST_30])


def test_a_refetch_that_fails_is_tried_again(tmp_path):
    pipeline = Pipeline(tmp_path)
    pipeline.history()
    pipeline.faults = [HttpFault(FaultKind.HTML, status=503)]
    for _ in range(4):
        pipeline.advance(310)
    assert pipeline.read().provisional
    pipeline.faults = []
    pipeline.advance(310)
    assert volumes(pipeline.read()) == pipeline.true_volumes()


def test_a_client_gets_the_free_slot_before_an_older_refetch(tmp_path):
    pipeline = Pipeline(tmp_path)
    pipeline.history()
    pipeline.world.advance(310)
    pipeline.world.reconcile()
    pipeline.history(Range(NOON - 90 * MINUTE, NOON - 80 * MINUTE))
    assert [job.is_refetch for job in pipeline.world.table.jobs.values()] == [True]


def test_a_last_bar_that_is_open_by_the_exchanges_clock_is_missing_and_no_error(tmp_path):
    pipeline, last = Pipeline(tmp_path), Range(NOON - MINUTE, NOON)
    pipeline.faults, pipeline.exchange_behind_ns = [], 30 * SECOND
    pipeline.history()
    again = pipeline.read(outcomes=pipeline.history(last).requests)
    assert (again.status, len(again), again.missing) == ("OK", 29, (last,))


@pytest.fixture
def stored_too_early(tmp_path):
    pipeline = Pipeline(tmp_path)
    pipeline.is_version_1 = True
    assert pipeline.history().coverage == (LAST_30,)
    pipeline.is_version_1 = False
    pipeline.advance(3_600)
    return pipeline


def test_a_refresh_fetches_a_covered_range_again_and_counts_the_changes(stored_too_early):
    pipeline = stored_too_early
    before = pipeline.history()
    assert len(pipeline.fetches) == 1
    after = pipeline.history(refresh=True)
    assert from_wire(pipeline.fetches[1][0].covered) == []
    assert volumes(after) == pipeline.true_volumes()
    # Three bars were unpublished and one was unfinished.
    assert (count_changes(before, after), count_changes(after, after)) == (4, 0)


def test_what_version_1_stored_too_early_is_repaired_once(stored_too_early):
    pipeline, world = stored_too_early, stored_too_early.world
    [found] = pipeline.tables.premature_ranges()
    assert found.span == Range(NOON - 5 * MINUTE, NOON)
    [job] = repair_jobs([found], jobs_max=10, new_id=lambda: "repair", now_ns=world.now_ns)
    world.run(world.table.schedule_refetch(job))
    assert world.table.schedule_refetch(replace(job, job_id="after a restart")) == []
    pipeline.advance(1)
    assert volumes(pipeline.read()) == pipeline.true_volumes()
    assert pipeline.tables.premature_ranges() == []
    [stricter] = pipeline.tables.premature_ranges(settling_seconds=600)
    assert stricter.span == Range(NOON - 10 * MINUTE, NOON - 5 * MINUTE)

    year = replace(found, span=Range(NOON - 525_600 * MINUTE, NOON))
    jobs = repair_jobs([year], jobs_max=3, new_id=str, now_ns=world.now_ns)
    assert [(job.bars, job.not_before_ns - world.now_ns) for job in jobs] == [(1_000, n * SECOND) for n in (0, 2, 4)]


STALL = HttpFault(FaultKind.LAGGING, delay_ms=7_200_000)
OLDER = Range(NOON - 150 * MINUTE, NOON - 60 * MINUTE)
STALLED = Range(NOON - 119 * MINUTE, OLDER.end_ns)


def test_a_range_after_the_newest_bar_is_missing_and_is_asked_for_with_a_growing_back_off(tmp_path):
    pipeline = Pipeline(tmp_path)
    pipeline.faults = [STALL]
    first = pipeline.history(OLDER)
    assert (first.status, first.missing) == ("PARTIAL", (STALLED,))
    assert "until a later bar exists" in first.warning
    fetches = []
    for wait_s in (1, 30, 31, 30):
        pipeline.advance(wait_s)
        again = pipeline.history(OLDER)
        assert again.status == "PARTIAL"
        fetches.append((len(pipeline.fetches), "asked again after" in again.warning))
    assert fetches == [(1, True), (2, False), (2, True), (3, False)]
    pipeline.faults = []
    assert pipeline.history(OLDER, refresh=True).missing == ()


@pytest.mark.parametrize("is_still_late", [True, False])
def test_what_an_older_version_stored_as_empty_after_the_newest_bar_is_found_and_fetched_or_withdrawn(
    tmp_path, is_still_late
):
    pipeline = Pipeline(tmp_path)
    pipeline.faults, pipeline.rewrite = [STALL], as_released
    assert pipeline.history(OLDER).coverage == (OLDER,)
    [found] = pipeline.tables.unproven_ranges()
    assert found.span == STALLED
    pipeline.faults, pipeline.rewrite = [STALL] if is_still_late else [], lambda batch: None
    pipeline.history(found.span, refresh=True)
    repaired = pipeline.read(OLDER)
    assert (len(repaired), repaired.missing) == ((31, (STALLED,)) if is_still_late else (90, ()))
    assert pipeline.tables.coverage_of([SeriesRange(pipeline.ticker, 60, OLDER)]) == [list(repaired.coverage)]
    assert pipeline.tables.unproven_ranges() == []


def test_a_refresh_that_the_exchange_cannot_answer_withdraws_no_stored_bars(stored_too_early):
    stored_too_early.faults = [STALL]
    stored_too_early.history(refresh=True)
    assert stored_too_early.read().coverage == (LAST_30,)
