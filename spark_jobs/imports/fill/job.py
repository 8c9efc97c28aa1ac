"""A fill: each source becomes a set of tables, and each of their series is compared with the stored one.

Files go through an ordinary import into temporary tables. So they pass the same checks, and prove the same time.
"""

from __future__ import annotations

import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path

import pyarrow as pa

from relay.errors import RetryableError, SettingsError
from relay.files.books import losses_in
from relay.files.reader import DUPLICATES
from relay.model.evidence import Span, SpanSource
from relay.model.kinds.registry import BOOK, KINDS
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range, intersect, subtract, union
from relay.model.sources import file_source
from relay.tables import TableSettings
from relay.tables.backup.mirror import mirror_tables
from relay.tables.folder_source import FolderSource
from relay.tables.port import FeedRange, SeriesRange, StoredSeries
from relay.tables.reader import LocalTableReader, open_tables
from relay.tables.rows.spans import span_row, spans_table
from relay.tables.schema import OHLC_TABLE, SPANS_TABLE
from relay.tables.settings import folder_tables
from relay.tables.store.bulk import BulkWriter, DataFile, SeriesView
from spark_jobs.imports.fill.bars import BarFill
from spark_jobs.imports.fill.books import BookFill
from spark_jobs.imports.fill.report import FillOutcome, FillReport
from spark_jobs.imports.fill.rows import RowFill
from spark_jobs.imports.fill.task import FillTask, UnfitError, without
from spark_jobs.imports.job import cover_bars, import_files, uninterrupted
from spark_jobs.imports.request import ImportRequest, file_name

__all__ = ["fill_from_backups", "fill_from_files"]

_TRIES = 3
_ARRIVING_NS = 300 * SECOND_NS
"""A feed's rows of the newest time may be on their way to the tables, and a fill would double them."""
_WATCHED_MAX = 100
_WRITTEN_BYTES = 64 * 2**20


def fill_from_files(
    request: ImportRequest,
    tables: TableSettings,
    *,
    is_dry_run: bool = False,
    holes: Mapping[str, Sequence[Range]] | None = None,
) -> FillOutcome:
    """Fill from files or captures.

    Args:
        holes: by kind, the only time to fill, if the caller knows what is missing.

    Raises:
        SettingsError: a file cannot be read, or its ticker is simulated. Nothing is stored then.
    """
    with _scratch() as folder:
        scratch = folder_tables(folder)
        outcome = import_files(request, scratch, known=tables)
        if not request.is_own:
            _check_not_simulated({one.ticker for one in outcome.reports}, tables)
        warnings = list(outcome.warnings)
        for counts in outcome.counts.values():
            warnings += [f"{name}: {count:,}" for name, count in losses_in(counts).items()]
        for report in outcome.reports:
            if request.is_own:
                # Connections that overlap bring the same trades.
                del report.skipped[DUPLICATES]
            warnings += [f"skipped {count} {reason}" for reason, count in report.skipped.items()]
            if report.is_unproved and not request.is_own:
                warnings.append(
                    f"nothing proves that the files lack no {report.files[0].noun}, so that time stays missing; "
                    "if each has all from its first to its last, pass --complete"
                )
        with closing(_Filler(tables, is_dry_run=is_dry_run, holes=holes)) as filler:
            return FillOutcome(filler.fill(scratch, "*"), warnings, is_dry_run)


def fill_from_backups(
    backups: Sequence[Path], pattern: str, kind: str, tables: TableSettings, *, is_dry_run: bool = False
) -> FillOutcome:
    """Fill from backups or stopped data folders, which are only read.

    Args:
        pattern, kind: the tickers to take, and the only kind if it is not empty.

    Raises:
        SettingsError: a folder is no backup, has other prices than the tables, or has nothing that matches.
    """
    for backup in backups:
        _check_backup(backup, tables)
    reports: list[FillReport] = []
    with closing(_Filler(tables, is_dry_run=is_dry_run)) as filler:
        for backup in backups:
            with _scratch() as folder:
                source = mirror_tables(backup / "lake", folder)
                reports += filler.fill(source, pattern, kind=kind, name=file_name(backup.resolve()))
    if not reports:
        raise SettingsError(f"expected rows of {f'{pattern} {kind}'.strip()} in {backups[0]}, found none")
    return FillOutcome(reports, [], is_dry_run)


