"""How complete recordings are, and their grades. The reads do not grow in number with the recordings."""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Collection, Container, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from operator import methodcaller
from typing import TYPE_CHECKING, NamedTuple

from relay.errors import AccessError
from relay.model.graded_time import GradeTotals
from relay.model.kinds.registry import BOOK, KINDS, TICK
from relay.model.periods import DAY_NS, SECOND_NS, align_down_ns, align_up_ns, format_period
from relay.model.ranges import Range
from relay.protocol.recordings import BARS, STARTING_NS
from relay_client.common.flow import Flow
from relay_client.common.times import parse_time_ns
from relay_client.connection.context import ClientContext
from relay_client.recordings.grades import RecordingQuality, late_checks_notice
from relay_client.values.recording import Recording

if TYPE_CHECKING:
    from relay.tables.port import StoredSeries
    from relay_client.common.lake import Tables

__all__ = ["read_qualities"]

_MARKETS_MAX = 10_000
_RECENT_NS = DAY_NS
_STARTING_NS = STARTING_NS + 1_000
"""The time allowed for a recording to start, plus a microsecond because ``added_at`` is rounded down to one."""
_STORAGE_LAG_NS = 30 * SECOND_NS
"""The most recent time that completeness ignores, since its records may not be stored yet."""
_FETCH_LAG_NS = 1_800 * SECOND_NS
"""The most recent time that completeness ignores for fetched data.

New bars are fetched every 15 minutes, and are covered only once the exchange can no longer change them.
"""
_SINGLE_READS_MAX = 8
"""For more recordings than this, one read of all tickers is cheaper than a read for each."""


class _Read(NamedTuple):
    kind: str
    since_ns: int


class _Judged(NamedTuple):
    """One data kind or period of a recording, and the time by which it is judged."""

    entry: Recording
    kind: str
    period_seconds: int
    tickers: Sequence[str]
    within: Range

    @property
    def name(self) -> str:
        return f"{BARS}:{format_period(self.period_seconds)}" if self.period_seconds else self.kind

    @property
    def read(self) -> _Read:
        return _Read(self.kind, _midnight_ns(self.within.start_ns))


_Stored = Mapping[_Read, Mapping[tuple[str, int], "StoredSeries"]]
"""What each read has found, by ticker and period."""


def read_qualities(
    context: ClientContext, groups: Sequence[Sequence[Recording]], *, graded: Container[str], timeout_s: float | None
) -> Flow[list[RecordingQuality]]:
    """Return the completeness of each group of recordings as a whole, and the grades of the kinds in ``graded``."""
    now_ns = time.time_ns()
    of_patterns = [ticker for group in groups for entry in group if "*" in entry.name for ticker in entry.tickers]
    skipped: set[tuple[str, str]] = set()
    if of_patterns:
        # A key restricted to some tickers may not list markets. Kinds that the exchange does not serve are then
        # reported as missing.
        with suppress(AccessError):
            skipped = yield from context.read(partial(_unserved_kinds, of_patterns), timeout_s=timeout_s)
    judged = [[one for entry in group for one in _judged_series(entry, skipped, now_ns)] for group in groups]
    everything = (one for own in judged for one in own)
    stored = yield from _read_stored(context, everything, graded=graded, timeout_s=timeout_s)
    return [_quality(own, stored, graded=graded, now_ns=now_ns) for own in judged]


