"""An import of any kind: read and check every file, write data files by chunk, commit each ticker and kind once."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import replace
from functools import partial
from itertools import pairwise

from relay.errors import RelayError, RetryableError, SettingsError
from relay.files.bad_rows import LISTED_MAX
from relay.files.rows import OFF_GRID, OTHER_GRID, is_mostly_on_grid
from relay.model.kinds.matching import DISORDER_NS, TIME_STEP_NS, matching_of
from relay.model.kinds.registry import BOOK, KINDS, TICK
from relay.model.kinds.tick.matching import has_exchange_ids
from relay.model.periods import align_down_ns, align_up_ns, check_period
from relay.model.ranges import Range, subtract_all, union
from relay.tables import TableSettings
from relay.tables.folder_source import FolderSource
from relay.tables.port import FeedRange
from relay.tables.reader import LocalTableReader, open_tables
from relay.tables.schema import OHLC_TABLE
from relay.tables.store.bulk import BulkWriter, SeriesView
from relay.tables.store.commit import COMMIT_TRIES, commit_bulk
from relay.tables.store.extents import EQUAL, NEW, REPLACING, Extent, check_continuation, merge_overlapping_extents
from relay.tables.store.pending import ADDED, REPLACED, UNCHANGED, PendingWrite
from relay.tables.store.write import Policy
from relay.tables.verify.marks import lost_ranges
from spark_jobs.imports.intake import ImportStager, StagedSeries
from spark_jobs.imports.namesakes import name_files
from spark_jobs.imports.plausibility import check_plausible
from spark_jobs.imports.report import FileReport, ImportOutcome, ImportReport
from spark_jobs.imports.request import ImportRequest
from spark_jobs.imports.runners import ChunkRunner, run_in_process
from spark_jobs.imports.simulation import SimulatedTicker
from spark_jobs.imports.spans import has_ids, import_spans
from spark_jobs.imports.step import EDGE_IDS, ChunkResult, ImportParameters, InputFile

__all__ = ["ImportRequest", "import_files", "run_import", "store_staged"]

RunnerFor = Callable[[int], ChunkRunner]


def import_files(
    request: ImportRequest,
    tables: TableSettings | None,
    runner_for: RunnerFor = lambda _: run_in_process,
    *,
    known: TableSettings | None = None,
) -> ImportOutcome:
    """Import files, or with no ``tables`` only check them. ``runner_for`` is given the number of rows.

    Args:
        known: the tables by which the files' plausibility and names are judged, if they are not ``tables``.

    Raises:
        SettingsError: a file cannot be read, or contradicts another file or the table. Nothing is stored then.
    """
    with closing(ImportStager(None if tables is None else BulkWriter(tables))) as intake:
        intake.read(request, known or tables)
        files = [file for one in intake.series for file in one.files]
        intake.warnings += check_plausible(files, request, known or tables)
        if tables is not None and not request.is_own:
            name_files(intake.series, request, known or tables, is_compared=known in (None, tables))
        run = runner_for(sum(one.staging.rows for one in intake.series))
        reports = store_staged(intake.series, request, tables, run)
    for file in files:
        if file.has_own_name:
            file.notes.append(f"its name was imported before, so its rows have the source file:{file.own_name}")
    counts = {ticker: counted for ticker, counted in intake.counts.items() if counted}
    return ImportOutcome(reports, counts, intake.warnings)


def run_import(
    request: ImportRequest, tables: TableSettings | None, runner_for: RunnerFor = lambda _: run_in_process
) -> ImportReport:
    """Return the first report of :func:`import_files`, which is the only one for files of one kind."""
    return import_files(request, tables, runner_for).reports[0]


def store_staged(
    staged: Sequence[StagedSeries],
    request: ImportRequest,
    tables: TableSettings | None,
    run: ChunkRunner = run_in_process,
    *,
    is_dry_run: bool = False,
) -> list[ImportReport]:
    """Write the data files of every series, then commit each series unless one was refused or this is a dry run."""
    jobs = [_SeriesImport(series, request, run, tables) for series in staged]
    if tables is None:
        for job in jobs:
            job.write(None)
        return [job.report for job in jobs]
    writer = BulkWriter(tables)
    if not request.is_own and not is_dry_run:
        _stop_simulations(jobs, tables)
    try:
        for job in jobs:
            job.write(writer)
        for job in jobs:
            if is_dry_run:
                job.report.is_dry_run = True
                job.report.is_compared = True
            else:
                job.commit(writer, tables)
    finally:
        for job in jobs:
            job.discard()
    return [job.report for job in jobs]


def _stop_simulations(jobs: Sequence[_SeriesImport], tables: TableSettings) -> None:
    source = FolderSource.of(tables)
    simulated = [job for job in jobs if source.simulates(job.report.ticker)]
    for job in simulated:
        # Check the files first, so that a refused import does not delete the ticker's simulated rows.
        if not SimulatedTicker(tables, job.report.ticker, source).is_simulation_stopped:
            job.write(None)
    reported = set()
    for job in simulated:
        counts = SimulatedTicker(tables, job.report.ticker, source).claim(job.report)
        if job.report.ticker not in reported:
            job.report.simulated = counts
        reported.add(job.report.ticker)


class _SeriesImport:
    """The import of one ticker and kind."""

    def __init__(
        self, series: StagedSeries, request: ImportRequest, run: ChunkRunner, tables: TableSettings | None
    ) -> None:
        self._series = series
        self._tables = tables
        self._request = request
        self._run = run
        self._chunks = series.staging.chunks()
        self._kind = KINDS.get(series.kind)
        self._view: SeriesView | None = None
        self._results: list[ChunkResult] = []
        self._pending = PendingWrite()
        period_seconds = _common_period(series.files) if series.kind == "bars" else 0
        extents: tuple[Extent, ...] = ()
        if self._kind is not None and not self._kind.no_feed:
            own = (
                replace(file.extent, sources=(at,), is_of_books=self._kind is BOOK)
                for at, file in enumerate(series.files)
                if file.extent
            )
            extents = merge_overlapping_extents(own, series.ticker, self._kind)
        self._parameters = ImportParameters(
            series.ticker,
            series.kind,
            period_seconds,
            _input_files(series.files),
            time.time_ns(),
            Policy.REPLACE if request.replace else Policy.APPEND,
            request.skip_off_grid,
            skip_bad_rows=request.skip_bad_rows,
            extents=extents,
            shared_ids=_shared_ids(series.files),
            is_own=request.is_own,
        )
        self.report = ImportReport(series.ticker, period_seconds, series.files, is_dry_run=True)

    def write(self, writer: BulkWriter | None) -> None:
        """Compare the rows with the table and write data files, or without a writer only check them."""
        self._write_chunks(writer)
        files = self._series.files
        found_again = self.report.counts[UNCHANGED] + self.report.counts[REPLACED]
        if writer is not None and found_again < sum(file.namesake_rows or 0 for file in files):
            # A file lacks rows that are stored under its name, so it is another file, and is written under its own.
            for file in files:
                file.namesake_rows = None
            self._parameters = replace(self._parameters, inputs=_input_files(files))
            self.discard()
            self._write_chunks(writer)

    def _write_chunks(self, writer: BulkWriter | None) -> None:
        parameters = self._parameters
        if writer is not None:
            table = OHLC_TABLE if parameters.period_seconds else (self._kind or TICK).storage.table
            self._view = writer.view(table, parameters.ticker, parameters.period_seconds)
            parameters = replace(parameters, proved=self._complete_ranges())
        self._results = self._run(replace(parameters, view=self._view), self._chunks)
        self._pending = PendingWrite.joined(result.pending for result in self._results)
        if (error := _first_error(self._results)) is not None:
            raise error
        self.report.is_dry_run = writer is None
        _summarize(self.report, self._results, is_complete=self._request.complete)
        self.report.outcomes = {extent: _outcome(extent, self._pending) for extent in parameters.extents}
        for extent, outcome in self.report.outcomes.items():
            if outcome != EQUAL and self._view is not None and self._kind is not None:
                times_up_to = partial(self._view.times_of, extent.numbers.start_ns)
                check_continuation(extent, times_up_to, parameters.ticker, self._kind)

    def commit(self, writer: BulkWriter, tables: TableSettings) -> None:
        """Commit the written files.

        If the platform has written to their time range meanwhile, rewrite them and retry.
        """
        for attempt in range(COMMIT_TRIES):
            if attempt:
                self.write(writer)
            if self._try_commit(writer, tables):
                return
        raise RetryableError(
            f"the platform keeps writing {self.report.ticker} in the files' range; its {self.report.files[0].noun} "
            "were not imported, try again later"
        )

    def discard(self) -> None:
        """Delete the data files that were not committed."""
        if self._view is not None:
            self._view.discard(self._pending.files)
        self._pending.files = []

    def _complete_ranges(self) -> tuple[Range, ...]:
        """Return the stored complete ranges around the files' time.

        The result is empty for kinds in which a new row in already complete time is not an error.
        """
        kind = self._kind or TICK
        if self._tables is None or (kind.no_feed and matching_of(kind).is_exhaustive is None):
            return ()
        ticker = self.report.ticker
        hull = Range(self._chunks[0].span.start_ns - DISORDER_NS, self._chunks[-1].span.end_ns + DISORDER_NS)
        with closing(open_tables(self._tables)) as lake:
            if self.report.period_seconds:
                return tuple(lake.coverage(ticker, self.report.period_seconds, within=hull))
            return tuple(lake.proved_of([FeedRange(ticker, kind.name, hull)])[0])

    def _leave_losses_unproved(self, reader: LocalTableReader) -> None:
        """Let no capture or export of trades outweigh the mark of a loss, since it may be of the same recording."""
        if self.report.files[0].kind != "trades" or self._request.complete:
            return
        for file in self.report.files:
            if file.proved:
                within = Range(file.proved[0].start_ns, file.proved[-1].end_ns)
                lost = lost_ranges(reader.read_spans(TICK, self.report.ticker, within=within))
                file.proved = subtract_all(file.proved, lost)

    def _try_commit(self, writer: BulkWriter, tables: TableSettings) -> bool:
        if self._view is None:
            return True
        report = self.report
        if not (report.counts[ADDED] or report.counts[REPLACED]):
            # This repeats an earlier import, whose undo must also take the spans that are stated now.
            for file in report.files:
                if file.is_name_new:
                    file.own_name = ""
        # Set coverage and spans in the driver, because they depend on all chunks of a file.
        self._pending.covered = report.covered
        with closing(open_tables(tables)) as reader:
            self._leave_losses_unproved(reader)
            self._pending.spans += import_spans(report, self._kind, self._results, is_complete=self._request.complete)
            return commit_bulk(
                writer,
                reader,
                self._view,
                self._pending,
                read=union(self._series.staging.spans),
                now_ns=self._parameters.now_ns,
                file_names=[one.name for one in self._parameters.inputs],
                file_ranges=[Range(file.first_ns, file.last_ns + 1) for file in report.files if file.rows],
                keeps_losses=self._request.is_own,
            )


def _input_files(files: Sequence[FileReport]) -> tuple[InputFile, ...]:
    return tuple(InputFile(file.stored_name, file.first_ns, file.settled_ns) for file in files)


def _shared_ids(files: Sequence[FileReport]) -> dict[int, int]:
    """Return the files that begin with another trade under the last id of an earlier file, each with that id."""
    lasts = {file.edge_trades[-1].id: file.edge_trades[-1] for file in files if file.edge_trades}
    shared = {}
    for at, file in enumerate(files):
        first = file.edge_trades[0] if file.edge_trades else None
        if first is None or not has_exchange_ids(first.id) or (last := lasts.get(first.id)) is None:
            continue
        if first.time - last.time >= TIME_STEP_NS and (first.price, first.amount) != (last.price, last.amount):
            shared[at] = first.id
    return shared


def _outcome(extent: Extent, pending: PendingWrite) -> str:
    found = {outcome for one, outcome in pending.outcomes if one == extent}
    return next(outcome for outcome in (REPLACING, NEW, EQUAL) if outcome in found)


def _common_period(files: Sequence[FileReport]) -> int:
    periods = {file.period_seconds: file.path for file in files if file.period_seconds}
    if len(periods) != 1:
        found = ", ".join(f"{seconds} s in {path}" for seconds, path in periods.items()) or "single bars"
        raise SettingsError(f"expected bars of one period, found {found}; pass --period, or import them separately")
    return check_period(next(iter(periods)))


def _first_error(results: Sequence[ChunkResult]) -> RelayError | None:
    return (
        next((result.error for result in results if result.error), None)
        or _id_order_error(results)
        or _no_rows_error(results)
    )


def _no_rows_error(results: Sequence[ChunkResult]) -> SettingsError | None:
    """Return an error if all rows were skipped, or if most bars are off the grid."""
    kept = sum(result.pending.counts.total() for result in results)
    skipped = sum((result.skipped for result in results), Counter[str]())
    found = ", ".join(f"{count} {reason}" for reason, count in skipped.items())
    if skipped[OFF_GRID] and not is_mostly_on_grid(skipped[OFF_GRID], skipped[OFF_GRID] + kept):
        return SettingsError(f"expected most bars on the grid, found {found} and {kept} on it; {OTHER_GRID}")
    return None if kept else SettingsError(f"expected rows to import, found only {found}; nothing was stored")


def _id_order_error(results: Sequence[ChunkResult]) -> SettingsError | None:
    """Return an error if trade ids repeat between chunks or do not ascend, apart from a few at the edges."""
    for early, late in pairwise(result.edge_ids for result in results if result.edge_ids and result.edge_ids[0] >= 0):
        if set(early) & set(late) or late[0] < early[-EDGE_IDS:][0] or early[-1] > late[:EDGE_IDS][-1]:
            return SettingsError(
                f"expected trade ids that rise with time, found the id {late[0]} after {early[-1]}; "
                "if that column is not the exchange's trade id, pass --columns id=none"
            )
    return None


def _summarize(report: ImportReport, results: Sequence[ChunkResult], *, is_complete: bool) -> None:
    report.counts = sum((result.pending.counts for result in results), Counter())
    report.skipped = sum((*(one.skipped for one in results), *(one.skipped for one in report.files)), Counter())
    report.bad_rows = [f"{file.path}, {text}" for file in report.files for _, text in file.bad_rows.first]
    report.bad_rows += [line for result in results for line in result.bad_rows][:LISTED_MAX]
    if period := report.period_seconds:
        wholes = [
            Range(align_down_ns(file.first_ns, period), align_up_ns(file.last_ns + 1, period)) for file in report.files
        ]
        present = wholes if is_complete else [span for result in results for span in result.present]
        unsettled = [
            Range(align_down_ns(span.start_ns, period), align_up_ns(span.end_ns, period))
            for result in results
            for span in result.pending.unsettled
        ]
        if is_complete:
            times = (time for file in report.files for time in file.bad_rows.times_ns)
            unsettled += [Range(align_down_ns(time, period), align_up_ns(time + 1, period)) for time in times]
        report.covered = subtract_all(present, unsettled)
        report.gap_count = len(subtract_all(wholes, report.covered))
    elif report.files[0].kind == "trades":
        report.is_unproved = not (is_complete or has_ids(results) or all(file.proved for file in report.files))
        report.gap_count = _count_id_gaps(results) if has_ids(results) else 0
    elif KINDS[report.files[0].kind].no_feed:
        gaps = [subtract_all([Range(file.first_ns, file.last_ns)], file.proved) for file in report.files]
        report.is_unproved = not is_complete and any(
            own for file, own in zip(report.files, gaps, strict=True) if not file.period_seconds
        )
        report.gap_count = sum(map(len, gaps))
    else:
        report.gap_count = sum(file.gap_count for file in report.files)


def _count_id_gaps(results: Sequence[ChunkResult]) -> int:
    edges = pairwise(result.edge_ids for result in results if result.edge_ids)
    return sum(result.id_gaps for result in results) + sum(late[0] - early[-1] > 1 for early, late in edges)
