"""Tunes Python's garbage collector for a process with many long-lived objects."""

from __future__ import annotations

import gc
from collections.abc import Iterator
from contextlib import contextmanager

__all__ = ["gc_paused_for_imports", "reduce_gc_frequency"]


def reduce_gc_frequency() -> None:
    """Make garbage collection rare. With thousands of feeds, a full one stops a process for up to half a second."""
    gc.freeze()
    gc.set_threshold(20_000)


@contextmanager
def gc_paused_for_imports() -> Iterator[None]:
    """Disable garbage collection during large imports, where it frees nothing and costs up to a third of the time."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()
