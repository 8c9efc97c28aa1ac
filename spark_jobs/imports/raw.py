"""``relay import --raw``: the raw messages of a range become a capture, which is then imported like any other."""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa

from relay.config.corrections import corrections_of
from relay.errors import SettingsError
from relay.files.captures import unmatched_corrections
from relay.files.raw.extract import CaptureSummary, RawSelection, write_capture
from relay.files.reader import DUPLICATES
from relay.model.books.journal import CHECKPOINT_NS
from relay.model.books.stored import HEAD_COLUMNS
from relay.model.books.withdrawals import is_update
from relay.model.kinds.matching import RECEIPT_LAG_NS
from relay.model.kinds.registry import BOOK, KINDS, QUOTE, TICK
from relay.model.ranges import Range, describe, intersect, subtract, subtract_all, union
from relay.model.sources import raw_name
from relay.tables import TableSettings
from relay.tables.folder_source import FolderSource
from relay.tables.port import FeedRange
from relay.tables.read.matching import count_differences
from relay.tables.reader import LocalTableReader, open_tables
from relay.tables.rows.correction_marks import PARSED_AGAIN, mark_rows
from relay.tables.rows.spans import spans_table
from relay.tables.schema import SPANS_TABLE
from relay.tables.store.bulk import BulkWriter
from relay.tables.store.hole_fills import book_holes
from relay.tables.store.pending import REPLACED
from relay.tables.verify.quote_comparison import compare_quotes
from relay.tables.verify.stored import VerdictWriter
from spark_jobs.imports.fill.job import fill_from_files
from spark_jobs.imports.fill.report import FillOutcome, lost_quotes_warning
from spark_jobs.imports.intake import ImportStager, StagedSeries
from spark_jobs.imports.job import store_staged
from spark_jobs.imports.report import ImportOutcome
from spark_jobs.imports.request import ImportRequest
from spark_jobs.imports.stored_books import book_before

__all__ = ["RawRequest", "distinct_trades", "import_raw", "parsed_again", "save_capture"]

_COMPARED_BYTES = 8 << 20
"""The size of a chunk that is only compared. It is small, because a comparison needs several times that memory."""


@dataclass(frozen=True, slots=True)
class RawRequest:
    """A ticker's raw messages in a folder. An empty ``kind`` is all; ``corrections`` are as in the selection.

    Attributes:
        on_unmatched: called with each of the ``corrections`` that changes no message, before anything is stored.
    """

    folder: Path
    ticker: str
    within: Range
    kind: str = ""
    corrections: Sequence[str] | None = None
    on_unmatched: Callable[[str], None] = lambda _: None

    @property
    def has_books(self) -> bool:
        """Whether books are wanted."""
        return self.kind in ("", BOOK.name)


def save_capture(request: RawRequest, tables: TableSettings | None, path: Path) -> CaptureSummary:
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
            summary = write_capture(request.folder, selection, file)
    except BaseException:
        path.unlink()
        raise
    _report_unmatched(request, path)
    return summary


def import_raw(
    request: RawRequest, tables: TableSettings, *, is_fill: bool, is_dry_run: bool
) -> FillOutcome | ImportOutcome:
    """Fill missing time, or replace the stored rows.

    Raises:
        SettingsError: there are no such messages, or a replacement would lose stored rows.
    """
    with tempfile.TemporaryDirectory(prefix="relay-raw-") as folder:
        # The file's name is stored as the rows' source, and is the argument for --undo.
        path = Path(folder, raw_name(request.within.start_ns))
        outcome: FillOutcome | ImportOutcome
        if is_fill:
            selection = _selection(request, tables, is_trusted=True)
            files = _extract_capture(request.folder, selection, path, tables, marks=not is_dry_run)
            _report_unmatched(request, path)
            outcome = fill_from_files(files, tables, is_dry_run=is_dry_run)
        else:
            outcome = _replace(request, path, tables, is_dry_run=is_dry_run)
    if not is_dry_run and request.kind in ("", QUOTE.name):
        outcome.warnings.extend(_check_quotes(request, tables))
    if isinstance(outcome, FillOutcome):
        _report_missing_time(outcome, request.within, tables)
    return outcome


