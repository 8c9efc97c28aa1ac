"""Aeron's UDP protocol, version 0: frames as frozen values.

Ids and offsets are signed 32-bit numbers; receiver ids, tags and reserved values signed 64-bit ones.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from enum import IntEnum, IntFlag
from ipaddress import IPv4Address, IPv6Address
from typing import TYPE_CHECKING, Any, ClassVar, Self

from relay_accel import _wire
from relay_accel._wire import TermPositions
from relay_accel.wire.value import WireValue, refusal

if TYPE_CHECKING:
    from collections.abc import Buffer

__all__ = [
    "FRAME_ALIGNMENT",
    "DataFlag",
    "DataFrame",
    "ErrorFrame",
    "FrameHeader",
    "FrameType",
    "NakFrame",
    "PadFrame",
    "ResolutionEntry",
    "ResolutionFrame",
    "RttFlag",
    "RttFrame",
    "SetupFlag",
    "SetupFrame",
    "StatusMessageFlag",
    "StatusMessageFrame",
    "TermPositions",
    "decode",
    "walk",
]

FRAME_ALIGNMENT = 32
"""Frames begin at multiples of this many bytes, in a term and in a datagram."""


class FrameType(IntEnum):
    """The type of a frame."""

    PAD = 0
    DATA = 1
    NAK = 2
    STATUS_MESSAGE = 3
    ERROR = 4
    SETUP = 5
    RTT_MEASUREMENT = 6
    RESOLUTION = 7


class DataFlag(IntFlag):
    """Flags of a DATA frame, for fragments and heartbeats."""

    BEGIN = 0x80
    END = 0x40
    END_OF_STREAM = 0x20
    REVOKED = 0x10


class StatusMessageFlag(IntFlag):
    """Flags of an SM frame."""

    SEND_SETUP = 0x80
    END_OF_STREAM = 0x40


class SetupFlag(IntFlag):
    """Flags of a SETUP frame."""

    SEND_RESPONSE_SETUP = 0x80
    GROUP = 0x40


class RttFlag(IntFlag):
    """Flags of an RTTM frame."""

    REPLY = 0x80


@dataclass(frozen=True, slots=True)
class FrameHeader(WireValue):
    """The first eight bytes of every frame.

    ``frame_length`` counts these bytes and is 0 in a heartbeat; ``frame_type`` may be one that has no class here.
    """

    _kind: ClassVar[str] = "aeron.header"
    frame_length: int
    version: int
    flags: int
    frame_type: int


@dataclass(frozen=True, slots=True)
class DataFrame(WireValue):
    """DATA: a fragment of a message, at a term offset that is a multiple of 32.

    A ``payload`` of None is a heartbeat, which has the frame length 0 and is sent as a datagram of its own.
    """

    _kind: ClassVar[str] = "aeron.data"
    term_offset: int
    session_id: int
    stream_id: int
    term_id: int
    payload: bytes | None = b""
    flags: int = DataFlag.BEGIN | DataFlag.END
    reserved_value: int = 0


@dataclass(frozen=True, slots=True)
class PadFrame(WireValue):
    """PAD: ``frame_length`` bytes of a term that hold no message. Only its header is sent."""

    _kind: ClassVar[str] = "aeron.pad"
    frame_length: int
    term_offset: int
    session_id: int
    stream_id: int
    term_id: int
    flags: int = DataFlag.BEGIN | DataFlag.END
    reserved_value: int = 0


@dataclass(frozen=True, slots=True)
class StatusMessageFrame(WireValue):
    """SM: a receiver's position, window and group tag."""

    _kind: ClassVar[str] = "aeron.status_message"
    session_id: int
    stream_id: int
    consumption_term_id: int
    consumption_term_offset: int
    receiver_window: int
    receiver_id: int
    group_tag: int | None = None
    flags: int = 0


@dataclass(frozen=True, slots=True)
class NakFrame(WireValue):
    """NAK: ``length`` bytes that a receiver is missing."""

    _kind: ClassVar[str] = "aeron.nak"
    session_id: int
    stream_id: int
    term_id: int
    term_offset: int
    length: int
    flags: int = 0


@dataclass(frozen=True, slots=True)
class SetupFrame(WireValue):
    """SETUP: a stream's parameters. Lengths are in bytes, and a ``ttl`` of 0 means the system's default."""

    _kind: ClassVar[str] = "aeron.setup"
    term_offset: int
    session_id: int
    stream_id: int
    initial_term_id: int
    active_term_id: int
    term_length: int
    mtu: int
    ttl: int = 0
    flags: int = 0


@dataclass(frozen=True, slots=True)
class RttFrame(WireValue):
    """RTTM: a request to measure the round-trip time (``flags`` 0), or its reply (``RttFlag.REPLY``)."""

    _kind: ClassVar[str] = "aeron.rtt"
    session_id: int
    stream_id: int
    echo_timestamp_ns: int
    reception_delta_ns: int
    receiver_id: int
    flags: int = 0


@dataclass(frozen=True, slots=True)
class ErrorFrame(WireValue):
    """ERR: a receiver refuses a stream. ``text`` is at most 1,023 bytes of untrusted text.

    The flag 0x08 is set if there is a ``group_tag``.
    """

    _kind: ClassVar[str] = "aeron.error"
    session_id: int
    stream_id: int
    receiver_id: int
    error_code: int
    text: bytes = b""
    group_tag: int | None = None
    flags: int = 0

    @property
    def message(self) -> str:
        """The text, with invalid UTF-8 replaced."""
        return self.text.decode(errors="replace")


@dataclass(frozen=True, slots=True)
class ResolutionEntry(WireValue):
    """A driver's name (at most 512 bytes) and address in a RES frame. The flag 0x80 marks the sender itself."""

    _kind: ClassVar[str] = "aeron.resolution_entry"
    address: IPv4Address | IPv6Address
    udp_port: int
    name: bytes
    age_in_ms: int = 0
    flags: int = 0


@dataclass(frozen=True, slots=True)
class ResolutionFrame(WireValue):
    """RES: the names and addresses of drivers."""

    _kind: ClassVar[str] = "aeron.resolution"
    entries: tuple[ResolutionEntry, ...]
    flags: int = 0

    @classmethod
    def _from_values(cls, values: tuple[Any, ...]) -> Self:
        rows, flags = values
        return cls(tuple(ResolutionEntry(*row) for row in rows), flags)

    def _values(self) -> tuple[Any, ...]:
        return tuple(entry._values() for entry in self.entries), self.flags


_FRAMES: tuple[type[WireValue], ...] = (
    PadFrame,
    DataFrame,
    NakFrame,
    StatusMessageFrame,
    ErrorFrame,
    SetupFrame,
    RttFrame,
    ResolutionFrame,
)
_BY_KIND = {frame._kind: frame for frame in _FRAMES}


def decode(buffer: Buffer, offset: int = 0) -> WireValue:
    """Read the frame of any type that begins at ``offset``. Raises like :meth:`WireValue.decode`."""
    header = FrameHeader.decode(buffer, offset)
    if header.frame_type >= len(_FRAMES):
        raise refusal("INVALID", "type", offset + 6, f"0 to {len(_FRAMES) - 1}", str(header.frame_type))
    return _FRAMES[header.frame_type].decode(buffer, offset)


def walk(datagram: Buffer) -> Iterator[tuple[int, WireValue]]:
    """Yield offset (bytes) and value of each frame of a datagram.

    Raises:
        WireError: at the first invalid frame.
    """
    found, error = _wire.walk(datagram)
    for offset, kind, values in found:
        yield offset, _BY_KIND[kind]._from_values(values)
    if error is not None:
        raise error
