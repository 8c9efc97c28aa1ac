"""The second stage of a feed of messages: lets a stream continue a predecessor's, or its own earlier subscription."""

from __future__ import annotations

from collections.abc import Sequence
from copy import copy
from typing import Any, NamedTuple

from ingestors.feeds.engine.joining import JoinPoint, RecentMessages
from ingestors.feeds.engine.messages.order import MessageOrder, is_dated
from ingestors.feeds.engine.positions import is_same_across_connections
from relay.model.periods import MICROSECOND_NS, SECOND_NS

__all__ = ["MessageJoiner", "NewEvents"]

_OVERLAP_NS = 10 * SECOND_NS


class NewEvents(NamedTuple):
    """The events of a frame that the predecessor has not had, and whether a skipped one may have been new too."""

    events: Sequence[Any]
    may_have_lost: bool = False


class MessageJoiner:
    """Buffers ordered messages until the cut is known, then skips those that the predecessor has delivered.

    Attributes:
        held: the buffered messages; None unless the feed waits for a cut.
        is_waiting: a subscription to states has not sent its first one yet.
    """

    def __init__(self, order: MessageOrder) -> None:
        self._order = order
        self._join_point: JoinPoint | None = None
        self.held: RecentMessages[Any] | None = None
        self.is_waiting = False

    @property
    def is_at_join_point(self) -> bool:
        """Whether the next message may be one that the predecessor has had."""
        return self._join_point is not None

    def hold(self) -> None:
        """Hold messages from now on."""
        self.held = RecentMessages()

    def add(self, message: Any) -> None:
        """Hold a message."""
        if self.held is not None:
            self.held.add(message, message.received_at)

    def discard(self) -> None:
        """Drop the held messages, because the next one is missing or unusable and they cannot continue a run."""
        if self.held is not None:
            self.held.clear()

    def holds_all_after(self, last: Any, newest_ns: int) -> bool:
        """Return whether another attempt's last message can be found, and none after it was evicted."""
        order = self._order
        dropped = None if self.held is None else self.held.dropped
        if not order.has_stream_position(last):
            return False
        return dropped is None or order.position(dropped) <= order.highest_position(
            self._with_position(last), newest_ns
        )

    def release(self, last: Any, newest_ns: int) -> list[Any]:
        """Return the held messages. From now on, skip those up to the predecessor's last one, which may be None."""
        held = self.held or RecentMessages()
        self.held = None
        if last is not None:
            last = self._with_position(last)
            self._join_point = JoinPoint(self._order.highest_position(last, newest_ns), _identity(last))
        return held.take()

    def states_from(self, last: Any, held: Sequence[Any]) -> Sequence[Any]:
        """Return the buffered states that may follow the predecessor's last one, without comparing each in full."""
        position = self._order.position
        if not self._order.has_positions:
            return [one for one in held if position(one) >= position(last)]
        # If the predecessor's quote has no position, one is derived from its timestamp. Allow a tolerance then, because
        # real positions also count the earlier quotes with the same timestamp.
        tolerance = 0 if last.position else MICROSECOND_NS - 1
        last = self._with_position(last)
        for index in reversed(range(len(held))):
            one = held[index]
            may_match = (
                0 <= one.position - last.position <= tolerance
                or not is_same_across_connections(one.position)
                or one is held[-1]
            )
            if may_match and _identity(one) == _identity(last):
                self._join_point = None
                return held[index + 1 :]
        return [one for one in held if one.position >= last.position]

    def admits(self, message: Any, last: Any, *, is_unbroken: bool) -> bool:
        """Return whether a message follows ``last``, the one that was numbered last, whose run may have ended."""
        if self.is_waiting:
            if self._is_outdated(message, last):
                return False
            self.is_waiting = False
            if not is_unbroken:
                # Start a new run with the subscription's first state, even if it equals the predecessor's last state.
                self._join_point = None
        if self._join_point is not None and self._join_point.is_behind(
            self._order.position(message), _identity(message)
        ):
            return False
        self._join_point = None
        return True

    def new_events(self, frame: Sequence[Any]) -> NewEvents:
        """Return a frame's new events. It is compared as a whole, because events may be equal or out of time order."""
        if (join_point := self._join_point) is None:
            return NewEvents(frame)
        indexes = join_point.events_after([(self._order.position(one), _identity(one)) for one in frame])
        if not join_point.is_passed:
            return NewEvents(())
        self._join_point = None
        return NewEvents([frame[index] for index in indexes], join_point.may_have_lost)

    def _with_position(self, last: Any) -> Any:
        """Return a predecessor's last quote in this feed's form. Release 0.5.0 gave it a timestamp, but no position."""
        if not self._order.has_positions or last.position or not is_dated(last):
            return last
        converted = copy(last)
        converted.position = last.timestamp
        converted.timestamp = last.received_at
        return converted

    def _is_outdated(self, state: Any, last: Any) -> bool:  # noqa: PLR0911 - one case a line
        """Return whether a replaced connection or a predecessor has delivered a newer state."""
        order = self._order
        if last is None or not order.has_stream_position(state):
            return False
        if order.position(state) >= order.position(last):
            return False
        delay_ns = state.received_at - last.received_at
        if abs(delay_ns) >= _OVERLAP_NS:
            return False  # Two connections never overlap for that long.
        if delay_ns <= 0:
            return True  # The state arrived first, and has waited in a buffer.
        if order.has_positions:
            return is_same_across_connections(state.position)
        if order.position(state) <= 0:
            return False  # A state from REST has no sequence number.
        if not is_dated(state):
            return True
        # A lower sequence with a later time means that the exchange has restarted its sequence.
        return self._join_point is not None and state.timestamp <= last.timestamp


def _identity(message: Any) -> list[tuple[str, Any]]:
    """Return the fields of a message that are the same on every connection."""
    own = ("number", "received_at", "amount_unit", "position", "" if is_dated(message) else "timestamp")
    return [(field.name, value) for field, value in message.ListFields() if field.name not in own]