@contextmanager
def parsed_again(request: RawRequest, tables: TableSettings) -> Iterator[ImportStager]:
    """Yield the rows that the current parser makes of the raw messages. Nothing is written to the tables.

    Raises:
        SettingsError: there are no such messages.
    """
    with (
        tempfile.TemporaryDirectory(prefix="relay-raw-") as folder,
        closing(ImportStager(None, chunk_bytes=_COMPARED_BYTES)) as intake,
    ):
        selection = _selection(request, tables, is_trusted=True)
        intake.read(_extract_capture(request.folder, selection, Path(folder, "raw"), tables))
        yield intake


def distinct_trades(staged: pa.Table) -> pa.Table:
    """Return each staged trade once, although connections that overlap bring it twice."""
    if not staged["id"].null_count:
        staged = staged.take(np.unique(staged["id"].to_numpy(), return_index=True)[1])
    return staged.select(["time", "id", "price", "amount", "taker_buy"]).rename_columns({"time": "time_ns"})


def _extract_capture(
    folder: Path, selection: RawSelection, path: Path, tables: TableSettings, *, marks: bool = False
) -> ImportRequest:
    """Write the capture, and return the request to import it. With ``marks``, the tables note its corrections."""
    with path.open("wb") as file:
        summary = write_capture(folder, selection, file)
    _check_origin(summary, selection.ticker, tables)
    if marks and (rows := _correction_marks(selection, summary)):
        # The marks go first, so that no crash leaves corrected rows without one.
        writer = BulkWriter(tables)
        view = writer.view(SPANS_TABLE, selection.ticker)
        writer.commit(view, view.write(spans_table(rows)))
    return ImportRequest([path], None, is_own=True)


def _check_quotes(request: RawRequest, tables: TableSettings) -> list[str]:
    """Check the new quotes against the book, as a recording's are. Return a warning if that makes time missing."""
    ticker = request.ticker
    with closing(open_tables(tables)) as lake:
        findings = compare_quotes(lake.snapshot(QUOTE), lake.snapshot(BOOK), ticker, request.within)
        if not findings:
            return []
        known = {QUOTE.name: _complete_ranges(lake, ticker, QUOTE.name, request.within)}
        with closing(VerdictWriter(tables)) as verdicts:
            verdicts.store_findings(findings)
        lost = _newly_missing(lake, ticker, known).get(QUOTE.name)
    return [lost_quotes_warning(ticker, lost)] if lost else []


def _report_unmatched(request: RawRequest, capture: Path) -> None:
    for correction in unmatched_corrections(capture, request.corrections or ()):
        request.on_unmatched(correction)


def _correction_marks(selection: RawSelection, summary: CaptureSummary) -> list[dict[str, Any]]:
    rows: list[dict[str, Any]] = []
    feeds = sorted({(source["exchange"], source["segment"], source["kind"]) for source in summary.sources})
    for exchange, segment, kind in feeds:
        texts = [one.public_text for one in corrections_of(selection.corrections or (), exchange, segment, kind)]
        rows += mark_rows(selection.ticker, kind, texts, selection.of(kind).within, PARSED_AGAIN)
    return rows


