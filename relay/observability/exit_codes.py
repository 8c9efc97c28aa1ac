"""Describes a process's exit code in words."""

from __future__ import annotations

__all__ = ["describe_exit_code"]

_SIGKILL = 9
"""Windows, where clients may show a server's status, has no name for it."""
_WRAPPED_KILL = 128 + _SIGKILL
"""The exit code of a shell or another wrapper process whose child was killed by SIGKILL."""


def describe_exit_code(code: int) -> str:
    """Describe a ``subprocess`` return code as a phrase, such as "was killed (signal 15)"."""
    if code in (-_SIGKILL, _WRAPPED_KILL):
        return "was killed (signal 9), perhaps for lack of memory"
    if code < 0:
        return f"was killed (signal {-code})"
    return f"ended with exit code {code}"
