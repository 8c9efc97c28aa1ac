"""Omits the rows that exchanges keep publishing after a market has ended, and warns of time when it was not listed."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any

from relay.errors import RelayError
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import FUNDING
from relay.model.lives import OUTSIDE_LIFE, Absence, unlisted_periods
from relay.model.periods import DAY_NS, SECOND_NS, bar_count
from relay.model.ranges import Range, intersect, length_ns, subtract, union
from relay.model.times import format_ns
from relay.protocol.codes import ErrorCode
from relay.protocol.v1.market_pb2 import Market
from relay.tables.market_ends import (
    ENDING_KINDS,
    bar_starts_ns,
    covered_after_end,
    empty_ranges,
    is_flat,
    listing_history,
    may_end_in_hole,
    possibly_ended,
    ranges_without_due_funding,
    shrink_to_whole_bars,
    untraded_ranges,
)
from relay.tables.port import StoredSeries
from relay.tables.time_limits import check_time_limit
from relay_client.common.arguments import checked_stored_kind, flag, whole
from relay_client.common.flow import Flow, call
from relay_client.engine.stored.plan import HistoryQuery
from relay_client.stored.fetching import fetched_records
from relay_client.stored.outcome import RequestStatus
from relay_client.stored.result import History
from relay_client.stored.rollup import starts_in_ranges_mask
from relay_client.stored.stored_records import StoredRecords
from relay_client.stored.unpublished import unpublished_tail, without_tail
from relay_client.ticker_lists import accept_multiple_tickers, map_results

if TYPE_CHECKING:
    import pyarrow as pa

    from relay.protocol.topics import MarketTopic
    from relay_client.common.lake import Tables
    from relay_client.connection.context import ClientContext
    from relay_client.stored.stored_batches import StoredBatches
    from relay_client.values.completeness import Completeness

__all__ = [
    "bars_within_lifetime",
    "batches_within_lifetime",
    "completeness_within_lifetime",
    "cover_holes_after_market_end",
    "limit_report_to_lifetime",
    "log_market_end",
    "possibly_ended_tickers",
    "read_empty_ranges",
    "read_omitted_funding_ranges",
    "records_in_life",
    "settlements_outside",
    "with_lifetime_warnings",
]

_LOG = logging.getLogger(__name__)
_CACHE_S = 60
_SINGLE_READS_MAX = 8
"""The most tickers whose listings are read one by one. For more, one read of all listings preselects them."""
_FLAT_NS_MIN = DAY_NS
_REPEATS_MIN = 10
"""The fewest flat candles or equal funding rates in a row from which a market is suspected to have ended.

This applies only if no exchange lists the market as active.
"""


@dataclass(frozen=True, slots=True)
class _Lifetime:
    """When a ticker was not trading, according to its stored listings. ``failure`` is the error of reading them."""

    absences: Sequence[Absence] = ()
    is_active: bool = False
    failure: str = ""

    def overlapping_absences(self, span: Range) -> list[Absence]:
        """Return the periods without a listing that have already begun and overlap a range."""
        return [one for one in self.absences if one.span.start_ns <= time.time_ns() and intersect(span, [one.span])]

    def ended(self, span: Range) -> list[Range]:
        """Return the periods after a delisting or expiry stated by the exchange that overlap a range."""
        return [one.span for one in self.overlapping_absences(span) if one.is_stated]

    def notes(self, span: Range) -> list[str]:
        """Return warnings about a range, each worded to follow the ticker's name."""
        if self.failure:
            return [f"may have ended, for its listing cannot be read: {self.failure}"]
        return list(map(str, self.overlapping_absences(span)))


