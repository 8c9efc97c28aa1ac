"""The compiled module.

Lengths are in bytes, timeouts in seconds, and other times in nanoseconds. A timeout of None never expires.

Use each end (producer, consumer, transmitter, receiver) from one thread at a time; a call while another is waiting
raises RuntimeError. An end of a named ring cannot be taken while a live process holds it (:class:`BusyError`,
``END_TAKEN``). It is released by ``close()``, by garbage collection, or when its process is proven dead. After a fork
it belongs to the parent, and using it in the child raises RuntimeError.

Layouts: proto/spec/0012.
"""

from collections.abc import Buffer, Sequence
from types import TracebackType
from typing import Literal, Self, final

from relay_accel import _books as _books
from relay_accel import _log as _log
from relay_accel import _net as _net
from relay_accel import _raft as _raft
from relay_accel import _sbe as _sbe
from relay_accel import _ticks as _ticks
from relay_accel import _wire as _wire
from relay_accel.aio import Messages

__all__ = [
    "AccelError",
    "AccessError",
    "ArgumentError",
    "Batch",
    "Broadcast",
    "BusyError",
    "Channel",
    "Claim",
    "Consumer",
    "Counter",
    "Counters",
    "FixedConsumer",
    "FixedProducer",
    "FixedRing",
    "Forwarder",
    "MpscRing",
    "Producer",
    "Receiver",
    "Ring",
    "SegmentError",
    "StorageError",
    "Transmitter",
    "__version__",
    "_books",
    "_log",
    "_net",
    "_raft",
    "_sbe",
    "_ticks",
    "_wire",
    "decimal_mantissa",
    "decimal_mantissas",
    "decimal_text",
    "decimal_texts",
    "default_directory",
    "market_define",
    "market_head",
    "market_ticker",
    "market_to_protobuf",
    "market_to_protobuf_by",
    "market_to_sbe",
    "market_to_sbe_by",
    "segment_names",
    "unlink",
]

__version__: str

_State = Literal["vacant", "left", "alive", "dead", "unknown"]
_Stop = Literal["limit", "empty", "in_progress", "closed", "corrupt"]

class AccelError(Exception):
    """Base class of the accelerator's errors."""

    code: str

class ArgumentError(AccelError):
    """A name, length or count is not allowed: INVALID_ARGUMENT, INVALID_NAME, INVALID_TERM_LENGTH."""

class SegmentError(AccelError):
    """The segment is damaged, or of another kind or version.

    Codes: INVALID_CHANNEL, UNSUPPORTED_VERSION, WRONG_KIND, TERM_LENGTH_MISMATCH, CORRUPT_CHANNEL.
    """

class BusyError(AccelError):
    """Another user holds the resource, or it is not ready: NOT_READY, END_TAKEN, NO_FREE_SLOT."""

class StorageError(AccelError):
    """ALREADY_EXISTS, NOT_FOUND, NO_SPACE, LOCK_BUSY, SYSTEM."""

class AccessError(AccelError):
    """The directory or file belongs to another user, or is writable by others: ACCESS_DENIED."""

def default_directory() -> str:
    """Return the default directory of named segments: a private one below /dev/shm."""

def segment_names(*, directory: str | None = None) -> list[str]:
    """Return the names in a directory, sorted."""

def unlink(name: str, *, directory: str | None = None) -> bool:
    """Remove a name, and return whether it existed. Processes that have the segment open keep it."""

@final
class Batch(Sequence[bytes]):
    """A copy of the messages that were read. As a read-only buffer, it is their concatenated payloads.

    ``numpy.frombuffer(batch, dtype)`` is an array over that buffer, without a copy.
    """

    def __len__(self) -> int: ...
    def __getitem__(self, index: int, /) -> bytes: ...  # type: ignore[override]
    def __buffer__(self, flags: int, /) -> memoryview: ...
    def __contains__(self, payload: object, /) -> bool: ...
    def part(self, start: int, end: int) -> Batch:
        """Return a copy of the messages from ``start`` up to ``end``."""

    def type_id(self, index: int) -> int:
        """Return the type of a message."""

    def payloads(self) -> list[bytes]:
        """Return all payloads."""

    def messages(self) -> list[tuple[int, bytes]]:
        """Return type and payload of all messages."""

    @property
    def ends(self) -> list[int]:
        """The end offset of each payload in the buffer. Each begins where the previous one ends."""

    @property
    def type_ids(self) -> list[int]:
        """The type of each message."""

    @property
    def nbytes(self) -> int:
        """The total size of the payloads."""

    @property
    def stop(self) -> _Stop:
        """Why the poll ended.

        ``limit`` (there may be more), ``empty``, ``in_progress`` (a claim is open), ``closed`` (the producer has left
        and everything was read), or ``corrupt`` (recreate the ring).
        """

    @property
    def lapped(self) -> bool:
        """For a broadcast, whether messages were overwritten before they could be read."""

