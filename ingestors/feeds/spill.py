"""Records that wait on disk while the event log is unreachable: bounded, in order, kept over a restart.

A segment is a file of frames; the newest is appended to, the oldest read, and deleted once the log has it::

    frame     length u32 LE | crc32 u32 LE | payload (length bytes)
    payload   first i64 | last i64 | topic length u16 | key length u16 | topic | key | value

``first`` and ``last`` are the trade ids that the record settles (0 and -1 for none). A frame that is cut short or
damaged ends its segment: what was written behind it is counted as lost, never read as something else.

While the disk is nearly full, the newest records wait in memory instead, and go to the disk when it has room again.
"""

from __future__ import annotations

import contextlib
import fcntl
import math
import os
import struct
import zlib
from collections import deque
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO

import msgspec

from relay.disk.room import CachedSpaceCheck, SpaceNeed, has_room
from relay.errors import SettingsError
from relay.eventlog.spill_folder import SEGMENT_SUFFIX, transferred_segments

__all__ = ["LogEntry", "Spill"]

_FRAME = struct.Struct("<II")
_HEAD = struct.Struct("<qqHH")
_ENTRY_OVERHEAD_BYTES = 256
_MOVES_AN_APPEND = 8
"""The entries moved from memory to disk per append, so that memory empties without one long pause."""


class LogEntry(msgspec.Struct, frozen=True, gc=False):
    """A record for the event log, and the trade ids that are settled once it is acknowledged."""

    topic: str
    key: bytes
    value: bytes
    first: int = 0
    last: int = -1

    def encode(self) -> bytes:
        """Return the payload of a frame."""
        topic = self.topic.encode()
        head = _HEAD.pack(self.first, self.last, len(topic), len(self.key))
        return b"".join((head, topic, self.key, self.value))

    @classmethod
    def decode(cls, payload: bytes) -> LogEntry:
        """Return the entry of a payload.

        Raises:
            ValueError: it is too short for its lengths.
        """
        if len(payload) < _HEAD.size:
            raise ValueError("expected a spill payload of at least 20 bytes")
        first, last, topic_length, key_length = _HEAD.unpack_from(payload)
        key_at = _HEAD.size + topic_length
        value_at = key_at + key_length
        if len(payload) < value_at:
            raise ValueError("expected a spill payload as long as its lengths say")
        topic = payload[_HEAD.size : key_at].decode()
        return cls(topic, payload[key_at:value_at], payload[value_at:], first, last)


