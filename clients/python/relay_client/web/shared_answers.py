"""Lets requests that ask the same question at about the same time share one read."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine, Hashable
from typing import Any

__all__ = ["SharedAnswers"]

_KEPT_MAX = 8


class SharedAnswers[Answer]:
    """Keeps the newest answers for some seconds after they were read. A failure is not kept."""

    def __init__(self, kept_seconds: float, clock: Callable[[], float] = time.monotonic) -> None:
        self._kept_seconds = kept_seconds
        self._clock = clock
        self._running: dict[Hashable, asyncio.Task[Answer]] = {}
        self._kept: dict[Hashable, tuple[float, Answer]] = {}

    async def get(self, question: Hashable, read: Callable[[], Coroutine[Any, Any, Answer]]) -> Answer:
        """Return the answer to a question, which must name all that it depends on, also the user's rights."""
        oldest_s = self._clock() - self._kept_seconds
        self._kept = {key: kept for key, kept in self._kept.items() if kept[0] > oldest_s}
        if question in self._kept:
            return self._kept[question][1]
        if question not in self._running:
            self._running[question] = asyncio.create_task(self._read_and_keep(question, read))
        # A request that is cancelled must not end the read for the others.
        return await asyncio.shield(self._running[question])

    async def _read_and_keep(self, question: Hashable, read: Callable[[], Coroutine[Any, Any, Answer]]) -> Answer:
        try:
            answer = await read()
        finally:
            del self._running[question]
        self._kept[question] = self._clock(), answer
        if len(self._kept) > _KEPT_MAX:
            del self._kept[next(iter(self._kept))]
        return answer