class _Named:
    @property
    def name(self) -> str | None:
        """Name of the segment; None on the heap."""

    @property
    def epoch_ns(self) -> int:
        """The segment's creation time since 1970, which distinguishes segments of the same name."""

    def creator(self) -> tuple[_State, int]:
        """Return the creator's state and process id."""

    @property
    def is_stale(self) -> bool:
        """Whether the creator and the holders of all ends have left or are proven dead."""

    @property
    def is_named(self) -> bool:
        """Whether the name still refers to this segment."""

    def unlink(self, *, timeout: float = 1.0) -> bool:
        """Remove the name if it still refers to this segment, and return whether it did.

        Args:
            timeout: how long to wait for another process's lock on the directory. Releases the GIL.

        Raises:
            StorageError: LOCK_BUSY. The name stays; ``create(replace_stale=True)`` replaces it once it is unused.
        """

    def verify_length(self) -> None:
        """Raise SegmentError (TERM_LENGTH_MISMATCH) if the file was truncated. It must not be used after that."""

    @property
    def huge_pages(self) -> str:
        """A description of whether huge pages were granted."""

    def __enter__(self) -> Self: ...
    def __exit__(self, *_args: object) -> None:
        """Unlink the segment if this object created it."""

@final
class Ring(_Named):
    """A byte ring with one producer and one consumer. Capacity: a power of two from 64 bytes to 1 GiB."""

    @staticmethod
    def heap(length: int) -> Ring:
        """Create an in-process ring for threads. Each end can be taken once."""

    @staticmethod
    def create(
        name: str,
        length: int,
        *,
        directory: str | None = None,
        pre_fault: bool = True,
        huge_pages: bool = False,
        replace_stale: bool = False,
    ) -> Ring:
        """Create a named ring.

        Args:
            name: 1 to 128 characters of ``a-z 0-9 . _ -``, not starting with a dot.
            length: capacity in bytes.
            directory: created with mode 0700 if it is missing.
            pre_fault: touch every page now, so that no message causes a page fault.
            huge_pages: request huge pages; :attr:`huge_pages` reports the result.
            replace_stale: replace an existing segment that nobody uses any more.

        Raises:
            StorageError: ALREADY_EXISTS; NO_SPACE, since all memory is allocated here; LOCK_BUSY if another process
                held the directory's lock for a second while a stale segment was to be replaced.
            ArgumentError: the name or length is invalid.
            AccessError: the directory is not private.
        """

    @staticmethod
    def open(name: str, *, directory: str | None = None, pre_fault: bool = True, huge_pages: bool = False) -> Ring:
        """Open a named ring, with the length that its creator chose.

        Raises:
            StorageError: NOT_FOUND.
            SegmentError: it is not a ring, or is damaged.
        """

    def producer(self) -> Producer:
        """Take the writing end.

        Raises:
            BusyError: END_TAKEN.
            ValueError: the ring is on the heap, and this end was already taken.
        """

    def consumer(self) -> Consumer:
        """Take the reading end, which continues after the last released message. Raises like :meth:`producer`."""

    def producer_state(self) -> tuple[_State, int]:
        """Return the producer's state and process id."""

    def consumer_state(self) -> tuple[_State, int]:
        """Return the consumer's state and process id."""

    def heartbeats_ns(self) -> tuple[int, int]:
        """Return when producer and consumer last called ``heartbeat()``, since 1970; 0 for never."""

    @property
    def length(self) -> int:
        """The capacity in bytes."""

    beats_ns = heartbeats_ns

    @property
    def backlog(self) -> int:
        """Bytes, headers included, that were written and not yet released by the consumer."""

