"""Limits how many books of a host fetch their snapshots at once."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

__all__ = ["SnapshotTurns"]

_AT_ONCE = 4


class SnapshotTurns:
    """Admits a few fetches at a time, because a book keeps all its deltas while its fetch lasts.

    The busiest book is next: each second of its wait loses the most updates. A shadow's book comes last.
    """

    def __init__(self) -> None:
        self._waiting: dict[asyncio.Future[None], Callable[[], tuple[bool, int]]] = {}
        self._running = 0

    @property
    def count(self) -> int:
        """How many fetches wait or run."""
        return len(self._waiting) + self._running

    @asynccontextmanager
    async def turn(self, activity: Callable[[], tuple[bool, int]]) -> AsyncIterator[None]:
        """Wait for a turn. ``activity`` returns whether the book is missed by anybody, and how many deltas it lacks."""
        admitted = asyncio.get_running_loop().create_future()
        self._waiting[admitted] = activity
        self._admit()
        try:
            await admitted
            yield
        finally:
            if self._waiting.pop(admitted, None) is None:
                self._running -= 1
            self._admit()

    def _admit(self) -> None:
        while self._waiting and self._running < _AT_ONCE:
            admitted = max(self._waiting, key=lambda one: self._waiting[one]())
            del self._waiting[admitted]
            self._running += 1
            if not admitted.cancelled():
                admitted.set_result(None)
