"""Copies a live stream into a recording."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Sequence
from typing import Self

from relay_accel._native import Consumer, Counters, FixedConsumer, Receiver, SegmentError, StorageError
from relay_accel.forks import Owner
from relay_accel.meter import Meter
from relay_accel.net import Subscription

__all__ = ["Recorder", "Source"]

Source = Consumer | FixedConsumer | Receiver | Subscription
Messages = Sequence[tuple[int, bytes | None]]
_GAP = (0, None)
_COUNTERS = ("arc.records.written", "arc.bytes.written", "arc.segments.sealed", "sys.errors")
_BATCH_BYTES = 4 << 20
_LOG = logging.getLogger("relay_accel.archive")
_BATCH, _WAIT_S, _RETRY_S = 4096, 0.05, 0.5


class Recorder:
    """A thread that reads a source, from :meth:`Recording.record`. Nothing else may read the source meanwhile.

    Attributes:
        messages: how many were stored.
        gaps: how often the source reported a loss.
    """

    def __init__(self, source: Source, store: Callable[[Messages, int], int], sealed: Callable[[], int] = int) -> None:
        self._source, self._store, self._sealed, self._owner = source, store, sealed, Owner("recorder")
        self.messages = self.gaps = self._bytes = self._errors = 0
        self._meter: Meter | None = None
        self._failure: Exception | None = None
        self._stopping, self._stop_by = threading.Event(), float("inf")
        self._thread = threading.Thread(target=self._run, name="archive-recorder", daemon=True)
        self._thread.start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def is_running(self) -> bool:
        """Whether the thread is recording. False after :meth:`close`, or after a failure, which ``close`` raises."""
        return self._thread.is_alive()

    def count_into(self, counters: Counters) -> None:
        """Report the recorder's totals, past and future, in the ``arc.*`` and ``sys.*`` counters. Call it once."""
        self._owner.check()
        self._meter = Meter(counters, _COUNTERS, lambda: (self.messages, self._bytes, self._sealed(), self._errors))
        self._meter.update()  # the thread may have stored a batch meanwhile

    def close(self, *, timeout: float = 30.0) -> None:
        """Store what has arrived, and stop. A source that never runs empty is abandoned after ``timeout`` seconds."""
        if not self._owner.is_current:
            return
        self._stop_by = time.monotonic() + timeout
        self._stopping.set()
        self._thread.join()
        failure, self._failure = self._failure, None
        if failure is not None:
            raise failure

    def _run(self) -> None:
        try:
            while time.monotonic() < self._stop_by:
                is_last, (messages, stop) = self._stopping.is_set(), self._read()
                self._record_messages(messages)
                if stop == "corrupt":
                    error = SegmentError("the recorded ring is corrupt; create it again")
                    error.code = "CORRUPT_CHANNEL"
                    raise error
                if is_last and stop != "limit":
                    return
                if not messages:
                    if stop == "in_progress" and isinstance(self._source, Consumer):
                        self._source.unblock()
                    self._source.wait(_WAIT_S)
        except Exception as error:  # noqa: BLE001 - close() raises it
            _LOG.exception("the recorder has stopped")
            self._failure = error
            self._count_error()

    def _read(self) -> tuple[Messages, str]:
        """Return what has arrived, with a marker at each loss, and why the reading stopped."""
        source = self._source
        if isinstance(source, Consumer | FixedConsumer):
            batch = source.peek_batch(_BATCH) if isinstance(source, Consumer) else source.pop_batch(_BATCH)
            return batch.messages(), batch.stop
        messages: list[tuple[int, bytes | None]] = []
        size = 0
        while len(messages) < _BATCH and size < _BATCH_BYTES:
            # Read a broadcast one message at a time, because a batch does not show where the writer lapped the reader.
            batch = source.poll_batch(1 if isinstance(source, Receiver) else _BATCH)
            if batch.lapped:
                messages.append(_GAP)
            elif not batch:
                return messages, batch.stop
            messages += batch.messages()
            size += batch.nbytes
        return messages, "limit"

    def _record_messages(self, messages: Messages) -> None:
        now_ns, stored = time.time_ns(), 0
        try:
            while stored < len(messages):
                stored += self._store_with_retry(messages[stored:], now_ns)
        finally:
            if stored and isinstance(self._source, Consumer):
                self._source.release(stored)
            gaps = messages[:stored].count(_GAP)
            self.messages, self.gaps = self.messages + stored - gaps, self.gaps + gaps
            self._bytes += sum(len(payload) for _, payload in messages[:stored] if payload)
            if stored and self._meter is not None:
                self._meter.update()

    def _count_error(self) -> None:
        self._errors += 1
        if self._meter is not None:
            self._meter.update()

    def _store_with_retry(self, messages: Messages, now_ns: int) -> int:
        """Store messages, retrying while the disk is full. Meanwhile the source slows its writer or reports a loss."""
        is_reported = False
        while True:
            try:
                return self._store(messages, now_ns)
            except StorageError as error:
                if error.code not in ("NO_SPACE", "SYSTEM") or self._stopping.wait(_RETRY_S):
                    raise
                if not is_reported:
                    _LOG.warning("the recorder is waiting for the disk: %s", error)
                    self._count_error()
                is_reported = True