@final
class Channel(_Named):
    """A log buffer of three terms. Term length: a power of two from 4,096 bytes to 1 GiB."""

    @staticmethod
    def heap(length: int) -> Channel:
        """Create an in-process channel; see :meth:`Ring.heap`."""

    @staticmethod
    def create(
        name: str,
        length: int,
        *,
        directory: str | None = None,
        pre_fault: bool = True,
        huge_pages: bool = False,
        replace_stale: bool = False,
    ) -> Channel:
        """Create a named channel of three terms of ``length`` bytes; see :meth:`Ring.create`."""

    @staticmethod
    def open(name: str, *, directory: str | None = None, pre_fault: bool = True, huge_pages: bool = False) -> Channel:
        """Open a named channel; see :meth:`Ring.open`."""

    def producer(self) -> Producer:
        """Take the writing end; see :meth:`Ring.producer`."""

    def consumer(self) -> Consumer:
        """Take the reading end; see :meth:`Ring.consumer`."""

    def producer_state(self) -> tuple[_State, int]:
        """Return the producer's state and process id."""

    def consumer_state(self) -> tuple[_State, int]:
        """Return the consumer's state and process id."""

    def heartbeats_ns(self) -> tuple[int, int]:
        """Return when producer and consumer last called ``heartbeat()``, since 1970; 0 for never."""

    @property
    def length(self) -> int:
        """Bytes of one term."""

    beats_ns = heartbeats_ns

    @property
    def backlog(self) -> int:
        """Bytes, headers included, that were written and not yet released by the consumer."""

@final
class MpscRing(_Named):
    """A byte ring with one consumer and many producers, which may join and leave."""

    @staticmethod
    def heap(length: int, *, slots: int = 32) -> MpscRing:
        """Create an in-process ring for up to ``slots`` producers at a time, a multiple of 32."""

    @staticmethod
    def create(
        name: str,
        length: int,
        *,
        slots: int = 32,
        directory: str | None = None,
        pre_fault: bool = True,
        huge_pages: bool = False,
        replace_stale: bool = False,
    ) -> MpscRing:
        """Create a named ring; see :meth:`Ring.create`."""

    @staticmethod
    def open(name: str, *, directory: str | None = None, pre_fault: bool = True, huge_pages: bool = False) -> MpscRing:
        """Open a named ring; see :meth:`Ring.open`."""

    def producer(self) -> Producer:
        """Take a producer's slot.

        Raises:
            BusyError: NO_FREE_SLOT.
        """

    def consumer(self) -> Consumer:
        """Take the reading end; see :meth:`Ring.consumer`."""

    def consumer_state(self) -> tuple[_State, int]:
        """Return the consumer's state and process id."""

    @property
    def length(self) -> int:
        """Capacity in bytes."""

    @property
    def slots(self) -> int:
        """How many producers it can have at a time."""

@final
class Producer:
    """A writing end."""

    def offer(self, payload: Buffer, type_id: int = 1) -> int:
        """Write one message; return an :class:`~relay_accel.Outcome`.

        Args:
            payload: any contiguous buffer, which may be empty.
            type_id: greater than 0.
        """

    def offer_batch(self, payloads: list[bytes] | Batch, type_id: int = 1) -> tuple[int, int]:
        """Publish messages together. Return how many were accepted, and the outcome of the next."""

    def offer_records(self, records: Buffer, record_length: int, type_id: int = 1) -> tuple[int, int]:
        """Write each ``record_length`` bytes of a buffer as one message; return the same as :meth:`offer_batch`."""

    def claim(self, length: int, type_id: int = 1) -> Claim | None:
        """Reserve space for a message that is written in parts; None if the ring is full.

        Raises:
            ValueError: the length exceeds :attr:`payload_length_max`.
            RuntimeError: another claim is open.
        """

    def wait_for_room(self, length: int = 0, timeout: float | None = None) -> bool:
        """Wait until a payload of ``length`` bytes fits, and return whether it does. Releases the GIL.

        Returns False at once if it can never fit, or if the consumer has left or died.
        """

    @property
    def payload_length_max(self) -> int:
        """The longest payload that this ring accepts."""

    @property
    def position(self) -> int:
        """Bytes published since the ring was created. Raises ValueError in a multi-producer ring."""

    def consumer_state(self) -> tuple[_State, int]:
        """Return the consumer's state and process id."""

    def counts(self) -> list[tuple[str, int]]:
        """Return frames, payload_bytes, back_pressured, aborted and corrupt since this end was taken."""

    def heartbeat(self) -> None:
        """Note in the segment that this end is alive now."""

    def close(self) -> None:
        """Release this end. The consumer sees that after it has read everything."""

    @property
    def closed(self) -> bool:
        """Whether :meth:`close` was called."""

    def __enter__(self) -> Self: ...
    def __exit__(self, *_args: object) -> None: ...

    beat = heartbeat

    @property
    def backlog(self) -> int:
        """Bytes, headers included, that were written and not yet released by the consumer."""

    def empty(self) -> bool:
        """Return whether the ring holds nothing."""

    def count_into(self, counters: Counters) -> None:
        """Add this end's traffic, past and future, to the standard ``ipc.*`` counters of a set. Call it once."""

    def full(self, length: int = 0) -> bool:
        """Return whether a payload of ``length`` bytes would be refused for lack of room."""

    def put(self, payload: Buffer, *, timeout: float | None = None, type_id: int = 1) -> None:
        """Write one message, waiting for room.

        Raises:
            queue.Full: the timeout expired.
            BrokenPipeError: the ring is full and its consumer has left or died.
            ValueError: the payload can never fit.
        """

