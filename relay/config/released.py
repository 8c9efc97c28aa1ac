"""Former names of renamed settings. Each remains a field of its model, with the same value as the current name."""

from typing import Final

__all__ = ["RELEASED_SETTINGS"]

RELEASED_SETTINGS: Final[dict[str, dict[str, str]]] = {
    "client": {"heartbeat_timeout_ms": "beat_timeout_ms"},
    "ingestor": {"gap_wait_ms": "hole_hold_ms"},
    "manager": {"triggers_republish_seconds": "triggers_tell_seconds"},
}
"""By application: current name to released name. If both are given, the current one wins."""
