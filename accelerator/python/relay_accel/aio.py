"""Waits for a ring in asyncio, without a thread or busy polling."""

from __future__ import annotations

import asyncio
import math
import queue
from typing import Protocol, Self

__all__ = ["Messages", "SleepingReader", "payloads", "ready"]

_YIELD_EVERY = 256
_END_CHECK_S = 0.1
_SHORT_SLEEP_S = 0.001
_SLEEP_S_MAX = 1.0
"""The longest sleep before the ring is checked again. A publisher that is out of descriptors cannot wake the reader."""


class SleepingReader(Protocol):
    """A reader that can wait on a file descriptor: a consumer or receiver in shared memory, or a UDP endpoint."""

    def fileno(self) -> int:
        """Return the descriptor that becomes readable."""

    def arm(self) -> int:
        """Prepare to sleep; see :meth:`relay_accel.Consumer.arm`."""


class _Get[T](Protocol):
    def __call__(self, *, timeout: float | None) -> T: ...


class _Queue(SleepingReader, Protocol):
    def get(self, *, timeout: float | None) -> bytes: ...


async def ready(reader: SleepingReader, *, timeout: float | None = None) -> bool:  # noqa: ASYNC109 - of the wait itself
    """Wait until there may be something to read.

    Args:
        reader: the reader of a named ring, used only by this event loop.
        timeout: seconds; None waits indefinitely.

    Returns:
        False on timeout. True can be spurious: if the poll finds nothing, wait again.
    """
    loop = asyncio.get_running_loop()
    descriptor, woken = reader.fileno(), asyncio.Event()
    loop.add_reader(descriptor, woken.set)
    try:
        ends_at = None if timeout is None else loop.time() + timeout
        while (armed := reader.arm()) != 0:
            left_s = math.inf if ends_at is None else ends_at - loop.time()
            if left_s < 0:
                return False
            try:
                async with asyncio.timeout(min(left_s, _SHORT_SLEEP_S if armed == 2 else _SLEEP_S_MAX)):
                    await woken.wait()
            except TimeoutError:
                continue
            return True
        return True
    finally:
        loop.remove_reader(descriptor)


class Messages[T]:
    """An async iterator over a queue. It is not a generator, because a timeout or an error would end one for good.

    Args:
        get: returns the next message without waiting, or raises ``queue.Empty`` or ``EOFError``.
        reader: the reader to wait on; None for a ring on the heap, which has no descriptor and is polled.
    """

    def __init__(self, get: _Get[T], reader: SleepingReader | None) -> None:
        self._get, self._reader, self._count = get, reader, 0

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        self._count += 1
        if self._count % _YIELD_EVERY == 0:
            await asyncio.sleep(0)  # a queue that is never empty must not starve other tasks
        while True:
            try:
                return self._get(timeout=0)
            except EOFError:
                raise StopAsyncIteration from None
            except queue.Empty:
                pass
            await (asyncio.sleep(_SHORT_SLEEP_S) if self._reader is None else ready(self._reader, timeout=_END_CHECK_S))


def payloads(consumer: _Queue, has_descriptor: bool) -> Messages[bytes]:
    """Return the asynchronous iterator of a consumer."""
    return Messages(consumer.get, consumer if has_descriptor else None)
