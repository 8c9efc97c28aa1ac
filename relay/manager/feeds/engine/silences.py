"""Measures the time since each ingestor's last heartbeat, to decide when a standby takes over. No I/O."""

from __future__ import annotations

from relay.model.periods import SECOND_NS
from relay.protocol.deadlines import GONE_NS, KEEPALIVE_NS, PRESENT_NS

__all__ = ["HeartbeatTimers"]

_STEP_MAX_NS = SECOND_NS // 2
_FORGOTTEN_NS = 60 * SECOND_NS


class HeartbeatTimers:
    """Counts only time in which the manager runs, so that its own pause makes no ingestor look dead."""

    def __init__(self) -> None:
        self._silent_ns: dict[str, int] = {}
        self._asked: set[str] = set()
        self._advanced_ns = 0

    def heard(self, ingestor_id: str) -> None:
        """Record a heartbeat of an ingestor."""
        self._silent_ns[ingestor_id] = 0
        self._asked.discard(ingestor_id)

    def expect(self, ingestor_id: str) -> None:
        """Restart the timer of an ingestor that did not have to send frequent heartbeats until now."""
        if ingestor_id not in self._asked:
            self._silent_ns[ingestor_id] = 0

    def should_poll(self, ingestor_id: str) -> bool:
        """Return whether to request a heartbeat from a silent ingestor. True only once until it is heard again."""
        if ingestor_id in self._asked or self._silent_ns.get(ingestor_id, 0) < 2 * KEEPALIVE_NS:
            return False
        self._asked.add(ingestor_id)
        return True

    def advance(self, now_ns: int) -> set[str]:
        """Advance the time, and return the ingestors that are presumed dead."""
        step_ns = min(max(0, now_ns - self._advanced_ns), _STEP_MAX_NS)
        self._advanced_ns = now_ns
        self._silent_ns = {name: one + step_ns for name, one in self._silent_ns.items() if one < _FORGOTTEN_NS}
        self._asked.intersection_update(self._silent_ns)
        return {name for name, silent_ns in self._silent_ns.items() if silent_ns >= GONE_NS}

    def was_heard_recently(self, ingestor_id: str) -> bool:
        """Return whether an ingestor was heard within the last second."""
        return self._silent_ns.get(ingestor_id, GONE_NS) <= PRESENT_NS
