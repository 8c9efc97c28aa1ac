"""The spans of time that an import declares complete (decision 0073)."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path

from relay.model.evidence import Span, SpanSource
from relay.model.kinds.registry import TICK
from relay.model.ranges import Range, subtract, union
from relay.tables.rows.spans import span_row, spans_table
from relay.tables.schema import SPANS_TABLE
from relay.tables.store.bulk import BulkWriter
from spark_jobs.imports.report import FileReport
from spark_jobs.imports.request import file_name
from spark_jobs.imports.step import ChunkResult

__all__ = ["has_ids", "store_kind_spans", "store_spans", "withdraw_spans"]


def has_ids(results: Sequence[ChunkResult]) -> bool:
    """Return whether the trades came with the exchange's ids."""
    return all(result.edge_ids[0] >= 0 for result in results if result.edge_ids)


def store_spans(
    writer: BulkWriter, ticker: str, files: Sequence[FileReport], results: Sequence[ChunkResult], *, is_complete: bool
) -> None:
    """Store the spans, after the trades.

    Ids prove what lies between the first and the last trade, so the span adds only their own timestamps. Without ids,
    nothing shows a hole in a file, and only the user or a capture can state that there is none.
    """
    ids = [number for result in results for number in result.edge_ids]
    files = [one for one in files if one.rows]
    if ids and has_ids(results):
        first = min(files, key=lambda one: one.first_ns)
        last = max(files, key=lambda one: one.last_ns)
        spans = [(first, Span(first.whole.start_ns, last.whole.end_ns, min(ids), max(ids)))]
    else:
        spans = [(file, Span(file.first_ns, file.last_ns + 1)) for file in files if is_complete]
        spans += [(file, Span(one.start_ns, one.end_ns)) for file in files for one in file.proved]
    store_kind_spans(writer, ticker, TICK.name, spans)


def store_kind_spans(writer: BulkWriter, ticker: str, kind: str, spans: Iterable[tuple[FileReport, Span]]) -> None:
    """Store spans, each in the name of its file."""
    rows = [span_row(ticker, span, source=SpanSource.IMPORT, origin=_name(file), kind=kind) for file, span in spans]
    if rows:
        view = writer.view(SPANS_TABLE, ticker)
        writer.commit(view, view.write(spans_table(rows)))


def withdraw_spans(writer: BulkWriter, ticker: str, files: Sequence[FileReport]) -> None:
    """Take the files' time out of what earlier imports stated to be complete, before its trades are replaced."""
    taken = union(Range(file.first_ns, file.last_ns + 1) for file in files if file.rows)
    view = writer.view(SPANS_TABLE, ticker)
    hull = Range(taken[0].start_ns, taken[-1].end_ns)
    if stated := view.read(hull).to_pylist():
        rows = [
            span_row(ticker, Span(part.start_ns, part.end_ns), source=SpanSource.IMPORT, origin=row["origin"])
            for row in stated
            for part in subtract(Range(row["start_ns"], row["end_ns"]), taken)
        ]
        writer.commit(view, view.write(spans_table(rows)), replaced=[hull])


def _name(file: FileReport) -> str:
    return file_name(Path(file.path))