@final
class Claim:
    """Reserved space in a ring. Leaving the ``with`` block commits it; an exception or garbage collection aborts it."""

    def __len__(self) -> int: ...
    def put(self, payload: Buffer, offset: int = 0) -> None:
        """Write part of the message.

        Raises:
            IndexError: it does not fit.
            RuntimeError: the claim has ended.
        """

    def commit(self) -> None:
        """Publish the message. Raises RuntimeError if the claim has ended."""

    def abort(self) -> None:
        """Abandon the claim."""

    def __enter__(self) -> Self: ...
    def __exit__(
        self, kind: type[BaseException] | None, _value: BaseException | None, _trace: TracebackType | None
    ) -> None: ...

@final
class Consumer:
    """The reading end."""

    def take(self) -> bytes | None:
        """Return the next payload, or None: :attr:`stop` says why."""

    def take_message(self) -> tuple[int, bytes] | None:
        """Return type and payload of the next message, or None."""

    def poll_batch(self, limit: int = 1024) -> Batch:
        """Return up to `limit` messages."""

    def wait(self, timeout: float | None = None, *, or_left: bool = False) -> bool:
        """Wait until there is something to read, and return whether there is. Releases the GIL.

        Args:
            timeout: seconds; None waits indefinitely.
            or_left: also return False once the producer has closed its end. A killed producer does not count.

        Raises:
            ValueError: ``or_left`` was given for a multi-producer ring.
        """

    def fileno(self) -> int:
        """Return a descriptor that becomes readable when there is something to read, after :meth:`arm`.

        For pollers: ``select``, asyncio's ``add_reader``, ZeroMQ's poller. Named rings only.

        Raises:
            ValueError: the segment has no name.
            BusyError: NO_FREE_SLOT; sixteen readers of this segment already have one.
        """

    def arm(self) -> int:
        """Prepare to sleep in a poller: clear the previous wake-up, and check for messages once more.

        Returns:
            0 if there is a message. 1 to sleep for up to a second, because a publisher without a free descriptor cannot
            wake the reader. 2 to sleep for up to a millisecond, because a publisher may not have noticed it.
        """

    @property
    def stop(self) -> _Stop:
        """Why the last poll ended."""

    @property
    def position(self) -> int:
        """Bytes read since the ring was created."""

    def unblock(self) -> bool:
        """Skip the claim of a producer that is proven dead; return whether there was one."""

    def producer_state(self) -> tuple[_State, int]:
        """Return the producer's state and process id."""

    def producer_states(self) -> list[tuple[_State, int]]:
        """Return the state and process id of each producer."""

    def counts(self) -> list[tuple[str, int]]:
        """Return frames, payload_bytes, padding_bytes, unblocked and corrupt since this end was taken."""

    def heartbeat(self) -> None:
        """Note in the segment that this end is alive now."""

    def close(self) -> None:
        """Release this end."""

    @property
    def closed(self) -> bool:
        """Whether :meth:`close` was called."""

    def __enter__(self) -> Self: ...
    def __exit__(self, *_args: object) -> None: ...

    beat = heartbeat

    @property
    def backlog(self) -> int:
        """Bytes, headers included, that were written and not yet released by the consumer."""

    def empty(self) -> bool:
        """Return whether the ring holds nothing."""

    def count_into(self, counters: Counters) -> None:
        """Add this end's traffic, past and future, to the standard ``ipc.*`` counters of a set. Call it once."""

    def get(self, *, timeout: float | None = None) -> bytes:
        """Return the next payload, waiting for it.

        Raises:
            queue.Empty: the timeout expired.
            EOFError: everything was read and the producer has closed its end. Iteration stops here.
            ConnectionResetError: everything was read and the producer has died.
        """

    def peek_batch(self, limit: int = 1024) -> Batch:
        """Return up to ``limit`` messages and leave them in the ring until :meth:`release`.

        If this process dies first, the next consumer gets them again. All other reads remove what they return.
        """

    def release(self, count: int | None = None) -> None:
        """Remove the first ``count`` messages of the last :meth:`peek_batch` from the ring; all by default."""

    def __iter__(self) -> Self: ...
    def __next__(self) -> bytes: ...
    def __aiter__(self) -> Messages[bytes]: ...

