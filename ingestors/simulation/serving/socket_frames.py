"""Encodes WebSocket frames. A server's frames are neither masked nor compressed, so they can be concatenated."""

from __future__ import annotations

__all__ = ["BINARY", "PING", "PONG", "TEXT", "frame"]

TEXT = 0x81
BINARY = 0x82
PING = 0x89
PONG = 0x8A
"""The first byte of a frame of each type: the FIN bit and the opcode."""
_SHORT_MAX = 125
_MEDIUM_MAX = 0xFFFF
_SHORT_HEADS = {
    kind: [bytes((kind, length)) for length in range(_SHORT_MAX + 1)] for kind in (TEXT, BINARY, PING, PONG)
}


def frame(kind: int, payload: bytes) -> bytes:
    """Return one whole frame."""
    length = len(payload)
    if length <= _SHORT_MAX:
        return _SHORT_HEADS[kind][length] + payload
    if length <= _MEDIUM_MAX:
        return bytes((kind, 126)) + length.to_bytes(2, "big") + payload
    return bytes((kind, 127)) + length.to_bytes(8, "big") + payload