def bars_within_lifetime(
    context: ClientContext, query: HistoryQuery, read: Callable[[HistoryQuery], Flow[History]]
) -> Flow[History]:
    """Read a history without the flat bars after the market's end, and warn of time when it was not listed."""
    found = yield from read(query)
    life = yield from _read_lifetime(context, query.ticker, is_fresh=bool(found.requests))
    kept = _apply_lifetime(found, life)
    if query.limit is None or not len(kept) < query.limit == len(found):
        return kept
    # Read again with a higher limit, so that omitted bars do not use it up before trading resumes.
    ended = life.ended(query.wanted)
    between = [one for one in ended if one.end_ns < query.end_ns]
    limit = query.limit
    limit_max = context.settings.rows_per_request_max
    while len(kept) < query.limit and len(found) == limit < limit_max:
        # Read past the market's last end only as far as trades are stored, since years of flat candles may follow.
        untraded = yield from _read_untraded_ranges(context, query.ticker, ended, query.wanted, query.period_seconds)
        skipped = intersect(query.wanted, union([*between, *_subtract_all(ended, untraded)]))
        needed = query.limit + sum(bar_count(one.start_ns, one.end_ns, query.period_seconds) for one in skipped)
        if needed <= limit:
            break
        limit = min(needed, limit_max)
        found = yield from read(replace(query, limit=limit))
        kept = _apply_lifetime(found, life)
    if len(kept) >= query.limit:
        # Read again with the exact count, so that time after the last returned bar is not reported as missing.
        last_ns = bar_starts_ns(kept.to_arrow())[query.limit - 1].as_py()
        count = bar_starts_ns(found.to_arrow()).index(last_ns).as_py() + 1
        if count < limit:
            exact = yield from read(replace(query, limit=count, refresh=False))
            kept = _apply_lifetime(replace(exact, requests=(*found.requests, *exact.requests)), life)
    elif len(found) == limit_max:
        note = f"may have later candles with trades, since only {limit_max:,} were read; use a later start"
        kept = replace(kept, warning=_append_lifetime_warning(kept.warning, query.ticker, [note]))
    return replace(kept, query=query, _bars=kept.to_arrow().slice(0, query.limit))


def batches_within_lifetime(
    context: ClientContext, topic: MarketTopic, reading: Flow[StoredBatches], *, after_end: bool
) -> Flow[StoredBatches]:
    """Open batches without the flat bars or funding after an end that the exchange has stated.

    An unstated end is not inferred here, since that would need all rows.
    """
    after_end = flag("after_end", after_end)
    found = yield from reading
    ticker = str(topic.ticker)
    life = yield from _read_lifetime(context, ticker, is_fresh=False)
    ended = life.ended(found.span)
    found = replace(
        found, warning=_append_lifetime_warning("", ticker, life.notes(found.span)), ended_at_ns=_last_end_ns(ended)
    )
    if ended and topic.period_seconds:
        ended = intersect(found.span, (shrink_to_whole_bars(one, topic.period_seconds) for one in ended))
        found = replace(found, missing=(yield from call(partial(_missing_bars, found, ended))))
        keep = partial(_without_flat_bars, ended=ended)
    elif ended and topic.kind == FUNDING.name:
        ended = yield from _read_untraded_ranges(context, ticker, ended, found.span)
        report = _clear_missing_after_end((yield from _read_funding(context, ticker, found.span)), ended).completeness
        found = replace(found, missing=report.missing_ranges, completeness=report)
        keep = partial(settlements_outside, ended=ended)
    elif found.completeness is not None:
        report = yield from limit_report_to_lifetime(context, found.completeness, checked_stored_kind(topic.kind))
        return replace(found, missing=report.missing_ranges, completeness=report)
    else:
        return found
    return found if after_end or not ended else found.mapped(keep, found.schema)


def read_omitted_funding_ranges(context: ClientContext, ticker: str, span: Range) -> Flow[list[Range]]:
    """Return the ranges whose funding rows are omitted, because the market had ended and had no more trades."""
    life = yield from _read_lifetime(context, ticker, is_fresh=False)
    ended = life.ended(span)
    return (yield from _read_untraded_ranges(context, ticker, ended, span)) if ended else []


def completeness_within_lifetime(context: ClientContext, kind: str, reading: Flow[Completeness]) -> Flow[Completeness]:
    """Read completeness reports, each as :func:`limit_report_to_lifetime` leaves it."""
    found: Any = yield from reading
    wanted = checked_stored_kind(kind)
    reports = found.values() if isinstance(found, Mapping) else [found]
    tickers = yield from possibly_ended_tickers(context, [one.ticker for one in reports if one.missing_ranges])

    def limit(report: Completeness) -> Flow[Completeness]:
        if report.ticker in tickers:
            return limit_report_to_lifetime(context, report, wanted)
        return _without_unpublished_time(context, report, wanted)

    limited: Completeness = yield from map_results(found, limit)
    return limited


def limit_report_to_lifetime(context: ClientContext, report: Completeness, kind: Kind) -> Flow[Completeness]:
    """Return a report in which no time is missing that can have no rows: after a stated end, or not yet."""
    if not report.missing_ranges:
        return report
    if kind.name in ENDING_KINDS:
        return _without_missing(report, (yield from read_empty_ranges(context, report.ticker, kind, report.span)))
    if kind is FUNDING and (ended := (yield from read_omitted_funding_ranges(context, report.ticker, report.span))):
        found = yield from _read_funding(context, report.ticker, report.span)
        report = _clear_missing_after_end(found, ended).completeness
    return (yield from _without_unpublished_time(context, report, kind))