@final
class FixedRing(_Named):
    """A ring of fixed-size items. A batch is pushed or popped with a single atomic store."""

    @staticmethod
    def heap(item_length: int, item_count: int) -> FixedRing:
        """Create an in-process ring; ``item_count`` is a power of two."""

    @staticmethod
    def create(
        name: str,
        item_length: int,
        item_count: int,
        *,
        directory: str | None = None,
        pre_fault: bool = True,
        huge_pages: bool = False,
        replace_stale: bool = False,
    ) -> FixedRing:
        """Create a named ring; see :meth:`Ring.create`."""

    @staticmethod
    def open(name: str, *, directory: str | None = None, pre_fault: bool = True, huge_pages: bool = False) -> FixedRing:
        """Open a named ring; see :meth:`Ring.open`."""

    def producer(self) -> FixedProducer:
        """Take the writing end; see :meth:`Ring.producer`."""

    def consumer(self) -> FixedConsumer:
        """Take the reading end; see :meth:`Ring.consumer`."""

    def producer_state(self) -> tuple[_State, int]:
        """Return the producer's state and process id."""

    def consumer_state(self) -> tuple[_State, int]:
        """Return the consumer's state and process id."""

    @property
    def item_length(self) -> int:
        """Bytes of one item."""

    @property
    def item_count(self) -> int:
        """The capacity in items."""

@final
class FixedProducer:
    """The writing end of a fixed-item ring."""

    def push(self, items: Buffer) -> int:
        """Push items in order. Return how many were accepted, or a negative outcome if none was.

        Raises:
            ValueError: the buffer's length is not a multiple of the item length.
        """

    @property
    def item_length(self) -> int:
        """Bytes of one item."""

    @property
    def position(self) -> int:
        """Items pushed since the ring was created."""

    def consumer_state(self) -> tuple[_State, int]:
        """Return the consumer's state and process id."""

    @property
    def closed(self) -> bool:
        """Whether :meth:`close` was called."""

    def close(self) -> None:
        """Release this end."""

    def __enter__(self) -> Self: ...
    def __exit__(self, *_args: object) -> None: ...
    def empty(self) -> bool:
        """Return whether the ring holds nothing."""

    def size(self) -> int:
        """Return the number of items in the ring."""

    def full(self) -> bool:
        """Return whether the ring has no room for another item."""

@final
class FixedConsumer:
    """The reading end of a fixed-item ring."""

    def pop(self) -> bytes | None:
        """Return the next item, or None."""

    def pop_batch(self, limit: int = 1024) -> Batch:
        """Return up to `limit` items, and at most 64 MiB of them."""

    def wait(self, timeout: float | None = None) -> bool:
        """Wait until there is something to read, and return whether there is. Releases the GIL."""

    @property
    def item_length(self) -> int:
        """Bytes of one item."""

    @property
    def position(self) -> int:
        """Items popped since the ring was created."""

    def producer_state(self) -> tuple[_State, int]:
        """Return the producer's state and process id."""

    @property
    def closed(self) -> bool:
        """Whether :meth:`close` was called."""

    def close(self) -> None:
        """Release this end."""

    def __enter__(self) -> Self: ...
    def __exit__(self, *_args: object) -> None: ...
    def empty(self) -> bool:
        """Return whether the ring holds nothing."""

    def size(self) -> int:
        """Return the number of items in the ring."""

    def full(self) -> bool:
        """Return whether the ring has no room for another item."""

