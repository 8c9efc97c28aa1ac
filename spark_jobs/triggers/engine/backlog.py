"""A bound on the total that all triggers buffer. On overflow, the triggers with the largest buffers lose entries."""

from __future__ import annotations

from collections import Counter
from typing import Protocol

from spark_jobs.triggers.engine.values import MatcherOutput

__all__ = ["Backlog", "EvictableBuffer"]


class EvictableBuffer(Protocol):
    """One trigger's buffer, as the backlog sees it."""

    @property
    def buffered(self) -> int:
        """The number of buffered entries."""

    def evict_half(self, out: list[MatcherOutput]) -> None:
        """Evict the older half of the entries."""


class Backlog:
    """Counts each trigger's buffered entries, and evicts from the largest buffers above the bound.

    Args:
        buffered_max: the most entries that all triggers together may buffer.
        overflow: name of the counter of evictions.
    """

    def __init__(self, buffered_max: int, overflow: str, counts: Counter[str]) -> None:
        self.buffered = 0
        self._buffered_max = buffered_max
        self._overflow_counter = overflow
        self._counts = counts
        self._buffers: dict[str, EvictableBuffer] = {}
        self._sizes: dict[str, int] = {}
        self._is_evicting = False

    def add(self, trigger_id: str, holder: EvictableBuffer) -> None:
        """Start tracking a trigger's buffer."""
        self._buffers[trigger_id] = holder
        self._sizes[trigger_id] = holder.buffered
        self.buffered += holder.buffered

    def remove(self, trigger_id: str) -> None:
        """Stop tracking a trigger's buffer."""
        if self._buffers.pop(trigger_id, None) is not None:
            self.buffered -= self._sizes.pop(trigger_id)

    def update_size(self, trigger_id: str, out: list[MatcherOutput]) -> None:
        """Update the total after a trigger's buffer has changed, and evict if it exceeds the bound."""
        buffered = self._buffers[trigger_id].buffered
        self.buffered += buffered - self._sizes[trigger_id]
        self._sizes[trigger_id] = buffered
        if self.buffered > self._buffered_max and not self._is_evicting:
            self._is_evicting = True
            self._evict_largest(out)
            self._is_evicting = False

    def _evict_largest(self, out: list[MatcherOutput]) -> None:
        """Evict half of each buffer larger than half the mean. That frees at least a quarter, so evictions are rare."""
        holding = [(trigger_id, holder) for trigger_id, holder in self._buffers.items() if holder.buffered]
        share = self.buffered // (2 * len(holding))
        for trigger_id, holder in holding:
            if holder.buffered > share:
                self._counts[self._overflow_counter] += 1
                holder.evict_half(out)
                self.update_size(trigger_id, out)