class _Filler:
    """Fills series and commits each separately, so an interrupted fill can be repeated."""

    def __init__(
        self, tables: TableSettings, *, is_dry_run: bool, holes: Mapping[str, Sequence[Range]] | None = None
    ) -> None:
        self._settings = tables
        self._writer = BulkWriter(tables)
        self._tables = open_tables(tables)
        self._is_dry_run = is_dry_run
        self._holes = holes

    def close(self) -> None:
        self._tables.close()

    def fill(self, source: TableSettings, pattern: str, *, kind: str = "", name: str = "") -> list[FillReport]:
        """Fill each matching series of a source. Without ``name``, rows keep the names of their files."""
        with closing(open_tables(source)) as lake:
            return [self._fill_series(lake, offered, name) for offered in lake.inventory(pattern, kind=kind)]

    def _fill_series(self, source: LocalTableReader, offered: StoredSeries, name: str) -> FillReport:
        if offered.kind == BOOK.name:
            # The inventory calls unchecked books unknown, and no maintenance checks a backup. A fill rebuilds them.
            [proved] = source.proved_of([FeedRange(offered.ticker, offered.kind, offered.span)])
            offered = replace(offered, covered=tuple(proved))
        for _ in range(_TRIES):
            task = self._task(source, offered, name)
            try:
                if self._is_stored(task, name):
                    return task.report
            except UnfitError as error:
                return replace(task.report, added=0, refusal=str(error))
        raise RetryableError(
            f"the platform keeps writing the missing time of {offered.ticker} {offered.kind}; run the fill again later"
        )

    def _task(self, source: LocalTableReader, offered: StoredSeries, name: str) -> FillTask:
        ticker = offered.ticker
        period = offered.period_seconds
        known = union([offered.span, *offered.covered])
        within = Range(known[0].start_ns, known[-1].end_ns)
        asked: SeriesRange | FeedRange
        # Take the view before reading the evidence, so that the commit detects any write that the evidence missed.
        if period:
            view = self._writer.view(OHLC_TABLE, ticker, period)
            asked = SeriesRange(ticker, period, within)
            [proved] = self._tables.coverage_of([asked])
        else:
            view = self._writer.view(KINDS[offered.kind].storage.table, ticker)
            asked = FeedRange(ticker, offered.kind, within)
            [proved] = self._tables.proved_of([asked])
        [deleted] = self._tables.deleted_of([asked])
        missing = subtract(within, [*proved, *deleted])
        report = FillReport(name or _file_at(offered, within), ticker, offered.kind, period)
        report.left = intersect(offered.inner, missing)
        if self._holes is not None:
            missing = without(intersect(within, self._holes.get(offered.kind, ())), deleted)
        elif not period and not KINDS[offered.kind].no_feed:
            newest_ns = max([time.time_ns() - _ARRIVING_NS, *(one.end_ns for one in proved)])
            missing = intersect(Range(0, newest_ns), missing)
        return FillTask(source, offered, view, within, proved, missing, report)

    def _is_stored(self, task: FillTask, name: str) -> bool:
        """Store a task's rows. Return False, storing nothing, if the platform wrote into the missing time meanwhile."""
        fill = _fill_of(task)
        unused: list[DataFile] = []
        try:
            for rows in _gathered(fill.tables()):
                task.report.added += len(rows)
                if not self._is_dry_run:
                    unused += task.view.write(_labelled(rows, name))
            with uninterrupted():
                written = unused
                # A commit that raises may still have happened, and its files must then stay.
                unused = []
                if written and not self._writer.commit(task.view, written, read=_watched(task.missing)):
                    unused = written
                    return False
                if not self._is_dry_run:
                    self._vouch(task, fill.filled, name)
        finally:
            task.view.discard(unused)
        task.report.filled = fill.filled
        task.report.left = without(task.report.left, fill.filled)
        return True

    def _vouch(self, task: FillTask, filled: Sequence[Range], name: str) -> None:
        offered = task.offered
        if offered.period_seconds:
            cover_bars(self._writer, self._settings, offered.ticker, offered.period_seconds, filled, time.time_ns())
            return
        rows = [
            span_row(
                offered.ticker,
                Span(one.start_ns, one.end_ns),
                source=SpanSource.IMPORT,
                origin=name or _file_at(offered, one),
                kind=offered.kind,
            )
            for one in filled
        ]
        if rows:
            view: SeriesView = self._writer.view(SPANS_TABLE, offered.ticker)
            self._writer.commit(view, view.write(spans_table(rows)))


