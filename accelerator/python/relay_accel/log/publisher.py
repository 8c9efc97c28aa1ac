"""Writes messages to a topic."""

from __future__ import annotations

import atexit
import logging
import os
import threading
import zlib
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from contextlib import ExitStack
from functools import partial
from typing import Any, Literal, NamedTuple, Self

from relay_accel._log import BatchBuilder
from relay_accel._native import AccelError
from relay_accel.forks import Owner
from relay_accel.log.backend import Backend
from relay_accel.log.errors import invalid
from relay_accel.log.headers import HeaderValue, Typed, encode
from relay_accel.log.messages import Message

__all__ = ["Publisher", "Receipt", "flush_publishers"]

_LOG = logging.getLogger("relay_accel.log")
_BULK_BYTES = 1 << 20
_RETRY_S = 1.0
_LINGERING: set[Publisher] = set()
"""The publishers that may have queued messages. Cleared after a fork, so a child does not store them a second time."""
os.register_at_fork(after_in_child=_LINGERING.clear)
Value = bytes | bytearray | memoryview | None


class Receipt(NamedTuple):
    """Where a batch was stored."""

    partition: int
    offsets: range


class Publisher:
    """Collects messages into batches and stores them in order. Safe to share between threads.

    A message goes to the given partition, else to the CRC-32 of its key modulo the partition count. Batches with
    neither are distributed round-robin. The partition count is fixed at the publisher's creation, so that the messages
    of a key stay in order.

    Args:
        topic: must exist.
        linger: seconds that a message may wait for others. With 0, :meth:`publish` stores it before it returns.
        batch_bytes: a batch is stored as soon as it is this large.
        compression: applied to batches of at least ``compression_threshold`` bytes.
        compression_threshold: batches below this size are not compressed, because they would gain too little.
    """

    def __init__(
        self,
        log: Backend,
        topic: str,
        *,
        linger: float = 0.01,
        batch_bytes: int = 256 << 10,
        compression: Literal["none", "gzip", "snappy", "lz4", "zstd"] = "none",
        compression_threshold: int = 4096,
    ) -> None:
        if not (0 <= linger <= 86_400 and batch_bytes > 0):
            raise invalid(f"expected a linger of 0 to 86400 s and positive batch_bytes, got {linger} and {batch_bytes}")
        BatchBuilder().build(compression)  # Refuses an unknown codec before any message is accepted.
        described = log.topic(topic)
        self.log, self._topic, self._partitions = log, topic, len(described.partitions)
        self._latest_partition_count = self._partitions
        # Stay an eighth below the topic's limit, because compression can enlarge random data.
        limit = int(described.settings.get("max.message.bytes", _BULK_BYTES)) * 7 // 8
        self._batch_bytes, self._bulk_bytes = min(batch_bytes, limit) if linger else 0, min(_BULK_BYTES, limit)
        self._linger, self._compression, self._threshold = linger, compression, compression_threshold
        self._pending: defaultdict[int, BatchBuilder] = defaultdict(BatchBuilder)
        self._next_partition = self._messages = self._batches = self._bytes = 0
        self._lock, self._closed, self._owner = threading.Lock(), threading.Event(), Owner("publisher")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def publish(
        self,
        value: Value,
        *,
        key: bytes | None = None,
        partition: int | None = None,
        headers: Mapping[str, HeaderValue | Typed] | None = None,
        message_id: int | None = None,
        timestamp_ns: int | None = None,
    ) -> None:
        """Queue a message; it is stored by the time :meth:`flush` returns. If this raises, it was not queued.

        ``message_id`` has 128 bits. A topic with ``relay.dedup.entries`` drops a message whose id it has seen.
        """
        has_headers = headers or message_id or timestamp_ns is not None
        self._enqueue_message(
            value,
            key,
            partition,
            None if timestamp_ns is None else timestamp_ns // 1_000_000,
            encode(headers or {}, message_id, timestamp_ns) if has_headers else None,
        )

    def publish_message(self, message: Message, *, partition: int | None = None) -> None:
        """Queue a copy of a received message, with its key, time and headers."""
        self._enqueue_message(
            message.value, message.key, partition, message.timestamp_ns // 1_000_000, list(message.raw_headers)
        )

    def publish_batch(
        self, values: Iterable[Value], *, key: bytes | None = None, partition: int | None = None
    ) -> list[Receipt]:
        """Store values in one partition before returning. They may be an Arrow array of binary or string type.

        Values beyond about 1 MiB are split into several batches. If one fails, a note on the exception says how many
        values were stored.
        """
        batch, receipts, stored = BatchBuilder(), [], 0
        count, fill = _batch_filler(values, batch)
        self._owner.check()
        with self._lock:
            index = self._choose_partition(key, partition)
            if self._pending.get(index):
                self._store(index, self._pending[index])
            try:
                while stored < count:
                    reached = fill(stored, key, self._bulk_bytes)
                    receipts.append(Receipt(index, range(*self._store(index, batch))))
                    stored = reached
            except Exception as error:
                error.add_note(f"the first {stored} of {count} values were stored")
                raise
        return receipts

    def flush(self) -> None:
        """Store the queued messages. If this raises, they stay queued."""
        self._owner.check()
        with self._lock:
            self._flush()

    def stats(self) -> dict[str, int]:
        """Return the messages, batches and uncompressed bytes that were stored, and the messages that are queued."""
        self._owner.check()
        with self._lock:
            queued = sum(map(len, self._pending.values()))
            return {"messages": self._messages, "batches": self._batches, "bytes": self._bytes, "queued": queued}

    def close(self) -> None:
        """Flush, and refuse further messages."""
        if not self._owner.is_current:
            return
        self._closed.set()
        try:
            self.flush()
        finally:
            # Do not flush again at exit: a failure has already been raised to the caller.
            _LINGERING.discard(self)

    def _choose_partition(self, key: bytes | None, partition: int | None) -> int:
        if self._closed.is_set():
            raise RuntimeError("this publisher is closed")
        if partition is None:
            return self._next_partition if key is None else zlib.crc32(key) % self._partitions
        if not (isinstance(partition, int) and 0 <= partition < self._latest_partition_count):
            self._latest_partition_count = self.log.partition_count(self._topic)
            if not (isinstance(partition, int) and 0 <= partition < self._latest_partition_count):
                raise invalid(
                    f"topic {self._topic} has partitions 0 to {self._latest_partition_count - 1}, got {partition!r}"
                )
        return partition

    def _enqueue_message(
        self,
        value: Value,
        key: bytes | None,
        partition: int | None,
        time_ms: int | None,
        headers: list[tuple[str, bytes | None]] | None,
    ) -> None:
        self._owner.check()
        with self._lock:
            while not (batch := self._pending[index := self._choose_partition(key, partition)]).push(
                value, key, time_ms, headers, self._batch_bytes
            ):
                self._store(index, batch)
            if batch.nbytes > self._batch_bytes:
                # A batch above the limit has only this message, so clearing it after a failure drops no other.
                try:
                    self._store(index, batch)
                finally:
                    batch.clear()
            elif self not in _LINGERING:
                threading.Thread(target=self._flush_later, name="log-publisher", daemon=True).start()
                _LINGERING.add(self)

    def _store(self, index: int, batch: BatchBuilder) -> tuple[int, int]:
        count, size = len(batch), batch.nbytes
        offsets = self.log.append(self._topic, index, batch, self._compression if size >= self._threshold else "none")
        batch.clear()
        self._messages += count
        self._batches += 1
        self._bytes += size
        if index == self._next_partition:
            self._next_partition = (index + 1) % self._partitions
        return offsets

    def _flush(self) -> None:
        for index, batch in self._pending.items():
            if batch:
                self._store(index, batch)

    def _flush_later(self) -> None:
        pause = self._linger
        while not self._closed.wait(pause):
            with self._lock:
                if not any(self._pending.values()):
                    _LINGERING.discard(self)
                    return
                try:
                    self._flush()
                    pause = self._linger
                except (AccelError, OSError, RuntimeError) as error:
                    if pause == self._linger:
                        _LOG.warning("messages for %s stay queued: %s", self._topic, error)
                    pause = self._linger + _RETRY_S


@atexit.register
def flush_publishers(log: Backend | None = None) -> None:
    """Store what unclosed publishers have queued for one log, or for all."""
    with ExitStack() as each:
        for publisher in _LINGERING.copy():
            if log is None or publisher.log is log:
                each.callback(publisher.close)


def _batch_filler(values: Any, batch: BatchBuilder) -> tuple[int, Callable[[int, bytes | None, int], int]]:
    """Return how many values there are, and a function that moves some into the batch."""
    if isinstance(values, bytes | str):
        raise invalid("expected several values, got one; use publish()")
    if hasattr(values, "null_count") and hasattr(values, "to_pylist"):
        if "binary" not in str(values.type) and "string" not in str(values.type):
            raise invalid(f"expected an Arrow array of binary or string type, got {values.type}")
        array = values.cast("large_binary")
        array = array.combine_chunks() if hasattr(array, "chunks") else array
        if len(array) and not array.null_count:
            _, bounds, data = array.buffers()
            bounds = bounds.slice(8 * array.offset, 8 * (len(array) + 1)).to_pybytes()
            return len(array), partial(batch.extend_packed, data or b"", bounds)
        values = array.to_pylist()
    values = values if isinstance(values, list) else list(values)
    return len(values), partial(batch.extend, values)
