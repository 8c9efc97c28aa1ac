"""How long each ingestor with a standby's feed has been silent. No I/O."""

from __future__ import annotations

from relay.protocol.deadlines import GONE_NS, PRESENT_NS
from relay.protocol.periods import NANOSECONDS

__all__ = ["Silences"]

_STEP_MAX_NS = NANOSECONDS // 2
_FORGOTTEN_NS = 60 * NANOSECONDS


class Silences:
    """Counts only time in which the manager runs, so that its own pause makes nobody silent."""

    def __init__(self) -> None:
        self._silent_ns: dict[str, int] = {}
        self._advanced_ns = 0

    def heard(self, ingestor_id: str) -> None:
        """Record a heartbeat of an ingestor."""
        self._silent_ns[ingestor_id] = 0

    def advance(self, now_ns: int) -> set[str]:
        """Advance the time, and return the ingestors that are presumed dead."""
        step_ns = min(max(0, now_ns - self._advanced_ns), _STEP_MAX_NS)
        self._advanced_ns = now_ns
        self._silent_ns = {name: one + step_ns for name, one in self._silent_ns.items() if one < _FORGOTTEN_NS}
        return {name for name, silent_ns in self._silent_ns.items() if silent_ns >= GONE_NS}

    def is_present(self, ingestor_id: str) -> bool:
        """Return whether an ingestor was heard within the last second."""
        return self._silent_ns.get(ingestor_id, GONE_NS) <= PRESENT_NS
