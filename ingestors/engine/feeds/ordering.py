"""The ordering strategies for messages without consecutive ids (decision 0074)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Protocol

__all__ = ["InOrder", "Latest", "OutOfSequence", "Rising", "Sequencer"]

_OVERLAP_NS = 10 * 10**9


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
    """For messages that each replace the one before, such as quotes: older ones and repeats are dropped."""

    def __init__(self) -> None:
        self._time_ns = 0
        self._seen: set[bytes] = set()

    def take(self, message: Any) -> Sequence[Any]:
        if message.timestamp > self._time_ns:
            self._time_ns, self._seen = message.timestamp, set()
        # While a connection is replaced, both deliver each message, with different times of receipt.
        received_ns, message.received_at = message.received_at, 0
        content, message.received_at = message.SerializeToString(), received_ns
        if message.timestamp < self._time_ns or content in self._seen:
            return ()
        self._seen.add(content)
        return (message,)


class Rising:
    """For such messages with a ``sequence`` that rises, though not by one."""

    def __init__(self) -> None:
        self._sequence = self._received_ns = -1

    def take(self, message: Any) -> Sequence[Any]:
        if message.sequence > self._sequence:
            self._sequence, self._received_ns = message.sequence, message.received_at
            return (message,)
        if message.sequence < self._sequence and message.received_at - self._received_ns > _OVERLAP_NS:
            raise OutOfSequence(f"the sequence fell from {self._sequence} to {message.sequence}")
        return ()