@final
class Broadcast(_Named):
    """One transmitter that never blocks, and any number of receivers. Capacity: a power of two, 512 bytes to 1 GiB."""

    @staticmethod
    def heap(length: int) -> tuple[Transmitter, Receiver]:
        """Create an in-process broadcast for threads. :meth:`Receiver.another` adds receivers."""

    @staticmethod
    def create(
        name: str,
        length: int,
        *,
        directory: str | None = None,
        pre_fault: bool = True,
        huge_pages: bool = False,
        replace_stale: bool = False,
    ) -> Broadcast:
        """Create a named broadcast; see :meth:`Ring.create`."""

    @staticmethod
    def open(name: str, *, directory: str | None = None, pre_fault: bool = True, huge_pages: bool = False) -> Broadcast:
        """Open a named broadcast; see :meth:`Ring.open`."""

    def transmitter(self) -> Transmitter:
        """Take the writing end. Raises BusyError: END_TAKEN."""

    def receiver(self) -> Receiver:
        """Return a reading end that starts after the last message."""

    def transmitter_state(self) -> tuple[_State, int]:
        """Return the transmitter's state and process id."""

    @property
    def length(self) -> int:
        """Capacity in bytes."""

@final
class Transmitter:
    """The writing end of a broadcast."""

    def offer(self, payload: Buffer, type_id: int = 1) -> int:
        """Write one message; return ACCEPTED or TOO_LONG."""

    def offer_batch(self, payloads: list[bytes], type_id: int = 1) -> tuple[int, int]:
        """Write messages in order. Return how many were accepted, and the outcome of the next."""

    @property
    def payload_length_max(self) -> int:
        """Longest payload: an eighth of the capacity, less 8."""

    @property
    def position(self) -> int:
        """Bytes written since the broadcast was created."""

    def counts(self) -> list[tuple[str, int]]:
        """Return records and payload_bytes since this end was taken."""

    @property
    def closed(self) -> bool:
        """Whether :meth:`close` was called."""

    def close(self) -> None:
        """Release this end."""

    def __enter__(self) -> Self: ...
    def __exit__(self, *_args: object) -> None: ...
    def count_into(self, counters: Counters) -> None:
        """Add this end's traffic, past and future, to the standard ``ipc.*`` counters of a set. Call it once."""

@final
class Receiver:
    """A reading end of a broadcast. If it is overtaken, it sets ``Batch.lapped`` and skips to the newest message."""

    def poll_batch(self, limit: int = 1024) -> Batch:
        """Return up to `limit` messages."""

    def wait(self, timeout: float | None = None) -> bool:
        """Wait until there is something to read, and return whether there is. Releases the GIL."""

    def spin(self, timeout: float) -> bool:
        """Busy-wait for a message for up to this many seconds, and return whether there is one.

        It releases the GIL, uses a whole core, and has the lowest latency.
        """

    def fileno(self) -> int:
        """Return a descriptor that becomes readable when there is something to read, after :meth:`arm`.

        For pollers: ``select``, asyncio's ``add_reader``, ZeroMQ's poller. Named rings only.

        Raises:
            ValueError: the segment has no name.
            BusyError: NO_FREE_SLOT; sixteen readers of this segment already have one.
        """

    def arm(self) -> int:
        """Prepare to sleep in a poller: clear the previous wake-up, and check for messages once more.

        Returns:
            0 if there is a message. 1 to sleep for up to a second, because a publisher without a free descriptor cannot
            wake the reader. 2 to sleep for up to a millisecond, because a publisher may not have noticed it.
        """

    def another(self) -> Receiver:
        """Return another receiver, which starts after the last message."""

    @property
    def position(self) -> int:
        """Bytes read since the broadcast was created."""

    def transmitter_state(self) -> tuple[_State, int]:
        """Return the transmitter's state and process id."""

    def counts(self) -> list[tuple[str, int]]:
        """Return records, payload_bytes, lapped, lost_bytes and corrupt since this end was taken."""

    @property
    def closed(self) -> bool:
        """Whether :meth:`close` was called."""

    def close(self) -> None:
        """Release this end."""

    def __enter__(self) -> Self: ...
    def __exit__(self, *_args: object) -> None: ...
    def count_into(self, counters: Counters) -> None:
        """Add this end's traffic, past and future, to the standard ``ipc.*`` counters of a set. Call it once."""

