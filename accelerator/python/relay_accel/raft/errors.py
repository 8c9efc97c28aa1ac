"""How a request to a node can fail."""

from __future__ import annotations

from relay_accel._native import AccelError, ArgumentError, BusyError, StorageError

__all__ = ["LeadershipLostError", "NotLeaderError", "WedgedError", "invalid"]


class NotLeaderError(BusyError):
    """The request had no effect. ``leader`` is the leader's address, if one is known."""

    code = "NOT_LEADER"

    def __init__(self, leader: str | None) -> None:
        super().__init__(f"this node is not the leader; {f'ask {leader}' if leader else 'try again shortly'}")
        self.leader = leader


class LeadershipLostError(AccelError):
    """The command was appended, and may or may not take effect. Repeat it only if it is idempotent."""

    code = "LEADERSHIP_LOST"


class WedgedError(StorageError):
    """The node has stopped: its disk or its state machine failed, or it was removed from the cluster."""

    code = "WEDGED"


def invalid(text: str) -> ArgumentError:
    """Return the error for a wrong argument."""
    error = ArgumentError(text)
    error.code = "INVALID_ARGUMENT"
    return error