def read_empty_ranges(context: ClientContext, ticker: str, kind: Kind, span: Range) -> Flow[list[Range]]:
    """Return the time after the stated ends of a range in which a kind that ends with trading has no rows."""
    ended = (yield from _read_lifetime(context, ticker, is_fresh=False)).ended(span)
    if not ended:
        return []
    return (yield from context.read(partial(empty_ranges, ticker=ticker, kind=kind, ended=ended), timeout_s=None))


def log_market_end(context: ClientContext, ticker: str, span: Range) -> Flow[None]:
    """Name a market's stated end within a range, for a result that has no ``warning``."""
    life = yield from _read_lifetime(context, ticker, is_fresh=False)
    if notes := [str(one) for one in life.overlapping_absences(span) if one.is_stated]:
        _LOG.warning("%s", _append_lifetime_warning("", ticker, notes))


def cover_holes_after_market_end(context: ClientContext, stored: Sequence[StoredSeries]) -> Flow[list[StoredSeries]]:
    """Return an inventory in which the holes after a stated end count as covered."""
    found = list(stored)
    with_holes = {index: one for index, one in enumerate(found) if may_end_in_hole(one)}
    tickers = yield from possibly_ended_tickers(context, {one.ticker for one in with_holes.values()})
    for index, series in with_holes.items():
        if series.ticker in tickers:
            found[index] = yield from _mark_covered_after_end(context, series)
    return found


def possibly_ended_tickers(context: ClientContext, tickers: Collection[str]) -> Flow[set[str]]:
    """Return the tickers that may have been delisted or have expired: a cheap superset of those that have."""
    if len(tickers) <= _SINGLE_READS_MAX:
        return set(tickers)
    try:
        found = yield from context.read(partial(possibly_ended, now_ns=time.time_ns()), timeout_s=None)
    except RelayError:
        check_time_limit()
        return set(tickers)
    return found.intersection(tickers)


def with_lifetime_warnings[R: StoredRecords[Any]](context: ClientContext, reading: Flow[R]) -> Flow[R]:
    """Read the records of one or more tickers, and warn of time when they were not listed. No row is removed."""
    found = yield from reading
    return (yield from map_results(found, lambda records: _with_lifetime_warning(context, records)))


@accept_multiple_tickers
def records_in_life(
    context: ClientContext,
    ticker: str,
    kind: str,
    span: Range,
    *,
    limit: int | None,
    fetch: bool,
    after_end: bool = False,
    timeout_s: float | None,
) -> Flow[StoredRecords[Any]]:
    """Like :func:`fetched_records`, but warn of unlisted time, and omit funding after the market's end."""
    after_end = flag("after_end", after_end)
    read = partial(fetched_records, context, ticker, kind, span, fetch=fetch, timeout_s=timeout_s)
    if checked_stored_kind(kind) is not FUNDING:
        return (yield from with_lifetime_warnings(context, read(limit=limit)))
    if limit is not None:
        limit = whole("limit", limit, low=1, high=2**40, code=ErrorCode.INVALID_LIMIT)
    found = yield from read(limit=None)
    life = yield from _read_lifetime(context, found.ticker, is_fresh=fetch)
    rows = found.to_arrow()
    notes = life.notes(span)
    if ended := life.ended(span):
        untraded = yield from _read_untraded_ranges(context, found.ticker, ended, span)
        found = _clear_missing_after_end(found, untraded)
        if not after_end:
            rows = settlements_outside(rows, untraded)
            notes += _omitted_rows_note(len(found) - len(rows), "settlements")
    elif len(rows) and not life.is_active:
        notes += yield from context.read(partial(_constant_funding_warnings, found=found), timeout_s=timeout_s)
    warning = _append_lifetime_warning(found.warning, found.ticker, notes)
    report = yield from _without_unpublished_time(context, found.completeness, FUNDING)
    return replace(
        found, completeness=report, warning=warning, ended_at_ns=_last_end_ns(ended), _rows=rows.slice(0, limit)
    )


def _with_lifetime_warning[R: StoredRecords[Any]](context: ClientContext, found: R) -> Flow[R]:
    life = yield from _read_lifetime(context, found.ticker, is_fresh=False)
    if not life.failure:
        found = _with_report(found, (yield from limit_report_to_lifetime(context, found.completeness, found.kind)))
    warning = _append_lifetime_warning(found.warning, found.ticker, life.notes(found.span))
    return replace(found, warning=warning, ended_at_ns=_last_end_ns(life.ended(found.span)))


