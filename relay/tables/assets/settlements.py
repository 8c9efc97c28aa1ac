"""One market's funding settlements: the last at a time, and their sum over intervals. No I/O."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from relay.model.kinds.registry import FUNDING
from relay.model.periods import DAY_NS, HOUR_NS, MINUTE_NS, SECOND_NS
from relay.model.range_array import RangeArray
from relay.model.ranges import Range
from relay.tables.assets.markets import AssetMarket, Flags, Floats, unknown_values
from relay.tables.read.quote_joins import ProvedTime
from relay.tables.read.rows_before import Times

__all__ = ["SETTLEMENT_COLUMNS", "SETTLEMENT_REACH_NS", "Settlements", "paid_until_ns"]

SETTLEMENT_COLUMNS = ("time_ns", "rate", "interval_seconds", "is_special")
SETTLEMENT_REACH_NS = 2 * DAY_NS
"""The rows from this long before a time include its last settlement and the one before."""
_FETCH_LAG_NS = 3 * HOUR_NS
"""A recording fetches settlements about once an hour. A market that is further behind is missing."""


def paid_until_ns(markets: Sequence[AssetMarket], at_ns: int) -> int:
    """Return the last time up to another for which the settlements of all markets have been fetched."""
    recent = Range(at_ns - _FETCH_LAG_NS, at_ns + 1)
    covered = (RangeArray.of(one.series[FUNDING.name].covered) for one in markets if FUNDING.name in one.series)
    return min((int(own.ends[-1]) - 1 for ranges in covered if (own := ranges.inside(recent))), default=at_ns)


class Settlements:
    """An interval that a row does not state is the complete time since the settlement before it.

    Args:
        times: ascending.
        is_special: the payment is apart from the regular ones, such as that of a dividend.
    """

    def __init__(
        self, times: Times, rates: Floats, seconds: Floats, is_special: Flags, covered: Sequence[Range]
    ) -> None:
        self._all_times = times
        self._all_rates = rates
        self._proved = ProvedTime(covered)
        self._times = times[~is_special]
        self._rates = rates[~is_special]
        self._seconds = seconds[~is_special]
        if np.isnan(self._seconds[1:]).any():
            steps_ns = np.diff(self._times)
            is_known = (self._proved.end_after(self._times[:-1]) >= self._times[1:]) & (steps_ns < DAY_NS + MINUTE_NS)
            # Settlements are stamped a few milliseconds late.
            derived = np.round(steps_ns / MINUTE_NS) * 60
            np.copyto(self._seconds[1:], derived, where=np.isnan(self._seconds[1:]) & is_known & (derived > 0))

    def last(self, times: Times) -> tuple[Floats, Floats, Floats]:
        """Return the rate, the interval in seconds and the age in nanoseconds of the last regular settlement."""
        if not len(self._times):
            return unknown_values(len(times)), unknown_values(len(times)), unknown_values(len(times))
        places = self._times.searchsorted(times, "right") - 1
        ages_ns = times - self._times[places]
        is_known = (places >= 0) & (ages_ns < DAY_NS) & (times < self._proved.end_after(self._times[places]))
        known = np.where(is_known, 1.0, np.nan)
        return self._rates[places] * known, self._seconds[places] * known, np.where(is_known, ages_ns, np.nan)

    def paid(self, edges: Times) -> Floats:
        """Return the sum of the rates after each ascending time, up to and including the next, if all are stored."""
        sums = np.bincount(edges.searchsorted(self._all_times), self._all_rates, len(edges) + 1)[1:-1]
        return np.where(self._proved.end_after(edges[:-1]) > edges[1:], sums, np.nan)

    def mean_rate(self, after_ns: int, until_ns: int) -> float:
        """Return the rate for a second that was paid in a range. Without a settlement in it, that of the last one.

        The sum is divided by the intervals that it has paid for, which the range's length is only by chance.
        """
        own = slice(*self._times.searchsorted([after_ns, until_ns], "right"))
        if own.start == own.stop:
            rates, seconds, _ = self.last(np.array([until_ns]))
            return float(rates[0] / seconds[0])
        seconds = self._seconds[own]
        # A market's first stored settlement may have no interval, and has then paid for the time since the start.
        first = seconds[0] if seconds[0] > 0 else (self._times[own.start] - after_ns) / SECOND_NS
        return float(self.paid(np.array([after_ns, until_ns]))[0] / (first + seconds[1:].sum()))
