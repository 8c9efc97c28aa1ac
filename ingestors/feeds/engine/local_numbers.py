"""Numbers the trades of an exchange whose ids do not count up (decision 0081).

A run of numbers starts at its first trade's time in microseconds and rises by one for as long as no trade can have been
missed. After an interruption it goes on only if the exchange's recent trades bridge the time; otherwise a new run
starts, and the skipped numbers are a gap.
"""

from __future__ import annotations

import re
from collections import OrderedDict, deque
from collections.abc import Iterable, Sequence
from enum import Enum
from itertools import islice
from operator import attrgetter

from msgspec.structs import replace

from ingestors.feeds.engine.first_numbers import first_number_without_id
from ingestors.feeds.engine.hole_before_run import whole_from_ns
from ingestors.feeds.engine.joining import JoinPoint
from ingestors.feeds.engine.values import LiveTrade
from relay.model.periods import MILLISECOND_NS, SECOND_NS

__all__ = ["InterruptionCoverage", "LocalNumbering"]

_REMEMBERED_MAX = 5_000
"""The trade ids kept for deduplication: more than any exchange repeats or returns as recent trades."""
_PASSED_ON_MAX = 200
"""How many recent ids a successor gets. REST may order the newest trades differently than the stream."""
_SET_ASIDE_MAX = 100
_UNREPORTED_MAX = 1_000
"""How many numbers after the manager's position an earlier attempt may have given to the trades of one instant."""
_OTHER_SOURCE_STEP_NS = SECOND_NS
"""REST, a snapshot or another attempt may have cut a trade's time, at most to whole seconds."""
_COMPOSITE_ID = re.compile(r".+( \d+){4}")


class InterruptionCoverage(Enum):
    """Whether a page of recent trades from REST covers an interruption."""

    COMPLETE = "complete"
    BEHIND = "behind"
    """The page ends before the stream resumed. A later page may be complete."""
    TOO_SHORT = "too short"
    """The page begins after the last numbered trade."""


