"""Waits for a ring in asyncio, without a thread or busy polling."""

from __future__ import annotations

import asyncio
import math
import queue
from typing import Generic, Protocol, Self, TypeVar

__all__ = ["Messages", "SleepingReader", "payloads", "ready"]

T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)
_BURST = 256
_END_CHECK_S = 0.1
_BRIEFLY_S = 0.001
_LOOK_AGAIN_S = 1.0
"""A publisher that is out of descriptors cannot wake the reader, so sleeps are bounded."""


class SleepingReader(Protocol):
    """A consumer or receiver of a named segment, or a UDP endpoint."""

    def fileno(self) -> int:
        """Return the descriptor that becomes readable."""

    def arm(self) -> int:
        """Prepare to sleep; see :meth:`relay_accel.Consumer.arm`."""


class _Get(Protocol[T_co]):
    def __call__(self, *, timeout: float | None) -> T_co: ...


class _Queue(SleepingReader, Protocol):
    def get(self, *, timeout: float | None) -> bytes: ...


async def ready(reader: SleepingReader, *, timeout: float | None = None) -> bool:  # noqa: ASYNC109 - of the wait itself
    """Wait until there may be something to read.

    Args:
        reader: of a named ring, used only by this event loop.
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
                async with asyncio.timeout(min(left_s, _BRIEFLY_S if armed == 2 else _LOOK_AGAIN_S)):
                    await woken.wait()
            except TimeoutError:
                continue
            return True
        return True
    finally:
        loop.remove_reader(descriptor)


class Messages(Generic[T]):
    """``async for`` over a queue. A generator would be finished by a timeout or an error, and then report an end.

    Args:
        get: returns the next message without waiting, or raises ``queue.Empty`` or ``EOFError``.
        reader: to wait on. A ring on the heap has no descriptor and is polled.
    """

    def __init__(self, get: _Get[T], reader: SleepingReader | None) -> None:
        self._get, self._reader, self._count = get, reader, 0

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        self._count += 1
        if self._count % _BURST == 0:
            await asyncio.sleep(0)  # a queue that is never empty must not starve other tasks
        while True:
            try:
                return self._get(timeout=0)
            except EOFError:
                raise StopAsyncIteration from None
            except queue.Empty:
                pass
            await (asyncio.sleep(_BRIEFLY_S) if self._reader is None else ready(self._reader, timeout=_END_CHECK_S))


def payloads(consumer: _Queue, has_descriptor: bool) -> Messages[bytes]:
    """Return the asynchronous iterator of a consumer."""
    return Messages(consumer.get, consumer if has_descriptor else None)