def _replace(request: RawRequest, path: Path, tables: TableSettings, *, is_dry_run: bool) -> ImportOutcome:
    """Replace the stored rows, then fill the short holes between the kept rows and the new ones."""
    ticker = request.ticker
    selection = _selection(request, tables, is_trusted=False)
    if request.has_books:
        selection = replace(selection, book_end_ns=_next_whole_book_ns(request, tables))
    files = replace(_extract_capture(request.folder, selection, path, tables, marks=not is_dry_run), replace=True)
    _report_unmatched(request, path)
    with closing(ImportStager(BulkWriter(tables))) as intake, closing(open_tables(tables)) as lake:
        intake.read(files, tables)
        known: dict[str, list[Range]] = {}
        for series in intake.series:
            kind = TICK.name if series.kind == "trades" else series.kind
            if proved := series.files[0].proved or intake.proved.get((ticker, kind)):
                _check_no_loss(lake, ticker, kind, union(proved))
            if kind == TICK.name:
                # Use the exact time range. Widened to whole seconds, it would delete neighboring trades with local
                # numbers.
                series.staging.spans = [Range(series.files[0].first_ns, series.files[0].last_ns + 1)]
            if not is_dry_run:
                known[kind] = _complete_ranges(
                    lake, ticker, kind, _widen_to_neighbor_rows(lake, ticker, kind, selection.of(kind).within)
                )
        reports = store_staged(intake.series, files, tables, is_dry_run=is_dry_run)
        for series, report in zip(intake.series, reports, strict=True):
            # Overlapping connections deliver the same trades, so duplicates are not reported.
            report.files[0].rows -= report.skipped.pop(DUPLICATES, 0)
            if is_dry_run and report.counts[REPLACED]:
                report.differences = _count_differing_rows(lake, series)
        warnings = _fill_edges(request, path, tables, lake, known)
    return ImportOutcome(reports, {name: counts for name, counts in intake.counts.items() if counts}, warnings)


def _fill_edges(
    request: RawRequest, path: Path, tables: TableSettings, lake: LocalTableReader, known: Mapping[str, Sequence[Range]]
) -> list[str]:
    """Fill the holes that a replacement has created at its edges. Return warnings about what stays missing.

    New rows do not continue the numbers of the kept ones, so nothing proves the time between them.
    """
    ticker = request.ticker
    holes = _newly_missing(lake, ticker, known)
    edges = [_widen_to_neighbor_rows(lake, ticker, kind, hole) for kind, lost in holes.items() for hole in lost]
    kind = next(iter(holes)) if len(holes) == 1 else request.kind
    warnings = []
    for within in union(Range(edge.start_ns - RECEIPT_LAG_NS, edge.end_ns + RECEIPT_LAG_NS) for edge in edges):
        selection = _selection(replace(request, within=within, kind=kind), tables, is_trusted=True)
        try:
            fill_from_files(_extract_capture(request.folder, selection, path, tables), tables, holes=holes)
        except SettingsError as error:
            warnings.append(f"the rows were replaced, but the time next to them was not filled: {error}")
    for name, lost in _newly_missing(lake, ticker, holes).items():
        warnings.append(f"{ticker} {name} is now missing in {describe(lost)}, which the raw messages do not prove")
    return warnings


def _newly_missing(lake: LocalTableReader, ticker: str, known: Mapping[str, Sequence[Range]]) -> dict[str, list[Range]]:
    """Return, by kind, the parts of the given ascending ranges that are now missing from the tables."""
    found = {}
    for kind, ranges in known.items():
        hull = Range(ranges[0].start_ns, ranges[-1].end_ns) if ranges else None
        if hull and (lost := subtract_all(ranges, _complete_ranges(lake, ticker, kind, hull))):
            found[kind] = lost
    return found


def _complete_ranges(lake: LocalTableReader, ticker: str, kind: str, within: Range) -> list[Range]:
    return subtract_all([within], lake.missing(KINDS[kind], ticker, within=within))


def _widen_to_neighbor_rows(lake: LocalTableReader, ticker: str, kind: str, within: Range) -> Range:
    """Widen a range to the last stored row before it and the first after it."""
    times = lake.snapshot(KINDS[kind]).neighbors(ticker, within)["time_ns"].to_pylist()
    start_ns = max((one for one in times if one < within.start_ns), default=within.start_ns)
    last_ns = min((one for one in times if one >= within.end_ns), default=within.end_ns - 1)
    return Range(start_ns, last_ns + 1)


