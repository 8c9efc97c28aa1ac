"""The exchange's history of funding and open interest, and a contract's live values, as witnesses of each other.

The two are sampled at different moments, so only a value far outside the live ones counts.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

import numpy as np
import pyarrow as pa

from relay.model.kinds.openinterest.value import SAMPLE_SECONDS
from relay.model.periods import MINUTE_NS, SECOND_NS
from relay.model.ranges import Range, intersect
from relay.model.scaled import plain_text
from relay.tables.check_results import CheckResult, Difference, DifferenceCollector
from relay.tables.rows.trade_sums import run_starts
from relay.tables.verify.votes import floats

__all__ = ["LIVE_COLUMNS", "LOOK_BACK_NS", "LiveValues"]

LIVE_COLUMNS = ("time_ns", "funding_rate", "funding_interval_seconds", "open_interest")
LOOK_BACK_NS = 60 * MINUTE_NS
_SAMPLE_NS = SAMPLE_SECONDS * SECOND_NS
_INTEREST_FACTOR = 1.2
_RATE_FACTOR = 2
_RATE_NOISE_PER_SECOND = 5e-5 / (8 * 3_600)
_FUNDING_MINUTES_MIN = 50
"""Minutes that need a live rate in the hour before a settlement, because some exchanges settle that hour's mean."""


@dataclass(frozen=True, slots=True)
class _Extremes:
    """The lowest and the highest live value of each minute that has any."""

    starts: np.ndarray
    lows: np.ndarray
    highs: np.ndarray

    def within(self, span: Range) -> tuple[int, float, float]:
        """Return how many minutes of a range have a value, and their extremes."""
        first, end = self.starts.searchsorted([span.start_ns, span.end_ns]).tolist()
        if first == end:
            return 0, 0, 0
        return len(np.unique(self.starts[first:end])), self.lows[first:end].min(), self.highs[first:end].max()


class LiveValues:
    """The extremes of a contract's derivative tickers, by the minute. Funding rates are taken per second."""

    def __init__(self, pages: Iterable[pa.Table]) -> None:
        rates = [np.empty((3, 0))]
        interests = [np.empty((3, 0))]
        for page in pages:
            minutes = page["time_ns"].to_numpy() // MINUTE_NS
            intervals = page["funding_interval_seconds"].cast(pa.float64()).to_numpy()
            rates.append(_min_max_by_minute(minutes, floats(page, "funding_rate") / intervals))
            interests.append(_min_max_by_minute(minutes, floats(page, "open_interest")))
        self._rates = _concat_extremes(rates)
        self._interests = _concat_extremes(interests)

    def check_funding(self, settlements: Iterable[pa.Table], span: Range) -> CheckResult:
        """Expect each settled rate near the rates that were announced in the hour before it."""
        findings = DifferenceCollector()
        checked = []
        for row in (row for page in settlements for row in page.to_pylist()):
            time_ns = row["time_ns"]
            seconds = row["interval_seconds"]
            minutes, low, high = self._rates.within(Range(time_ns - LOOK_BACK_NS, time_ns))
            if row["is_special"] or not seconds or minutes < _FUNDING_MINUTES_MIN:
                continue
            checked.append(Range(time_ns - LOOK_BACK_NS, time_ns + 1))
            least = min(low / _RATE_FACTOR, low * _RATE_FACTOR) - _RATE_NOISE_PER_SECOND
            most = max(high / _RATE_FACTOR, high * _RATE_FACTOR) + _RATE_NOISE_PER_SECOND
            if not least <= float(row["rate"]) / seconds <= most and findings.admits(time_ns):
                live = f"{low * seconds:.6g} to {high * seconds:.6g}"
                findings.add(Difference(time_ns, "funding_rate", plain_text(row["rate"]), live))
        skip_reason = "no settlement follows an hour of live rates"
        return findings.result("live", intersect(span, checked), skip_reason, is_independent=True)

    def check_open_interest(self, samples: Iterable[pa.Table], span: Range) -> CheckResult:
        """Expect each sample near the live values around it."""
        findings = DifferenceCollector()
        checked = []
        for row in (row for page in samples for row in page.to_pylist()):
            time_ns = row["time_ns"]
            minutes, low, high = self._interests.within(Range(time_ns - _SAMPLE_NS, time_ns + _SAMPLE_NS))
            if minutes < SAMPLE_SECONDS // 60:
                continue
            checked.append(Range(time_ns, time_ns + _SAMPLE_NS))
            is_near = low / _INTEREST_FACTOR <= float(row["amount"]) <= high * _INTEREST_FACTOR
            if not is_near and findings.admits(time_ns):
                live = f"{low:.10g} to {high:.10g}"
                findings.add(Difference(time_ns, "open_interest", plain_text(row["amount"]), live))
        skip_reason = "no sample has live values around it"
        return findings.result("live", intersect(span, checked), skip_reason, is_independent=True)


def _min_max_by_minute(minutes: np.ndarray, values: np.ndarray) -> np.ndarray:
    is_known = np.isfinite(values)
    if not is_known.any():
        return np.empty((3, 0))
    minutes = minutes[is_known]
    values = values[is_known]
    firsts = run_starts(minutes)
    return np.stack([minutes[firsts], np.minimum.reduceat(values, firsts), np.maximum.reduceat(values, firsts)])


def _concat_extremes(parts: list[np.ndarray]) -> _Extremes:
    minutes, lows, highs = np.concatenate(parts, axis=1)
    return _Extremes(minutes.astype(np.int64) * MINUTE_NS, lows, highs)
