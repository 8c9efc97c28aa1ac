"""Bars made from ticks wait a little, so that a second's bars are not a commit of their own each second.

So do the full batches of a long fetch: a commit costs ten times as much as decoding one of them.

What waits is in memory only: the tables' offsets lie before it, so a start reads it again. Whatever else comes takes
it along into its own commit, at once; so no batch is ever committed before one that came earlier.
"""

from __future__ import annotations

from relay.protocol.envelope import LOG_RECORD_ROWS_MAX
from spark_jobs.history.batch import MicroBatch

__all__ = ["TickBarBuffer"]

_FETCHED_WAIT_S = 2.0


class TickBarBuffer:
    """Micro-batches that bring only bars made from ticks, or the middle of a long fetch.

    Times are seconds of a monotonic clock.

    Args:
        wait_s: how long the oldest waits; 0 holds nothing.
        rows_max: this many bars made from ticks are committed at once.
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
        """Take a micro-batch in if it may wait; return whether it does."""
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
        """Return whether any has waited long enough."""
        return bool(self._batches) and now >= self._due

    def take(self) -> MicroBatch | None:
        """Return all that waits as one micro-batch, and hold it no longer; None when nothing does."""
        batches = self._batches
        self._batches = []
        self._rows = 0
        return batches[-1].after(*batches[:-1]) if batches else None
