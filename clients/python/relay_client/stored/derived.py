"""Fills what a history lacks with bars made from stored shorter bars or stored trades."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from relay.model.kinds.registry import TICK
from relay.model.periods import SECOND_NS, align_down_ns, align_up_ns, origin_seconds
from relay.model.ranges import Range, intersect, subtract, union
from relay_client.common.flow import Flow
from relay_client.engine.stored.plan import HistoryQuery
from relay_client.stored.outcome import RequestStatus
from relay_client.stored.result import History
from relay_client.stored.rollup import starts_in_ranges_mask
from relay_client.stored.table_reads import read_history
from relay_client.stored.tick_flows import read_reports
from relay_client.stored.trade_bars import build_bars_from_trades, complete_buckets, whole_buckets

if TYPE_CHECKING:
    import pyarrow as pa

    from relay.tables.rows.coverage import SeriesCoverage
    from relay_client.common.lake import Tables
    from relay_client.connection.context import ClientContext

__all__ = ["Derivable", "add_derived_bars", "find_derivable"]


class Derivable(NamedTuple):
    """The ranges whose bars can be built from shorter bars or trades, and the shortest period read for them.

    Attributes:
        settled: the ranges whose bars can be built without using a provisional bar.
        sources: the ranges by the period of the bars that they are made from, or by 0 for trades.
    """

    ranges: list[Range]
    shortest_seconds: int
    settled: list[Range]
    sources: dict[int, list[Range]]


def find_derivable(
    context: ClientContext, ticker: str, period: int, missing: Sequence[Range], *, now_ns: int, timeout_s: float | None
) -> Flow[Derivable]:
    """Find which missing bars :func:`add_derived_bars` can build, without reading the source rows."""
    if not (lacking := intersect(Range(0, align_down_ns(now_ns, period)), missing)):
        return Derivable([], period, [], {})
    hull = Range(lacking[0].start_ns, lacking[-1].end_ns)

    def read_source_bar_coverage(tables: Tables) -> dict[int, SeriesCoverage]:
        return {
            one: tables.series_coverage(ticker, one, within=hull)
            for one in _source_periods(tables, ticker, period, hull)
        }

    found = yield from context.read(read_source_bar_coverage, timeout_s=timeout_s)
    report = (yield from read_reports(context, TICK, [ticker], hull, timeout_s=timeout_s))[ticker]
    settled = complete_buckets(report, lacking, period)
    sources: dict[int, list[Range]] = {}
    left = lacking
    for seconds, shorter in found.items():
        sources[seconds] = _intersect_all(left, whole_buckets(union(shorter.delivered), period))
        left = subtract(hull, [*subtract(hull, left), *sources[seconds]])
        settled += _intersect_all(lacking, whole_buckets(union(shorter.covered), period))
    sources[0] = complete_buckets(report, left, period) if left else []
    ranges = union(span for spans in sources.values() for span in spans)
    return Derivable(ranges, min(found, default=period), union(settled), sources)


def add_derived_bars(context: ClientContext, found: History, *, now_ns: int) -> Flow[History]:
    """Return a history with those of its missing, closed bars that the tables can supply."""
    query = found.query
    before = found
    closed = Range(0, align_down_ns(now_ns, query.period_seconds))
    if _missing_buckets(found, closed):
        found = yield from context.read(partial(_derive_from_bars, found=found, closed=closed), timeout_s=None)
    if lacking := _missing_buckets(found, closed):
        made = yield from build_bars_from_trades(context, query, lacking, found.to_arrow().schema)
        found = _merge_derived_bars(found, *made)
    if found is before:
        return found
    is_short = bool(intersect(closed, found.missing))
    bars = found.to_arrow().slice(0, query.limit)
    status = RequestStatus.PARTIAL if is_short else RequestStatus.OK if len(bars) else RequestStatus.NOT_FOUND
    return replace(found, status=status, warning=found.warning * is_short, _bars=bars)


def _derive_from_bars(tables: Tables, *, found: History, closed: Range) -> History:
    query = found.query
    period = found.query.period_seconds
    lacking = _missing_buckets(found, closed)
    hull = Range(lacking[0].start_ns, lacking[-1].end_ns)
    for shorter in _source_periods(tables, query.ticker, period, hull):
        if lacking := _missing_buckets(found, closed):
            parts = HistoryQuery(query.ticker, shorter, lacking[0].start_ns, lacking[-1].end_ns, fetch=False)
            made = read_history(tables, parts, ()).rolled_up(period)
            covered, provisional = (_intersect_all(lacking, ranges) for ranges in (made.coverage, made.provisional))
            bars = made.to_arrow().filter(starts_in_ranges_mask(made.to_arrow()["start"].cast("int64"), lacking))
            found = _merge_derived_bars(found, bars, covered, provisional)
    return found


def _source_periods(tables: Tables, ticker: str, period: int, within: Range) -> list[int]:
    """Return the shorter stored periods from which bars of ``period`` can be built, the longest first."""
    return [
        one
        for one in sorted(tables.stored_periods(ticker, within=within), reverse=True)
        if one < period and not period % one and not (origin_seconds(period) - origin_seconds(one)) % one
    ]


def _merge_derived_bars(
    found: History, bars: pa.Table, covered: Sequence[Range], provisional: Sequence[Range] = ()
) -> History:
    """Add derived bars to a history. A stored bar is replaced only if it is incomplete and the new one is not."""
    import pyarrow as pa
    import pyarrow.compute as pc

    if not (len(bars) or covered):
        return found
    stored = found.to_arrow()
    whole = bars["start"].filter(pc.invert(bars["incomplete"]))
    stored = stored.filter(pc.invert(pc.and_(stored["incomplete"], pc.is_in(stored["start"], value_set=whole))))
    bars = bars.filter(pc.invert(pc.is_in(bars["start"], value_set=stored["start"])))
    return replace(
        found,
        coverage=tuple(intersect(found.query.wanted, [*found.coverage, *covered])),
        provisional=tuple(intersect(found.query.wanted, [*found.provisional, *provisional])),
        missing=tuple(part for span in found.missing for part in subtract(span, [*covered, *provisional])),
        _bars=pa.concat_tables([stored, bars.cast(stored.schema)]).sort_by("start"),
    )


def _missing_buckets(found: History, closed: Range) -> list[Range]:
    """Return a history's missing ranges within ``closed``, aligned to bar boundaries."""
    period = found.query.period_seconds
    spans = (
        Range(align_up_ns(r.start_ns, period), align_up_ns(r.end_ns, period)) for r in intersect(closed, found.missing)
    )
    return union(span for span in spans if span.end_ns - span.start_ns >= period * SECOND_NS)


def _intersect_all(wanted: Sequence[Range], ranges: Iterable[Range]) -> list[Range]:
    return [part for span in ranges for part in intersect(span, wanted)]
