"""Runs ``relay import --fill``: opens each source as tables, and copies the rows that fall into stored holes.

Files go through an ordinary import into temporary tables. So they pass the same checks, and prove the same time.
"""

from __future__ import annotations

import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path

from relay.errors import RetryableError, SettingsError
from relay.files.books import problem_counts
from relay.files.reader import DUPLICATES
from relay.model.kinds.matching import SAME_RECORD_NS
from relay.model.kinds.registry import BOOK, KINDS, QUOTE
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range, common, intersect, subtract, subtract_all, union
from relay.tables import TableSettings
from relay.tables.backup.mirror import mirror_tables
from relay.tables.folder_source import FolderSource
from relay.tables.port import FeedRange, SeriesRange, StoredSeries
from relay.tables.reader import LocalTableReader, open_tables
from relay.tables.schema import OHLC_TABLE
from relay.tables.settings import folder_table_settings
from relay.tables.store.batches import CopyBatch
from relay.tables.store.bulk import BulkWriter
from relay.tables.store.commit import COMMIT_TRIES, commit_bulk
from relay.tables.store.pending import ADDED, IncompatibleRowsError, PendingWrite
from relay.tables.store.spans import first_file_in_range
from relay.tables.store.write import Policy, store
from relay.tables.verify.marks import Finding, lost_ranges
from relay.tables.verify.quote_comparison import compare_quotes
from relay.tables.verify.stored import VerdictWriter
from spark_jobs.imports.fill.report import FillOutcome, FillReport, lost_quotes_warning
from spark_jobs.imports.job import import_files
from spark_jobs.imports.request import ImportRequest, file_name

__all__ = ["fill_from_backups", "fill_from_files"]

_IN_TRANSIT_NS = 300 * SECOND_NS
"""A fill skips this much of the newest time, because a feed's rows for it may still be in the event log."""
_CONFLICT_RANGES_MAX = 100


def fill_from_files(
    request: ImportRequest,
    tables: TableSettings,
    *,
    is_dry_run: bool = False,
    holes: Mapping[str, Sequence[Range]] | None = None,
) -> FillOutcome:
    """Fill from files or captures.

    Args:
        holes: if given, only these time ranges are filled, by kind.

    Raises:
        SettingsError: a file cannot be read, or its ticker is simulated. Nothing is stored then.
    """
    with _scratch_folder() as folder:
        scratch = folder_table_settings(folder)
        outcome = import_files(request, scratch, known=tables)
        if not request.is_own:
            _check_not_simulated({one.ticker for one in outcome.reports}, tables)
        warnings = list(outcome.warnings)
        for counts in outcome.counts.values():
            warnings += [f"{name}: {count:,}" for name, count in problem_counts(counts).items()]
        for report in outcome.reports:
            if request.is_own:
                # Overlapping connections deliver the same trades, so duplicates deserve no warning.
                del report.skipped[DUPLICATES]
            warnings += [f"skipped {count} {reason}" for reason, count in report.skipped.items()]
            if report.is_unproved and not request.is_own:
                warnings.append(
                    f"nothing proves that the files lack no {report.files[0].noun}, so that time stays missing; "
                    "if each has all from its first to its last, pass --complete"
                )
        # Captures and exports say themselves where they are complete. A download needs ids or the user's word.
        is_recording = not request.complete and any(file.proved for one in outcome.reports for file in one.files)
        filler = _Filler(tables, is_dry_run=is_dry_run, holes=holes, is_own=request.is_own, is_recording=is_recording)
        with closing(filler):
            reports = filler.fill(scratch, "*")
            return FillOutcome(reports, [*warnings, *filler.warnings], is_dry_run)


