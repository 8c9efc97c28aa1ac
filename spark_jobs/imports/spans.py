"""The spans of time that an import declares complete (decision 0073)."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Any

from relay.model.evidence import COUNTED_NUMBERS, Span
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import TICK
from relay.model.periods import DAY_NS, SECOND_NS
from relay.model.ranges import Range, subtract_all
from relay.tables.store.pending import ADDED, REPLACED
from relay.tables.store.spans import imported_span
from spark_jobs.imports.report import FileReport, ImportReport
from spark_jobs.imports.step import ChunkResult

__all__ = ["has_ids", "import_spans"]


def has_ids(results: Sequence[ChunkResult]) -> bool:
    """Return whether the trades came with the exchange's ids."""
    return all(result.edge_ids[0] >= 0 for result in results if result.edge_ids)


def import_spans(
    report: ImportReport, kind: Kind | None, results: Sequence[ChunkResult], *, is_complete: bool
) -> list[dict[str, Any]]:
    """Return the ``market.spans`` rows for one series of an import. ``kind`` is None for bars and trades."""
    if report.period_seconds:
        return []
    if kind is None:
        spans = _trade_spans(report, results, is_complete=is_complete)
    elif report.counts[ADDED] or report.counts[REPLACED] or is_complete:
        unsettled = [span for result in results for span in result.pending.unsettled]
        spans = [one for file in report.files for one in _spans_of(file, unsettled, has_feed=not kind.no_feed)]
    else:
        return []
    return [imported_span(report.ticker, (kind or TICK).name, span, file.stored_name) for file, span in spans]


def _trade_spans(
    report: ImportReport, results: Sequence[ChunkResult], *, is_complete: bool
) -> list[tuple[FileReport, Span]]:
    """Return the spans that files of trades prove.

    With ids, the time between the first and last trade is already proved; the span adds those two trades' timestamps.
    Without ids, a hole cannot be detected, so only the user or a capture can declare a file complete.
    """
    ids = [number for result in results for number in result.edge_ids]
    files = [one for one in report.files if one.rows]
    if ids and has_ids(results):
        first = min(files, key=lambda one: one.first_ns)
        last = max(files, key=lambda one: one.last_ns)
        spans = [(first, Span(first.whole.start_ns, last.whole.end_ns, min(ids), max(ids)))]
        if min(ids) in COUNTED_NUMBERS and not report.gap_count:
            # The numbers do not continue those of a feed, so only a span proves the time between their runs.
            spans.append((first, Span(first.whole.start_ns, last.whole.end_ns)))
    else:
        spans = [(file, _stated_span(file, files)) for file in files if is_complete]
        spans += [(file, Span(one.start_ns, one.end_ns)) for file in files for one in file.proved]
    return spans


def _stated_span(file: FileReport, files: Sequence[FileReport]) -> Span:
    """Return the time of a file that the user calls complete.

    With times in whole seconds it may begin within its first second, unless that is a day's first or another file ends
    in it.
    """
    has_whole_seconds = not file.first_ns % SECOND_NS and not file.last_ns % SECOND_NS and file.first_ns < file.last_ns
    is_first_whole = not file.first_ns % DAY_NS or any(one.last_ns == file.first_ns for one in files)
    skipped_ns = SECOND_NS if has_whole_seconds and not is_first_whole else 0
    return Span(file.first_ns + skipped_ns, file.last_ns + 1)


def _spans_of(file: FileReport, unsettled: Sequence[Range], *, has_feed: bool) -> list[tuple[FileReport, Span]]:
    """Return the spans to store for a file. For a feed, the row numbers are the proof and the span names the source."""
    if has_feed and file.extent is not None:
        span = file.whole
        numbers = file.extent.numbers
        # A book's span does not prove completeness. It only shows the inventory where the file ended.
        end_ns = max(span.end_ns, min(file.lost_until_ns, time.time_ns()) + 1)
        return [(file, Span(span.start_ns, end_ns, numbers.start_ns, numbers.end_ns - 1))]
    return [(file, Span(span.start_ns, span.end_ns)) for span in subtract_all(file.proved, unsettled)]
