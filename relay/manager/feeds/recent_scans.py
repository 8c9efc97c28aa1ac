"""Caches for some seconds the tick batches that a repair has scanned, for the repairs that follow."""

from __future__ import annotations

import threading
import time
from collections.abc import Iterable

from relay.eventlog.port import LogRecord
from relay.manager.feeds.engine.repair import RepairCollector, RepairQuery
from relay.protocol.tick_batch import BATCH_PREFIX
from relay.protocol.v1 import request_pb2

__all__ = ["RecentScans"]

_KEEP_S = 10.0
_BYTES_MAX = 128 << 20


class RecentScans:
    """Caches scanned tick batches.

    After a stall, a client asks for the same seconds of every ticker, a few at a time.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._batches: dict[bytes, dict[int, bytes]] = {}
        self._bytes = 0
        self._used_s = 0.0
        self._timer: threading.Timer | None = None

    def add(self, records: Iterable[LogRecord]) -> None:
        """Cache the tick batches among records, evicting the oldest keys when full."""
        with self._lock:
            for record in records:
                if record.value.startswith(BATCH_PREFIX):
                    of_key = self._batches.setdefault(record.key, {})
                    self._bytes += len(record.value) - len(of_key.get(record.position.offset, b""))
                    of_key[record.position.offset] = record.value
            while self._bytes > _BYTES_MAX:
                self._bytes -= sum(map(len, self._batches.pop(next(iter(self._batches))).values()))
            self._used_s = time.monotonic()
            if self._bytes and self._timer is None:
                self._start_expiry_timer()

    def answer(self, wanted: RepairQuery) -> request_pb2.ReplayResponse | None:
        """Return the reply if the cache has its whole page. Otherwise the log must be scanned."""
        with self._lock:
            batches = sorted(self._batches.get(wanted.key, {}).items())
        if not batches or wanted.by != "sequence" or wanted.topic.kind != "tick":
            return None
        collector = RepairCollector(wanted)
        collector.take(batches)
        if not collector.has_whole_page:
            return None
        self._used_s = time.monotonic()
        return collector.answer()

    def _start_expiry_timer(self) -> None:
        self._timer = threading.Timer(_KEEP_S, self._clear_if_idle)
        self._timer.daemon = True
        self._timer.start()

    def _clear_if_idle(self) -> None:
        with self._lock:
            if time.monotonic() - self._used_s < _KEEP_S:
                self._start_expiry_timer()
            else:
                self._batches = {}
                self._bytes = 0
                self._timer = None
