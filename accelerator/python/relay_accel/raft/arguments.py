"""Checks that run before a call has any effect."""

from __future__ import annotations

import math
import os
import time
from numbers import Real
from pathlib import Path

from relay_accel.raft.errors import invalid

__all__ = ["Deadline", "check_bytes", "holds_node"]

_SLICE_S = 0.05


class Deadline:
    """The end of a call's ``timeout``; None is no limit."""

    __slots__ = ("_ends_at", "_timeout")

    def __init__(self, timeout: float | None) -> None:
        found: object = timeout
        if found is not None and not isinstance(found, float | int | Real):
            raise TypeError(f"expected a timeout in seconds or None, found {timeout!r}")
        if timeout is not None and not timeout >= 0:
            raise invalid(f"expected a timeout of 0 or more seconds, found {timeout}")
        self._timeout, self._ends_at = timeout, math.inf if timeout is None else time.monotonic() + timeout

    def next_slice(self, advice: str) -> float:
        """Return how long to sleep before looking again, or raise TimeoutError."""
        if (left := self._ends_at - time.monotonic()) <= 0:
            raise TimeoutError(f"no result within {self._timeout} s; {advice}")
        return min(left, _SLICE_S)


def check_bytes(what: str, value: object) -> None:
    """Raise TypeError unless the value is bytes."""
    if not isinstance(value, bytes):
        raise TypeError(f"expected {what} bytes, found {type(value).__name__}")


def holds_node(folder: str | os.PathLike[str]) -> bool:
    """Return whether a folder has a Raft node's files. Other entries, such as ``lost+found``, are ignored."""
    return any(any(Path(folder).glob(name)) for name in ("node", "vote", "wal_*", "snapshot_*"))