def _without_unpublished_time(context: ClientContext, report: Completeness, kind: Kind) -> Flow[Completeness]:
    tail = unpublished_tail(report, kind, time.time_ns())
    if tail is None:
        return report
    if kind is FUNDING:
        # A settlement that is due and not stored is missing, however new it is.
        recent = yield from _read_funding(context, report.ticker, Range(tail.start_ns - DAY_NS, tail.end_ns))
        dues_ns = [one.time_ns + one.interval_seconds * SECOND_NS for one in recent if one.interval_seconds]
        if max(dues_ns, default=0) < tail.end_ns:
            return report
    return without_tail(report, tail)


def _read_lifetime(context: ClientContext, ticker: str, *, is_fresh: bool) -> Flow[_Lifetime]:
    until_s, states = context.listings.get(ticker, (0.0, ()))
    if is_fresh or time.monotonic() >= until_s:
        try:
            states = yield from context.read(partial(listing_history, ticker=ticker), timeout_s=None)
        except RelayError as error:
            check_time_limit()
            return _Lifetime(failure=str(error))
        context.listings[ticker] = time.monotonic() + _CACHE_S, states
    return _Lifetime(unlisted_periods(states), bool(states) and states[-1].status == Market.ACTIVE)


def _mark_covered_after_end(context: ClientContext, series: StoredSeries) -> Flow[StoredSeries]:
    life = yield from _read_lifetime(context, series.ticker, is_fresh=False)
    ended = life.ended(series.span)
    if not ended:
        return series
    return (yield from context.read(partial(covered_after_end, series=series, ended=ended), timeout_s=None))


def _read_funding(context: ClientContext, ticker: str, span: Range) -> Flow[StoredRecords[Any]]:
    return fetched_records(context, ticker, FUNDING.name, span, limit=None, fetch=False, timeout_s=None)


def _read_untraded_ranges(
    context: ClientContext, ticker: str, ended: Sequence[Range], within: Range, period_seconds: int = 0
) -> Flow[list[Range]]:
    read = partial(untraded_ranges, ticker=ticker, ended=ended, within=within, period_seconds=period_seconds)
    return (yield from context.read(read, timeout_s=None))


def _apply_lifetime(found: History, life: _Lifetime) -> History:
    query = found.query
    bars = found.to_arrow()
    period_ns = query.period_seconds * SECOND_NS
    span = query.wanted
    if len(bars) == query.limit:
        span = Range(span.start_ns, bar_starts_ns(bars)[-1].as_py() + period_ns)
    notes = life.notes(span)
    if ended := life.ended(span):
        found = _drop_flat_bars_after_end(
            found, intersect(span, (shrink_to_whole_bars(one, query.period_seconds) for one in ended))
        )
        notes += _omitted_rows_note(len(bars) - len(found), "candles without trades")
    elif not life.is_active:
        notes += _flat_candle_warnings(bars, period_ns)
    return replace(
        found, warning=_append_lifetime_warning(found.warning, query.ticker, notes), ended_at_ns=_last_end_ns(ended)
    )


def _drop_flat_bars_after_end(found: History, ended: Sequence[Range]) -> History:
    if not ended:
        return found
    bars = found.to_arrow()
    empty = _subtract_all(ended, [Range(0, _last_traded_ns(bars, ended))])
    if not found.query.after_end:
        bars = _without_flat_bars(bars, ended)
    missing = _subtract_all(found.missing, empty)
    is_explained = bool(found.missing) and not missing
    status = found.status
    if is_explained or status is RequestStatus.OK:
        status = RequestStatus.OK if len(bars) else RequestStatus.NOT_FOUND
    return replace(
        found,
        status=status,
        coverage=tuple(union([*found.coverage, *empty])),
        provisional=_subtract_all(found.provisional, empty),
        missing=missing,
        warning="" if is_explained else found.warning,
        _bars=bars,
    )


def _missing_bars(found: StoredBatches, ended: Sequence[Range]) -> tuple[Range, ...]:
    """Return the missing ranges of bars, except those after both the market's end and its last trade."""
    import pyarrow as pa

    holes = [hole for one in ended for hole in intersect(one, found.missing)]
    if not holes:
        return found.missing
    later = replace(found, span=Range(holes[0].end_ns, ended[-1].end_ns))
    traded_ns = max((_last_traded_ns(pa.table(batch), ended) for batch in later), default=0)
    return _subtract_all(found.missing, _subtract_all(ended, [Range(0, traded_ns)]))


