"""The back-off before a process that has died is started again. No I/O."""

from __future__ import annotations

from dataclasses import dataclass

from relay.protocol.backoff import backoff_ns

__all__ = ["RestartPolicy"]


@dataclass(slots=True)
class RestartPolicy:
    """The restart back-off of one process.

    ::

        started ──died──► pause 0.5 s, 1, 2 … 30 s ──► started
           └── alive for 60 s ──► the back-off is reset
    """

    first_pause_s: float = 0.5
    longest_pause_s: float = 30.0
    forgiven_after_s: float = 60.0
    deaths: int = 0
    _started_at_s: float = 0.0

    def started(self, now_s: float) -> None:
        """Record that the process has started."""
        self._started_at_s = now_s

    def died(self, now_s: float) -> float:
        """Record that the process has died; return when to start it again."""
        if now_s - self._started_at_s >= self.forgiven_after_s:
            self.deaths = 0
        pause_ns = backoff_ns(round(self.first_pause_s * 1e9), self.deaths, max_ns=round(self.longest_pause_s * 1e9))
        self.deaths += 1
        return now_s + pause_ns / 1e9
