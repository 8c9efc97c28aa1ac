"""``relay import --raw``: the raw messages of a range become a capture, which is then imported like any other."""

from __future__ import annotations

import tempfile
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path

import pyarrow as pa

from relay.errors import SettingsError
from relay.files.raw.extract import Extract, RawSelection, StoredBook, write_capture
from relay.protocol.books.journal import CHECKPOINT_NS
from relay.protocol.books.stored import HEAD_COLUMNS, sampled, stretches_of
from relay.protocol.books.withdrawals import is_update
from relay.protocol.kinds.registry import BOOK, KINDS, TICK
from relay.protocol.ranges import Range, describe, subtract, union
from relay.protocol.times import format_ns
from relay.tables import TableSettings
from relay.tables.bulk import BulkWriter
from relay.tables.folder_source import FolderSource
from relay.tables.hole_fills import book_holes
from relay.tables.port import FeedRange
from relay.tables.reader import LakeTables, open_tables
from relay.tables.series_snapshot import SeriesSnapshot
from spark_jobs.imports.fill.job import fill_from_files
from spark_jobs.imports.fill.report import FillOutcome
from spark_jobs.imports.intake import Intake
from spark_jobs.imports.job import store_staged
from spark_jobs.imports.report import ImportOutcome
from spark_jobs.imports.request import ImportRequest

__all__ = ["RawRequest", "import_raw", "save_capture"]

_PAGE_ROWS = 16_384


@dataclass(frozen=True, slots=True)
class RawRequest:
    """A ticker's raw messages in a folder. An empty ``kind`` means all."""

    folder: Path
    ticker: str
    within: Range
    kind: str = ""

    @property
    def has_books(self) -> bool:
        """Whether books are wanted."""
        return self.kind in ("", BOOK.name)


def save_capture(request: RawRequest, tables: TableSettings | None, path: Path) -> Extract:
    """Write the capture to a new file. With ``tables``, it includes the stored books that its updates build on.

    Raises:
        SettingsError: there are no such messages, or the file cannot be made.
    """
    selection = _selection(request, tables, is_trusted=True)
    try:
        file = path.open("xb")
    except OSError as error:
        raise SettingsError(f"expected a new file at {path}: {error.strerror}; choose another name") from error
    try:
        with file:
            return write_capture(request.folder, selection, file)
    except BaseException:
        path.unlink()
        raise


def import_raw(
    request: RawRequest, tables: TableSettings, *, is_fill: bool, is_dry_run: bool
) -> FillOutcome | ImportOutcome:
    """Fill missing time, or replace the stored rows.

    Raises:
        SettingsError: there are no such messages, or a replacement would lose stored rows.
    """
    if not is_fill and request.has_books:
        request = _until_whole_book(request, tables)
    selection = _selection(request, tables, is_trusted=is_fill)
    with tempfile.TemporaryDirectory(prefix="relay-raw-") as folder:
        # Stored rows name it as their source, and --undo takes it.
        path = Path(folder, "raw-" + format_ns(request.within.start_ns).replace(":", "").replace("-", ""))
        with path.open("wb") as file:
            _check_origin(write_capture(request.folder, selection, file), request.ticker, tables)
        files = ImportRequest([path], None, replace=not is_fill, is_own=True)
        if is_fill:
            outcome = fill_from_files(files, tables, is_dry_run=is_dry_run)
            _note_missing(outcome, request.within, tables)
            return outcome
        with closing(Intake(BulkWriter(tables))) as intake, closing(open_tables(tables)) as lake:
            intake.read(files)
            for series in intake.series:
                kind = TICK.name if series.kind == "trades" else series.kind
                if proved := series.files[0].proved or intake.proved.get((series.ticker, kind)):
                    _check_no_loss(lake, series.ticker, kind, union(proved))
            reports = store_staged(intake.series, files, tables, is_dry_run=is_dry_run)
        return ImportOutcome(reports, {ticker: counts for ticker, counts in intake.counts.items() if counts}, [])


