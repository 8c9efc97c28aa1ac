"""The first stage of a feed of messages: drops repeats by the adapter's strategy, and checks the times of states."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from ingestors.feeds.engine.ordering import DistinctEvents, InOrder, Latest, Merged, Rising, Sequencer
from ingestors.feeds.engine.positions import Positioned, QuoteLevels
from relay.model.books.validity import TimestampCheck

__all__ = ["MessageOrder", "is_dated"]


def is_dated(message: Any) -> bool:
    """Return whether a message has an exchange time. Otherwise its timestamp equals its time of receipt."""
    return bool(message.timestamp != message.received_at)


class MessageOrder:
    """Orders the messages of a feed's current subscription.

    Attributes:
        timestamps: checks the times of states, each of which replaces the one before; None for events.
        has_positions: see :mod:`ingestors.feeds.engine.positions`.
    """

    def __init__(self, make_sequencer: Callable[[], Sequencer]) -> None:
        self._make_sequencer = make_sequencer
        self._sequencer = make_sequencer()
        self._has_sequences = isinstance(self._sequencer, Rising)
        self.has_positions = isinstance(self._sequencer, Positioned)
        self.timestamps: TimestampCheck | None = None

    @property
    def carries_states(self) -> bool:
        """Whether the messages are states, and not events."""
        return self.timestamps is not None

    @property
    def is_suspect(self) -> bool:
        """Whether the last dated state lies so far in the future that the next one must confirm it."""
        return self.timestamps is not None and self.timestamps.is_suspect

    @property
    def after(self) -> tuple[int | None, int | None] | None:
        """The sequence and the time above which a message is new; None if the strategy needs more than that."""
        return self._sequencer.after if isinstance(self._sequencer, Latest | Rising) else None

    @property
    def lane_after(self) -> tuple[int | None, int | None] | None:
        """As :attr:`after`, but also for messages that were ordered already, and for those with positions."""
        return (None, None) if type(self._sequencer) is InOrder or self.last_positioned else self.after

    @property
    def last_positioned(self) -> tuple[int, QuoteLevels] | None:
        """See :attr:`Positioned.last`; None for any other strategy."""
        return self._sequencer.last if isinstance(self._sequencer, Positioned) else None

    def check_time(self, message: Any) -> bool | None:
        """Return whether a message's timestamp confirms the previous one; None if it cannot be checked."""
        if self.timestamps is None or not is_dated(message):
            return None
        return self.timestamps.check_next(message.timestamp, message.received_at)

    def take(self, message: Any, newest_ns: int, *, is_new: bool = False) -> Sequence[Any]:
        """Pass a message to the sequencer, and return the messages to publish. Call :meth:`check_time` first.

        Args:
            is_new: no other connection has delivered it, whatever its time.

        Raises:
            OutOfSequence: the feed must subscribe again.
        """
        if not (self.is_suspect and is_dated(message)):
            if is_new and isinstance(self._sequencer, Latest | Merged):
                return self._sequencer.take_new(message)
            return self._sequencer.take(message)
        # The strategy must not see a suspect time, or it would drop all messages until then.
        time_ns = message.timestamp
        message.timestamp = newest_ns
        ordered = self._sequencer.take(message)
        for one in ordered:
            one.timestamp = time_ns
        return ordered

    def follow(self, last: Any, leads: tuple[int, int] | None, recent: Sequence[tuple[QuoteLevels, int]]) -> None:
        """Account for messages that a lane has ordered. ``recent`` is as for :meth:`Positioned.follow`."""
        if isinstance(self._sequencer, Positioned):
            self._sequencer.follow(last.position, recent)
            return
        number = last.number
        last.number = 0
        self._sequencer.take(last)
        last.number = number
        if self.timestamps is not None and leads is not None:
            self.timestamps.follow(leads)

    def restart(self, *, has_passed_on: bool) -> None:
        """Reset the sequencer for a new subscription, unless it must still drop repeats of published events."""
        if not (has_passed_on and isinstance(self._sequencer, DistinctEvents)):
            self._sequencer = self._make_sequencer()

    def has_stream_position(self, message: Any) -> bool:
        """Return whether a message can be found on another connection, by its sequence, position or time."""
        return self._has_sequences or self.has_positions or is_dated(message)

    def position(self, message: Any) -> int:
        """Return a message's sequence, or its time where the exchange sends none."""
        if self.has_positions:
            return int(message.position)
        return int(message.sequence if self._has_sequences else message.timestamp)

    def highest_position(self, last: Any, newest_ns: int) -> int:
        """Return the highest position of a stream, from its last message and its highest time."""
        return self.position(last) if self._has_sequences or self.has_positions else newest_ns