class Spill:
    """A queue on disk; one process at a time.

    Args:
        folder: made when it does not exist.
        bytes_max: the limit on bytes queued on disk.
        segment_bytes: size at which the next segment begins. Small, because deleting one blocks the feeds' thread.
        memory_bytes_max: the limit on bytes queued in memory.

    Raises:
        SettingsError: the folder cannot be used, or another process uses it.
    """

    def __init__(
        self, folder: Path, *, bytes_max: int, segment_bytes: int = 2 * 2**20, memory_bytes_max: int = 128 * 2**20
    ) -> None:
        self._folder = folder
        self.bytes_max = bytes_max
        self._segment_bytes = segment_bytes
        self._memory_bytes_max = min(memory_bytes_max, bytes_max)
        self._lock = _lock_folder(folder)
        self._has_room = CachedSpaceCheck(folder, SpaceNeed.SPILL)
        self._segments: deque[Path] = deque(sorted(folder.glob(f"*{SEGMENT_SUFFIX}")))
        self._spent: deque[Path] = deque()
        self._sizes = {path: path.stat().st_size for path in self._segments}
        self._disk_bytes = sum(self._sizes.values())
        self._memory: deque[LogEntry] = deque()
        self._memory_bytes = 0
        self._number = int(self._segments[-1].stem) if self._segments else 0
        self._writer: BinaryIO | None = None
        self._reading: Iterator[LogEntry] | None = None
        self._next: LogEntry | None = None
        self.damaged = 0
        self.adopt()

    def adopt(self) -> None:
        """Queue the segments that other ingestors have left to this one. What fails waits for the next call."""
        with contextlib.suppress(OSError):
            for given in transferred_segments(self._folder):
                self._end_segment()
                size = given.stat().st_size
                path = given.rename(self._next_path())
                self._segments.append(path)
                self._sizes[path] = size
                self._disk_bytes += size

    @property
    def waiting_bytes(self) -> int:
        """The bytes on disk and in memory, including fully read segments."""
        return self._disk_bytes + self._memory_bytes

    def claim(self, epoch: int) -> int:
        """Record this process's epoch and return the previous holder's, or 0. The lock proves that it has ended."""
        with contextlib.suppress(OSError):
            self._lock.seek(0)
            before = self._lock.read(8)
            self._lock.truncate(0)
            os.write(self._lock.fileno(), epoch.to_bytes(8, "little"))
            return int.from_bytes(before, "little")
        return 0

    def __bool__(self) -> bool:
        return bool(self._segments or self._memory)

    @property
    def is_half_full(self) -> bool:
        """Whether more than half of a bound is used."""
        return 2 * self.waiting_bytes > self.bytes_max or 2 * self._memory_bytes > self._memory_bytes_max

    def append(self, entry: LogEntry, *, is_kept: bool = False) -> bool:
        """Keep an entry; return False when the bound is reached.

        Args:
            is_kept: the entry may exceed the bound by a tenth. It is for gap records.
        """
        return self._append(entry, slack=1.1 if is_kept else 1)

    def append_accepted(self, entry: LogEntry) -> None:
        """Keep an entry whatever the bound, because its feed was already told that it will be logged."""
        self._append(entry, slack=math.inf)

    def _append(self, entry: LogEntry, *, slack: float) -> bool:
        frame = _encode_frame(entry)
        if self.waiting_bytes + len(frame) > slack * self.bytes_max:
            return False
        if self._has_room():
            for _ in range(_MOVES_AN_APPEND):
                if not self._move_to_disk():
                    break
            if not self._memory and self._write(frame):
                return True
        if self._memory_bytes + _memory_bytes_of(entry) > slack * self._memory_bytes_max:
            return False
        self._memory.append(entry)
        self._memory_bytes += _memory_bytes_of(entry)
        return True

    def peek(self) -> LogEntry | None:
        """Return the oldest entry without taking it; None when nothing waits."""
        while self._next is None and self._segments:
            if self._reading is None:
                if len(self._segments) == 1:
                    self._end_segment()
                self._reading = self._read(self._segments[0])
            self._next = next(self._reading, None)
            if self._next is None:
                self._spent.append(self._segments.popleft())
                self._reading = None
        if self._next is None and self._memory:
            return self._memory[0]
        return self._next

    def take(self) -> None:
        """Remove the entry that :meth:`peek` has just returned."""
        if self._next is None and self._memory:
            self._memory_bytes -= _memory_bytes_of(self._memory.popleft())
        self._next = None

    @property
    def spent(self) -> int:
        """How many segments are fully read but not yet deleted. A restart would read them again."""
        return len(self._spent)

    def delete_consumed_segment(self) -> None:
        """Delete the oldest fully read segment."""
        path = self._spent.popleft()
        self._disk_bytes -= self._sizes.pop(path)
        path.unlink(missing_ok=True)

    def retain_consumed_segment(self) -> None:
        """Leave the oldest fully read segment on disk for the next start."""
        self._spent.popleft()

    def close(self) -> None:
        """Close the spill. The next start reads each remaining segment from its beginning."""
        while has_room(self._folder, SpaceNeed.LAST_SPILL) and self._move_to_disk():
            pass
        self._end_segment()
        self._lock.close()

    def _move_to_disk(self) -> bool:
        """Move the oldest entry in memory; return whether one was moved."""
        if not self._memory or not self._write(_encode_frame(self._memory[0])):
            return False
        self._memory_bytes -= _memory_bytes_of(self._memory.popleft())
        return True

    def _write(self, frame: bytes) -> bool:
        try:
            writer = self._current_segment_writer()
            writer.write(frame)
            writer.flush()
        except OSError:
            # Start a new segment, because the frame may be truncated and the reader stops there.
            self._end_segment()
            return False
        self._disk_bytes += len(frame)
        self._sizes[self._segments[-1]] += len(frame)
        if self._sizes[self._segments[-1]] >= self._segment_bytes:
            self._end_segment()
        return True

    def _current_segment_writer(self) -> BinaryIO:
        if self._writer is None:
            path = self._next_path()
            self._writer = path.open("ab")
            self._segments.append(path)
            self._sizes[path] = 0
        return self._writer

    def _next_path(self) -> Path:
        self._number += 1
        return self._folder / f"{self._number:012}{SEGMENT_SUFFIX}"

    def _end_segment(self) -> None:
        writer = self._writer
        self._writer = None
        if writer is None:
            return
        with contextlib.suppress(OSError):
            writer.close()
        # A disk that refuses every write must not collect a file for each record.
        if not self._sizes[self._segments[-1]]:
            path = self._segments.pop()
            del self._sizes[path]
            with contextlib.suppress(OSError):
                path.unlink()

    def _read(self, path: Path) -> Iterator[LogEntry]:
        """Yield a segment's entries, reading no further ahead than a buffer."""
        with path.open("rb") as file:
            left_bytes = os.fstat(file.fileno()).st_size
            while left_bytes:
                try:
                    payload = _read_frame_payload(file, left_bytes)
                    entry = LogEntry.decode(payload)
                except ValueError:
                    self.damaged += 1
                    return
                left_bytes -= _FRAME.size + len(payload)
                yield entry


def _encode_frame(entry: LogEntry) -> bytes:
    payload = entry.encode()
    return _FRAME.pack(len(payload), zlib.crc32(payload)) + payload


def _memory_bytes_of(entry: LogEntry) -> int:
    return len(entry.value) + _ENTRY_OVERHEAD_BYTES


def _read_frame_payload(file: BinaryIO, left_bytes: int) -> bytes:
    """Read the next frame.

    Raises:
        ValueError: it is cut short or damaged.
    """
    head = file.read(_FRAME.size)
    if len(head) < _FRAME.size:
        raise ValueError("expected the head of a frame")
    length, crc = _FRAME.unpack(head)
    payload = file.read(min(length, left_bytes))
    if len(payload) != length or zlib.crc32(payload) != crc:
        raise ValueError("expected a frame that fits its length and checksum")
    return payload


def _lock_folder(folder: Path) -> BinaryIO:
    try:
        folder.mkdir(parents=True, exist_ok=True)
        lock = (folder / "lock").open("a+b")
    except OSError as error:
        raise SettingsError(f"cannot use {folder} for records that wait: {error}") from error
    try:
        fcntl.flock(lock.fileno(), fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:
        lock.close()
        raise SettingsError(f"{folder} is in use by another ingestor; give each its own spill_path") from error
    os.set_inheritable(lock.fileno(), False)
    return lock
