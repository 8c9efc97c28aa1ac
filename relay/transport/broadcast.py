"""Market data from a gateway to clients on its host, through one broadcast in shared memory (proto/spec/0013).

At each start the gateway creates one segment, named by its epoch. Messages that some client subscribes to as ``@topic``
are written there before they are sent over TCP. A client gets the segment's name in the probe reply; being able to open
it proves that memory is shared. A record holds the same topic, version and body as the socket message.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from relay.protocol.envelope import VERSION_FRAME
from relay.protocol.topics import TOPIC_BYTES_MAX
from relay.transport.segments import (
    BROADCAST_PREFIX,
    RING_RECORD_BYTES_MAX,
    Places,
    remove_stale_segments,
    shared_memory_identity,
)
from relay.transport.source import SourceState

if TYPE_CHECKING:
    import relay_accel

__all__ = ["BroadcastReader", "ClientBroadcast", "record_of", "split_record"]

_FRAME_BYTES_MAX = 16
"""A record's overhead besides topic and body: lengths, version, alignment."""
_RECORD_SHARE = 8
"""A record may fill at most 1/N of a broadcast."""
_GONE = ("left", "dead")
_SLEEP_MS = {0: 0, 2: 1}
_RECEIVE_MAX = 1_024


def record_of(topic: bytes, body: bytes, *, version: bytes = VERSION_FRAME) -> bytes:
    """Encode a message as a ring record: topic length (u16, little-endian), topic, version, body."""
    return len(topic).to_bytes(2, "little") + topic + version + body


def split_record(record: bytes) -> tuple[bytes, bytes, bytes]:
    """Return a record's topic, version and body. A malformed record gives parts that are too short to be valid."""
    begin = 2 + int.from_bytes(record[:2], "little")
    return record[2:begin], record[begin : begin + 1], record[begin + 1 :]


class ClientBroadcast:
    """The gateway's writing end of the shared-memory broadcast to local clients. Not thread-safe.

    Args:
        relay_epoch: the random id of this start of the gateway.
        folder: the shared-memory folder; empty for the default.
        length: the minimum buffer size in bytes. It is raised to fit the largest message, and to a power of two.
        body_bytes_max: the largest message body that the sockets accept.
        is_shared: False keeps it inside this process, for UDP alone; it then has no name.

    Attributes:
        host_id: see :func:`~relay.transport.segments.shared_memory_identity`.
        transmitter: the buffer's writer, which the native forwarders use directly.
        refused: how many records the buffer has rejected; readers detect the loss by the stamps and repair it.

    Raises:
        LookupError: memory cannot be shared; the text says why.
    """

    def __init__(
        self, relay_epoch: int, *, folder: str, length: int, body_bytes_max: int, is_shared: bool = True
    ) -> None:
        try:
            import relay_accel
            from relay.transport.sbe_records import SbeRecords
        except ImportError as error:
            raise LookupError(f"the accelerator is not installed, or of another version: {error}") from error
        place: Places = {"directory": folder or None}
        needed = _RECORD_SHARE * (max(TOPIC_BYTES_MAX + body_bytes_max, RING_RECORD_BYTES_MAX) + _FRAME_BYTES_MAX)
        self.name = f"{BROADCAST_PREFIX}{relay_epoch:x}" if is_shared else ""
        self.length = 1 << (max(length, needed) - 1).bit_length()
        try:
            if is_shared:
                remove_stale_segments(place)
                self._segment = relay_accel.Broadcast.create(self.name, self.length, replace_stale=True, **place)
                self.transmitter = self._segment.transmitter()
                self._receiver = self._segment.receiver()
            else:
                self.transmitter, self._receiver = relay_accel.Broadcast.heap(self.length)
        except relay_accel.AccelError as error:
            raise LookupError(f"{error} ({error.code})") from error
        self.host_id = shared_memory_identity(folder) if is_shared else ""
        self.refused = 0
        self._topics: set[bytes] = set()
        self._sbe = SbeRecords(relay_epoch)

    @property
    def topics(self) -> int:
        """How many topics are broadcast. A topic that is wanted in both encodings counts twice."""
        return len(self._topics) + len(self._sbe)

    @property
    def unencodable(self) -> int:
        """How many messages were wanted in SBE and have no form in it."""
        return self._sbe.unencodable

    def receiver(self) -> relay_accel.Receiver:
        """Return a reader for another thread of this process, starting after the last record."""
        return self._receiver.another()

    def want(self, topic: bytes, *, on: bool, is_sbe: bool = False) -> None:
        """Start or stop broadcasting a topic, either in SBE or in its original encoding."""
        if not is_sbe:
            (self._topics.add if on else self._topics.discard)(topic)
        elif on:
            self._write(topic, self._sbe.begin(topic))
        else:
            self._sbe.end(topic)

    def has(self, topic: bytes) -> bool:
        """Return whether a topic is broadcast, in either encoding."""
        return topic in self._topics or topic in self._sbe

    def is_converted_to_sbe(self, topic: bytes) -> bool:
        """Return whether a topic is converted to SBE. The native forwarder cannot do that, so Python handles each
        message.
        """
        return topic in self._sbe

    def offer(self, topic: bytes, body: bytes) -> None:
        """Write a message in each encoding in which its topic is broadcast, if any."""
        if topic in self._topics:
            self._offer(record_of(topic, body))
        if topic in self._sbe:
            self._write(topic, self._sbe.of(topic, body))

    def _write(self, topic: bytes, records: list[bytes]) -> None:
        for record in records:
            self._offer(record_of(topic, record, version=b""))

    def _offer(self, record: bytes) -> None:
        self.refused += self.transmitter.offer(record) != 0

    def records(self) -> int:
        """Return how many messages were written."""
        return dict(self.transmitter.counts())["records"]

    def close(self) -> None:
        """Close the transmitter, which readers notice, and unlink the segment."""
        import relay_accel

        self.transmitter.close()
        if self.name:
            with suppress(relay_accel.AccelError):
                self._segment.unlink()


