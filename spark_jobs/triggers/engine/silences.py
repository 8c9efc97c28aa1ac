"""Detects silences of one ticker: periods without a trade, measured in exchange time."""

from __future__ import annotations

from bisect import insort
from collections.abc import Sequence

from spark_jobs.triggers.engine.listeners import Hits, SourceListener

__all__ = ["SilenceTimers"]


class SilenceTimers:
    """The durations of the silence conditions on one ticker, shortest first."""

    def __init__(self) -> None:
        self._entries: list[tuple[int, str, int, SourceListener]] = []

    def __bool__(self) -> bool:
        return bool(self._entries)

    def add(self, listener: SourceListener, mask: int, duration_ns: int) -> None:
        """Add a duration that a trigger waits for."""
        insort(self._entries, (duration_ns, listener.trigger_id, mask, listener))

    def remove(self, listener: SourceListener) -> None:
        """Remove all of a trigger's durations."""
        self._entries = [entry for entry in self._entries if entry[3] is not listener]

    def ended(
        self, last_ns: int, from_ns: int, until_ns: int, unseen: Sequence[tuple[int, int]]
    ) -> list[tuple[int, int, Hits]]:
        """Return, in order, the silences that reached their duration between two times, inclusive.

        Args:
            last_ns: the time of the last trade. A silence begins then or at the trigger's start, whichever is later.
            from_ns, until_ns: the inclusive time range to search.
            unseen: ascending time ranges in which trades may be missing; a silence restarts after each.

        Returns:
            For each: when it reached its duration, the duration, and the hits.
        """
        if not self._entries or until_ns - last_ns < self._entries[0][0]:
            return []
        found: dict[tuple[int, int], Hits] = {}
        unseen = [span for span in unseen if span[1] > last_ns]
        for duration_ns, _, mask, listener in self._entries:
            due_ns = max(last_ns, listener.start_ns) + duration_ns
            for first_ns, end_ns in unseen:
                if first_ns < due_ns:
                    due_ns = max(due_ns, end_ns + duration_ns)
            if from_ns <= due_ns <= until_ns:
                hits = found.setdefault((due_ns, duration_ns), {})
                hits[listener] = hits.get(listener, 0) | mask
        return [(due_ns, duration_ns, hits) for (due_ns, duration_ns), hits in sorted(found.items(), key=_sort_key)]


def _sort_key(entry: tuple[tuple[int, int], Hits]) -> tuple[int, int]:
    return entry[0]
