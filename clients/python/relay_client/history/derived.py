"""Fills what a history lacks with bars made from stored shorter bars or stored trades."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from relay.protocol.periods import NANOSECONDS, align_down_ns, align_up_ns, origin_seconds
from relay.protocol.ranges import Range, intersect, subtract, union
from relay_client.common.flow import Flow
from relay_client.engine.stored.plan import HistoryQuery
from relay_client.history.outcome import RequestStatus
from relay_client.history.result import History
from relay_client.history.rollup import starts_inside
from relay_client.history.table_reads import read_history
from relay_client.history.trade_bars import bars_of_trades

if TYPE_CHECKING:
    import pyarrow as pa

    from relay_client.common.lake import Tables
    from relay_client.connection.context import ClientContext

__all__ = ["with_derived"]


def with_derived(context: ClientContext, found: History, *, now_ns: int) -> Flow[History]:
    """Return a history with those of its missing, closed bars that the tables can supply."""
    query, before = found.query, found
    closed = Range(0, align_down_ns(now_ns, query.period_seconds))
    if _buckets(found, closed):
        found = yield from context.read(partial(_from_bars, found=found, closed=closed), timeout_s=None)
    if lacking := _buckets(found, closed):
        made = yield from bars_of_trades(context, query, lacking, found.to_arrow().schema)
        found = _joined(found, *made)
    if found is before:
        return found
    is_short, bars = bool(intersect(closed, found.missing)), found.to_arrow().slice(0, query.limit)
    status = RequestStatus.PARTIAL if is_short else RequestStatus.OK if len(bars) else RequestStatus.NOT_FOUND
    return replace(found, status=status, warning=found.warning * is_short, _bars=bars)


def _from_bars(tables: Tables, *, found: History, closed: Range) -> History:
    query, period, lacking = found.query, found.query.period_seconds, _buckets(found, closed)
    hull = Range(lacking[0].start_ns, lacking[-1].end_ns)
    for shorter in sorted(tables.stored_periods(query.ticker, within=hull), reverse=True):
        is_part = not period % shorter and not (origin_seconds(period) - origin_seconds(shorter)) % shorter
        if shorter < period and is_part and (lacking := _buckets(found, closed)):
            parts = HistoryQuery(query.ticker, shorter, lacking[0].start_ns, lacking[-1].end_ns, fetch=False)
            made = read_history(tables, parts, ()).rolled_up(period)
            covered, provisional = (_within(lacking, ranges) for ranges in (made.coverage, made.provisional))
            bars = made.to_arrow().filter(starts_inside(made.to_arrow()["start"].cast("int64"), lacking))
            found = _joined(found, bars, covered, provisional)
    return found


def _joined(found: History, bars: pa.Table, covered: Sequence[Range], provisional: Sequence[Range] = ()) -> History:
    """A stored bar stays, unless it is incomplete and the new one is not."""
    import pyarrow as pa
    import pyarrow.compute as pc

    if not (len(bars) or covered):
        return found
    stored, whole = found.to_arrow(), bars["start"].filter(pc.invert(bars["incomplete"]))
    stored = stored.filter(pc.invert(pc.and_(stored["incomplete"], pc.is_in(stored["start"], value_set=whole))))
    bars = bars.filter(pc.invert(pc.is_in(bars["start"], value_set=stored["start"])))
    return replace(
        found,
        coverage=tuple(intersect(found.query.wanted, [*found.coverage, *covered])),
        provisional=tuple(intersect(found.query.wanted, [*found.provisional, *provisional])),
        missing=tuple(part for span in found.missing for part in subtract(span, [*covered, *provisional])),
        _bars=pa.concat_tables([stored, bars.cast(stored.schema)]).sort_by("start"),
    )


def _buckets(found: History, closed: Range) -> list[Range]:
    """Return the missing ranges as whole buckets."""
    period = found.query.period_seconds
    spans = (
        Range(align_up_ns(r.start_ns, period), align_up_ns(r.end_ns, period)) for r in intersect(closed, found.missing)
    )
    return union(span for span in spans if span.end_ns - span.start_ns >= period * NANOSECONDS)


def _within(wanted: Sequence[Range], ranges: Iterable[Range]) -> list[Range]:
    return [part for span in ranges for part in intersect(span, wanted)]
