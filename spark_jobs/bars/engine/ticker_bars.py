"""All bars of one ticker.

Final bars depend on the log alone, never on how it was cut into batches: they are decided when the ticker's own time
(its heartbeat) has passed a bucket, and a record has the same effect whenever it is read again.
"""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from relay.protocol.periods import NANOSECONDS
from spark_jobs.bars.engine.accumulator import Accumulator, TradeRun
from spark_jobs.bars.engine.gaps import GapTimeline
from spark_jobs.bars.engine.series import Series
from spark_jobs.bars.engine.trade_numbers import TradeNumbers
from spark_jobs.bars.engine.values import BarHeartbeat, BarRules, BarTrade, GapNotice, MadeBar, Recompute

__all__ = ["TickerBars"]

_ANEW_NS = 600 * NANOSECONDS


class TickerBars(msgspec.Struct):
    """State of one ticker; takes its records in the order of the log."""

    ticker: str
    numbers: TradeNumbers = msgspec.field(default_factory=TradeNumbers)
    gaps: GapTimeline = msgspec.field(default_factory=GapTimeline)
    series: dict[int, Series] = msgspec.field(default_factory=dict)
    reached_ns: int = 0
    newest_ns: int = 0
    trade_offset: int = -1
    gap_offset: int = -1
    attempt: int = -1
    repeats: int = 0
    is_down: bool = False

    def want(self, periods: Iterable[int]) -> None:
        """Make these periods, and no others; a new one begins with the next heartbeat."""
        wanted = set(periods)
        for period in set(self.series) - wanted:
            del self.series[period]
        for period in wanted - set(self.series):
            self.series[period] = Series(self.ticker, period)

    def on_trade(self, trade: BarTrade, rules: BarRules) -> None:
        """Take a trade; a repeat is dropped by its number."""
        self.trade_offset = trade.offset
        if not self.numbers.take(trade.number, spans_max=rules.spans_max):
            self.repeats += 1
            return
        self._add(Accumulator.of(trade), rules)

    def on_run(self, run: TradeRun, rules: BarRules) -> None:
        """Take several trades: at once if they follow the highest id, else one by one."""
        _, last, self.trade_offset = run.sums.last
        if self.numbers.extend(run.sums.first[1], last):
            self._add(run.sums, rules)
        else:
            for trade in run.trades():
                self.on_trade(trade, rules)

    def _add(self, sums: Accumulator, rules: BarRules) -> None:
        self.gaps.begin(sums.first[0])
        self.gaps.begin(sums.last[0])
        self.newest_ns = max(self.newest_ns, sums.last[0])
        limit_ns = self.reached_ns - rules.lateness_ns
        for series in self.series.values():
            series.add(sums, limit_ns=limit_ns)

    def on_gap(self, gap: GapNotice, *, offset: int) -> None:
        """Apply a gap message."""
        self.gap_offset = offset
        self._reconsider(self.gaps.take(gap))

    def on_heartbeat(self, heartbeat: BarHeartbeat, rules: BarRules) -> list[MadeBar | Recompute]:
        """Apply a heartbeat; return the bars that it closes. Heartbeats of a replaced attempt are ignored.

        But a manager that has forgotten a job (idle for days, or a lost store) restarts its attempt count: a lower one
        that is far ahead is the one that lives.
        """
        if heartbeat.attempt < self.attempt and heartbeat.reached_ns <= self.reached_ns + _ANEW_NS:
            return []
        if heartbeat.attempt != self.attempt and self.attempt >= 0:
            self._reconsider(self.gaps.begin_attempt())
        self.attempt = heartbeat.attempt
        self.reached_ns = max(self.reached_ns, heartbeat.reached_ns)
        self.is_down = heartbeat.is_down
        if self.reached_ns:
            for series in self.series.values():
                series.begin(max(self.reached_ns, self.newest_ns))
        return self._settle(self.reached_ns - rules.lateness_ns, rules)

    def on_clock(self, now_ns: int, rules: BarRules) -> list[MadeBar | Recompute]:
        """Of a feed that has stopped, return what is over by the clock: its own time stands still."""
        return self._settle(now_ns - rules.lateness_ns, rules) if self.is_down else []

    def _reconsider(self, changed: tuple[int, int] | None) -> None:
        if changed is not None:
            for series in self.series.values():
                series.reconsider(*changed)

    def _settle(self, limit_ns: int, rules: BarRules) -> list[MadeBar | Recompute]:
        made: list[MadeBar | Recompute] = []
        open_gaps = [gap.from_ns for gap in self.gaps.open] if rules.keeps_gaps else []
        kept_ns = min([limit_ns - rules.keep_ns, *open_gaps])
        for period in sorted(self.series):
            made += self.series[period].settle(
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

    def running(self) -> list[MadeBar]:
        """Return the open bars that have changed since the last call."""
        return [bar for period in sorted(self.series) for bar in self.series[period].running(self.gaps)]
