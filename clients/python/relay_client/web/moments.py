"""Reads what the tables hold of a market at one time. Each read takes a few rows, however dense the series is."""

from __future__ import annotations

import time
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from relay.model.kinds.kind import Kind
from relay.model.ranges import Range, union
from relay.model.times import TIME_NS_MAX
from relay_client.stored.tick_flows import read_completeness_and_rows

if TYPE_CHECKING:
    from relay_client.common.lake import Tables

__all__ = ["NeighborTimes", "RecentRows", "read_neighbors", "read_recent"]


@dataclass(frozen=True, slots=True)
class NeighborTimes:
    """The times of the last row before a time and of the first after it; None if there is none within 32 days."""

    previous_ns: int | None
    next_ns: int | None


@dataclass(frozen=True, slots=True)
class RecentRows:
    """The last rows of a series up to and including a time, oldest first.

    Attributes:
        missing: the missing range that contains the time, if any. Before the first stored row it starts at 0, and after
            the last it ends at TIME_NS_MAX.
        missing_before: the other missing ranges between the first of ``rows`` and the time.
    """

    rows: list[dict[str, Any]]
    neighbors: NeighborTimes
    missing: Range | None
    missing_before: list[Range]


def read_neighbors(tables: Tables, kind: Kind, ticker: str, at_ns: int) -> NeighborTimes:
    """Return the times of the last row before ``at_ns`` and of the first row after it."""
    before, after = _times_around(tables, kind, ticker, at_ns)
    return NeighborTimes(max(before, default=None), min(after, default=None))


def read_recent(tables: Tables, kind: Kind, ticker: str, at_ns: int, count: int) -> RecentRows:
    """Return the last ``count`` rows up to ``at_ns``. For the current state, such as a quote, pass 1."""
    before, after = _times_around(tables, kind, ticker, at_ns)
    neighbors = NeighborTimes(max(before, default=None), min(after, default=None))
    earlier = before
    while earlier and len(before) < count:
        earlier, _ = _times_around(tables, kind, ticker, before[0])
        before = earlier + before
    start_ns = before[-count:][0] if before else at_ns
    span = Range(start_ns, (neighbors.next_ns or at_ns) + 1)
    report, found = read_completeness_and_rows(tables, kind, ticker, span, now_ns=time.time_ns())
    end = int(found["time_ns"].to_numpy().searchsorted(at_ns, "right"))
    rows: list[dict[str, Any]] = found[max(0, end - count) : end].drop_columns(["time"]).to_pylist()
    # The completeness report ends at the present, so add any future time as missing.
    unproved = union([*report.missing_ranges, Range(min(report.span.end_ns, span.end_ns), span.end_ns)])
    missing = next((one for one in unproved if one.start_ns <= at_ns < one.end_ns), None)
    if rows and rows[-1]["time_ns"] == at_ns:
        # The timestamp of a span's first or last row is never proved complete, but the row exists and is shown.
        missing = None
    if missing is not None:
        missing = Range(missing.start_ns if rows else 0, missing.end_ns if after else TIME_NS_MAX)
    first_ns = rows[0]["time_ns"] if rows else at_ns
    passed = [one for one in unproved if first_ns + 1 < one.end_ns <= at_ns + 1 and one != missing]
    return RecentRows(rows, neighbors, missing, passed)


def _times_around(tables: Tables, kind: Kind, ticker: str, at_ns: int) -> tuple[list[int], list[int]]:
    """Return the ascending times of a few rows before a time, and of a few after it."""
    times = sorted(tables.read_neighbors(kind, ticker, within=Range(at_ns, at_ns + 1))["time_ns"].to_pylist())
    return [one for one in times if one < at_ns], [one for one in times if one > at_ns]