def _note_missing(outcome: FillOutcome, within: Range, tables: TableSettings) -> None:
    """Report what is still missing in the whole range. A fill itself looks only between its first and last row."""
    asked = [FeedRange(report.ticker, report.kind, within) for report in outcome.reports]
    with closing(open_tables(tables)) as lake:
        for report, proved, deleted in zip(outcome.reports, lake.proved_of(asked), lake.deleted_of(asked), strict=True):
            report.left = list(subtract(within, [*proved, *deleted, *report.filled]))


def _selection(request: RawRequest, tables: TableSettings | None, *, is_trusted: bool) -> RawSelection:
    """Select the messages and the stored books to start from. A replacement trusts only the book before its range."""
    within = request.within
    if tables is None or not request.has_books:
        return RawSelection(request.ticker, within, request.kind)
    with closing(open_tables(tables)) as lake:
        stored = lake.snapshot(BOOK)
        first = _book_before(stored, request.ticker, within.start_ns)
        holes = book_holes(stored, request.ticker, [within]) if is_trusted else []
        books = [first, *(_book_before(stored, request.ticker, hole.start_ns) for hole in holes)]
    from_ns = first.received_ns if first is not None and is_trusted else 0
    return RawSelection(request.ticker, within, request.kind, [one for one in books if one is not None], from_ns)


def _book_before(stored: SeriesSnapshot, ticker: str, end_ns: int) -> StoredBook | None:
    def read(within: Range, columns: pa.Schema | None) -> tuple[pa.Table, int]:
        return stored.page(ticker, within, _PAGE_ROWS, columns)

    times = stored.neighbors(ticker, Range(end_ns, end_ns))["time_ns"].to_pylist()
    time_ns = max((one for one in times if one < end_ns), default=0)
    cursor = next(sampled(stretches_of(read, Range(time_ns, time_ns + 1)), [time_ns])) if time_ns else None
    if cursor is None:
        return None
    return StoredBook(time_ns, cursor.value("received_ns"), cursor.value("sequence"), cursor.levels, *cursor.limits)


def _until_whole_book(request: RawRequest, tables: TableSettings) -> RawRequest:
    """Extend the range to the next full stored book, because the updates up to it depend on the replaced rows."""
    end_ns = request.within.end_ns
    with closing(open_tables(tables)) as lake:
        later = lake.snapshot(BOOK).read(request.ticker, Range(end_ns, end_ns + CHECKPOINT_NS + 1), HEAD_COLUMNS)
    for row in later.to_pylist():
        if row["kind"] in ("SNAPSHOT", "CHECKPOINT"):
            end_ns = row["time_ns"]
            break
        end_ns = row["time_ns"] + 1
    return replace(request, within=Range(request.within.start_ns, end_ns))


def _check_no_loss(lake: LakeTables, ticker: str, kind: str, proved: Sequence[Range]) -> None:
    """Refuse a replacement that would delete stored rows in a hole between the proved ranges."""
    stored = lake.snapshot(KINDS[kind])
    for hole in subtract(Range(proved[0].start_ns, proved[-1].end_ns), proved):
        # The rows at a hole's edges are here, although others of their times may not be.
        inside = Range(hole.start_ns + 1, max(hole.start_ns + 1, hole.end_ns - 1))
        rows = stored.read(ticker, inside)
        if len(rows) and (kind != BOOK.name or is_update(rows).any()):
            raise SettingsError(
                f"expected raw messages for all that is replaced, but they give no {kind} rows of {ticker} in "
                f"{describe([hole])}, where rows are stored; replace the time before and after it separately. "
                "Nothing was stored"
            )


def _check_origin(extract: Extract, ticker: str, tables: TableSettings) -> None:
    source = FolderSource.of(tables)
    if source.kind and extract.origins != {source.simulates(ticker)}:
        raise SettingsError(
            f"expected raw messages of {source.kind} data, as the tables hold, found others; real prices would mix "
            "with invented ones. Nothing was stored"
        )
