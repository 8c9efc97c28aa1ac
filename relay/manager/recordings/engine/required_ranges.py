"""The time that standing recordings require: one range for each ticker and data kind, or period of bars. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from relay.access.table import Caller
from relay.manager.engine.model import Job
from relay.manager.recordings.engine.recordings import RecordingEntry
from relay.model.contracts import matches_market
from relay.model.kinds.registry import KINDS, TICK
from relay.model.periods import align_down_ns, align_up_ns
from relay.model.ranges import Range
from relay.model.venues import may_have_local_numbers
from relay.protocol.recordings import (
    BARS,
    CHECK_PERIOD_SECONDS,
    CHECK_REACH_NS,
    STARTING_NS,
    recorded_series,
    series_added_ns,
    series_since_ns,
)

__all__ = [
    "RecordedSeries",
    "RequiredRange",
    "feed_start_of",
    "names_series",
    "required_ranges_of",
    "required_start_ns",
    "series_of",
    "series_of_job",
]

_HOUR_SECONDS = 3_600


class RecordedSeries(NamedTuple):
    """A ticker and data kind that is recorded. Bars have the kind "ohlc" and a period."""

    ticker: str
    kind: str
    period_seconds: int = 0

    @property
    def exchange(self) -> str:
        return self.ticker.rpartition(".")[2]

    @property
    def is_live(self) -> bool:
        """Whether a feed brings its rows, so that only holes are fetched."""
        return self.kind != BARS and not KINDS[self.kind].no_feed

    @property
    def row_seconds(self) -> int:
        """The time that counts as one row when the size of a fetch is estimated."""
        return self.period_seconds or KINDS[self.kind].row_seconds


class RequiredRange(NamedTuple):
    """The time that should be stored of a series.

    Attributes:
        added_ns: no feed was wanted before this time.
        has_ended: the market is no longer traded, so ``within`` does not grow.
        owner: whose limits apply: the user whose entry reaches back furthest.
        checks_trades: these bars are compared with recorded trades, so they are fetched more often.
        is_only_check: no recording names these bars. Their holes are no problem of any.
        is_optional: it is recorded as a part of an asset, and so only as far as its exchange serves it.
    """

    within: Range
    added_ns: int
    has_ended: bool = False
    owner: Caller | None = None
    checks_trades: bool = False
    is_only_check: bool = False
    is_optional: bool = False

    @property
    def has_past(self) -> bool:
        """Whether the range begins before the recording was added."""
        return self.within.start_ns < self.added_ns


def required_ranges_of(entries: Iterable[RecordingEntry], *, now_ns: int) -> dict[RecordedSeries, RequiredRange]:
    """Return the range that the recordings require of each series, up to now."""
    requirements: dict[RecordedSeries, RequiredRange] = {}
    for entry in sorted(entries, key=lambda one: one.recording.since or one.recording.added_at):
        # The markets that are still traded have the same range, which is built once for each kind and period.
        shared: dict[tuple[str, int], RequiredRange] = {}
        for series in series_of(entry):
            if series.ticker in entry.ended:
                required = _required_range(entry, series, now_ns)
            elif (key := series[1:]) in shared:
                required = shared[key]
            else:
                required = shared[key] = _required_range(entry, series, now_ns)
            known = requirements.get(series)
            # An older recording may have gained this series only later.
            if required.within and (known is None or required.within.start_ns < known.within.start_ns):
                requirements[series] = required
    return requirements | dict(_candles_for_checks(requirements, now_ns))


def _candles_for_checks(
    requirements: Mapping[RecordedSeries, RequiredRange], now_ns: int
) -> Iterator[tuple[RecordedSeries, RequiredRange]]:
    """Yield the candles that show whether a feed without consecutive ids has lost trades (decision 0094)."""
    # The start moves only once an hour, because each change has the whole range read again.
    earliest_ns = align_down_ns(now_ns - CHECK_REACH_NS, _HOUR_SECONDS)
    for series, trades in requirements.items():
        if series.kind != TICK.name or not may_have_local_numbers(series.ticker):
            continue
        candles = RecordedSeries(series.ticker, BARS, CHECK_PERIOD_SECONDS)
        start_ns = max(earliest_ns, align_down_ns(trades.added_ns, CHECK_PERIOD_SECONDS))
        within = Range(start_ns, max(start_ns, align_down_ns(trades.within.end_ns, CHECK_PERIOD_SECONDS)))
        if candles in requirements:
            yield candles, requirements[candles]._replace(checks_trades=True)
        elif within and not trades.has_ended:
            yield candles, RequiredRange(within, start_ns, checks_trades=True, is_only_check=True)


def _required_range(entry: RecordingEntry, series: RecordedSeries, now_ns: int) -> RequiredRange:
    end_ns = min(now_ns, entry.ended.get(series.ticker, now_ns))
    if series.period_seconds:
        end_ns = align_down_ns(end_ns, series.period_seconds)
    within = Range(required_start_ns(entry, series), end_ns)
    return RequiredRange(
        within,
        _added_ns(entry, series),
        series.ticker in entry.ended,
        entry.owner,
        is_optional=bool(entry.recording.asset),
    )


def series_of(entry: RecordingEntry) -> Iterator[RecordedSeries]:
    """Yield the series of an entry, with those of its markets that have ended."""
    for ticker in dict.fromkeys((*entry.tickers, *entry.ended)):
        for kind in entry.kinds_of(ticker):
            yield RecordedSeries(ticker, kind)
        for period in entry.periods_of(ticker):
            yield RecordedSeries(ticker, BARS, period)


def series_of_job(job: Job) -> RecordedSeries:
    """Return the series that a job fetches."""
    return RecordedSeries(job.ticker, job.data_kind or BARS, job.period_seconds)


def names_series(entry: RecordingEntry, series: RecordedSeries) -> bool:
    """Return whether a recording includes a series. This works before the list of markets is read."""
    name = entry.recording.name
    is_match = matches_market(series.ticker, name) if "*" in name else series.ticker == name
    return is_match and (series.kind, series.period_seconds) in recorded_series(entry.recording)


def feed_start_of(entry: RecordingEntry, series: RecordedSeries) -> int:
    """Return from when one of an entry's feeds should have brought rows."""
    return _added_ns(entry, series) + STARTING_NS


def required_start_ns(entry: RecordingEntry, series: RecordedSeries) -> int:
    """Return the time from which a recording requires one of its series."""
    since_ns = series_since_ns(entry.recording, series.kind, series.period_seconds)
    if series.is_live:
        return since_ns or feed_start_of(entry, series)
    if not series.period_seconds:
        return since_ns or _added_ns(entry, series)
    if since_ns:
        return align_up_ns(since_ns, series.period_seconds)
    return align_down_ns(_added_ns(entry, series), series.period_seconds)


def _added_ns(entry: RecordingEntry, series: RecordedSeries) -> int:
    return series_added_ns(entry.recording, series.kind, series.period_seconds)
