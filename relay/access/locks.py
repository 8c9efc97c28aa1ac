"""Locks on files."""

from __future__ import annotations

from typing import IO, Any

__all__ = ["lock_file"]


def lock_file(handle: int | IO[Any], *, is_shared: bool = False, waits: bool = True) -> None:
    """Lock an open file until it is closed. Without ``waits``, a file that is locked raises ``BlockingIOError``."""
    # Windows has no fcntl, and `relay status` must start there.
    import fcntl

    fcntl.flock(handle, (fcntl.LOCK_SH if is_shared else fcntl.LOCK_EX) | (0 if waits else fcntl.LOCK_NB))