@final
class Counters(_Named):
    """Counters that other processes can read at any time."""

    @staticmethod
    def heap(count: int = 64) -> Counters:
        """Create in-process counters."""

    @staticmethod
    def create(
        name: str,
        count: int = 64,
        *,
        directory: str | None = None,
        pre_fault: bool = True,
        huge_pages: bool = False,
        replace_stale: bool = False,
    ) -> Counters:
        """Create a named set of ``count`` counters (1 to 65,536); see :meth:`Ring.create`."""

    @staticmethod
    def open(name: str, *, directory: str | None = None, pre_fault: bool = False, huge_pages: bool = False) -> Counters:
        """Open a named set, for reading or counting; see :meth:`Ring.open`."""

    @staticmethod
    def standard() -> list[tuple[int, str]]:
        """Return type id and label of the standard counters."""

    def allocate(self, type_id: int, label: str) -> Counter | None:
        """Create a counter; return None if the set is full.

        Args:
            type_id: one from :meth:`standard`, or your own from 1,000 up.
            label: at most 64 bytes of UTF-8, without control characters.

        Raises:
            ValueError: the label is invalid.
        """

    def find(self, type_id: int, label: str) -> Counter | None:
        """Return the counter with this type and label, or None."""

    def snapshot(self) -> list[tuple[int, str, int]]:
        """Return the type id, label and value of each counter. Each value is read atomically, but not the whole set.

        Labels are untrusted: they are cut to 64 characters, and control characters and invalid UTF-8 become U+FFFD.
        """

    def reset(self) -> None:
        """Set all counters to 0."""

    def __len__(self) -> int: ...
    def report(self) -> str:
        """Return all counters as text, one per line, by group."""

@final
class Counter:
    """A signed 64-bit counter that wraps around. Any number of threads and processes may update it."""

    def add(self, amount: int = 1) -> None:
        """Add to the value."""

    def set(self, value: int) -> None:
        """Set the value."""

    def get(self) -> int:
        """Return its value."""

    def take(self) -> int:
        """Reset the counter to 0 and return its previous value."""

    def free(self) -> None:
        """Free the counter's slot. Other objects for this counter must not be used afterwards."""

@final
class Forwarder:
    """Forwards published messages with known topics from one ZeroMQ socket to another.

    Args:
        libzmq: path of the same library that the caller's binding has loaded.
        version: the required second frame of each three-frame message.
        topics_max: how many topics are remembered. Beyond that, all are forgotten and must be allowed again.

    Raises:
        OSError: the path is not a usable libzmq.
    """

    def __new__(cls, libzmq: str, *, version: bytes, topics_max: int = 100_000) -> Self: ...
    def pass_topic(self, topic: bytes, type_ids: bytes, *, broadcast: bool = False) -> None:
        """Allow messages of exactly this topic whose body begins with one of ``type_ids``.

        With ``broadcast``, they are also written to the broadcast that a forwarding call is given.
        """

    def forget_topic(self, topic: bytes) -> None:
        """Stop forwarding a topic."""

    def __len__(self) -> int: ...
    def forward(
        self, source: int, target: int, limit: int, *, broadcast: Transmitter | None = None
    ) -> tuple[int, bool, list[bytes] | None]:
        """Receive up to ``limit`` messages without blocking, and forward the allowed ones unchanged.

        Args:
            source, target: addresses of this thread's open sockets (``socket.underlying`` in pyzmq). The target must be
                a publisher, whose sends never block.
            broadcast: gets the messages of topics marked for it first, as the records of :meth:`forward_records`.

        Returns:
            The number forwarded, whether there may be more, and the frames (at most eight) of a message that was
            received but not allowed.

        Raises:
            OSError: a socket failed, with libzmq's error number.
        """

    def send_records(self, target: int, records: Batch, start: int) -> int:
        """Publish the records from ``start`` on, whatever their topics; return how many were sent."""

    def receive_records(self, source: int, limit: int) -> Batch:
        """Receive up to ``limit`` messages as records, without blocking. A malformed one keeps only its topic."""

    def forward_records(
        self, consumer: Consumer, target: int, limit: int, *, broadcast: Transmitter | None = None
    ) -> tuple[int, int, list[bytes]]:
        """Forward up to ``limit`` records from a ring, each as three frames.

        A record is ``u16 topic length (little-endian), topic, version, body``.

        Args:
            target: address of an open publisher socket of this thread.
            broadcast: as in :meth:`forward`; records are written unchanged.

        Returns:
            The number read, the number forwarded, and the records that were not allowed, in order.

        Raises:
            OSError: the socket failed, with libzmq's error number.
        """

