"""Builds rows of ``market.spans``, and drops those that a later span supersedes."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.evidence import UNORDERED_NUMBER, Span, SpanSource
from relay.model.periods import DAY_NS
from relay.tables.schema import SPANS_COLUMNS

__all__ = ["SPAN_KEY", "days_of", "latest_spans", "span_row", "spans_table", "unordered_row"]

SPAN_KEY = ("ticker", "kind", "origin", "end_ns")


def span_row(
    ticker: str, span: Span, *, source: SpanSource, origin: str, kind: str = "tick", fetched_from: str | None = None
) -> dict[str, Any]:
    """Return the row of a span.

    Args:
        origin: of an import, the file's name.
        fetched_from: of a fetch, ``api`` or ``archive:NAME``.
    """
    return {
        "ticker": ticker,
        "kind": kind,
        "source": str(source),
        "origin": origin,
        "start_ns": span.start_ns,
        "end_ns": span.end_ns,
        "end": span.end_ns // 1000,
        "first_number": span.first,
        "last_number": span.last,
        "fetched_from": fetched_from,
    }


def unordered_row(
    ticker: str, time_ns: int, *, source: SpanSource, file: str = "", fetched_from: str | None = None
) -> dict[str, Any]:
    """Return the mark of a timestamp whose trades are stored out of order. That of an import has its file's name."""
    span = Span(time_ns, time_ns + 1, last=UNORDERED_NUMBER)
    return span_row(ticker, span, source=source, origin=file or f"unordered/{time_ns}", fetched_from=fetched_from)


def spans_table(rows: Iterable[dict[str, Any]]) -> pa.Table:
    """Return rows as a table."""
    return pa.Table.from_pylist(list(rows), schema=SPANS_COLUMNS)


def days_of(spans: pa.Table) -> set[int]:
    """Return the partitions of spans, as days since the epoch."""
    return set(np.unique(spans["end_ns"].to_numpy() // DAY_NS).tolist())


def latest_spans(spans: pa.Table) -> pa.Table:
    """Keep the latest span of each origin, sorted by key. The stored trades prove the time of the earlier ones."""
    if len(spans) < 2:
        return spans
    ordered = spans.sort_by([(name, "ascending") for name in SPAN_KEY])
    is_last = np.arange(len(ordered)) == len(ordered) - 1
    for name in SPAN_KEY[:-1]:
        is_last[:-1] |= pc.not_equal(ordered[name][1:], ordered[name][:-1]).to_numpy()
    return ordered.filter(is_last)
