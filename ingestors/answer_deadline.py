"""A deadline for a whole HTTP answer. httpx limits only each read, so a trickling answer would never end."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import httpx

__all__ = ["answer_deadline"]

_BYTES_PER_SECOND_MIN = 4_000


@asynccontextmanager
async def answer_deadline(seconds: float) -> AsyncIterator[Callable[[int], None]]:
    """End the block after ``seconds``, unless the yielded function is told that bytes have arrived.

    Bytes postpone the deadline by the time that a very slow link needs for them, and never further than ``seconds``
    from now. A large market list thus arrives on a slow link, and a fast beginning does not excuse a stall.

    Raises:
        httpx.ReadTimeout: the deadline has passed.
    """
    loop = asyncio.get_running_loop()
    due_seconds = loop.time() + seconds
    deadline = asyncio.timeout_at(due_seconds)

    def on_bytes(count: int) -> None:
        nonlocal due_seconds
        due_seconds = min(due_seconds + count / _BYTES_PER_SECOND_MIN, loop.time() + seconds)
        if not deadline.expired():
            deadline.reschedule(due_seconds)

    try:
        async with deadline:
            yield on_bytes
    except TimeoutError as error:
        raise httpx.ReadTimeout("the answer came too slowly") from error