class BroadcastReader:
    """A client's reading end of the shared-memory broadcast. It starts after the last record. Not thread-safe.

    Args:
        name: the segment's name, as the gateway reported it.
        relay_epoch: the epoch of the gateway that reported the segment.
        host_id: the gateway's identifier of its shared memory; empty if it reported none.
        folder: the shared-memory folder; empty for the default.
        is_spinning: busy-wait instead of sleeping, so no wake-up descriptor is created.

    Attributes:
        descriptor: becomes readable when there is something to read, after :meth:`arm`; None when spinning.
        is_lapped, is_corrupt: whether records were overwritten before they were read; whether the buffer is unusable.

    Raises:
        LookupError: the segment cannot be opened; the text says why.
    """

    def __init__(self, name: str, *, relay_epoch: int, host_id: str, folder: str, is_spinning: bool) -> None:
        try:
            import relay_accel
        except ImportError as error:
            raise LookupError("the accelerator is not installed") from error
        if name != f"{BROADCAST_PREFIX}{relay_epoch:x}":
            raise LookupError(f"expected a segment named by the relay's epoch {relay_epoch:x}, got {name[:100]!r}")
        own = shared_memory_identity(folder)
        if host_id and own and host_id != own:
            raise LookupError("the relay's shared memory is not here: another host, container, user or folder")
        try:
            self._segment = relay_accel.Broadcast.open(name, directory=folder or None)
            state, pid = self._segment.transmitter_state()
            if state in (*_GONE, "vacant"):
                raise LookupError(f"the relay that wrote into {name} is gone (process {pid}: {state})")
            self._receiver = self._segment.receiver()
            self.descriptor = None if is_spinning else self._receiver.fileno()
        except relay_accel.AccelError as error:
            raise LookupError(f"{error} ({error.code})") from error
        self.is_lapped = self.is_corrupt = False

    def take(self) -> list[bytes]:
        """Return :meth:`take_batch` as a list."""
        return self.take_batch().payloads()

    def take_batch(self) -> relay_accel.Batch:
        """Return a bounded batch of records; :attr:`is_lapped` and :attr:`is_corrupt` describe this call."""
        batch = self._receiver.poll_batch(_RECEIVE_MAX)
        self.is_lapped = batch.lapped
        self.is_corrupt = batch.stop == "corrupt"
        return batch

    def arm(self, sleep_ms: int) -> int:
        """Prepare to sleep in a poller; return the longest sleep in milliseconds, or 0 if records are waiting."""
        return min(sleep_ms, _SLEEP_MS.get(self._receiver.arm(), sleep_ms))

    def spin(self, seconds: float) -> bool:
        """Busy-wait at most this long; return whether there are records. Lets other threads run."""
        return self._receiver.spin(seconds)

    def state(self) -> SourceState:
        """Return GONE if the gateway has left or is proven dead. Makes a system call, so do not call it per message."""
        return SourceState.GONE if self._receiver.transmitter_state()[0] in _GONE else SourceState.LIVE

    def close(self) -> None:
        """Close the reader and its wake-up descriptor."""
        self._receiver.close()
