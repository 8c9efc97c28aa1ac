"""Tunes Python's garbage collector for a process with many long-lived objects."""

from __future__ import annotations

import gc

__all__ = ["collect_seldom"]


def collect_seldom() -> None:
    """Make garbage collection rare. With thousands of feeds, a full one stops a process for up to half a second."""
    gc.freeze()
    gc.set_threshold(20_000)
