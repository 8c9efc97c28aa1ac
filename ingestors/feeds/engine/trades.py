"""The feed of one ticker: order by trade id, repeats dropped, gaps declared and filled.

::

    trade n of next   what happens
    n = next          emitted, and whatever was buffered behind it
    n < next          newer than every earlier trade: the ids have started again, and a new series begins;
                      missing in a declared gap: emitted as backfill; else a repeat, dropped
    n > next          buffered; after hold_ns the gap [next, n) is declared (Gap OPEN), fetched, and the rest emitted

An interruption (start after another attempt, lost connection, silence) is a gap without an end until the first trade
after it, or a poll by REST, shows what was missed.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

import msgspec

from ingestors.feeds.engine.commands import (
    EmitGap,
    EmitTrades,
    FeedCommand,
    FeedPhase,
    FetchMissingTrades,
    GapFillRules,
    GapPhase,
)
from ingestors.feeds.engine.gaps import TradeGap
from ingestors.feeds.engine.quiet import QuietTimeTracker
from ingestors.feeds.engine.values import LatestTrade, LiveTrade, LostCause, TradeMark
from relay.model.id_series import SERIES_STEP, is_restart, series_base
from relay.model.periods import DAY_NS
from relay.protocol.backoff import backoff_ns

__all__ = ["TradeEngine"]

_CLOCK_STEP_NS = 1_000_000_000
_RELISTING_MIN_NS = 10_000_000_000
_PASSABLE_ID_MAX = 10_000_000
"""Markets with trade ids above this skip the check for restarted ids, because new ids could not climb that high during
a downtime.
"""


@dataclass(frozen=True, slots=True)
class _Interruption:
    """A gap whose end is not known yet."""

    cause: LostCause
    first: int
    from_ns: int


class TradeEngine:
    """Orders one feed's trades and tracks its gaps. Each call takes the monotonic time and returns commands.

    Args:
        resume_after: highest id that earlier attempts settled; None for a ticker's first attempt.
        resumed_ns: exchange time of that trade, or of one before it; 0 where it is not known.
        until_ns: an upper bound on the times of the trades up to ``resume_after``; at least ``resumed_ns`` is used.
        count: called with a counter's name and an amount.

    Trades come in with the exchange's ids. Commands carry trade numbers, which differ once the ids have started again.
    """

    def __init__(
        self,
        *,
        resume_after: int | None,
        resumed_ns: int = 0,
        until_ns: int = 0,
        rules: GapFillRules,
        count: Callable[[str, int], None],
    ) -> None:
        self._rules = rules
        self._count = count
        self._has_started = resume_after is not None
        self._next = 0 if resume_after is None else resume_after + 1
        self._buffered: dict[int, tuple[LiveTrade, int]] = {}
        self._gaps: list[TradeGap] = []
        self._latest: tuple[LatestTrade, int] | None = None
        self._interrupted: _Interruption | None = None
        self._poll_due_ns: int | None = None
        self._is_polling = False
        self._newest_ns = resumed_ns
        self._until_ns = until_ns
        self._base = series_base(resume_after or 0)
        self._restart_polled_at: int | None = None
        self._restart_checked_at: int | None = None
        self._check_until_ns = 0
        self._reached_ns = 0
        self._last_clocks: tuple[int, int] | None = None
        self._quiet = QuietTimeTracker()
        self.gap_count = 0
        self.state = FeedPhase.CONNECTING

    @property
    def last_number(self) -> int | None:
        """The id up to which all trades are emitted or declared missing; None before the first trade."""
        return self._next - 1 if self._has_started else None

    @property
    def open_gaps(self) -> int:
        """Gaps that are being filled, including an interruption whose end is not known yet."""
        return len(self._gaps) + (self._interrupted is not None)

    @property
    def exchange_time_reached_ns(self) -> int:
        """Exchange time up to which everything is emitted or declared missing."""
        return max(self._newest_ns, self._reached_ns)

    @property
    def quiet_until_ns(self) -> int:
        """No trade after :attr:`last_number` happened before this time; 0 if that is not known."""
        return 0 if self._buffered or self._latest else self._quiet.until_ns

    @property
    def expected(self) -> int | None:
        """The id of the next trade if it can be emitted directly; None if it needs more handling."""
        is_calm = self._has_started and not self._buffered and self._interrupted is None
        return self._next if is_calm else None

    @property
    def is_filling(self) -> bool:
        """Whether trades before the newest one are still missing."""
        return bool(self._gaps or self._buffered)

    @property
    def times_ns(self) -> tuple[int, int]:
        """The ``resumed_ns`` and ``until_ns`` for an attempt that resumes after :attr:`last_number`."""
        return self._newest_ns, max(self._newest_ns, self._until_ns)

    @property
    def has_deadline(self) -> bool:
        """Whether :meth:`on_timer` may have something to do."""
        return bool(self._buffered or self._gaps or self._latest or self._poll_due_ns is not None)

    @property
    def silence_ns(self) -> int:
        """How far a silent ticker's watermark stays behind the wall clock while its connection works."""
        return self._quiet.offset_ns + self._rules.quiet_ns

    def exchange_id(self, number: int) -> int:
        """Return the exchange's id for a trade number of a :class:`FetchMissingTrades`."""
        return number % SERIES_STEP if self._base else number

    def advance(self, last: int, newest_ns: int, received_ns: int = 0) -> None:
        """Account for the trades from :attr:`expected` to ``last``, which were emitted."""
        self._next = last + 1
        self._newest_ns = max(self._newest_ns, newest_ns)
        self._until_ns = 0
        self._quiet.on_live(newest_ns, received_ns)

    def start(self) -> list[FeedCommand]:
        """Start the feed. After an earlier attempt, open a gap until it is known what was missed."""
        return self._open_interruption_gap(LostCause.DISCONNECT) if self._has_started else []

    def continue_after(
        self, number: int, time_ns: int, until_ns: int, now_ns: int, *, is_whole: bool
    ) -> list[FeedCommand]:
        """Continue after another attempt, with a gap unless ``is_whole``. Call this before the first trade."""
        self._has_started = True
        self._next = number + 1
        self._base = series_base(number)
        self._newest_ns = time_ns
        self._until_ns = until_ns
        # Reset the quiet time, which does not apply to the time after the predecessor's last trade.
        self._quiet.on_past_trade()
        self._reached_ns = 0
        if is_whole:
            return []
        if self.state is FeedPhase.UP:
            self._poll_due_ns = now_ns + self._rules.poll_ns
        return self.start()

    def on_trades(self, trades: Sequence[LiveTrade], now_ns: int, *, is_snapshot: bool = False) -> list[FeedCommand]:
        """Handle the socket's trades, in any order and with duplicates. A snapshot's trades are emitted as backfill."""
        if len(trades) == 1 and trades[0].number == self.expected and not is_snapshot:
            self.advance(trades[0].number, trades[0].time_ns, trades[0].received_ns)
            return [EmitTrades(trades)]
        if not trades:
            return []
        commands: list[FeedCommand] = []
        if not self._has_started:
            commands += self._start_at_first_trade(min(trades, key=lambda trade: trade.number))
        ready: list[LiveTrade] = []
        for sent in trades:
            trade = self._apply_id_series_offset(sent)
            if trade.number < self._next and self._is_restart(trade, ready):
                commands += [*self._emit(ready, is_backfill=is_snapshot), *self._on_id_restart(sent, now_ns)]
                ready = []
                trade = self._apply_id_series_offset(sent)
            commands += self._sequence_trade(trade, ready, now_ns)
        commands += self._emit(ready, is_backfill=is_snapshot)
        if is_snapshot and not self._buffered:
            commands += self._end_interruption(self._next - 1, self._newest_ns)
        if len(self._buffered) > self._rules.buffered_max:
            commands += self._declare_gaps(now_ns, everything=True)
        return commands

    def on_latest(self, latest: LatestTrade, now_ns: int) -> list[FeedCommand]:
        """Compare the exchange's newest trade id with the feed's, to detect or close a gap."""
        if not self._has_started:
            return []
        if latest.last_number < SERIES_STEP:
            latest = replace(latest, last_number=self._base + latest.last_number)
        if latest.last_number < self._next - 1:
            return self._on_lower_latest(latest, now_ns)
        if latest.last_number < self._next:
            self._reached_ns = max(self._reached_ns, latest.time_ns)
            return self._end_interruption(self._next - 1, latest.time_ns) if self.state is FeedPhase.UP else []
        if self._latest is None:
            self._latest = latest, now_ns
        return []

    def on_clocks(self, monotonic_ns: int, wall_ns: int) -> None:
        """Detect steps of the wall clock. Call this before :meth:`on_alive`."""
        self._quiet.on_clocks(monotonic_ns, wall_ns)

    def on_alive(self, wall_ns: int, now_ns: int) -> None:
        """Advance the watermark for a frame on the connection, since all much earlier trades have arrived too.

        A clock jump is limited to twice the elapsed time, because a reported time cannot be taken back.
        """
        if wall_ns <= 0 or self.state is not FeedPhase.UP or self._interrupted is not None or self._buffered:
            return
        if self._last_clocks is not None:
            trusted_ns, at_ns = self._last_clocks
            wall_ns = min(wall_ns, trusted_ns + 2 * (now_ns - at_ns) + _CLOCK_STEP_NS)
        self._last_clocks = wall_ns, now_ns
        if self._latest is None:
            self._quiet.on_alive(wall_ns, margin_ns=self._rules.quiet_ns, newest_ns=self._newest_ns)
        self._reached_ns = max(self._reached_ns, wall_ns - self._quiet.offset_ns - self._rules.quiet_ns)

    def on_connected(self, now_ns: int) -> list[FeedCommand]:
        """Mark the feed as up. After an interruption, schedule a poll for missed trades in case it stays silent."""
        self.state = FeedPhase.UP
        if self._interrupted is not None:
            self._poll_due_ns = now_ns + self._rules.poll_ns
        return []

    def on_interrupted(self, cause: LostCause, now_ns: int) -> list[FeedCommand]:
        """Open a gap without an end, because the connection is lost or the channel is mute."""
        # Declare the pending gaps first, because declaring one later would end this interruption.
        commands = self._declare_gaps(now_ns, everything=True)
        self._quiet.on_interrupted()
        self.state = FeedPhase.MUTE if cause is LostCause.SILENCE else FeedPhase.CONNECTING
        self._poll_due_ns = now_ns if cause is LostCause.SILENCE else None
        if self._has_started and self._interrupted is None:
            commands += self._open_interruption_gap(cause)
        return commands

    def on_dropped(self, first: TradeMark, last: TradeMark) -> list[FeedCommand]:
        """Open a gap to refetch published trades that neither the log nor the spill could take."""
        gap = TradeGap(first[0], last[0], first[1], last[1], LostCause.DROPPED)
        return self._open_gap(gap)

    def on_lost(self, first: TradeMark, last: TradeMark) -> list[FeedCommand]:
        """Fetch trades again that a job found missing in the log. Repeated reports of an open gap are ignored."""
        is_open = any(gap.first <= first[0] and last[0] <= gap.last for gap in self._gaps)
        is_emitted = self._has_started and first[0] <= last[0] < self._next
        return self.on_dropped(first, last) if is_emitted and not is_open and self.state is not FeedPhase.DOWN else []

    def on_filled(self, trades: Sequence[LiveTrade], fill: FetchMissingTrades | None = None) -> list[FeedCommand]:
        """Handle a REST page of trades, in ascending order."""
        if fill is not None and fill.is_check:
            return self._on_id_restart_check(trades)
        gap = None if fill is None else fill.gap
        if not trades or (gap is not None and series_base(gap.first) != self._base):
            return []
        commands: list[FeedCommand] = []
        ready: list[LiveTrade] = []
        first = self._apply_id_series_offset(trades[0])
        if gap is None and self._is_polling and self._is_restart(first, ready):
            commands += self._on_id_restart(trades[0], 0)
        elif fill is not None and fill.is_overlapping and first.number == fill.first - 1:
            trades = trades[1:]
            if gap is not None and gap.detect_id_restart(first):
                self._count("feed.restarts", 1)
        trades = [one for one in map(self._apply_id_series_offset, trades) if not self._is_of_ended_series(one)]
        for trade in trades:
            if trade.number < self._next:
                commands += self._on_late_trade(trade)
            elif trade.number == self._next and self._is_polling:
                ready.append(trade)
                self._next += 1
                if self._buffered:
                    self._release_buffered(ready)
        if trades and trades[-1].number >= self._next and self.state is not FeedPhase.CONNECTING:
            # A poll lacks an id. The next tick declares one gap from there to the page's end, which is then filled.
            self._latest = LatestTrade("", trades[-1].number, trades[-1].time_ns), 0
        self._count("feed.backfilled", len(ready))
        return [*commands, *self._emit_polled(ready)]

    def on_fill_done(self, fill: FetchMissingTrades) -> list[FeedCommand]:
        """Finish a fetch. Trades that it did not return are declared unfillable."""
        if fill.is_check:
            self._check_until_ns = 0
            return []
        if fill.gap is None:
            self._is_polling = False
            is_behind = self._latest is not None and self._latest[0].last_number >= self._next
            # Another poll is due if the ticker was subscribed anew while this one ran.
            if self.state is FeedPhase.CONNECTING or self._poll_due_ns is not None or is_behind:
                return []
            return self._end_interruption(self._next - 1, self.exchange_time_reached_ns)
        return [] if fill.gap not in self._gaps else self._close_unfillable_gap(fill.gap)

    def on_fill_failed(self, fill: FetchMissingTrades, now_ns: int, *, is_final: bool) -> list[FeedCommand]:
        """Schedule the retry of a failed fetch, or give up after ``fill_deadline_ns`` without progress."""
        if fill.is_check:
            return self.on_fill_done(fill)
        if fill.gap is None:
            self._is_polling = False
            self._poll_due_ns = now_ns + (self._rules.retry_max_ns if is_final else self._rules.retry_ns)
            return []
        gap = fill.gap
        if gap not in self._gaps:
            return []
        gap.is_filling = False
        if not gap.failures:
            gap.failing_ns = now_ns
        gap.failures += 1
        wait_ns = backoff_ns(self._rules.retry_ns, gap.failures - 1, max_ns=self._rules.retry_max_ns)
        gap.retry_ns = now_ns + wait_ns
        if is_final or gap.retry_ns - gap.failing_ns > self._rules.fill_deadline_ns:
            return self._close_unfillable_gap(gap)
        return []

    def on_timer(self, now_ns: int) -> list[FeedCommand]:
        """Do what is due: declare gaps, fetch again, poll after a silent reconnect."""
        commands: list[FeedCommand] = []
        if self._buffered or self._latest is not None:
            commands += self._declare_gaps(now_ns)
        for gap in self._gaps:
            if not gap.is_filling and gap.retry_ns <= now_ns:
                gap.is_filling = True
                commands.append(_gap_to_fill_command(gap))
        if self._poll_due_ns is not None and self._poll_due_ns <= now_ns and not self._is_polling:
            self._poll_due_ns = None
            if self._interrupted is not None:
                self._is_polling = True
                commands.append(
                    FetchMissingTrades(self._next, None, self._newest_ns, is_overlapping=self._next > self._base + 1)
                )
        return commands

    def stop(self, now_ns: int) -> list[FeedCommand]:
        """Emit the buffered trades and open a final gap. Unfilled gaps stay open for the next attempt."""
        commands = self._declare_gaps(now_ns, everything=True)
        self.state = FeedPhase.DOWN
        commands = [c for c in commands if not isinstance(c, FetchMissingTrades)]
        if self._has_started and self._interrupted is None:
            commands += self._open_interruption_gap(LostCause.DISCONNECT)
        return commands

    def _start_at_first_trade(self, first: LiveTrade) -> list[FeedCommand]:
        """Start at the ticker's first trade ever, and report the earlier part of that day as a gap."""
        self._has_started = True
        self._next = first.number
        day_ns = first.time_ns // DAY_NS * DAY_NS
        before = (LostCause.DISCONNECT, None, first.number - 1, day_ns, first.time_ns)
        return [EmitGap(GapPhase.OPEN, *before), EmitGap(GapPhase.UNFILLABLE, *before)]

    def _sequence_trade(self, trade: LiveTrade, ready: list[LiveTrade], now_ns: int) -> list[FeedCommand]:
        """Append a socket trade to ``ready`` if it is next, buffer it if it is early, or handle it as late."""
        if trade.number < self._next:
            return self._on_late_trade(trade)
        if trade.number == self._next:
            ready.append(trade)
            self._next += 1
            if self._buffered:
                self._release_buffered(ready)
        elif trade.number in self._buffered or self._is_of_ended_series(trade):
            self._count("feed.repeats", 1)
        else:
            self._buffered[trade.number] = (trade, now_ns)
        return []

    def _apply_id_series_offset(self, trade: LiveTrade) -> LiveTrade:
        if not self._base:
            return trade
        if trade.number >= SERIES_STEP:
            # The exchange's own ids are this high, so the resumed number included no offset for restarted ids.
            self._base = 0
            return trade
        return msgspec.structs.replace(trade, number=self._base + trade.number)

    def _is_restart(self, trade: LiveTrade, ready: Sequence[LiveTrade]) -> bool:
        until_ns = max(self._newest_ns, self._until_ns)
        if not until_ns or not is_restart((self._next - 1, until_ns), (trade.number, trade.time_ns)):
            return False
        return all(one.time_ns < trade.time_ns for one in ready)

    def _is_of_ended_series(self, trade: LiveTrade) -> bool:
        """Return whether a trade predates the restart of the ids. A snapshot or second connection may still send it."""
        if not self._base or trade.number <= self._next:
            return False
        return is_restart((trade.number, trade.time_ns), (self._next - 1, self._newest_ns))

    def _on_id_restart(self, first: LiveTrade, now_ns: int) -> list[FeedCommand]:
        """Handle restarted ids. The last old id is unknown, so the time before the restart is an unfillable gap."""
        self._count("feed.restarts", 1)
        later = [one for one in self._buffered.values() if one[0].time_ns >= first.time_ns]
        for trade, _ in later:
            del self._buffered[trade.number]
        self._latest = None
        declared = self._declare_gaps(now_ns, everything=True)
        commands: list[FeedCommand] = [command for command in declared if not isinstance(command, FetchMissingTrades)]
        for gap in tuple(self._gaps):
            # Give up the gap, because its ids now belong to other trades.
            commands += self._close_unfillable_gap(gap)
        old_ns = self._newest_ns
        self._base += SERIES_STEP
        jump = (LostCause.SEQUENCE, self._next, self._base + min(0, first.number - 1), old_ns, first.time_ns)
        self.gap_count += 1
        commands += [EmitGap(GapPhase.OPEN, *jump), EmitGap(GapPhase.UNFILLABLE, *jump)]
        commands += self._end_interruption(self._next - 1, first.time_ns)
        self._next = self._base + first.number
        if first.number > 1:
            head = TradeGap(self._base + 1, self._next - 1, old_ns, first.time_ns, LostCause.SEQUENCE)
            head.earliest_ns = old_ns + 1
            commands += self._open_gap(head)
        self._newest_ns = first.time_ns
        self._until_ns = 0
        self._check_until_ns = 0
        self._quiet.on_past_trade()
        for trade, arrived_ns in later:
            if (number := trade.number + SERIES_STEP) > self._next:
                self._buffered[number] = msgspec.structs.replace(trade, number=number), arrived_ns
        return commands

    def _needs_id_restart_check(self, trade: LiveTrade) -> bool:
        """Return whether the ids may have restarted during an interruption and overtaken the old ones."""
        if not self._rules.check_ns or self._interrupted is None or self._restart_checked_at == self._next:
            return False
        is_long = trade.time_ns - self._newest_ns >= _RELISTING_MIN_NS
        return is_long and 1 < self._next - self._base <= _PASSABLE_ID_MAX

    def _on_id_restart_check(self, trades: Sequence[LiveTrade]) -> list[FeedCommand]:
        """Check the fetched trade with the last emitted id for a restart. Once a gap is declared, its fetch checks."""
        if (
            not trades
            or self._restart_checked_at != self._next
            or not self._is_restart(self._apply_id_series_offset(trades[0]), ())
        ):
            return []
        commands = self._on_id_restart(trades[0], 0)
        ready: list[LiveTrade] = []
        self._sequence_trade(self._apply_id_series_offset(trades[0]), ready, 0)
        return [*commands, *self._emit(ready[:1], is_backfill=True), *self._emit(ready[1:])]

    def _on_lower_latest(self, latest: LatestTrade, now_ns: int) -> list[FeedCommand]:
        """Handle a reported newest id below ours: if its time suggests that the ids have restarted, poll by REST."""
        ours = self._next - 1, max(self._newest_ns, self._until_ns)
        if not is_restart(ours, (latest.last_number, latest.time_ns)) or self._restart_polled_at == self._next:
            return []
        self._restart_polled_at = self._next
        self._poll_due_ns = now_ns
        return [] if self._interrupted is not None else self._open_interruption_gap(LostCause.SEQUENCE)

    def _open_interruption_gap(self, cause: LostCause) -> list[FeedCommand]:
        self._interrupted = _Interruption(cause, self._next, self._newest_ns)
        return [EmitGap(GapPhase.OPEN, cause, self._next, None, self._newest_ns, 0)]

    def _end_interruption(self, last: int, to_ns: int) -> list[FeedCommand]:
        """Close the open-ended gap: every trade up to ``last`` has come, or has a gap of its own."""
        broken = self._interrupted
        self._interrupted = None
        self._poll_due_ns = None
        if broken is None:
            return []
        self.state = FeedPhase.UP
        return [EmitGap(GapPhase.FILLED, broken.cause, broken.first, last, broken.from_ns, to_ns)]

    def _emit(self, ready: list[LiveTrade], *, is_backfill: bool = False) -> list[FeedCommand]:
        if not ready:
            return []
        commands = self._end_interruption(ready[0].number - 1, ready[0].time_ns)
        self._newest_ns = max(self._newest_ns, *(trade.time_ns for trade in ready))
        self._until_ns = 0
        if is_backfill:
            self._quiet.on_past_trade()
        else:
            self._quiet.on_live(ready[-1].time_ns, ready[-1].received_ns)
        commands.append(EmitTrades(ready, is_backfill))
        return commands

    def _emit_polled(self, ready: list[LiveTrade]) -> list[FeedCommand]:
        if not ready:
            return []
        if self._restart_checked_at == ready[0].number:
            # Otherwise each page of a long poll would start another check, and hold live trades up again.
            self._restart_checked_at = self._next
        self._newest_ns = max(self._newest_ns, *(trade.time_ns for trade in ready))
        self._until_ns = 0
        self._quiet.on_past_trade()
        return [EmitTrades(ready, is_backfill=True)]

    def _release_buffered(self, ready: list[LiveTrade]) -> None:
        """Append what was buffered directly behind the newest trade."""
        while (buffered := self._buffered.pop(self._next, None)) is not None:
            ready.append(buffered[0])
            self._next += 1

    def _on_late_trade(self, trade: LiveTrade) -> list[FeedCommand]:
        waiting = [gap for gap in self._gaps if gap.take(trade)]
        if not waiting:
            self._count("feed.repeats", 1)
            return []
        self._count("feed.backfilled", 1)
        commands: list[FeedCommand] = [EmitTrades([trade], is_backfill=True)]
        for gap in waiting:
            if not gap.missing:
                self._gaps.remove(gap)
                commands.append(_gap_command(gap, GapPhase.FILLED, gap.first, gap.last))
        return commands

    def _declare_gaps(self, now_ns: int, *, everything: bool = False) -> list[FeedCommand]:
        """Declare the gaps whose wait has expired, and emit the trades buffered after them."""
        commands: list[FeedCommand] = []
        while self._buffered:
            lowest = min(self._buffered)
            since_ns = min(arrived_ns for _, arrived_ns in self._buffered.values())
            if not everything and (now_ns - since_ns < self._rules.hold_ns or now_ns < self._check_until_ns):
                return commands
            if not everything and self._needs_id_restart_check(self._buffered[lowest][0]):
                self._restart_checked_at = self._next
                self._check_until_ns = now_ns + self._rules.check_ns
                return [*commands, FetchMissingTrades(self._next - 1, self._next - 1, self._newest_ns, is_check=True)]
            commands += self._declare_gap_before(lowest, self._buffered[lowest][0].time_ns)
            ready: list[LiveTrade] = []
            self._release_buffered(ready)
            commands += self._emit(ready)
        if self._latest is not None:
            latest, since_ns = self._latest
            if latest.last_number < self._next:
                self._latest = None
            elif everything or now_ns - since_ns >= self._rules.hold_ns:
                self._latest = None
                commands += self._declare_gap_before(latest.last_number + 1, latest.time_ns)
        return commands

    def _declare_gap_before(self, number: int, to_ns: int) -> list[FeedCommand]:
        cause = LostCause.SEQUENCE if self._interrupted is None else self._interrupted.cause
        gap = TradeGap(self._next, number - 1, self._newest_ns, to_ns, cause)
        if self._interrupted is not None and self._next > self._base + 1:
            gap.previous_until_ns = max(self._newest_ns, self._until_ns)
        commands = [*self._open_gap(gap), *self._end_interruption(self._next - 1, to_ns)]
        self._next = number
        self._until_ns = max(self._until_ns, to_ns)
        self._quiet.on_past_trade()
        return commands

    def _open_gap(self, gap: TradeGap) -> list[FeedCommand]:
        self._count("feed.gaps", 1)
        self.gap_count += 1
        opened = _gap_command(gap, GapPhase.OPEN, gap.first, gap.last)
        if gap.last - gap.first + 1 > self._rules.fill_trades_max:
            return [opened, _gap_command(gap, GapPhase.UNFILLABLE, gap.first, gap.last)]
        self._gaps.append(gap)
        gap.is_filling = True
        return [opened, _gap_to_fill_command(gap)]

    def _close_unfillable_gap(self, gap: TradeGap) -> list[FeedCommand]:
        """Close a gap: report the missing ranges as UNFILLABLE, then the whole as FILLED if any trade arrived."""
        self._gaps.remove(gap)
        self._count("feed.unfillable", gap.count)
        lost: list[FeedCommand] = [
            _gap_command(gap, GapPhase.UNFILLABLE, first, last) for first, last in gap.missing.spans
        ]
        if gap.missing.spans == [(gap.first, gap.last)]:
            return lost
        return [*lost, _gap_command(gap, GapPhase.FILLED, gap.first, gap.last)]


def _gap_to_fill_command(gap: TradeGap) -> FetchMissingTrades:
    first = gap.missing.spans[0][0]
    last = gap.missing.spans[-1][1]
    return FetchMissingTrades(
        first, last, gap.after_ns, gap, is_overlapping=first == gap.first and gap.previous_until_ns > 0
    )


def _gap_command(gap: TradeGap, state: GapPhase, first: int, last: int) -> EmitGap:
    return EmitGap(state, gap.cause, first, last, gap.from_ns, gap.to_ns)
