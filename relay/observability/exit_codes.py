"""Says in words how a process has ended."""

from __future__ import annotations

import signal

__all__ = ["how_ended"]

_WRAPPED_KILL = 128 + signal.SIGKILL
"""The exit code of a shell or a guard whose program was killed."""


def how_ended(code: int) -> str:
    """Return the words that follow the name of a process, for a return code of ``subprocess``."""
    if code in (-signal.SIGKILL, _WRAPPED_KILL):
        return "was killed (signal 9), perhaps for lack of memory"
    if code < 0:
        return f"was killed (signal {-code})"
    return f"ended with exit code {code}"
