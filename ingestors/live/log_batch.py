"""Collects the messages of one feed into log records."""

from __future__ import annotations

from ingestors.live.forwarder import LogForwarder
from ingestors.live.spill import LogEntry
from relay.protocol.record_batch import record_batch

__all__ = ["LogBatch"]

_MESSAGES_MAX, _BYTES_MAX = 100, 32 * 1024
"""Jobs limit a micro-batch by its records, so these bound their memory."""


class LogBatch:
    """Waits for :meth:`flush`, or until a record is full. These records yield to trades in a spill that fills up.

    Attributes:
        dropped: messages that could be kept nowhere; its owner resets it.
    """

    def __init__(self, forwarder: LogForwarder, topic: str, key: bytes, type_id: int) -> None:
        self._forwarder, self._topic, self._key, self._type_id = forwarder, topic, key, type_id
        self._bodies: list[bytes] = []
        self._bytes = self.dropped = 0

    def add(self, body: bytes) -> None:
        """Take a serialized message."""
        self._bodies.append(body)
        self._bytes += len(body)
        if self._bytes >= _BYTES_MAX or len(self._bodies) == _MESSAGES_MAX:
            self.flush()

    def flush(self) -> bool:
        """Append what waits; return whether there was any."""
        if not self._bodies:
            return False
        bodies, self._bodies, self._bytes = self._bodies, [], 0
        entry = LogEntry(self._topic, self._key, record_batch(self._type_id, bodies), 0, -1)
        if self._forwarder.is_crowded or not self._forwarder.append(entry):
            self.dropped += len(bodies)
        return True
