"""Sends and receives large frames without copying them."""

from __future__ import annotations

from collections.abc import Sequence

import zmq

from relay.transport.sockets import Socket

__all__ = ["receive_bulk", "send_bulk"]


def send_bulk(socket: Socket, frames: Sequence[bytes | memoryview]) -> bool:
    """Send on a ROUTER without blocking; return False if the peer is gone or its queue is full."""
    try:
        socket.send_multipart(frames, zmq.DONTWAIT, copy=False)
    except zmq.ZMQError as error:
        if error.errno not in (zmq.EAGAIN, zmq.EHOSTUNREACH):
            raise
        return False
    return True


def receive_bulk(socket: Socket, timeout_ms: int) -> list[memoryview] | None:
    """Return the frames of one message, or None after the timeout."""
    return [frame.buffer for frame in socket.recv_multipart(copy=False)] if socket.poll(timeout_ms) else None
