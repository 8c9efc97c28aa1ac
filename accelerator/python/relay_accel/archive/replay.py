"""Reads a recording in order."""

from __future__ import annotations

import math
from collections import deque
from time import monotonic
from typing import Self

from relay_accel._log import Records
from relay_accel._native import Counter, Counters, Producer
from relay_accel.archive.entries import KEY, Entry
from relay_accel.log import Backend
from relay_accel.meter import Meter
from relay_accel.net import Publication

__all__ = ["FOREVER", "Replay"]

FOREVER = (1 << 63) - 1
_FETCH_BYTES = 512 << 10
_WAIT_S = 0.1


class Replay:
    """An iterator of entries, from :meth:`Recording.replay`. Use it from one thread at a time.

    Attributes:
        gaps: the number of gaps read so far, including any after the last entry.
    """

    def __init__(
        self,
        log: Backend,
        topic: str,
        positions: range,
        *,
        times: range = range(1 << 63),
        stream_id: int | None = None,
        limit: int | None = None,
    ) -> None:
        self._log, self._partition, self._times, self._stream_id = log, (topic, 0), times, stream_id
        self._next, self._end, self._left = positions.start, positions.stop, math.inf if limit is None else limit
        self._ready: deque[Entry] = deque()
        self._after_gap, self.gaps = False, 0
        # The position just after the last returned entry, so that a resumed replay sees an unreported gap again.
        self._position = positions.start
        self._returned = 0
        self._replayed: Counter | None = None

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Entry:
        if not (self._ready or self._fill_ready_queue(None)):
            raise StopIteration
        self._position = self._ready[0].position + 1
        self._returned += 1
        if self._replayed is not None:
            self._replayed.add()
        return self._ready.popleft()

    def count_into(self, counters: Counters) -> None:
        """Count the replayed entries, past and future, in ``arc.records.replayed``. Call it once."""
        self._replayed = Meter(counters, ["arc.records.replayed"], lambda: [self._returned]).counter(0)

    @property
    def position(self) -> int:
        """Where another replay must start in order to continue this one."""
        return self._position

    def lag(self) -> int:
        """Return how many positions are recorded but unread. At 0, a following replay is live."""
        return self._log.topic(self._partition[0]).partitions[0].end - (self._position if self._ready else self._next)

    def poll_batch(self, limit: int = 1024, *, timeout: float | None = 1.0) -> list[Entry]:
        """Return up to ``limit`` entries as soon as there are any; none after the timeout or at the end."""
        self._fill_ready_queue(timeout)
        return [next(self) for _ in range(min(limit, len(self._ready)))]

    def into(self, sink: Producer | Publication, *, timeout: float | None = None) -> int:
        """Write the entries to a ring or a UDP stream at its readers' pace, and return how many.

        If the sink raises, as it does after being full for ``timeout`` seconds, call again to continue.
        """
        count = 0
        while self._fill_ready_queue(None):
            entry = self._ready[0]
            if isinstance(sink, Producer):
                # A ring's type ids must be positive, but a UDP recording stores session ids as type ids, which may not
                # be.
                sink.put(entry.payload, timeout=timeout, type_id=max(1, entry.type_id))
            else:
                sink.put(entry.payload, timeout=timeout)
            next(self)
            count += 1
        return count

    def _fill_ready_queue(self, timeout: float | None) -> bool:
        deadline = monotonic() + (math.inf if timeout is None else timeout)
        while not self._ready and self._left and self._next < self._end:
            wait = max(0.0, min(_WAIT_S, deadline - monotonic()))
            if not (found := self._log.fetch([(self._partition, self._next)], _FETCH_BYTES, wait)):
                if monotonic() >= deadline:
                    break
                continue
            if self._is_after_end_time(found[1]):
                self._next = min(found[1].next_offset, self._end)
                continue
            for position, time_ns, key, payload, _ in map(found[1].row, range(len(found[1]))):
                if position >= self._end or not self._left:
                    break
                self._on_record(position, time_ns, key, payload)
            if self._left:
                self._skip_to(min(found[1].next_offset, self._end))
            # Apply the timeout only with `follow`, where records of other streams could keep this loop busy forever. A
            # finite replay must not time out, because its caller would take an empty result for the end.
            if self._end == FOREVER and monotonic() >= deadline:
                break
        return bool(self._ready)

    def _is_after_end_time(self, records: Records) -> bool:
        """Return whether a batch is entirely after the end time and has no gaps, so that it can be skipped.

        Timestamps are not monotonic, so a replay cannot simply stop at its end time.
        """
        count = len(records)
        return (
            0 < count == records.next_offset - self._next
            and all(map(self._times.stop.__le__, memoryview(records.buffers()[1]).cast("B").cast("q")))
            and None not in records.values(0, count)
        )

    def _on_record(self, position: int, time_ns: int, key: bytes | None, payload: bytes | None) -> None:
        self._skip_to(position)
        self._next += 1
        # Any Kafka client can write to the topic, with any key.
        stream_id, type_id = KEY.unpack(key) if key and len(key) == KEY.size else (0, 0)
        if self._stream_id not in (None, stream_id):
            return
        if payload is None:
            self._note_gap()
        elif time_ns in self._times:
            self._ready.append(Entry(position, time_ns, stream_id, type_id, payload, self._after_gap))
            self._after_gap, self._left = False, self._left - 1

    def _skip_to(self, position: int) -> None:
        if position > self._next:
            self._next = position
            self._note_gap()

    def _note_gap(self) -> None:
        self.gaps += not self._after_gap
        self._after_gap = True
