"""Quotes and the book as witnesses of each other.

They are compared at the book's own updates, because between two of them a slow book is behind without being wrong.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from decimal import Decimal

import numpy as np
import pyarrow as pa

from relay.model.kinds.quote.value import QUOTE_NUMBERS
from relay.model.periods import MINUTE_NS
from relay.model.ranges import Range, intersect, minute_of, union
from relay.model.scaled import plain_text
from relay.tables.check_results import CheckResult, Difference, DifferenceCollector
from relay.tables.read.rows_before import Times
from relay.tables.rows.trade_sums import run_starts
from relay.tables.verify.quote_tolerances import LASTING_NS, SKEW_NS, UPDATES_MIN
from relay.tables.verify.votes import floats

__all__ = ["BestLevelsCheck", "first_time_per_interval"]

_STEP_NS = 200_000_000


class BestLevelsCheck:
    """Collects the comparisons of one market.

    Args:
        came_late: given a time and the book's best levels, returns whether their quote was still on its way.
    """

    def __init__(self, came_late: Callable[[int, Mapping[str, Decimal | None]], bool] = lambda *_: False) -> None:
        self._came_late = came_late
        self._updates = Counter[int]()
        self._findings = DifferenceCollector()
        self._disputed: list[Range] = []

    def add(self, times: Times, book: pa.Table, quotes_at: Callable[[Times], pa.Table]) -> None:
        """Compare the book's best levels at ascending times with the quotes. What is not known is null."""
        # Look up all three sets of times in one call, so that the quotes are read only once.
        asked, places = np.unique(np.concatenate([times - SKEW_NS, times, times + SKEW_NS]), return_inverse=True)
        around = list(map(quotes_at(asked).take, np.split(places, 3)))
        quotes = around[1]
        for side in ("bid", "ask"):
            name = f"{side}_price"
            ours = floats(book, name)
            near = np.array([floats(rows, name) for rows in around])
            self._updates.update((times[~np.isnan(ours + near.sum(axis=0))] // MINUTE_NS).tolist())
            for is_off, is_wrong in (
                (ours < near[1], ours < near.min(axis=0)),
                (ours > near[1], ours > near.max(axis=0)),
            ):
                self._record_differences(
                    name,
                    self._without_late_quotes(_long_mismatch_runs_with_skew(times, is_wrong, is_off), times, book),
                    times,
                    book,
                    quotes,
                )
            is_same_price = ours == floats(quotes, name)
            name = f"{side}_amount"
            ours = floats(book, name)
            theirs = floats(quotes, name)
            # Amounts change very often, so compare them only while they stay constant in both book and quotes.
            is_still = _equals_previous_mask(ours) & _equals_previous_mask(theirs)
            runs = _long_mismatch_runs(times, is_same_price & (ours != theirs), is_still)
            self._record_differences(name, self._without_late_quotes(runs, times, book), times, book, quotes)

    def compare_simultaneous(self, book: pa.Table, quotes: pa.Table) -> None:
        """Compare the rows of ``tops_of`` with the quotes of the very same moments."""
        times = book["time_ns"].to_numpy()
        is_complete = book["is_complete"].to_numpy()
        for side, sign in (("bid", 1), ("ask", -1)):
            price = f"{side}_price"
            amount = f"{side}_amount"
            lead = sign * (floats(book, price) - floats(quotes, price))
            self._updates.update((times[is_complete & ~np.isnan(lead)] // MINUTE_NS).tolist())
            # An incomplete book may lack better levels, so it is wrong only if its price is better than the quote's.
            is_wrong = (lead > 0) | (is_complete & (lead < 0))
            self._record_differences(price, _long_mismatch_runs(times, is_wrong, is_wrong), times, book, quotes)
            is_wrong = (lead == 0) & (floats(book, amount) != floats(quotes, amount))
            self._record_differences(amount, _long_mismatch_runs(times, is_wrong, is_wrong), times, book, quotes)

    def result(self, span: Range) -> CheckResult:
        """Return the book's result. The quotes' result is the same, with stored and witnessed values swapped."""
        # Each update is counted for both sides.
        minutes = (one for one, count in self._updates.items() if count >= 2 * UPDATES_MIN)
        checked = intersect(span, union(Range(one * MINUTE_NS, (one + 1) * MINUTE_NS) for one in minutes))
        skip_reason = "too few updates of the book have a quote"
        result = self._findings.result("quotes", checked, skip_reason, is_independent=True)
        return replace(result, disputed=tuple(union(self._disputed)))

    def _without_late_quotes(
        self, runs: Iterator[tuple[int, int]], times: Times, book: pa.Table
    ) -> Iterator[tuple[int, int]]:
        for at, last in runs:
            [best] = book.slice(at, 1).select(QUOTE_NUMBERS).to_pylist()
            if not self._came_late(int(times[at]), best):
                yield at, last

    def _record_differences(
        self, name: str, runs: Iterator[tuple[int, int]], times: Times, book: pa.Table, quotes: pa.Table
    ) -> None:
        for at, last in runs:
            if times[last] // MINUTE_NS > times[at] // MINUTE_NS:
                self._disputed.append(Range(int(times[at]), minute_of(int(times[last])).end_ns))
            if self._findings.admits(int(times[at])):
                ours, theirs = (plain_text(rows[name][at].as_py()) for rows in (book, quotes))
                self._findings.add(Difference(int(times[at]), name, ours, theirs))


def first_time_per_interval(times: Times) -> Times:
    """Sample ascending times: return the first in each interval of ``_STEP_NS``."""
    return times[run_starts(times // _STEP_NS)] if len(times) else times


def _equals_previous_mask(values: np.ndarray) -> np.ndarray:
    return np.append(False, values[1:] == values[:-1])


def _long_mismatch_runs_with_skew(times: Times, is_wrong: np.ndarray, is_off: np.ndarray) -> Iterator[tuple[int, int]]:
    """Yield the first and last row of each long run of mismatches between book and quotes.

    A row that matches only a slightly earlier or later quote (within ``SKEW_NS``) does not end a run.
    """
    kept = np.flatnonzero(is_wrong | ~is_off)
    for first, last in _long_mismatch_runs(times[kept], is_wrong[kept], is_wrong[kept]):
        yield int(kept[first]), int(kept[last])


def _long_mismatch_runs(times: Times, is_wrong: np.ndarray, goes_on: np.ndarray) -> Iterator[tuple[int, int]]:
    """Yield the first and last row of each long run of wrong rows. A run is split where ``goes_on`` is false."""
    is_joined = is_wrong & goes_on & np.append(False, is_wrong[:-1])
    firsts = np.flatnonzero(is_wrong & ~is_joined)
    lasts = np.flatnonzero(is_wrong & ~np.append(is_joined[1:], False))
    is_long = (lasts - firsts + 1 >= UPDATES_MIN) & (times[lasts] - times[firsts] >= LASTING_NS)
    yield from zip(firsts[is_long].tolist(), lasts[is_long].tolist(), strict=True)