def fill_from_backups(
    backups: Sequence[Path], pattern: str, kind: str, tables: TableSettings, *, is_dry_run: bool = False
) -> FillOutcome:
    """Fill from backups or stopped data folders, which are only read.

    Args:
        pattern, kind: the ticker pattern and the data kind to copy. An empty kind means all kinds.

    Raises:
        SettingsError: a folder is not a backup, would mix real and simulated prices, or has no matching series.
    """
    for backup in backups:
        _check_backup(backup, tables)
    reports: list[FillReport] = []
    with closing(_Filler(tables, is_dry_run=is_dry_run, is_recording=True)) as filler:
        for backup in backups:
            with _scratch_folder() as folder:
                source = mirror_tables(backup / "lake", folder)
                reports += filler.fill(source, pattern, kind=kind, name=file_name(backup.resolve()))
    if not reports:
        raise SettingsError(f"expected rows of {f'{pattern} {kind}'.strip()} in {backups[0]}, found none")
    return FillOutcome(reports, [], is_dry_run)


class _Filler:
    """Fills series and commits each separately, so an interrupted fill can be repeated.

    Args:
        is_recording: the source was recorded from a feed, and so may have the same losses as the tables.
    """

    def __init__(
        self,
        tables: TableSettings,
        *,
        is_dry_run: bool,
        is_recording: bool,
        holes: Mapping[str, Sequence[Range]] | None = None,
        is_own: bool = False,
    ) -> None:
        self._is_own = is_own
        self._is_recording = is_recording or is_own
        self._settings = tables
        self._writer = BulkWriter(tables)
        self._tables = open_tables(tables)
        self._is_dry_run = is_dry_run
        self._holes = holes
        self.warnings: list[str] = []

    def close(self) -> None:
        self._tables.close()

    def fill(self, source: TableSettings, pattern: str, *, kind: str = "", name: str = "") -> list[FillReport]:
        """Fill each matching series from a source. ``name``, if given, replaces the rows' stored file names."""
        with closing(open_tables(source)) as lake:
            # The inventory is sorted by kind, so a book is filled before the quotes that are checked against it.
            return [self._fill_series(lake, offered, name) for offered in lake.inventory(pattern, kind=kind)]

    def _fill_series(self, source: LocalTableReader, offered: StoredSeries, name: str) -> FillReport:
        if offered.kind == BOOK.name:
            # The inventory reports books as unknown until maintenance has checked them, which it never does in a
            # backup. So the evidence is read from the rows.
            [proved] = source.proved_of([FeedRange(offered.ticker, offered.kind, offered.span)])
            offered = replace(offered, covered=tuple(proved))
        if offered.kind == QUOTE.name and self._is_own:
            lost = self._mark_lost_quotes(source, offered)
            offered = replace(offered, covered=tuple(subtract_all(offered.covered, lost)))
        if not (offered.period_seconds or self._is_dry_run):
            self._copy_losses(source, offered)
        for _ in range(COMMIT_TRIES):
            batch, report = self._plan(source, offered, name)
            try:
                pending = store(batch, Policy.FILL, is_dry_run=self._is_dry_run)
            except IncompatibleRowsError as error:
                return replace(report, refusal=str(error))
            if self._is_dry_run or self._commit(batch, pending):
                left = subtract_all(report.left, pending.covered)
                return replace(report, added=pending.counts[ADDED], filled=pending.covered, left=left)
        raise RetryableError(
            f"the platform keeps writing the missing time of {offered.ticker} {offered.kind}; run the fill again later"
        )

    def _copy_losses(self, source: LocalTableReader, offered: StoredSeries) -> None:
        """Mark the missing time that the source has marked as lost, because its rows would prove that time here.

        The marks go before the rows, so that no interruption leaves that time complete.
        """
        kind = KINDS[offered.kind]
        ticker = offered.ticker
        within = _known_range(offered)
        lost = subtract_all(source.missing_by_marks(kind, ticker, within=within), offered.covered)
        if lost and (lost := common(lost, self._tables.missing(kind, ticker, within=within))):
            with closing(VerdictWriter(self._settings)) as verdicts:
                verdicts.store_findings([Finding(ticker, kind.name, lost=lost)])

    def _mark_lost_quotes(self, source: LocalTableReader, offered: StoredSeries) -> list[Range]:
        """Mark and return the missing time in which the stored book shows that the offered quotes are lost or late.

        The marks go before the rows, so that no interruption leaves that time complete.
        """
        ticker = offered.ticker
        findings = compare_quotes(source.snapshot(QUOTE), self._tables.snapshot(BOOK), ticker, offered.span)
        missing = self._tables.missing(QUOTE, ticker, within=offered.span)
        lost = common(union(span for one in findings for span in one.lost), missing)
        if not lost:
            return []
        self.warnings.append(lost_quotes_warning(ticker, lost))
        if not self._is_dry_run:
            with closing(VerdictWriter(self._settings)) as verdicts:
                verdicts.store_findings([Finding(ticker, QUOTE.name, lost=lost)])
        return lost

    def _plan(self, source: LocalTableReader, offered: StoredSeries, name: str) -> tuple[CopyBatch, FillReport]:
        """Find the missing time of a series at the table's current version."""
        ticker = offered.ticker
        period = offered.period_seconds
        within = _known_range(offered)
        asked: SeriesRange | FeedRange
        refuted: Sequence[Range] = ()
        refuted_rows: Sequence[Range] = ()
        # Pin the table version before reading what is complete, so that the commit detects any write after that read.
        if period:
            view = self._writer.view(OHLC_TABLE, ticker, period)
            asked = SeriesRange(ticker, period, within)
            [proved] = self._tables.coverage_of([asked])
        else:
            view = self._writer.view(KINDS[offered.kind].storage.table, ticker)
            asked = FeedRange(ticker, offered.kind, within)
            [proved] = self._tables.proved_of([asked])
            # A copy of the recording has the fault that a check has found. A download of trades can show that the check
            # was wrong.
            kind = KINDS[offered.kind]
            if self._is_recording or kind.has_state:
                refuted = lost_ranges(self._tables.read_spans(kind, ticker, within=within))
                refuted_rows = self._tables.missing_by_marks(kind, ticker, within=within)
            if self._is_own:
                offered = replace(offered, covered=tuple(subtract_all(offered.covered, refuted)))
        # The last trade of a source with coarse times may have happened after its range.
        widened = Range(within.start_ns, within.end_ns + SAME_RECORD_NS)
        [deleted] = self._tables.deleted_of([asked._replace(within=widened)])
        missing = subtract(within, [*proved, *deleted])
        report = FillReport(name or first_file_in_range(offered, within), ticker, offered.kind, period)
        report.left = intersect(offered.inner, missing)
        if self._holes is not None:
            missing = subtract_all(intersect(within, self._holes.get(offered.kind, ())), deleted)
        elif not period and not KINDS[offered.kind].no_feed:
            newest_ns = max([time.time_ns() - _IN_TRANSIT_NS, *(one.end_ns for one in proved)])
            missing = intersect(Range(0, newest_ns), missing)
        batch = CopyBatch(view, source, offered, name, within, proved, missing, report.disagree, deleted)
        return replace(batch, refuted=refuted, refuted_rows=refuted_rows), report

    def _commit(self, batch: CopyBatch, pending: PendingWrite) -> bool:
        read = _conflict_ranges(batch.missing)
        return commit_bulk(self._writer, self._tables, batch.table, pending, read=read, now_ns=time.time_ns())


def _known_range(offered: StoredSeries) -> Range:
    """Return the range in which a source has rows or evidence."""
    known = union([offered.span, *offered.covered])
    return Range(known[0].start_ns, known[-1].end_ns)


def _conflict_ranges(missing: Sequence[Range]) -> Sequence[Range]:
    """Return the ranges to check for conflicts. Too many are merged, because each becomes a term of a filter."""
    if len(missing) <= _CONFLICT_RANGES_MAX:
        return missing
    return [Range(missing[0].start_ns, missing[-2].end_ns), missing[-1]]


def _check_backup(backup: Path, tables: TableSettings) -> None:
    if not (backup / "lake" / "catalog.db").is_file():
        raise SettingsError(f"expected a backup with lake/catalog.db at {backup}, found none; check the folder's name")
    theirs = FolderSource.read(backup)
    ours = FolderSource.of(tables)
    # Tables with no recorded source, as on a server, are assumed to hold real prices, as most do.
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
def _scratch_folder() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="relay-fill-") as folder:
        yield Path(folder).resolve()
