"""Parts of async iterators that survive a cancelled ``anext``, as ``asyncio.wait_for`` causes at each timeout."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, Self

__all__ = ["CancelSafeIterator", "ShieldedStartup"]


class CancelSafeIterator[T]:
    """An async iterator that calls a function for each item. Unlike a generator, it survives a cancellation."""

    def __init__(self, next_item: Callable[[], Awaitable[T]]) -> None:
        self._next_item = next_item
        self._is_closed = False

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        if self._is_closed:
            raise StopAsyncIteration
        return await self._next_item()

    async def aclose(self) -> None:
        """End this iterator but not its source, as for a generator."""
        self._is_closed = True


class ShieldedStartup:
    """Runs a first step in its own task, so that it finishes even if every wait for it times out."""

    def __init__(self) -> None:
        self._task: asyncio.Task[object] | None = None

    async def wait(self, step: Callable[[], Coroutine[Any, Any, object]]) -> None:
        """Start the step unless it is running, and wait for its end. After an error, the next call starts it again."""
        if self._task is None:
            self._task = asyncio.create_task(step())
            # Without this, asyncio logs the error of a step for which nobody waits again.
            self._task.add_done_callback(lambda done: done.cancelled() or done.exception())
        task = self._task
        if not task.done():
            await asyncio.wait([task])
        self._task = None
        if not task.cancelled():
            task.result()

    def cancel(self) -> None:
        if self._task is not None:
            self._task.cancel()