class LocalNumbering:
    """Numbers the trades of one attempt, and drops duplicates by ``native_id``.

    Args:
        resume_after, resumed_ns: number and time of the last trade that earlier attempts settled.
        has_composite_ids: a ``native_id`` is the exchange's id, time, price, amount and a count, as through ccxt.

    Attributes:
        seen_until_ns: the highest trade time so far.
    """

    def __init__(
        self, resume_after: int | None = None, resumed_ns: int = 0, *, has_composite_ids: bool = False, attempt: int = 0
    ) -> None:
        self._attempt = attempt
        self._has_composite_ids = has_composite_ids
        self._number = resume_after or 0
        self._lowest_first = self._number + _UNREPORTED_MAX
        self._floor_ns = resumed_ns
        self._last: LiveTrade | None = None
        self._began_ns = 0
        self._seen: OrderedDict[str, None] = OrderedDict()
        self._held: list[LiveTrade] = []
        self._set_aside = deque[Sequence[LiveTrade]](maxlen=_SET_ASIDE_MAX)
        self._join_point: JoinPoint | None = None
        self._behind: list[LiveTrade] = []
        self._is_replaced = False
        self._unstreamed_until_ns = 0
        self.is_interrupted = False
        self.seen_until_ns = 0

    @property
    def next_number(self) -> int:
        """The number of the next live trade; -1 if that trade would begin a run or be held."""
        return -1 if self._last is None or self.is_interrupted or self._join_point is not None else self._number + 1

    @property
    def repeats_until_ns(self) -> int:
        """A live trade with a later time cannot be a duplicate, even of one that came with a coarser time."""
        return max(self.seen_until_ns, self._unstreamed_until_ns)

    @property
    def has_run(self) -> bool:
        """Whether there is a last trade, which the next one may continue."""
        return self._last is not None

    @property
    def is_holding(self) -> bool:
        """Whether live trades wait for :meth:`resume` or :meth:`restart`."""
        return bool(self._held)

    @property
    def held(self) -> Sequence[LiveTrade]:
        """The live trades that wait, oldest first."""
        return self._held

    @property
    def last_ids(self) -> list[str]:
        """The exchange's ids of the most recent trades, for a successor. The highest-numbered trade is last."""
        if self._last is None:
            return []
        return [*islice(reversed(self._seen), _PASSED_ON_MAX), self._last.native_id]

    def has_seen(self, native_id: str) -> bool:
        """Return whether a trade is among the recent ones that were numbered, or that came in a first snapshot."""
        return native_id in self._seen

    def continue_after(
        self, number: int, time_ns: int, until_ns: int, ids: Sequence[str], *, has_all: bool = False
    ) -> None:
        """Continue after another attempt's last trade. Call this before the first trade.

        The numbers stay consecutive only if that trade is found, in this attempt's stream or in REST's recent trades.

        Args:
            has_all: the stream is known to have every later trade, so REST is not needed.
        """
        self._number = number
        self._floor_ns = self.seen_until_ns = until_ns
        self._unstreamed_until_ns = until_ns + _OTHER_SOURCE_STEP_NS
        if not ids:
            return
        if not self._has_composite_ids and _COMPOSITE_ID.fullmatch(ids[-1]):
            # The other attempt read the exchange through ccxt, which also cuts times to whole milliseconds.
            ids = [one.rsplit(" ", 4)[0] for one in ids]
            self._floor_ns += MILLISECOND_NS - 1
        self._seen.update(dict.fromkeys(ids))
        self._last = LiveTrade(number, time_ns, 0, 0, 0, 0, False, 0, native_id=ids[-1])
        self._began_ns = time_ns
        self._join_point = JoinPoint(until_ns, ids[-1])
        self.is_interrupted = not has_all

    def on_live(self, trades: Sequence[LiveTrade]) -> list[LiveTrade]:
        """Return the new trades with their numbers, or hold them during an interruption."""
        if self._join_point is not None:
            trades = self._after_join_point(self._join_point, trades)
        if not self.is_interrupted:
            return self._number_new_trades(trades, are_live=True)
        if self._is_replaced and self._has_repeat(trades):
            return self._number_new_trades(sorted([*self._release_held_trades(), *trades], key=attrgetter("time_ns")))
        self._held += [trade for trade in trades if trade.native_id not in self._seen]
        return []

    def advance(self, ids: Sequence[str], last_ns: int) -> None:
        """Record trades that a lane has numbered from :attr:`next_number` on; ``last_ns`` is the last one's time."""
        if self._last is None:
            raise ValueError("expected a run to continue")
        self._number += len(ids)
        self._last = replace(self._last, number=self._number, time_ns=last_ns, native_id=ids[-1])
        self.seen_until_ns = last_ns
        self._seen.update(dict.fromkeys(ids[-_REMEMBERED_MAX:]))
        for _ in range(len(self._seen) - _REMEMBERED_MAX):
            self._seen.popitem(last=False)

    def on_snapshot_trades(self, trades: Sequence[LiveTrade]) -> list[LiveTrade]:
        """Number or hold the new trades in a subscription's snapshot. Without a run, they may be published already.

        A snapshot that does not reach back to a known trade shows that the subscription has begun anew, as after each
        request to an exchange that replaces all subscriptions. Trades may be missing before it.
        """
        if (last := self._last) is None:
            self.mark_seen(trades)
            return []
        new = [one for one in trades if one.time_ns >= last.time_ns and one.native_id not in self._seen]
        if new and len(new) == len(trades):
            self.is_interrupted = True
        if not self.is_interrupted:
            return self._number_new_trades(new)
        held = {trade.native_id for trade in self._held}
        if any(trade.native_id in held for trade in new):
            self._held += [trade for trade in new if trade.native_id not in held]
        elif self._join_point is not None or (held and new and new[0].time_ns < self._held[0].time_ns):
            self._set_aside.append(new)
        elif new:
            # Trades may be missing before this snapshot too, so a page must reach it and not only the held ones.
            self._set_aside.append(self._held)
            self._held = new
        return []

    def set_aside(self, page: Sequence[LiveTrade]) -> None:
        """Keep a page's new trades in case the run ends without them, since a later page may not reach them."""
        last = self._last
        if new := [one for one in page if last and one.time_ns >= last.time_ns and one.native_id not in self._seen]:
            self._set_aside.append(new)

    def take_set_aside(self) -> list[Sequence[LiveTrade]]:
        """Return the trades that came during the interruption but cannot begin the next run, each part unbroken."""
        parts = [part for part in self._set_aside if part]
        self._set_aside.clear()
        return parts

    def begin_with_newest(self, page: Sequence[LiveTrade]) -> list[LiveTrade]:
        """Begin a run with a page's newest instant, so that a quiet market has a last trade before its next one."""
        newest = [one for one in page if one.time_ns == page[-1].time_ns]
        if len(newest) == len(page) and not page[0].time_ns % SECOND_NS:
            # The page may have only a part of this second.
            return []
        for trade in newest:
            self._seen.pop(trade.native_id, None)
        return self._number_new_trades(newest)

    def interrupt(self) -> list[LiveTrade]:
        """Record an interruption. Return any buffered trades, numbered as a new run."""
        released = self.restart() if self._held else []
        self.is_interrupted = self._last is not None
        self._is_replaced = False
        return released

    def on_replaced(self) -> None:
        """Buffer trades after a connection switch, until one arrives on both connections or REST covers the switch."""
        if self._last is not None and not self.is_interrupted:
            self.is_interrupted = True
            self._is_replaced = True

    def interruption_coverage(self, recent: Sequence[LiveTrade]) -> InterruptionCoverage:
        """Return whether the exchange's recent trades, which are ordered and complete, span the interruption."""
        ids = {trade.native_id for trade in recent}
        if self._last is None or self._last.native_id not in ids:
            is_behind = self._last is not None and (not recent or recent[-1].time_ns < self._last.time_ns)
            return InterruptionCoverage.BEHIND if is_behind else InterruptionCoverage.TOO_SHORT
        return (
            InterruptionCoverage.COMPLETE
            if not self._held or self._held[0].native_id in ids
            else InterruptionCoverage.BEHIND
        )

    def reaches_held_trades(self, recent: Sequence[LiveTrade]) -> bool:
        """Return whether a page of recent trades ends after the stream has resumed, if it has."""
        return not self._held or (bool(recent) and recent[-1].time_ns >= self._held[0].time_ns)

    def resume(self, recent: Sequence[LiveTrade]) -> tuple[list[LiveTrade], list[LiveTrade]]:
        """Continue the run once ``recent`` covers the interruption. Return the missed trades and the buffered ones."""
        self._join_point = None
        held = self._release_held_trades()
        last_ns = self._last.time_ns if self._last else 0
        first = held[0] if held else None
        ids = [trade.native_id for trade in recent]
        until = ids.index(first.native_id) if first else len(recent)
        # REST may order trades with equal timestamps differently than the stream, so also include the trades that share
        # a timestamp with either end of the interruption.
        after = ids.index(self._last.native_id if self._last else "")
        level_before = [one for one in recent[:after] if self._began_ns < one.time_ns == last_ns]
        missed = [*level_before, *recent[after + 1 : until]]
        level = [one for one in recent[until:] if first and one.time_ns == first.time_ns]
        return self._number_new_trades(missed), self._number_new_trades([*held, *level])

    def restart(self, recent: Sequence[LiveTrade] = ()) -> list[LiveTrade]:
        """End the run. Return the held trades as the start of the next, after the recent ones that lead up to them."""
        last_ns = self._last.time_ns if self._last else 0
        self._last = None
        held = self._release_held_trades()
        ids = [trade.native_id for trade in recent]
        if not held or held[0].native_id not in ids:
            return self._number_new_trades(held)
        until = ids.index(held[0].native_id)
        if not recent[0].time_ns % SECOND_NS:
            # The page may have only a part of its oldest second, and a run must lack nothing after its first time.
            last_ns = max(last_ns, whole_from_ns(recent) - 1)
        earlier = [one for one in recent[:until] if one.time_ns > last_ns]
        # REST may order the trades of one instant differently than the stream, which has begun among them.
        level = [one for one in recent[until:] if one.time_ns == held[0].time_ns]
        return self._number_new_trades(sorted([*earlier, *held, *level], key=attrgetter("time_ns")))

    def _release_held_trades(self) -> list[LiveTrade]:
        """End the interruption, and return the held trades."""
        held = self._held
        self._held = []
        self._set_aside.clear()
        self.is_interrupted = False
        self._is_replaced = False
        return held

    def _has_repeat(self, trades: Sequence[LiveTrade]) -> bool:
        held = {trade.native_id for trade in self._held}
        return any(trade.native_id in held or trade.native_id in self._seen for trade in trades)

    def _after_join_point(self, join_point: JoinPoint, trades: Sequence[LiveTrade]) -> list[LiveTrade]:
        new: list[LiveTrade] = []
        for trade in trades:
            is_behind = not join_point.is_passed and join_point.is_behind(trade.time_ns, trade.native_id)
            (self._behind if is_behind else new).append(trade)
        if join_point.is_matched:
            self.mark_seen(self._behind)
            self.is_interrupted = False
        if join_point.is_passed:
            self._join_point = None
            self._behind = []
        return new

    def _number_new_trades(self, trades: Iterable[LiveTrade], *, are_live: bool = False) -> list[LiveTrade]:
        numbered = []
        for trade in trades:
            if trade.native_id in self._seen or (self._last is None and trade.time_ns <= self._floor_ns):
                continue
            if self._last:
                self._number += 1
            else:
                self._number = self._first_number(trade)
                self._began_ns = trade.time_ns
            self._last = replace(trade, number=self._number)
            numbered.append(self._last)
            self.mark_seen((trade,), are_live=are_live)
        return numbered

    def _first_number(self, trade: LiveTrade) -> int:
        first = max(trade.time_ns // 1_000, self._lowest_first)
        if not trade.exchange_id:
            first = first_number_without_id(first, self._attempt)
        # At least one number is skipped between runs: consecutive numbers prove that nothing is missing.
        return max(first, self._number + 2)

    def mark_seen(self, trades: Iterable[LiveTrade], *, are_live: bool = False) -> None:
        """Remember trades, so that they are not numbered if they come again."""
        for trade in trades:
            self._seen[trade.native_id] = None
            self.seen_until_ns = max(self.seen_until_ns, trade.time_ns)
            if not are_live:
                self._unstreamed_until_ns = max(self._unstreamed_until_ns, trade.time_ns + _OTHER_SOURCE_STEP_NS)
            if len(self._seen) > _REMEMBERED_MAX:
                self._seen.popitem(last=False)
