"""Describes a process's exit code in words."""

from __future__ import annotations

import signal

__all__ = ["describe_exit_code"]

_WRAPPED_KILL = 128 + signal.SIGKILL
"""The exit code of a shell or another wrapper process whose child was killed by SIGKILL."""


def describe_exit_code(code: int) -> str:
    """Describe a ``subprocess`` return code as a phrase, such as "was killed (signal 15)"."""
    if code in (-signal.SIGKILL, _WRAPPED_KILL):
        return "was killed (signal 9), perhaps for lack of memory"
    if code < 0:
        return f"was killed (signal {-code})"
    return f"ended with exit code {code}"