def _judged_series(entry: Recording, skipped: Collection[tuple[str, str]], now_ns: int) -> Iterator[_Judged]:
    def judged(kind: str, period: int, start_ns: int, end_ns: int) -> _Judged:
        tickers = [ticker for ticker in entry.tickers if (ticker, kind) not in skipped]
        return _Judged(entry, kind, period, tickers, Range(start_ns, max(start_ns, end_ns)))

    for kind in entry.kinds:
        if kind in entry.unserved:
            continue
        if (since := entry.since_of(kind)) is not None:
            start_ns = parse_time_ns(since)
        else:
            start_ns = max(parse_time_ns(entry.added_at_of(kind)) + _STARTING_NS, now_ns - _RECENT_NS)
        lag_ns = _FETCH_LAG_NS if kind in KINDS and KINDS[kind].no_feed else _STORAGE_LAG_NS
        yield judged(kind, 0, start_ns, now_ns - lag_ns)
    for period in entry.periods:
        since_ns = parse_time_ns(entry.since_of(BARS, period) or entry.added_at_of(BARS, period))
        yield judged(BARS, period, align_up_ns(since_ns, period), align_down_ns(now_ns - _FETCH_LAG_NS, period))


def _read_stored(
    context: ClientContext, judged: Iterable[_Judged], *, graded: Container[str], timeout_s: float | None
) -> Flow[_Stored]:
    names: defaultdict[_Read, set[str]] = defaultdict(set)
    for one in judged:
        names[one.read].add(one.entry.name)
    stored: dict[_Read, dict[tuple[str, int], StoredSeries]] = {}
    for read, own in names.items():
        # Books are rebuilt to be judged, which is too much work to spend on tickers that nobody has asked about.
        is_single = len(own) <= _SINGLE_READS_MAX or read.kind == BOOK.name
        stored[read] = {}
        for pattern in sorted(own) if is_single else ["*"]:
            inventory = methodcaller("inventory", pattern, **read._asdict(), with_grades=read.kind in graded)
            found = yield from context.read(inventory, timeout_s=timeout_s)
            stored[read] |= {(one.ticker, one.period_seconds): one for one in found}
    return stored


def _quality(judged: Sequence[_Judged], stored: _Stored, *, graded: Container[str], now_ns: int) -> RecordingQuality:
    by_name: defaultdict[str, list[_Judged]] = defaultdict(list)
    for one in judged:
        by_name[one.name].append(one)
    shares = {name: _covered_share(own, stored) for name, own in by_name.items()}
    grades = {
        name: GradeTotals.of(series.grades.inside(one.within) for one in own for series in _series_of(one, stored))
        for name, own in by_name.items()
        if name in graded
    }
    notice = ""
    if TICK.name in grades:
        trades = by_name[TICK.name]
        added_ns = max(parse_time_ns(one.entry.added_at_of(TICK.name)) for one in trades)
        series = [series for one in trades for series in _series_of(one, stored)]
        notice = late_checks_notice(series, added_ns=added_ns, now_ns=now_ns)
    return RecordingQuality(shares, grades, notice)


def _series_of(judged: _Judged, stored: _Stored) -> list[StoredSeries]:
    found = stored[judged.read]
    keys = ((ticker, judged.period_seconds) for ticker in judged.tickers)
    return [found[key] for key in keys if key in found]


def _covered_share(judged: Sequence[_Judged], stored: _Stored) -> float | None:
    due_ns = sum(len(one.tickers) * (one.within.end_ns - one.within.start_ns) for one in judged)
    if not due_ns:
        return None
    stored_ns = sum(_covered_ns(series, one.within) for one in judged for series in _series_of(one, stored))
    return stored_ns / due_ns


def _covered_ns(series: StoredSeries, within: Range) -> int:
    from relay.model.range_array import RangeArray

    return RangeArray.of(series.covered).inside(within).length_ns


def _unserved_kinds(tickers: Sequence[str], tables: Tables) -> set[tuple[str, str]]:
    """Return the tickers and kinds that a pattern skips, because the exchange does not serve them."""
    exchanges = {ticker.rpartition(".")[2] for ticker in tickers}
    markets = (market for name in exchanges for market in tables.markets(exchange=name, limit=_MARKETS_MAX)[0])
    return {(market.market_id, one.kind) for market in markets for one in market.unserved}


def _midnight_ns(time_ns: int) -> int:
    """Round down to the start of the UTC day, from which the inventory can be computed without reading rows."""
    return align_down_ns(time_ns, 86_400)
