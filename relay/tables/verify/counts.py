"""The ids of trades as a witness: each is stored once, and a feed leaves out none without reporting a gap."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import Any

import numpy as np
import pyarrow as pa

from relay.model.evidence import LOCAL_NUMBERS, Run, find_consecutive_runs, joined
from relay.model.id_series import series_base
from relay.model.intervals import IntervalSet
from relay.model.periods import MINUTE_NS, SECOND_NS
from relay.model.ranges import Range
from relay.tables.check_results import CheckResult, Difference, DifferenceCollector
from relay.tables.rows.receipts import has_receipt

__all__ = ["TradeNumberCheck"]

_SAME_FEED_NS = SECOND_NS
"""Trades that arrive this close together come from one feed, because a feed takes longer to restart."""


class TradeNumberCheck:
    """Finds repeated ids and unreported gaps in the pages of one market's trades."""

    def __init__(self) -> None:
        self._runs: list[Run] = []
        self._received: dict[int, int] = {}
        """By trade number, the time of receipt of each run's first and last trade, if a feed delivered it."""
        self._findings = DifferenceCollector()

    def add(self, trades: pa.Table) -> None:
        """Add a page."""
        runs = find_consecutive_runs(trades)
        self._runs = joined([*self._runs, *runs])
        numbers = trades["trade_number"].to_numpy()
        ends = trades.take(np.flatnonzero(np.isin(numbers, [end for run in runs for end in (run.first, run.last)])))
        fed = ends.filter(has_receipt(ends) & (ends["log_partition"].to_numpy() >= 0))
        self._received.update(zip(fed["trade_number"].to_pylist(), fed["received_ns"].to_pylist(), strict=True))
        if (np.diff(numbers) > 0).all():
            return
        order = np.argsort(numbers, kind="stable")
        for at in order[1:][np.diff(numbers[order]) == 0].tolist():
            time_ns = trades["time_ns"][at].as_py()
            if numbers[at] >= 0 and self._findings.admits(time_ns):
                self._findings.add(Difference(time_ns, f"trade {numbers[at]}", "twice", "once"))

    def result(self, span: Range, gaps: pa.Table, *, proved: Sequence[Range], now_ns: int) -> CheckResult:
        """Return the result; call it only once. ``gaps`` are the market's gap messages, read after the trades."""
        reported = gaps.select(["from_ns", "to_ns", "first_number"]).to_pylist()
        known = IntervalSet((one.start_ns, one.end_ns - 1) for one in proved)
        for before, after in pairwise(self._runs):
            # At the span's edges, a trade that is out of order may lie just outside.
            is_hole = known.absent(before.last_ns, after.first_ns)
            if not is_hole or not self._are_from_one_settled_feed(before.last, after.first, now_ns):
                continue
            if not any(_gap_explains_jump(gap, before, after) for gap in reported) and self._findings.admits(
                before.last_ns
            ):
                what = f"trades {before.last + 1} to {after.first - 1}"
                self._findings.add(Difference(before.last_ns, what, "none", "their feed has reported no gap"))
        checked = [span] if self._runs else []
        return self._findings.result("counts", checked, "no trade has an id", is_independent=False)

    def _are_from_one_settled_feed(self, before: int, after: int, now_ns: int) -> bool:
        """Return whether one feed delivered both trades, long enough ago for its gap message to be stored."""
        if before in LOCAL_NUMBERS or after in LOCAL_NUMBERS or series_base(before) != series_base(after):
            return False
        if not self._received.keys() >= {before, after}:
            return False
        received_ns = self._received[after]
        return abs(received_ns - self._received[before]) < _SAME_FEED_NS and received_ns < now_ns - MINUTE_NS


def _gap_explains_jump(gap: Mapping[str, Any], before: Run, after: Run) -> bool:
    if gap["first_number"] is not None and before.last < gap["first_number"] <= after.first:
        return True
    return bool(gap["from_ns"] <= after.first_ns and before.last_ns <= (gap["to_ns"] or gap["from_ns"]))
