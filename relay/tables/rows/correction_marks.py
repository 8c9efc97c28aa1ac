"""Marks in ``market.spans`` for the time whose messages were read with a user's correction (decision 0092).

A mark is a feed's span that names a row number which no row has, so it proves nothing, to readers of any release.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from relay.model.books.evidence import GONE
from relay.model.evidence import Span, SpanSource
from relay.model.periods import DAY_NS
from relay.model.ranges import Range, intersect
from relay.tables.rows.spans import span_row

__all__ = ["PARSED_AGAIN", "CorrectionMark", "corrections_in", "mark_rows", "marks_in", "removes_a_check"]

PARSED_AGAIN = "raw"
"""The writer of the marks of ``relay import --raw``."""
_SEPARATOR = "/corrected/"
_NO_ROW = -(2**62)


class CorrectionMark(NamedTuple):
    """A correction, and a time in which it was used."""

    text: str
    within: Range
    writer: str


def mark_rows(ticker: str, kind: str, texts: Iterable[str], within: Range, writer: str) -> Iterator[dict[str, Any]]:
    """Yield a row for each correction and day. It replaces the writer's shorter mark with the same start."""
    for text in texts:
        for day_ns in range(within.start_ns // DAY_NS * DAY_NS, within.end_ns, DAY_NS):
            span = Span(max(day_ns, within.start_ns), min(day_ns + DAY_NS, within.end_ns), last=_NO_ROW)
            origin = f"{writer}/{span.start_ns}{_SEPARATOR}{text}"
            yield span_row(ticker, span, source=SpanSource.FEED, origin=origin, kind=kind)


def marks_in(spans: pa.Table, within: Range) -> list[CorrectionMark]:
    """Return the marks among one series' spans, cut to a range."""
    if not len(spans):
        return []
    return [
        CorrectionMark(row["origin"].partition(_SEPARATOR)[2], part, row["origin"].partition("/")[0])
        for row in spans.filter(pc.equal(spans["last_number"], _NO_ROW)).to_pylist()
        for part in intersect(within, [Range(row["start_ns"], row["end_ns"])])
    ]


def removes_a_check(span: Span) -> bool:
    """Return whether a span marks a correction by which a field, such as a book's sequence, is no longer read."""
    return span.last == _NO_ROW and span.origin.endswith(f" -> {GONE}")


def corrections_in(spans: pa.Table, within: Range) -> tuple[str, ...]:
    """Return the corrections that were used in some of a range."""
    return tuple(sorted({mark.text for mark in marks_in(spans, within)}))
