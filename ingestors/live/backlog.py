"""Frames that wait to be processed, so that a burst starves neither the event loop nor the exchange's socket.

Reading a frame is far cheaper than processing it. In a burst the socket is therefore read at full speed, which keeps
pings answered and receive times true, and frames are processed in slices with the loop's other work in between.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable

__all__ = ["FrameBacklog", "FrameHandler"]


_SLICE_BYTES = 128 * 1024
"""Processed in one turn of the loop: about four hundred JSON trades."""
_OVERHEAD_BYTES = 144
"""Memory of a waiting frame beside its payload."""

FrameHandler = Callable[[int, list[bytes], int], None]
"""Called with the connection's number, the payloads of one read and the receive time."""


def _size(data: list[bytes]) -> int:
    return sum(map(len, data)) + _OVERHEAD_BYTES * max(len(data), 1)


class FrameBacklog:
    """A bounded queue, in order of arrival; a frame that finds it idle is processed at once.

    Args:
        bytes_max: above it reading is paused, until a quarter of it is free.
        set_reading: pauses (False) or resumes (True) the sockets.
    """

    def __init__(self, *, bytes_max: int, set_reading: Callable[[bool], None]) -> None:
        self._bytes_max = bytes_max
        self._set_reading = set_reading
        self._waiting: deque[tuple[FrameHandler, int, list[bytes], int, int]] = deque()
        self._credit = _SLICE_BYTES
        self.is_full = False
        self.size_bytes = 0

    def age_ns(self, wall_ns: int) -> int:
        """Return how long the oldest frame has waited."""
        return max(0, wall_ns - self._waiting[0][3]) if self._waiting else 0

    def put(self, handle: FrameHandler, number: int, data: list[bytes], received_ns: int) -> None:
        """Process frames, now or in a later turn of the loop."""
        size = _size(data)
        if not self._waiting:
            if self._credit > 0:
                self._credit -= size
                handle(number, data, received_ns)
                return
            asyncio.get_running_loop().call_soon(self._process_slice)
        self._waiting.append((handle, number, data, received_ns, size))
        self.size_bytes += size
        if self.size_bytes > self._bytes_max and not self.is_full:
            self.is_full = True
            self._set_reading(False)

    def discount(self, data: list[bytes]) -> None:
        """Refund most of the slice's budget for frames that were cheap to process, or reading would outpace them."""
        self._credit += _size(data) * 63 // 64

    def clear(self) -> None:
        """Drop what waits."""
        self._waiting.clear()
        self.size_bytes = 0

    def _process_slice(self) -> None:
        self._credit = _SLICE_BYTES
        try:
            while self._waiting and self._credit > 0:
                handle, number, data, received_ns, size = self._waiting.popleft()
                self._credit -= size
                self.size_bytes -= size
                handle(number, data, received_ns)
        finally:
            if self._waiting:
                asyncio.get_running_loop().call_soon(self._process_slice)
            if self.is_full and self.size_bytes <= self._bytes_max * 3 // 4:
                self.is_full = False
                self._set_reading(True)
