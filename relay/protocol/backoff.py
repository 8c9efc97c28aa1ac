"""Exponential back-off."""

from __future__ import annotations

__all__ = ["backoff_ns"]

_DOUBLINGS_MAX = 64
"""Enough doublings to exceed any limit. The cap keeps the integer small however long the failures last."""


def backoff_ns(first_ns: int, doublings: int, *, max_ns: int) -> int:
    """Return the first wait doubled so many times, but at most ``max_ns``. A negative count is taken as none."""
    return min(first_ns << min(max(doublings, 0), _DOUBLINGS_MAX), max_ns)
