"""Buffers bars made from ticks, so that they do not cause a commit every second.

The full batches of a long fetch are buffered too: a commit costs ten times as much as decoding one batch.

The buffer is in memory only. Its records are beyond the committed offsets, so a restart reads them again. Any other
batch is committed at once together with the buffer, which keeps commits in log order.
"""

from __future__ import annotations

from relay.protocol.envelope import LOG_RECORD_ROWS_MAX
from spark_jobs.fetch.bars.batch import MicroBatch

__all__ = ["TickBarBuffer"]

_FETCHED_WAIT_S = 2.0


class TickBarBuffer:
    """Buffers micro-batches that contain only bars made from ticks, or intermediate batches of a long fetch.

    Times are seconds of a monotonic clock.

    Args:
        wait_s: the longest time that a batch is buffered; 0 turns buffering off.
        rows_max: the number of bars made from ticks at which the buffer is committed without waiting.
    """

    def __init__(self, *, wait_s: float, rows_max: int) -> None:
        self._wait_s = wait_s
        self._rows_max = rows_max
        self._batches: list[MicroBatch] = []
        self._rows = 0
        self._due = 0.0

    def __len__(self) -> int:
        return self._rows

    def offer(self, batch: MicroBatch, *, now: float) -> bool:
        """Buffer a micro-batch if it may wait; return whether it was buffered."""
        found = batch.rows
        rows = self._rows + len(found.tick_bars)
        if not self._wait_s or len(found.markets) or len(found.quarantine) or rows >= self._rows_max:
            return False
        due = now + self._wait_s
        if len(found.coverage):
            is_long = len(found.bars) - len(found.tick_bars) >= LOG_RECORD_ROWS_MAX
            if not is_long or any(found.coverage["is_last"].to_pylist()) or self.is_due(now=now):
                return False
            due = min(due, now + _FETCHED_WAIT_S)
        self._due = min(self._due, due) if self._batches else due
        self._batches.append(batch)
        self._rows = rows
        return True

    def is_due(self, *, now: float) -> bool:
        """Return whether the buffer has waited long enough to be committed."""
        return bool(self._batches) and now >= self._due

    def take(self) -> MicroBatch | None:
        """Empty the buffer and return its content as one micro-batch, or None if it was empty."""
        batches = self._batches
        self._batches = []
        self._rows = 0
        return batches[-1].after(*batches[:-1]) if batches else None
