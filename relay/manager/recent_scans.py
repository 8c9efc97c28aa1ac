"""Keeps for some seconds the tick batches that a repair's scan has passed."""

from __future__ import annotations

import threading
from collections.abc import Iterable

from relay.eventlog.port import LogRecord
from relay.manager.engine.repair import RepairCollector, RepairWanted
from relay.protocol.tick_batch import BATCH_PREFIX
from relay.protocol.v1 import request_pb2

__all__ = ["RecentScans"]

_KEEP_S, _BYTES_MAX = 10.0, 128 << 20


class RecentScans:
    """After a stall, a client asks for the same seconds of every ticker, but only for a few tickers at a time."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._batches: dict[bytes, dict[int, bytes]] = {}
        self._bytes = 0

    def add(self, records: Iterable[LogRecord]) -> None:
        with self._lock:
            was_empty = not self._bytes
            for record in records:
                if self._bytes < _BYTES_MAX and record.value.startswith(BATCH_PREFIX):
                    of_key = self._batches.setdefault(record.key, {})
                    self._bytes += 0 if record.position.offset in of_key else len(record.value)
                    of_key[record.position.offset] = record.value
            if was_empty and self._bytes:
                timer = threading.Timer(_KEEP_S, self._forget)
                timer.daemon = True
                timer.start()

    def answer(self, wanted: RepairWanted) -> request_pb2.ReplayResponse | None:
        """Return the answer if every wanted tick is here. What is absent here may still be in the log."""
        with self._lock:
            batches = sorted(self._batches.get(wanted.key, {}).items())
        if not batches or wanted.by != "sequence" or wanted.topic.kind != "tick":
            return None
        collector = RepairCollector(wanted)
        collector.take(batches)
        return collector.answer() if collector.is_complete else None

    def _forget(self) -> None:
        with self._lock:
            self._batches, self._bytes = {}, 0
