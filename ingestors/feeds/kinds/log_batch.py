"""Collects the messages of one feed into log records."""

from __future__ import annotations

from collections.abc import Callable

from ingestors.feeds.forwarder import LogForwarder
from ingestors.feeds.spill import LogEntry
from relay.protocol.record_batch import batch_head, framed

__all__ = ["LogBatch"]

_MESSAGES_MAX = 100
_BYTES_MAX = 32 * 1024
"""Jobs limit a micro-batch by its records, so these bound their memory."""


class LogBatch:
    """Waits for :meth:`flush`, or until a record is full. These records yield to trades in a spill that fills up.

    Args:
        to_record: makes the log record of a record batch.

    Attributes:
        dropped: messages that could be kept nowhere; its owner resets it.
    """

    def __init__(
        self, forwarder: LogForwarder, topic: str, key: bytes, type_id: int, to_record: Callable[[bytes], bytes] = bytes
    ) -> None:
        self._to_record = to_record
        self._forwarder = forwarder
        self._topic = topic
        self._key = key
        self._head = batch_head(type_id)
        self._parts: list[bytes] = []
        self._count = 0
        self._bytes = 0
        self.dropped = 0

    def add(self, body: bytes) -> None:
        """Take a serialized message."""
        self.add_framed(framed(body), 1)

    def add_framed(self, messages: bytes, count: int) -> None:
        """Take messages that fit one record, each after its length."""
        if self._count + count > _MESSAGES_MAX:
            self.flush()
        self._parts.append(messages)
        self._count += count
        self._bytes += len(messages)
        if self._bytes >= _BYTES_MAX or self._count == _MESSAGES_MAX:
            self.flush()

    def flush(self) -> bool:
        """Append what waits; return whether there was any."""
        if not self._parts:
            return False
        entry = LogEntry(self._topic, self._key, self._to_record(b"".join([self._head, *self._parts])), 0, -1)
        if self._forwarder.is_crowded or not self._forwarder.append(entry):
            self.dropped += self._count
        self._parts = []
        self._count = 0
        self._bytes = 0
        return True
