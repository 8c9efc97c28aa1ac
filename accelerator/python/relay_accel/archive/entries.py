"""A recorded message, and its form in the log (spec 0025)."""

from __future__ import annotations

import struct
from typing import NamedTuple

from relay_accel.log.errors import invalid

__all__ = ["KEY", "PAYLOAD_BYTES_MAX", "Entry", "key_of"]

KEY = struct.Struct("<Ii")
PAYLOAD_BYTES_MAX = 64 << 20


class Entry(NamedTuple):
    """A recorded message. ``after_gap`` is True if messages were lost since the previously replayed one."""

    position: int
    timestamp_ns: int
    stream_id: int
    type_id: int
    payload: bytes
    after_gap: bool = False


def key_of(stream_id: int, type_id: int) -> bytes:
    """Return a record's key."""
    if not (0 <= stream_id < 1 << 32 and -(1 << 31) <= type_id < 1 << 31):
        raise invalid(f"expected a stream_id from 0 to 2**32 - 1 and a 32-bit type_id, got {stream_id} and {type_id}")
    return KEY.pack(stream_id, type_id)
