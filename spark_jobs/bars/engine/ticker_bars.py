"""All bars of one ticker.

Final bars depend on the log alone, never on how it was cut into batches: they are decided when the ticker's own time
(its heartbeat) has passed a bucket, and a record has the same effect whenever it is read again.
"""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from relay.model.overlapping_trades import OverlappingTrades
from relay.model.periods import SECOND_NS
from spark_jobs.bars.engine.accumulator import Accumulator, SummedTrades
from spark_jobs.bars.engine.gaps import GapTimeline, OpenGap
from spark_jobs.bars.engine.series import BarSeries
from spark_jobs.bars.engine.trade_numbers import TradeNumbers
from spark_jobs.bars.engine.values import (
    FILL_WAIT_NS,
    BarHeartbeat,
    BarRules,
    BarTrade,
    GapNotice,
    GapStatus,
    IdGap,
    RecomputeRequest,
    TradeBuiltBar,
)
from spark_jobs.lost_trades import HoleFinder

__all__ = ["TickerBars"]

_ATTEMPT_RESET_NS = 600 * SECOND_NS
_OVERTAKEN_MAX = 60
_HOLES_MAX = 64


class TickerBars(msgspec.Struct):
    """The bar state of one ticker, which is updated with the ticker's records in log order."""

    ticker: str
    numbers: TradeNumbers = msgspec.field(default_factory=TradeNumbers)
    gaps: GapTimeline = msgspec.field(default_factory=GapTimeline)
    series: dict[int, BarSeries] = msgspec.field(default_factory=dict)
    reached_ns: int = 0
    newest_ns: int = 0
    trade_offset: int = -1
    gap_offset: int = -1
    attempt: int = -1
    repeats: int = 0
    is_down: bool = False
    finder: HoleFinder = msgspec.field(default_factory=HoleFinder)
    overtaken: int = 0
    """The number of consecutive heartbeats that have reported trades past the start of an open-ended gap."""
    rivals: OverlappingTrades = msgspec.field(default_factory=OverlappingTrades)

    def update_periods(self, periods: Iterable[int]) -> None:
        """Set the periods for which bars are built. A new period starts at the next heartbeat."""
        wanted = set(periods)
        for period in set(self.series) - wanted:
            del self.series[period]
        for period in wanted - set(self.series):
            self.series[period] = BarSeries(self.ticker, period)

    def on_trade(self, trade: BarTrade, rules: BarRules) -> None:
        """Add a trade to the bars, unless it is a duplicate."""
        self.trade_offset = trade.offset
        is_new = self.numbers.add_bounded(trade.number, spans_max=rules.spans_max)
        if not (is_new and self.rivals.accept(trade.number, trade.time_ns)):
            self.repeats += 1
            return
        self._add_sums(Accumulator.of(trade), rules)

    def on_run(self, run: SummedTrades, rules: BarRules) -> None:
        """Add a run of trades: by their sums if they directly follow the highest id, else one by one."""
        first_ns, first, _ = run.sums.first
        last_ns, last, self.trade_offset = run.sums.last
        if self.rivals.is_after_other_runs(first, first_ns) and self.numbers.extend(first, last):
            self.rivals.accept(first, first_ns)
            self.rivals.accept(last, last_ns)
            self._add_sums(run.sums, rules)
        else:
            for trade in run.trades():
                self.on_trade(trade, rules)

    def _add_sums(self, sums: Accumulator, rules: BarRules) -> None:
        self.gaps.begin(sums.first[0])
        self.gaps.begin(sums.last[0])
        self.newest_ns = max(self.newest_ns, sums.last[0])
        limit_ns = self.reached_ns - rules.lateness_ns
        for series in self.series.values():
            series.add(sums, limit_ns=limit_ns)

    def on_gap(self, gap: GapNotice, *, offset: int) -> None:
        """Apply a gap message."""
        self.gap_offset = offset
        before = list(self.gaps.open)
        self._mark_for_reevaluation(self.gaps.apply(gap))
        found = self.finder.on_gap(gap, self.numbers)
        if gap.last is None and gap.first is not None:
            found += self._holes_of_dropped_gaps(before, below=gap.first)
        self._update_holes(found)

    def on_heartbeat(self, heartbeat: BarHeartbeat, rules: BarRules) -> list[TradeBuiltBar | RecomputeRequest]:
        """Apply a heartbeat; return the bars that it closes. Heartbeats of a replaced attempt are ignored.

        A manager that has forgotten a job (idle for days, or a lost store) restarts its attempt count. So a lower
        attempt is accepted if its time is far ahead.
        """
        if heartbeat.attempt < self.attempt and heartbeat.reached_ns <= self.reached_ns + _ATTEMPT_RESET_NS:
            return []
        if heartbeat.attempt != self.attempt and self.attempt >= 0:
            before = list(self.gaps.open)
            self._mark_for_reevaluation(self.gaps.begin_attempt())
            self._update_holes(self._holes_of_dropped_gaps(before))
        if heartbeat.last_number is not None:
            self._check_ids(heartbeat, heartbeat.last_number)
        self.attempt = heartbeat.attempt
        self.reached_ns = max(self.reached_ns, heartbeat.reached_ns)
        self.is_down = heartbeat.is_down
        if self.reached_ns:
            for series in self.series.values():
                series.begin(max(self.reached_ns, self.newest_ns))
        return self._close_finished(self.reached_ns - rules.lateness_ns, rules)

    def on_clock(self, now_ns: int, rules: BarRules) -> list[TradeBuiltBar | RecomputeRequest]:
        """If the feed is down, close its bars by the wall clock, because its own time no longer advances."""
        return self._close_finished(now_ns - rules.lateness_ns, rules) if self.is_down else []

    def _check_ids(self, heartbeat: BarHeartbeat, last: int) -> None:
        """Detect trades and gap messages that the log has lost, and update the holes and open gaps."""
        gaps = self.gaps
        if heartbeat.attempt == self.attempt and (gaps.open or gaps.holes):
            before = list(gaps.open)
            limit_ns = heartbeat.reached_ns - FILL_WAIT_NS
            gaps.open = [gap for gap in before if gap.last is None or gap.to_ns >= limit_ns]
            gaps.holes += self._holes_of_dropped_gaps(before)
            overdue = [hole for hole in gaps.holes if hole.to_ns < limit_ns]
            gaps.holes = [hole for hole in gaps.holes if hole not in overdue]
            gaps.overdue = [*gaps.overdue, *overdue][-_HOLES_MAX:]
        self._update_holes(self.finder.on_progress(last, heartbeat.reached_ns, self.numbers))
        if not (gaps.open or heartbeat.is_down):
            self.overtaken = 0
            return
        # Close an interruption only after many heartbeats report later trades, since polling delivers trades too.
        is_overtaken = heartbeat.is_connected and any(gap.last is None and gap.first <= last for gap in gaps.open)
        self.overtaken = self.overtaken + 1 if is_overtaken else 0
        for gap in list(gaps.open):
            is_whole = gap.last is not None and gap.first >= 0 and not self.numbers.absent(gap.first, gap.last)
            if is_whole or (gap.last is None and self.overtaken > _OVERTAKEN_MAX):
                gaps.open.remove(gap)
        if heartbeat.is_down and not any(gap.last is None for gap in gaps.open):
            self._mark_for_reevaluation(gaps.apply(GapNotice(GapStatus.OPEN, last + 1, None, 0, 0)))

    def _holes_of_dropped_gaps(self, before: list[OpenGap], *, below: int = 2**64) -> list[IdGap]:
        """Return the missing trades of gaps that are no longer open but never got a closing message."""
        return [
            hole
            for gap in before
            if gap.last is not None and gap not in self.gaps.open
            for hole in self.finder.missing_of(
                IdGap(gap.first, min(gap.last, below - 1), gap.from_ns, gap.to_ns), self.numbers
            )
        ]

    def _update_holes(self, found: list[IdGap]) -> None:
        gaps = self.gaps
        if not (found or gaps.holes or gaps.overdue):
            return
        for hole in found:
            if not any(one.first <= hole.first and hole.last <= one.last for one in (*gaps.holes, *gaps.overdue)):
                gaps.holes.append(hole)
        for holes in (gaps.holes, gaps.overdue):
            for hole in [one for one in holes if self.finder.is_settled(one.first, one.last, self.numbers)]:
                holes.remove(hole)
                if self.numbers.absent(hole.first, hole.last):
                    gaps.mark_missing(hole.from_ns, hole.to_ns)
                self._mark_for_reevaluation((hole.from_ns, hole.to_ns))

    def _mark_for_reevaluation(self, changed: tuple[int, int] | None) -> None:
        if changed is not None:
            for series in self.series.values():
                series.mark_for_reevaluation(*changed)

    def _close_finished(self, limit_ns: int, rules: BarRules) -> list[TradeBuiltBar | RecomputeRequest]:
        made: list[TradeBuiltBar | RecomputeRequest] = []
        open_gaps = [gap.from_ns for gap in self.gaps.pending_fills] if rules.keeps_gaps else []
        kept_ns = min([limit_ns - rules.keep_ns, *open_gaps])
        for period in sorted(self.series):
            made += self.series[period].close_finished(
                self.gaps,
                limit_ns=limit_ns,
                keep_ns=limit_ns - kept_ns,
                is_down=self.is_down,
                offsets=(self.trade_offset, self.gap_offset),
            )
        if self.gaps.lost:
            needed = [s for series in self.series.values() for s in (*series.open, *series.closed)]
            self.gaps.forget(min([kept_ns, *needed]))
        return made

    def running(self) -> list[TradeBuiltBar]:
        """Return the open bars that have changed since the last call."""
        return [bar for period in sorted(self.series) for bar in self.series[period].running(self.gaps)]