def _count_differing_rows(lake: LocalTableReader, series: StagedSeries) -> tuple[int, int]:
    """Return how many new rows have no equal stored row, and how many stored rows have no equal new row."""
    kind = TICK if series.kind == "trades" else KINDS[series.kind]
    snapshot = lake.snapshot(kind)
    replaced = Range(series.files[0].first_ns, series.files[0].last_ns + 1)
    new_count = 0
    stored_count = 0
    for chunk in series.staging.chunks():
        for span in intersect(chunk.span, [replaced]):
            rows = pa.concat_tables(chunk.read().values())
            rows = distinct_trades(rows) if kind is TICK else rows.cast(kind.storage.columns)
            new, stored = count_differences(kind, rows, snapshot.read(series.ticker, span))
            new_count += new
            stored_count += stored
    return new_count, stored_count


def _report_missing_time(outcome: FillOutcome, within: Range, tables: TableSettings) -> None:
    """Report what is still missing in the whole range. A fill itself looks only between its first and last row."""
    asked = [FeedRange(report.ticker, report.kind, within) for report in outcome.reports]
    with closing(open_tables(tables)) as lake:
        for report, proved, deleted in zip(outcome.reports, lake.proved_of(asked), lake.deleted_of(asked), strict=True):
            report.left = list(subtract(within, [*proved, *deleted, *report.filled]))


def _selection(request: RawRequest, tables: TableSettings | None, *, is_trusted: bool) -> RawSelection:
    """Select the raw messages, and the stored books to which their updates apply.

    Without ``is_trusted``, as for a replacement, only the stored book before the range is used.
    """
    within = request.within
    selection = RawSelection(request.ticker, within, request.kind, corrections=request.corrections)
    if tables is None or not request.has_books:
        return selection
    with closing(open_tables(tables)) as lake:
        stored = lake.snapshot(BOOK)
        first = book_before(stored, request.ticker, within.start_ns)
        holes = book_holes(stored, request.ticker, [within]) if is_trusted else []
        books = [first, *(book_before(stored, request.ticker, hole.start_ns) for hole in holes)]
    from_ns = first.received_ns if first is not None and is_trusted else 0
    return replace(selection, books=[one for one in books if one is not None], book_from_ns=from_ns)


def _next_whole_book_ns(request: RawRequest, tables: TableSettings) -> int:
    """Return the time of the next full stored book, because the updates up to it depend on the replaced rows."""
    end_ns = request.within.end_ns
    with closing(open_tables(tables)) as lake:
        later = lake.snapshot(BOOK).read(request.ticker, Range(end_ns, end_ns + CHECKPOINT_NS + 1), HEAD_COLUMNS)
    for row in later.to_pylist():
        if row["kind"] in ("SNAPSHOT", "CHECKPOINT"):
            end_ns = row["time_ns"]
            break
        end_ns = row["time_ns"] + 1
    return end_ns


def _check_no_loss(lake: LocalTableReader, ticker: str, kind: str, proved: Sequence[Range]) -> None:
    """Refuse a replacement that would delete stored rows in a hole between the proved ranges."""
    stored = lake.snapshot(KINDS[kind])
    for hole in subtract(Range(proved[0].start_ns, proved[-1].end_ns), proved):
        # The raw messages have the rows at a hole's edges, so stored rows at those two timestamps are no loss.
        inside = Range(hole.start_ns + 1, max(hole.start_ns + 1, hole.end_ns - 1))
        rows = stored.read(ticker, inside)
        if len(rows) and (kind != BOOK.name or is_update(rows).any()):
            raise SettingsError(
                f"expected raw messages for all that is replaced, but they give no {kind} rows of {ticker} in "
                f"{describe([hole])}, where rows are stored; replace the time before and after it separately. "
                "Nothing was stored"
            )


def _check_origin(extract: CaptureSummary, ticker: str, tables: TableSettings) -> None:
    source = FolderSource.of(tables)
    if source.kind and extract.origins != {source.simulates(ticker)}:
        raise SettingsError(
            f"expected raw messages of {source.kind} data, as the tables hold, found others; real prices would mix "
            "with invented ones. Nothing was stored"
        )
