"""History first, then live: ticks from a time on, joined with the live ones at the trade id."""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum

from relay.protocol.backoff import backoff_ns
from relay_client.engine.feeds.rules import FeedRules, RepairQuestion
from relay_client.values.tick import Origin, Tick

__all__ = ["Join", "JoinPhase"]

_REREADS = 4


class JoinPhase(Enum):
    """::

        WAITING ──(subscription in force)──► READING ──(end of the log, or met the live ones)──► CLOSING ──► DONE

    CLOSING waits for what lies between the newest of history and the oldest live one.
    """

    WAITING = "waiting"
    READING = "reading"
    CLOSING = "closing"
    DONE = "done"


class Join:
    """The progress of one ticker's history; live ticks are held meanwhile.

    History continues while live ticks come, so its last page may overtake them: trades after a held one are held, too.
    What the ingestor fetched after a gap arrives live with an old id, and does not show the history's progress.

    Args:
        start_ns: exchange time of the first tick.

    Attributes:
        held: ticks, as they came, with their numbers; :meth:`in_order` puts them in order.
        newest: highest id of history before those that are held; None before.
        heartbeat: last id that a heartbeat named.
        is_to_reread: whether what is left of a page has to wait: it is read again.
        text: why history is not complete; empty while it is.
    """

    def __init__(self, topic: str, start_ns: int, *, rules: FeedRules) -> None:
        self._topic = topic
        self._start_ns = start_ns
        self._rules = rules
        self._cursor = 0
        self._is_asked = False
        self._due_ns = self._failing_ns = 0
        self._failures = 0
        self._ended_ns = self._asked_ns = self._begun_ns = 0
        self._expects_ticks = False
        self.phase = JoinPhase.WAITING
        self.held: list[tuple[Tick, int | None]] = []
        self._lowest: int | None = None
        self._texts: set[str] = set()
        self._has_met = self._is_mixed = self.is_to_reread = False
        self.newest: int | None = None
        self.heartbeat: int | None = None
        self.overflowed: tuple[int, int] | None = None
        self.text = ""

    def begin(self, now_ns: int) -> None:
        """The subscription is in force at the relay: what is published from now on is held."""
        if self.phase is JoinPhase.WAITING:
            self.phase = JoinPhase.READING
            self._due_ns = now_ns
            self._failing_ns = now_ns
            self._begun_ns = now_ns

    def on_published(self, time_ns: int) -> None:
        """Note the time of a published tick. If it is after the start, an empty history means that the log lags."""
        self._expects_ticks = self._expects_ticks or time_ns >= max(self._start_ns, 1)

    def hold(self, tick: Tick, number: int | None) -> list[tuple[Tick, int | None]]:
        """Hold a tick; return those that exceed the limit, which history will deliver instead."""
        self.held.append((tick, number))
        self.on_published(tick.time_ns)
        self._is_mixed = self._is_mixed or tick.origin is not Origin.LIVE
        if number is None:
            self._texts.add(tick.trade_id)
        elif not tick.backfill:
            self._lowest = number if self._lowest is None else min(number, self._lowest)
        if len(self.held) <= self._rules.hold_max:
            return []
        dropped = self.held
        self.held = []
        # Those without numbers are found by reading on: the page that has met them already is read again.
        self.is_to_reread = self.is_to_reread or self._has_met
        self._lowest = None
        self._has_met = False
        self._is_mixed = False
        self._texts.clear()
        numbers = [n for _, n in dropped if n is not None]
        if numbers:
            first, last = self.overflowed or (numbers[0], numbers[0])
            self.overflowed = min(first, *numbers), max(last, *numbers)
        return dropped

    def on_known(self, trade_id: str) -> None:
        """History repeats a trade; where that one is held and has no number, others of its time follow."""
        self._has_met = self._has_met or trade_id in self._texts

    def is_behind(self, number: int | None, *, is_repair: bool) -> bool:
        """Return whether a trade that history or a repair brings belongs after one that is held."""
        if is_repair and (number is None or self._lowest is None):
            return bool(self.held)
        if number is None:
            return self._has_met
        return self._lowest is not None and number > self._lowest

    def in_order(self) -> list[tuple[Tick, int | None]]:
        """Return what is held: live ticks as they came; by id where others came among them, last those without."""
        if not self._is_mixed:
            return self.held
        return sorted(self.held, key=lambda held: (held[1] is None, held[1] or 0))

    def next_question(self, now_ns: int) -> RepairQuestion | None:
        """Return the next page to ask for."""
        if self.phase is not JoinPhase.READING or self._is_asked or now_ns < self._due_ns:
            return None
        self._is_asked = True
        self._asked_ns = now_ns
        return RepairQuestion(self._topic, "time", self._start_ns, 0, cursor=self._cursor)

    def on_page(self, next_from: int, numbers: Sequence[int], now_ns: int) -> None:
        """Take note of a page whose records, with these ids, have been taken."""
        self._is_asked = False
        self._failures = 0
        self._failing_ns = now_ns
        self._due_ns = now_ns
        if self.is_to_reread:
            self.is_to_reread = False
            return
        before = [n for n in numbers if self._lowest is None or n < self._lowest]
        has_met = self._has_met or len(before) < len(numbers)
        if before:
            self.newest = max(before) if self.newest is None else max(self.newest, *before)
        if self.newest is None and not (next_from or has_met or self._texts):
            # Without an id to count from, only reading again finds the ticks that were still on their way to the log.
            patience_ns = self._rules.repair_ns if self._expects_ticks else self._rules.log_delay_ns
            if self._asked_ns < self._begun_ns + patience_ns:
                self._due_ns = now_ns + self._rules.log_delay_ns // _REREADS
                return
            if self._expects_ticks:
                self.text = "the event log holds none of the ticks published since the start; check `relay status`"
        if not next_from or next_from <= self._cursor or has_met:
            self._close(now_ns)
        self._cursor = next_from

    def on_failed(self, text: str, now_ns: int, *, is_final: bool) -> None:
        """Take note that a page did not come."""
        self._is_asked = False
        self._failures += 1
        wait_ns = backoff_ns(self._rules.backoff_ns, self._failures - 1, max_ns=self._rules.backoff_max_ns)
        self._due_ns = now_ns + wait_ns
        # Live ticks are held meanwhile, so this wait is no longer than any other for which they are.
        if is_final or now_ns - self._failing_ns >= min(self._rules.outage_ns, self._rules.order_wait_ns):
            self.text = text
            self._close(now_ns)

    def bounds(self, now_ns: int) -> tuple[int, int] | None:
        """While CLOSING: return the ids between history and live; (1, 0) for none, None while not known yet."""
        last = self._lowest - 1 if self._lowest is not None else self.heartbeat
        if self.newest is None or (last is None and self._texts):
            return (1, 0)
        if last is not None:
            return (self.newest + 1, last)
        return (1, 0) if now_ns - self._ended_ns >= self._rules.join_wait_ns else None

    def _close(self, now_ns: int) -> None:
        self.phase = JoinPhase.CLOSING
        self._ended_ns = now_ns
