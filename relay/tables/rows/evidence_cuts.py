"""Removes time ranges from spans and coverage when their rows are removed. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from relay.model.evidence import CHECKED_NUMBER, LOSS_NUMBER, SpanSource
from relay.model.ranges import Range, subtract
from relay.tables.rows.deleted import subtract_from_coverage
from relay.tables.rows.spans import spans_table

__all__ = ["cut_coverage", "cut_spans"]

_WITHOUT_ROW = (None, CHECKED_NUMBER, LOSS_NUMBER)

CutOf = Callable[[Mapping[str, Any]], Sequence[Range]]
"""A function that returns the time ranges to remove from a row of spans or coverage."""


def cut_coverage(cut_of: CutOf, coverage: pa.Table) -> pa.Table:
    """Return the rows of coverage that remain."""
    left = subtract_from_coverage(coverage, cut_of)
    # Keep a job's last row even if it is empty, because it shows the manager that the job has ended.
    return left.filter(pc.or_(pc.or_(_has_ranges(left), pc.invert(_has_ranges(coverage))), left["is_last"]))


def cut_spans(cut_of: CutOf, spans: pa.Table, *, ends_losses: Callable[[str], bool] = lambda _: False) -> pa.Table:
    """Remove time ranges from spans, and return the spans that remain.

    A span with ``first_number`` or ``last_number`` proves its time only while that trade is stored, so it is not
    shortened. The mark of a loss is cut only if ``ends_losses`` is true for its kind.
    """
    rows = []
    for row in spans.to_pylist():
        is_kept = row["last_number"] == LOSS_NUMBER and not ends_losses(row["kind"])
        cut = () if is_kept else cut_of(row)
        left = subtract(Range(row["start_ns"], row["end_ns"]), cut)
        if cut and not left:
            continue
        if not cut or row["first_number"] is not None or row["last_number"] not in _WITHOUT_ROW:
            rows.append(row)
            continue
        for index, part in enumerate(left):
            # Give further parts their own origin, because only the latest span of each origin and day is kept.
            is_renamed = index > 0 and row["source"] != SpanSource.IMPORT
            origin = f"{row['origin']}/{part.start_ns}" if is_renamed else row["origin"]
            bounds = {"start_ns": part.start_ns, "end_ns": part.end_ns, "end": part.end_ns // 1_000}
            rows.append(row | bounds | {"origin": origin})
    return spans_table(rows)


def _has_ranges(coverage: pa.Table) -> pa.ChunkedArray:
    counts = (pc.list_value_length(coverage[name]).fill_null(0) for name in ("covered", "provisional"))
    return pc.greater(pc.add(*counts), 0)
