"""The interface through which a client receives published records, and its TCP implementation.

The other implementations are :class:`~relay.transport.broadcast.BroadcastReader` and
:class:`~relay.transport.udp.UdpReader`.
"""

from __future__ import annotations

from enum import Enum
from typing import TYPE_CHECKING, Protocol

from relay.transport.sockets import Socket, receive

if TYPE_CHECKING:
    from relay_accel import Batch, Forwarder

__all__ = ["RecordSource", "SocketReader", "SourceState"]

_RECEIVE_MAX = 256
_TOPIC_BYTES_MAX = 0xFFFF


class SourceState(Enum):
    """Whether a source delivers."""

    JOINING = "joining"
    LIVE = "live"
    GONE = "gone"


class RecordSource(Protocol):
    """Records (topic length, topic, version, body) in the order of publication, each at most once. One thread.

    Attributes:
        is_lapped: the last :meth:`take_batch` found that records were lost.
        is_corrupt: the last :meth:`take_batch` found the source unusable.
    """

    is_lapped: bool
    is_corrupt: bool

    @property
    def descriptor(self) -> Socket | int | None:
        """What a poller watches; None when the reader spins."""

    def take_batch(self) -> list[bytes] | Batch:
        """Return a bounded number of records without waiting."""

    def arm(self, sleep_ms: int) -> int:
        """Prepare to sleep in a poller; return for how many milliseconds at most."""

    def spin(self, seconds: float) -> bool:
        """Wait at most this long, outside a poller; return whether records are available."""

    def state(self) -> SourceState:
        """Return whether the source is joining, live or gone. May make system calls, so do not call it per message."""

    def close(self) -> None:
        """Release the source's resources."""


class SocketReader:
    """A SUB socket as a :class:`RecordSource`. ZeroMQ hides loss and reconnects; stamps and heartbeats reveal them."""

    def __init__(self, socket: Socket, native: Forwarder | None = None) -> None:
        # The accelerator is installed separately, so it may be older than this package.
        self.descriptor = socket
        self._native = native if hasattr(native, "receive_records") else None
        self.is_lapped = self.is_corrupt = False

    def take_batch(self) -> list[bytes] | Batch:
        """Return a burst of records. A malformed message keeps only its topic, so that its reader rejects it."""
        if self._native is not None:
            return self._native.receive_records(self.descriptor.underlying, _RECEIVE_MAX)
        records = []
        socket = self.descriptor
        for _ in range(_RECEIVE_MAX):
            frames = receive(socket)
            if frames is None:
                break
            if len(frames) != 3 or len(frames[1]) != 1 or len(frames[0]) > _TOPIC_BYTES_MAX:
                frames = [frames[0][:_TOPIC_BYTES_MAX]]
            records.append(len(frames[0]).to_bytes(2, "little") + b"".join(frames))
        return records

    def arm(self, sleep_ms: int) -> int:
        """Return ``sleep_ms``: a poller sees the socket's queue by itself."""
        return sleep_ms

    def spin(self, seconds: float) -> bool:
        """Return whether a message arrives within this time."""
        return bool(self.descriptor.poll(int(seconds * 1000)))

    def state(self) -> SourceState:
        """Return LIVE."""
        return SourceState.LIVE

    def close(self) -> None:
        """Close the socket."""
        self.descriptor.close(0)
