"""Splits unfragmented WebSocket messages in the accelerator, bypassing the WebSocket library (decision 0070)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

__all__ = ["FrameSplitter"]

_BUFFER_BYTES = 128 * 1024
"""Twice the largest frame that the splitter takes, which is one with a 16-bit length."""


class FrameSplitter(asyncio.BufferedProtocol):
    """Takes a transport over between two frames, and gives it back at the first frame of another kind.

    Args:
        deliver: gets the messages of one read.
        size_max: a larger message is left to the library.

    Raises:
        ImportError: the accelerator is not installed.
    """

    def __init__(self, transport: asyncio.Transport, deliver: Callable[[list[bytes]], None], *, size_max: int) -> None:
        from relay_accel._ticks import split_frames

        self._split = split_frames
        self._transport = transport
        self._library: Any = transport.get_protocol()
        self._deliver = deliver
        self._size_max = size_max
        self._buffer = memoryview(bytearray(_BUFFER_BYTES))
        self._filled = 0
        self._is_giving_back = False

    def take_over(self) -> None:
        """Read from now on. The library must have no part of a frame left."""
        if not self._is_giving_back and not self._transport.is_closing():
            self._transport.set_protocol(self)

    def get_buffer(self, sizehint: int) -> memoryview:  # noqa: ARG002 - asyncio's signature
        return self._buffer[self._filled :]

    def buffer_updated(self, nbytes: int) -> None:
        filled = self._filled + nbytes
        messages, end, is_other = self._split(self._buffer[:filled], self._size_max)
        rest = bytes(self._buffer[end:filled])
        self._filled = 0 if is_other else len(rest)
        self._buffer[: len(rest)] = rest
        if messages:
            self._deliver(messages)
        if is_other:
            self._give_back(memoryview(rest))

    def eof_received(self) -> bool | None:
        return self._library.eof_received()  # type: ignore[no-any-return]

    def connection_lost(self, exc: Exception | None) -> None:
        self._library.connection_lost(exc)

    def pause_writing(self) -> None:
        self._library.pause_writing()

    def resume_writing(self) -> None:
        self._library.resume_writing()

    def _give_back(self, rest: memoryview) -> None:
        if self._transport.is_closing():
            return
        self._transport.set_protocol(self._library)
        try:
            while rest and not self._transport.is_closing():
                room = memoryview(self._library.get_buffer(len(rest)))
                count = min(len(room), len(rest))
                room[:count] = rest[:count]
                room.release()
                rest = rest[count:]
                # A chunk may end at a frame boundary, but reading may be taken over again only after the last chunk.
                self._is_giving_back = bool(rest)
                self._library.buffer_updated(count)
        finally:
            self._is_giving_back = False
