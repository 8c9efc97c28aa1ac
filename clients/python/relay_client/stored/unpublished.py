"""Ends a report of a fetched kind where the exchange's final rows end, as a history ends with its last closed bar."""

from __future__ import annotations

from dataclasses import replace

from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import FUNDING
from relay.model.periods import MINUTE_NS, align_down_ns
from relay.model.ranges import Range
from relay_client.values.completeness import Completeness

__all__ = ["unpublished_tail", "without_tail"]

_FETCH_NS = MINUTE_NS
"""The time that a fetch's rows may take from the exchange to the read that follows it."""
_ROW_SETTLING_NS = MINUTE_NS
_FUNDING_SETTLING_NS = 5 * MINUTE_NS
"""Like ``_ROW_SETTLING_NS``, how far the time that a fetch can prove stays behind the exchange's clock."""


def unpublished_tail(report: Completeness, kind: Kind, now_ns: int) -> Range | None:
    """Return the missing time at a report's end if it is so new that no fetch could have proved it."""
    if not kind.no_feed or not report.missing_ranges:
        return None
    tail = report.missing_ranges[-1]
    if kind is FUNDING:
        provable_ns = now_ns - _FETCH_NS - _FUNDING_SETTLING_NS
    else:
        provable_ns = align_down_ns(now_ns - _FETCH_NS - _ROW_SETTLING_NS, kind.row_seconds)
    # A range without any proved time stays missing, since an empty report would say nothing.
    is_tail = tail.end_ns == report.span.end_ns and tail.start_ns > report.span.start_ns
    return tail if is_tail and tail.start_ns >= provable_ns else None


def without_tail(report: Completeness, tail: Range) -> Completeness:
    """Return a report whose span ends before its last missing range, and so claims nothing about that time."""
    return replace(
        report,
        span=Range(report.span.start_ns, tail.start_ns),
        missing_ranges=report.missing_ranges[:-1],
        lost_ranges=tuple(one for one in report.lost_ranges if one.start_ns < tail.start_ns),
    )
