"""The ordering strategies for messages without consecutive ids (decision 0074)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Protocol

from relay.protocol.deadlines import DRAIN_MAX_NS

__all__ = ["DistinctEvents", "InOrder", "Latest", "Merged", "OutOfSequence", "Rising", "Sequencer"]

_OVERLAP_NS = 10 * 10**9
_REMEMBERED_NS = 240 * 10**9
"""How long events are remembered for deduplication: longer than a stalled connection is kept."""
_STEP_BACK_NS = 3 * 10**9
_COMMON_FIELDS = ("ticker", "timestamp", "received_at")


class OutOfSequence(Exception):  # noqa: N818
    """A message does not follow the one before. The feed subscribes again, with a new sequencer."""


class Sequencer(Protocol):
    """Orders the messages of one subscription. Missed ones cannot be fetched; the exchange starts with its state."""

    def take(self, message: Any) -> Sequence[Any]:
        """Return what to publish now, or raise :class:`OutOfSequence`."""


class InOrder:
    """For messages that were ordered already."""

    def take(self, message: Any) -> Sequence[Any]:
        return (message,)


class Latest:
    """For messages that each replace the one before, such as quotes.

    Their timestamps may repeat or step back, so they identify duplicates only while two connections overlap.
    """

    def __init__(self) -> None:
        self._time_ns = 0
        self._received_ns = 0
        self._stood_ns: int | None = None
        """The timestamp of the latest long-lived state.

        A duplicate of that state would be old enough to be mistaken for a backward step of the clock.
        """
        self._seen: set[bytes] = set()
        self._last = b""

    @property
    def after(self) -> tuple[int | None, int | None]:
        """A message is new if its sequence and its time are above these."""
        return None, self._time_ns

    def take(self, message: Any) -> Sequence[Any]:
        if message.timestamp < self._time_ns - _STEP_BACK_NS and not self._is_overtaken(message):
            # Resubscribe, because dropping this message and those after it would leave an old state in effect.
            raise OutOfSequence("the exchange's time fell by more than 3 s")
        if message.timestamp > self._time_ns + _STEP_BACK_NS:
            self._stood_ns = self._time_ns
        if message.timestamp > self._time_ns:
            self._time_ns = message.timestamp
            self._received_ns = message.received_at
            self._seen = set()
        content = _deduplication_key(message)
        if message.timestamp < self._time_ns or content in self._seen:
            return ()
        self._seen.add(content)
        self._last = content
        return (message,)

    def take_new(self, message: Any) -> Sequence[Any]:
        """Accept a message that no other connection has delivered, unless it equals the last one."""
        if message.timestamp == self._stood_ns:
            # It is no other connection's duplicate, and would replace a newer state.
            self._stood_ns = None
        if ordered := self.take(message):
            return ordered
        if (content := _deduplication_key(message)) == self._last:
            return ()
        self._last = content
        if message.timestamp != message.received_at:
            # Raise the timestamp to that of the previous state, because readers sort by time.
            message.timestamp = self._time_ns
        return (message,)

    def _is_overtaken(self, message: Any) -> bool:
        """Return whether a message is a new connection's first state, and the old connection has sent a newer one."""
        is_dated = message.timestamp != message.received_at
        has_waited = 0 < self._received_ns - message.received_at < DRAIN_MAX_NS
        return bool(is_dated and (has_waited or message.timestamp == self._stood_ns))


class Rising:
    """Like :class:`Latest`, for messages whose ``sequence`` rises, though not by one."""

    def __init__(self) -> None:
        self._sequence = self._received_ns = -1

    @property
    def after(self) -> tuple[int | None, int | None]:
        """See :attr:`Latest.after`."""
        return self._sequence, None

    def take(self, message: Any) -> Sequence[Any]:
        if message.sequence > self._sequence:
            self._sequence = message.sequence
            self._received_ns = message.received_at
            return (message,)
        if message.sequence < self._sequence and message.received_at - self._received_ns > _OVERLAP_NS:
            raise OutOfSequence(f"the sequence fell from {self._sequence} to {message.sequence}")
        return ()


class Merged:
    """For messages that each change some fields of a state: the whole state is published. An empty field is removed."""

    def __init__(self) -> None:
        self._values: dict[str, Any] = {}
        self._times_ns: dict[str, int] = {}
        self._time_ns = 0

    def take(self, message: Any) -> Sequence[Any]:
        time_ns = message.timestamp
        is_new = message.timestamp > self._time_ns
        for field, value in message.ListFields():
            # Channels have their own delays, so each field has its own time.
            if field.name not in _COMMON_FIELDS and time_ns >= self._times_ns.get(field.name, 0):
                is_new |= self._values.get(field.name) != value
                self._values[field.name] = value
                self._times_ns[field.name] = time_ns
        self._time_ns = max(self._time_ns, time_ns)
        values = {name: value for name, value in self._values.items() if value}
        if not (is_new and values):
            return ()
        return (
            type(message)(ticker=message.ticker, timestamp=self._time_ns, received_at=message.received_at, **values),
        )

    def take_new(self, message: Any) -> Sequence[Any]:
        """Merge a message that no other connection has delivered, whatever its timestamp."""
        for field, _ in message.ListFields():
            self._times_ns.pop(field.name, None)
        return self.take(message)


class DistinctEvents:
    """For events without ids, such as liquidations. Equal events are repeats unless they came in the same frame."""

    def __init__(self) -> None:
        self._received_ns: dict[bytes, int] = {}

    def take(self, message: Any) -> Sequence[Any]:
        received_ns = message.received_at
        seen = self._received_ns
        while seen and seen[oldest := next(iter(seen))] < received_ns - _REMEMBERED_NS:
            del seen[oldest]
        return (message,) if seen.setdefault(_deduplication_key(message), received_ns) == received_ns else ()


def _deduplication_key(message: Any) -> bytes:
    """Return a message without its time of receipt, which differs between two connections."""
    received_ns = message.received_at
    message.received_at = 0
    content: bytes = message.SerializeToString()
    message.received_at = received_ns
    return content
