"""Exponential back-off."""

from __future__ import annotations

__all__ = ["backoff_ns"]

_DOUBLINGS_MAX = 64
"""Takes any wait past any limit, and keeps the number small however long something has been failing."""


def backoff_ns(first_ns: int, doublings: int, *, max_ns: int) -> int:
    """Return the first wait doubled so many times, but at most ``max_ns``. A negative count is taken as none."""
    return min(first_ns << min(max(doublings, 0), _DOUBLINGS_MAX), max_ns)