def _fill_of(task: FillTask) -> BarFill | BookFill | RowFill:
    if task.offered.period_seconds:
        return BarFill(task)
    return BookFill(task) if task.offered.kind == BOOK.name else RowFill(task, KINDS[task.offered.kind])


def _gathered(tables: Iterator[pa.Table]) -> Iterator[pa.Table]:
    """Join small tables, so that a thousand holes do not become a thousand files."""
    waiting: list[pa.Table] = []
    size_bytes = 0
    for rows in filter(len, tables):
        waiting.append(rows)
        size_bytes += rows.nbytes
        if size_bytes >= _WRITTEN_BYTES:
            yield pa.concat_tables(waiting)
            waiting = []
            size_bytes = 0
    if waiting:
        yield pa.concat_tables(waiting)


def _labelled(rows: pa.Table, name: str) -> pa.Table:
    """Return the rows with the source's name and without log positions: they were never in this event log."""
    values: dict[str, object] = {"log_partition": -1, "log_offset": -1}
    if name:
        values["imported_from"] = name
    for column, value in values.items():
        field = rows.schema.field(column)
        rows = rows.set_column(rows.schema.get_field_index(column), field, pa.repeat(value, len(rows)).cast(field.type))
    return rows


def _file_at(offered: StoredSeries, span: Range) -> str:
    """Return the name of the first file that has rows of a range."""
    touching = [one for one in offered.sources if intersect(span, one.ranges)]
    return (touching or offered.sources)[0].name.removeprefix(file_source(""))


def _watched(missing: Sequence[Range]) -> Sequence[Range]:
    """Return the ranges to check for conflicts. Too many are merged, because each becomes a term of a filter."""
    if len(missing) <= _WATCHED_MAX:
        return missing
    return [Range(missing[0].start_ns, missing[-2].end_ns), missing[-1]]


def _check_backup(backup: Path, tables: TableSettings) -> None:
    if not (backup / "lake" / "catalog.db").is_file():
        raise SettingsError(f"expected a backup with lake/catalog.db at {backup}, found none; check the folder's name")
    theirs = FolderSource.read(backup)
    ours = FolderSource.of(tables)
    # A server's tables do not say where their prices come from, and most are real.
    if theirs.kind and (theirs.kind == "live") != (ours.kind in ("", "live")):
        raise SettingsError(
            f"expected a backup of {ours.kind or 'live'} data, but {backup} holds {theirs} data, and real prices would "
            "mix with invented ones; nothing was stored"
        )


def _check_not_simulated(tickers: set[str], tables: TableSettings) -> None:
    source = FolderSource.of(tables)
    with closing(open_tables(tables)) as lake:
        simulated = sorted(one for one in tickers - lake.imported_tickers() if source.simulates(one))
    if simulated:
        raise SettingsError(
            f"expected real rows to fill, but this folder simulates {simulated[0]}; import without --fill, which "
            "deletes its simulated rows of every kind and ends its feeds"
        )


@contextmanager
def _scratch() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="relay-fill-") as folder:
        yield Path(folder).resolve()
