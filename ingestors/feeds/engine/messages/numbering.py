"""The third stage of a feed of messages: numbers them, and decides which are stored.

A run of numbers starts near the wall clock in microseconds and counts up by one. Each interruption starts a new run. So
consecutive numbers show that all which one subscription delivered is stored, and that time has the grade "received". A
state without a usable time is stored as late. It leaves a hole in the numbers, so the time around it is missing.
"""

from __future__ import annotations

from collections.abc import Sequence
from copy import copy
from typing import Any

from ingestors.feeds.engine.first_numbers import first_number, first_number_without_id
from ingestors.feeds.engine.messages.order import MessageOrder, is_dated
from ingestors.feeds.engine.quiet import QuietTimeTracker
from relay.model.books.validity import STEP_NS

__all__ = ["Numbering"]

_REPEATED_NS = 10 * STEP_NS
"""How far a new subscription's first states may reach back into the last run."""


class Numbering:
    """Numbers the messages of one attempt in runs of consecutive numbers.

    Attributes:
        last, last_number: the message that was numbered last.
        newest_ns: the highest time of a stored message of the run.
        is_unbroken: the next message continues the run.
        gap_count: how many runs have ended.
        breaks: how often a run was interrupted, also where no other has begun yet.
    """

    def __init__(self, order: MessageOrder, quiet: QuietTimeTracker, attempt: int = 0) -> None:
        self._order = order
        self._quiet = quiet
        self._attempt = attempt
        self._rows: list[Any] = []
        self._suspects: list[Any] = []
        self._late: list[Any] = []
        self._late_number = 0
        self._is_late_unbroken = False
        self.last: Any = None
        self.last_number: int | None = None
        self.newest_ns = 0
        self.is_unbroken = False
        self.gap_count = 0
        self.breaks = 0

    @property
    def is_undecided(self) -> bool:
        """Whether the last message waits for the next to confirm its timestamp."""
        return bool(self._suspects)

    @property
    def is_whole(self) -> bool:
        """Whether the next message would continue the run, and all of it has been stored."""
        return self.is_unbroken and not self.is_undecided

    def number(self, message: Any, wall_ns: int) -> None:
        """Give a message the next number."""
        number = (self.last_number or 0) + 1
        is_continued = self.is_unbroken
        if not is_continued:
            number = self._first_number(wall_ns)
            self._is_late_unbroken = False
            self.gap_count += self.last is not None
        message.number = number
        self.last = message
        self.last_number = number
        self.is_unbroken = True
        if not self._order.carries_states:
            self._queue_for_storage(message)
        elif self._order.is_suspect and is_dated(message):
            self._suspects.append(message)
        elif is_continued and self._has_clock_stepped_back(message, wall_ns):
            self.gap_count += 1
            self.newest_ns = message.timestamp
            self._store_as_late(message)
        else:
            if is_continued and message.timestamp < self.newest_ns:
                # The exchange's time has stepped back, or the message arrived on a faster connection than the previous
                # one. Raise its time, because readers sort by time.
                if not is_dated(message):
                    message.received_at = self.newest_ns
                message.timestamp = self.newest_ns
            elif not is_continued and is_dated(message):
                # A new subscription may begin with some states that the last run has. They keep their own times.
                self.newest_ns = max(message.timestamp, self.newest_ns - _REPEATED_NS)
            self._queue_for_storage(message)

    def number_late_state(self, state: Any) -> None:
        """Number a state that came late and has no exchange time. Such states have runs of their own."""
        self._late_number = self._late_number + 1 if self._is_late_unbroken else self._first_number(state.received_at)
        self._is_late_unbroken = True
        state.number = self._late_number
        self._late.append(state)

    def number_unordered_states(self, states: Sequence[Any]) -> None:
        """Store states whose time or sequence has fallen as late, under their times of receipt."""
        for state in states:
            state.timestamp = state.received_at
            self.number_late_state(state)

    def resolve_suspect_messages(self, *, is_confirmed: bool) -> None:
        """Store the messages with suspect timestamps, now that the next one has confirmed or refuted them."""
        if is_confirmed:
            for suspect in self._suspects:
                self._queue_for_storage(suspect)
            self._suspects.clear()
        elif self._suspects:
            self.gap_count += 1
            self._store_suspects_as_late()

    def flush_suspect_messages(self) -> None:
        """Store the messages with suspect timestamps as late, because no other will follow. That ends their run."""
        if self._suspects:
            self.break_run()
            self._store_suspects_as_late()

    def follow(self, last: Any, newest_ns: int) -> None:
        """Continue after messages that a lane or another attempt has numbered."""
        self.last = last
        self.last_number = last.number
        self.newest_ns = newest_ns

    def break_run(self) -> None:
        """End the run, so that the time up to the next message counts as unknown even if no message is missed."""
        self.is_unbroken = False
        self.breaks += 1

    def on_interrupted(self) -> None:
        """End the run, and store the messages with suspect timestamps as late, as nothing can confirm them now."""
        self.break_run()
        self._is_late_unbroken = False
        self._store_suspects_as_late()

    def take_rows(self) -> list[Any]:
        """Return the messages to store since the last call."""
        rows = self._rows
        self._rows = []
        return rows

    def take_late_states(self) -> list[Any]:
        """Return the late states to store since the last call."""
        late = self._late
        self._late = []
        return late

    def _has_clock_stepped_back(self, state: Any, wall_ns: int) -> bool:
        """Return whether the clock has stepped back. An old time of receipt alone may be from a shadow's buffer."""
        time_ns: int = state.timestamp if is_dated(state) else max(state.timestamp, wall_ns)
        return time_ns < self.newest_ns - STEP_NS

    def _first_number(self, wall_ns: int) -> int:
        if self._order.carries_states:
            first = first_number(wall_ns, self._attempt)
        else:
            first = first_number_without_id(wall_ns // 1_000, self._attempt)
        return max((self.last_number or 0) + 2, self._late_number + 2, first)

    def _store_suspects_as_late(self) -> None:
        for suspect in self._suspects:
            self._store_as_late(suspect)
        self._suspects.clear()

    def _store_as_late(self, state: Any) -> None:
        """Store a state under its time of receipt. A copy is stored, because the state may still be published."""
        late = copy(state)
        late.timestamp = late.received_at
        self._late.append(late)

    def _queue_for_storage(self, message: Any) -> None:
        self._rows.append(message)
        self.newest_ns = max(self.newest_ns, message.timestamp)
        self._quiet.on_live(message.timestamp, message.received_at)