def decimal_mantissa(text: str, exponent: int, rounding: str | None = None) -> int:
    """Return text as a mantissa; see :class:`relay_accel.Decimal64`."""

def decimal_mantissas(texts: list[str | None] | list[str], exponent: int, rounding: str | None = None) -> bytearray:
    """Return texts as mantissas of eight bytes each, in the machine's byte order; None is null."""

def decimal_text(mantissa: int, exponent: int) -> str | None:
    """Return the shortest plain text of a mantissa."""

def decimal_texts(mantissas: Buffer, exponent: int) -> list[str | None]:
    """Return the shortest plain texts of mantissas of eight bytes each, in the machine's byte order."""

def market_ticker(type_id: int, protobuf: Buffer) -> str:
    """Return the ticker of a protobuf message, or an empty string. See :mod:`relay_accel.market`.

    Raises:
        KeyError: the type has no SBE encoding; the message lists those that do.
        DecodeError: invalid protobuf, by the same rules as ``FromString``.
    """

def market_to_sbe(type_id: int, protobuf: Buffer, symbol_id: int) -> bytes:
    """Convert a protobuf message to an SBE record, without its unknown fields. See :mod:`relay_accel.market`.

    Args:
        type_id: 4, 5, 13 or 30.
        protobuf: the message alone, without version or type id.
        symbol_id: the ticker's number, or 0 for an empty ticker.

    Raises:
        KeyError: the type has no SBE encoding.
        DecodeError: invalid protobuf, by the same rules as ``FromString``.
        EncodeError: a text of more than 65,534 bytes, or an enum value outside 0 to 254.
    """

def market_to_sbe_by(type_id: int, protobuf: Buffer, symbol_ids: dict[str, int]) -> bytes | None:
    """Like :func:`market_to_sbe`, but look the ticker's number up. Return None if it has none.

    It saves a pass with :func:`market_ticker`, and raises the same errors. The empty ticker is always number 0.
    """

def market_to_protobuf_by(record: Buffer, tickers: dict[int, str]) -> tuple[int, bytes] | None:
    """Like :func:`market_to_protobuf`, but look the ticker up. Return the type id and the protobuf.

    Returns None for a definition or an unknown number; :func:`market_head` distinguishes them. It raises the errors of
    both functions. Number 0 is always the empty ticker.
    """

def market_define(symbol_id: int, epoch: int, ticker: str) -> bytes:
    """Return the record that defines a ticker's number; see :mod:`relay_accel.market`.

    Raises:
        EncodeError: a ticker of more than 65,534 bytes.
    """

def market_head(record: Buffer) -> tuple[int, int, int, str]:
    """Return a record's template id, symbol_id, epoch and ticker. See :mod:`relay_accel.market`.

    The epoch and ticker are 0 and empty except in a definition (256). All lengths and texts are checked, and trailing
    bytes are ignored.

    Raises:
        DecodeError: the bytes are not a record of version 0x02.
    """

def market_to_protobuf(record: Buffer, ticker: str) -> bytes:
    """Convert a record to the protobuf bytes that ``SerializeToString`` would give. See :mod:`relay_accel.market`.

    Args:
        record: including its version byte.
        ticker: the ticker of its symbol_id; omitted from a Heartbeat without one.

    Raises:
        DecodeError: it is not a record of version 0x02, is a definition, or has a null enum.
    """
