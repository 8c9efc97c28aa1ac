"""Reads a history's coverage and then its bars from the tables, and derives its status and missing ranges."""

from __future__ import annotations

import threading
from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from relay.model.periods import SECOND_NS
from relay.model.ranges import Range, intersect, subtract, union
from relay.protocol.codes import ErrorCode
from relay_client.engine.stored.plan import HistoryQuery
from relay_client.stored.outcome import Outcome, RequestStatus
from relay_client.stored.result import BAR_COLUMNS, History
from relay_client.stored.rollup import starts_in_ranges_mask

if TYPE_CHECKING:
    import pyarrow as pa

    from relay_client.common.lake import Tables

__all__ = ["StoredCoverage", "count_changes", "read_history", "read_stored_coverage"]

_SNAPSHOT_TRIES = 20
_SNAPSHOT_WAIT_S = 0.1
_SPARSE_REUSE_S = 2
"""How long a provisional fetch that lacked bars is reused. It is short, since the exchange may add them soon."""


@dataclass(frozen=True, slots=True)
class StoredCoverage:
    """What the tables hold of a query. Each list of ranges includes the one before it.

    Attributes:
        covered: settled ranges.
        reusable: ``covered``, plus the provisional ranges that are recent enough to answer the query.
        delivered: ``covered``, plus all provisional ranges.
        bars_covered, bars_reusable: for a query with a limit, the bars before the first gap in those ranges.
    """

    covered: Sequence[Range] = ()
    reusable: Sequence[Range] = ()
    delivered: Sequence[Range] = ()
    bars_covered: int = 0
    bars_reusable: int = 0


def read_stored_coverage(tables: Tables, query: HistoryQuery, *, now_ns: int, reuse_s: int) -> StoredCoverage:
    """Read the coverage of a query."""
    found = tables.series_coverage(query.ticker, query.period_seconds, within=query.wanted)
    recent = []
    for fetch in found.provisional:
        keep_s = reuse_s if fetch.has_every_bar else min(reuse_s, _SPARSE_REUSE_S)
        if keep_s and now_ns < min(fetch.settles_ns, fetch.fetched_ns + keep_s * SECOND_NS):
            recent.append(fetch.span)
    reusable = union([*found.covered, *recent])
    count = _count_bars_before_gap(tables, query, found.covered)
    count_reusable = _count_bars_before_gap(tables, query, reusable) if recent else count
    return StoredCoverage(found.covered, reusable, found.delivered, count, count_reusable)


def count_changes(before: History, after: History) -> int:
    """Return how many bars are new or have different values."""
    import pyarrow.compute as pc

    from relay.tables.rows.merge import differing_bars

    old = before.to_arrow()
    new = after.to_arrow()
    kept: int = pc.sum(pc.is_in(new["start"], value_set=old["start"]), min_count=0).as_py()
    return len(new) - kept + len(differing_bars(old, new))


def _count_bars_before_gap(tables: Tables, query: HistoryQuery, covered: Sequence[Range]) -> int:
    """Return how many bars lie between the start and the first gap."""
    if query.limit is None or not covered or covered[0].start_ns > query.wanted.start_ns:
        return 0
    return tables.count_bars(query.ticker, query.period_seconds, within=covered[0])


def read_history(tables: Tables, query: HistoryQuery, outcomes: Sequence[Outcome]) -> History:
    """Read a history from a table snapshot that includes the commits of all the given fetch outcomes."""
    found = tables.series_coverage(query.ticker, query.period_seconds, within=query.wanted)
    covered = found.covered
    bars, snapshot_id, unseen = _read_bars_after_commits(
        tables, query, [o.snapshot_id for o in outcomes if o.snapshot_id]
    )
    wanted = _answered_range(query, bars)
    bars = _without_withdrawn(bars, covered)
    missing = subtract(wanted, found.delivered)
    # After a refresh, use the outcomes' missing ranges, since older stored bars hide a failed fetch.
    unfetched = [span for outcome in outcomes for span in outcome.missing] if query.refresh else missing
    warnings = [_warning(o) for o in outcomes if _explains_missing(o, unfetched)]
    if unseen:
        warnings.append(f"snapshots {unseen} are no ancestors of the table's head: expired, or it was rolled back")
    status = RequestStatus.PARTIAL if any(_explains_missing(o, unfetched) for o in outcomes) else RequestStatus.OK
    if not len(bars) and not any(
        _explains_missing(o, unfetched) and o.status is RequestStatus.PARTIAL for o in outcomes
    ):
        status = RequestStatus.NOT_FOUND
    return History(
        query=query,
        status=status,
        coverage=tuple(intersect(wanted, covered)),
        missing=tuple(missing),
        warning="; ".join(dict.fromkeys(warnings)),
        snapshot_id=snapshot_id,
        provisional=tuple(intersect(wanted, (fetch.span for fetch in found.provisional))),
        requests=tuple(outcomes),
        _bars=bars.select(BAR_COLUMNS),
    )


def _without_withdrawn(bars: pa.Table, covered: Sequence[Range]) -> pa.Table:
    """Drop provisional bars in covered ranges, since the exchange's final answer no longer had them."""
    import pyarrow.compute as pc

    flags = bars["is_provisional"].fill_null(False)
    bars = bars.set_column(bars.schema.get_field_index("is_provisional"), "is_provisional", flags)
    if not pc.any(flags).as_py():
        return bars
    withdrawn = pc.and_(flags, starts_in_ranges_mask(bars["start"].cast("int64"), covered))
    return bars.filter(pc.invert(withdrawn)) if pc.any(withdrawn).as_py() else bars


def _read_bars_after_commits(
    tables: Tables, query: HistoryQuery, reported: Sequence[int]
) -> tuple[pa.Table, int, Sequence[int]]:
    """Read bars, retrying until the reported snapshots are visible, since a catalog replica may lag."""
    for attempt in range(_SNAPSHOT_TRIES):
        bars, snapshot_id, unseen = tables.read_bars_since(
            query.ticker, query.period_seconds, within=query.wanted, limit=query.limit, snapshot_ids=reported
        )
        if not unseen or attempt == _SNAPSHOT_TRIES - 1:
            break
        threading.Event().wait(_SNAPSHOT_WAIT_S)
    return bars, snapshot_id, unseen


def _answered_range(query: HistoryQuery, bars: pa.Table) -> Range:
    """Return the range that the result describes: the requested one, cut after the last bar if the limit is reached."""
    wanted = query.wanted
    if query.limit is None or len(bars) < query.limit:
        return wanted
    last_us = int(bars["start"][len(bars) - 1].value)
    return Range(wanted.start_ns, min(wanted.end_ns, last_us * 1000 + query.period_seconds * SECOND_NS))


def _explains_missing(outcome: Outcome, missing: Sequence[Range]) -> bool:
    """Whether a request's outcome explains something that is missing, other than open and future bars."""
    if outcome.error_code == ErrorCode.NOT_CLOSED_YET:
        return False
    if outcome.status is RequestStatus.PARTIAL:
        return True
    asked = Range(outcome.start_ns, outcome.end_ns)
    return outcome.status is RequestStatus.NOT_FOUND and bool(outcome.error_code) and bool(intersect(asked, missing))


def _warning(outcome: Outcome) -> str:
    return f"{outcome.error_code or outcome.status}: {outcome.error_message or 'part of the range is missing'}"
