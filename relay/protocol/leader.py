"""Which of several managers leads."""

from __future__ import annotations

__all__ = ["LeaderTracker"]


class LeaderTracker:
    """Tracks the leading manager: the one that claims leadership with the highest term. Times are monotonic.

    A leader that is silent for ``silence_ns`` is forgotten with its term, because a new cluster's terms start over.
    """

    def __init__(self, silence_ns: int) -> None:
        self._silence_ns = silence_ns
        self._until_ns = 0
        self._leader: int | None = None
        self.term = 0

    def leader(self, now_ns: int) -> int | None:
        """Return the number of the manager that leads."""
        return self._leader if now_ns < self._until_ns else None

    def claim(self, manager: int, term: int, now_ns: int) -> None:
        """Record a manager's claim to be the leader in a term."""
        if term > self.term or self.leader(now_ns) in (None, manager):
            self._leader = manager
            self.term = term
            self._until_ns = now_ns + self._silence_ns

    def on_not_leader(self, manager: int) -> None:
        """Record that a manager has reported that it is not the leader."""
        if manager == self._leader:
            self._leader = None
