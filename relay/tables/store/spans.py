"""Builds the evidence that is committed with new rows: the time ranges that they make complete (decision 0073)."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Any

import numpy as np
import pyarrow as pa

from relay.model.evidence import Span, SpanSource
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range, intersect, subtract, union
from relay.model.sources import file_source
from relay.protocol.v1.market_pb2 import PastRows
from relay.tables.port import StoredSeries
from relay.tables.rows.spans import span_row

__all__ = ["bar_spans", "bar_starts_ns", "fetched_spans", "first_file_in_range", "imported_span"]


def imported_span(ticker: str, kind: str, span: Span, name: str) -> dict[str, Any]:
    """Return the ``market.spans`` row for a span that the file or backup ``name`` proves."""
    return span_row(ticker, span, source=SpanSource.IMPORT, origin=name, kind=kind)


def first_file_in_range(offered: StoredSeries, span: Range) -> str:
    """Return the name of the first file that has rows of a range."""
    touching = [one for one in offered.sources if intersect(span, one.ranges)]
    return (touching or offered.sources)[0].name.removeprefix(file_source(""))


def bar_spans(starts_ns: pa.ChunkedArray, period_seconds: int) -> list[Range]:
    """Return the ranges of consecutive bars."""
    starts = np.sort(starts_ns.to_numpy())
    period_ns = period_seconds * SECOND_NS
    firsts = starts[np.diff(starts, prepend=-(2**62)) != period_ns]
    lasts = starts[np.diff(starts, append=2**63 - 1) != period_ns]
    return [Range(first, last + period_ns) for first, last in zip(firsts.tolist(), lasts.tolist(), strict=True)]


def bar_starts_ns(bars: pa.Table) -> Any:
    """Return the start of each bar."""
    return bars["start"].cast(pa.int64()).to_numpy() * 1_000


def fetched_spans(records: Sequence[PastRows], *, excluded: Sequence[Range] = ()) -> Iterator[dict[str, Any]]:
    """Yield the ``market.spans`` rows for consecutive records of an attempt, with the source of each part.

    Args:
        excluded: ranges whose rows are not stored, for example because they were deleted after the fetch.
    """
    for source, group in groupby(records, lambda record: record.source):
        own = list(group)
        first = own[0]
        for index, span in enumerate(_joined_spans(own, excluded)):
            origin = f"{first.job_id}/{first.attempt}/{first.batch_index}/{index}"
            yield span_row(
                first.ticker, span, source=SpanSource.FETCH, origin=origin, kind=first.kind, fetched_from=source or None
            )


def _joined_spans(records: Sequence[PastRows], excluded: Sequence[Range]) -> list[Span]:
    numbered: list[Span] = []
    whole: list[Range] = []
    for span in (span for record in records for span in _spans_in_record(record)):
        before = numbered[-1] if numbered else None
        if span.first is None and span.last is None:
            whole += subtract(Range(span.start_ns, span.end_ns), excluded)
        elif before and before.first is None and span.first is None and before.end_ns == span.start_ns:
            numbered[-1] = span._replace(start_ns=before.start_ns)
        else:
            numbered.append(span)
    return [*numbered, *(Span(one.start_ns, one.end_ns) for one in union(whole))]


def _spans_in_record(record: PastRows) -> Iterator[Span]:
    for one in record.spans:
        first, last = (getattr(one, name) if one.HasField(name) else None for name in ("first_number", "last_number"))
        yield Span(one.start, one.end, first, last)
    if record.taker_buys and record.covered.start < record.covered.end:
        # Consecutive trade ids already prove this time complete. The span only records the source, and has no effect
        # unless its last trade is stored.
        yield Span(record.covered.start, record.covered.end, last=record.first_number + len(record.taker_buys) - 1)