def _last_traded_ns(bars: pa.Table, ended: Sequence[Range]) -> int:
    """Return the start of the last bar with trades after a stated end; 0 if there is none.

    The market was still trading then, so holes before that bar remain missing.
    """
    import pyarrow.compute as pc

    is_after = starts_in_ranges_mask(bars["start"].cast("int64"), ended)
    return pc.max(bar_starts_ns(bars).filter(pc.and_not(is_after, is_flat(bars)))).as_py() or 0


def _without_flat_bars(bars: pa.Table, ended: Sequence[Range]) -> pa.Table:
    """Return the bars, except those without trades in the ``ended`` ranges."""
    import pyarrow.compute as pc

    return bars.filter(pc.invert(pc.and_(starts_in_ranges_mask(bars["start"].cast("int64"), ended), is_flat(bars))))


def settlements_outside(rows: pa.Table, ended: Sequence[Range]) -> pa.Table:
    """Return the funding rows that lie outside the ``ended`` ranges."""
    import pyarrow.compute as pc

    return rows.filter(pc.invert(starts_in_ranges_mask(pc.divide(rows["time_ns"], 1_000), ended))) if ended else rows


def _clear_missing_after_end[R: StoredRecords[Any]](found: R, ended: Sequence[Range]) -> R:
    known = ranges_without_due_funding(found.to_arrow(), ended)
    return _with_report(found, _without_missing(found.completeness, known))


def _without_missing(report: Completeness, empty: Sequence[Range]) -> Completeness:
    if not empty:
        return report
    missing = _subtract_all(report.missing_ranges, empty)
    return replace(
        report,
        covered_ns=length_ns(subtract(report.span, missing)),
        missing_ranges=missing,
        lost_ranges=_subtract_all(report.lost_ranges, empty),
        incomplete_ranges=_subtract_all(report.incomplete_ranges, empty),
        gaps=report.gaps if missing else (),
    )


def _with_report[R: StoredRecords[Any]](found: R, report: Completeness) -> R:
    """Return the records with a report that lacks less, and without a fetch's warning about the explained time."""
    is_explained = bool(found.missing) and not report.missing_ranges and found.warning.startswith(ErrorCode.NO_DATA)
    return replace(found, completeness=report, warning="" if is_explained else found.warning)


def _constant_funding_warnings(tables: Tables, found: StoredRecords[Any]) -> list[str]:
    """Return a warning if a constant funding rate at the end suggests that the market has ended.

    If candles of that time are stored, they decide instead.
    """
    import pyarrow.compute as pc

    rows = found.to_arrow()
    tail = _trailing_run(rows, pc.equal(rows["rate"], rows["rate"][-1]))
    span = Range(tail["time_ns"][0].as_py(), found.span.end_ns)
    if periods := tables.stored_periods(found.ticker, within=span):
        return _flat_candle_warnings(
            tables.read_bars(found.ticker, max(periods), within=span), max(periods) * SECOND_NS
        )
    if len(tail) < _REPEATS_MIN or tail["fetched_from"].null_count:
        return []
    return [f"may have ended: it is not listed as active, and its rate stays the same from {format_ns(span.start_ns)}"]


def _flat_candle_warnings(bars: pa.Table, period_ns: int) -> list[str]:
    if not len(bars) or not is_flat(bars[-1:])[0].as_py():
        return []
    tail = _trailing_run(bars, is_flat(bars))
    if len(tail) * period_ns <= _FLAT_NS_MIN and not len(tail) == len(bars) >= _REPEATS_MIN:
        return []
    since = format_ns(bar_starts_ns(tail)[0].as_py())
    return [f"may have ended: its {len(tail):,} candles from {since} on are flat and have no trades"]


def _trailing_run(rows: pa.Table, mask: pa.ChunkedArray) -> pa.Table:
    """Return the trailing run of rows for which the mask is true."""
    [others] = (~mask.to_numpy()).nonzero()
    return rows.slice(others[-1] + 1) if len(others) else rows


def _subtract_all(ranges: Iterable[Range], others: Sequence[Range]) -> tuple[Range, ...]:
    return tuple(part for span in ranges for part in subtract(span, others))


def _last_end_ns(ended: Sequence[Range]) -> int | None:
    return ended[-1].start_ns if ended else None


def _omitted_rows_note(count: int, noun: str) -> list[str]:
    return [f"has {count:,} {noun} after its end, which only after_end=True returns"] if count else []


def _append_lifetime_warning(other: str, ticker: str, notes: Sequence[str]) -> str:
    own = f"{OUTSIDE_LIFE}: {ticker} {', and '.join(notes)}" if notes else ""
    return "; ".join(filter(None, (other, own)))
