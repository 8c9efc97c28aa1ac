"""Tunes Python's garbage collector for a process with many long-lived objects."""

from __future__ import annotations

import ctypes
import gc
import mmap
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

__all__ = ["LongLivedObjects", "gc_paused_for_imports", "reduce_gc_frequency"]

_FROZEN_AT_ONCE = 1_000
_HUGE_PAGE_BYTES = 2 << 20


class LongLivedObjects:
    """Keeps many items with many objects each, such as feeds, out of full collections, which would take seconds.

    The reference cycles of a frozen item are not collected after it has ended. So all are unfrozen once more items have
    ended than are left.
    """

    def __init__(self) -> None:
        self._running = 0
        self._unfrozen = 0
        self._ended = 0
        self._is_frozen = False

    def on_added(self) -> None:
        """Count a new item, and freeze the objects of every thousand."""
        self._running += 1
        self._unfrozen += 1
        if min(self._unfrozen, self._running) >= _FROZEN_AT_ONCE:
            gc.collect()
            _advise_huge_pages(gc.get_objects())
            gc.freeze()
            self._unfrozen = 0
            self._is_frozen = True

    def on_ended(self) -> None:
        """Count an item that has ended."""
        self._running -= 1
        self._ended += self._is_frozen
        if self._ended > self._running:
            gc.unfreeze()
            self._unfrozen = self._running
            self._ended = 0
            self._is_frozen = False


def _advise_huge_pages(objects: Iterable[object]) -> None:
    """Let Linux move these objects to huge pages, because a pass over thousands of items misses the TLB at each one.

    The kernel does that in the background, and only if it is configured to. A refusal has no consequence.
    """
    if not hasattr(mmap, "MADV_HUGEPAGE"):
        return
    advise = ctypes.CDLL(None).madvise
    advise.argtypes = ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int
    for page in {id(one) // _HUGE_PAGE_BYTES for one in objects}:
        advise(page * _HUGE_PAGE_BYTES, _HUGE_PAGE_BYTES, mmap.MADV_HUGEPAGE)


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
