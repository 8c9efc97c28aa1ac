"""Writes one ingestor's raw messages to a folder that ingestors may share, and enforces its age and size limits."""

from __future__ import annotations

import os
import secrets
import shutil
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from io import FileIO
from pathlib import Path

from ingestors.captures.streams import RawBlock
from relay.disk.room import floor_bytes
from relay.disk.usage import RAW_FOLDER, read_budget
from relay.files.raw.blocks import FILE_NS_MAX, RawFile, file_name, packed, raw_files

__all__ = ["RawFolder", "RawRetentionLimits"]

_FILES_MIN = 32
"""Space is freed a file at a time, so a file is closed once it exceeds the size limit divided by this."""


@dataclass(frozen=True, slots=True)
class RawRetentionLimits:
    """How long raw messages are kept, and how much of the disk they may take."""

    age_ns: int
    disk_share: float


class RawFolder:
    """Writes blocks to files and deletes old files. Not thread-safe.

    Args:
        hidden: secrets, which are masked if an exchange repeats one.

    Attributes:
        size_bytes: the total size of all files at the last :meth:`sweep`.
    """

    def __init__(self, path: Path, bounds: RawRetentionLimits, hidden: Sequence[bytes]) -> None:
        self._path = path
        self._bounds = bounds
        self._secrets = hidden
        self._writer_id = secrets.token_hex(6)
        self._file: FileIO | None = None
        self._current_file: RawFile | None = None
        self._written_bytes = 0
        self._bytes_max = 0
        self._room_bytes = 0
        self._markets: dict[str, tuple[bytes, ...]] = {}
        self._finished_stats: dict[Path, os.stat_result] = {}
        self.size_bytes = 0

    def write(self, blocks: Sequence[RawBlock]) -> int:
        """Append blocks to the current file, and return the number of bytes written.

        Raises:
            OSError: the blocks were not written. Later blocks go into a new file.
        """
        now_ns = max(block.last_ns for block in blocks)
        is_in_time = self._current_file is not None and 0 <= now_ns - self._current_file.start_ns < FILE_NS_MAX
        if not is_in_time or self._written_bytes * _FILES_MIN > self._bytes_max:
            self.close()
        data = b"".join(part for block in blocks for part in self._pack_block(block))
        try:
            if len(data) > self._room_bytes:
                self.sweep(now_ns, wanted_bytes=len(data))
            if len(data) > self._room_bytes:
                raise OSError("the disk is nearly full, or its budget or ingestor.raw_disk_percent leaves no room")
            file = self._file or self._open_next_file(now_ns)
            if file.write(data) != len(data):
                raise OSError("the disk is full")
        except OSError:
            self.close()
            raise
        self._written_bytes += len(data)
        self._room_bytes -= len(data)
        return len(data)

    def sweep(self, now_ns: int, *, wanted_bytes: int = 0) -> None:
        """Delete the oldest files of any ingestor, to meet the age and size limits and to keep free disk space.

        Raises:
            OSError: the folder cannot be used.
        """
        self._path.mkdir(parents=True, exist_ok=True)
        disk = shutil.disk_usage(self._path)
        self._bytes_max = self._cap_to_disk_budget(int(disk.total * self._bounds.disk_share))
        files = self._file_stats(now_ns)
        self.size_bytes = sum(found.st_size for found in files.values())
        room_bytes = min(self._bytes_max - self.size_bytes, disk.free - floor_bytes(disk.total))
        for path, found in files.items():
            if room_bytes < wanted_bytes or found.st_mtime_ns < now_ns - self._bounds.age_ns:
                path.unlink(missing_ok=True)
                room_bytes += found.st_size
                self.size_bytes -= found.st_size
        # Other ingestors share the space, so sweep again well before it is used up.
        self._room_bytes = min(room_bytes, wanted_bytes + self._bytes_max // _FILES_MIN)
        if self._file is not None and not os.fstat(self._file.fileno()).st_nlink:
            self.close()
            if wanted_bytes:
                raise OSError("the newest file had to be deleted for want of room")

    def close(self) -> None:
        """Close the current file."""
        if self._file is not None:
            with suppress(OSError):
                self._file.close()
        self._file = None
        self._written_bytes = 0
        self._markets = {}

    def _cap_to_disk_budget(self, size_bytes: int) -> int:
        """Cap a size limit at the raw messages' share of the disk budget, if ``relay up`` manages this folder."""
        if not self._path.match(str(RAW_FOLDER)):
            return size_bytes
        budget = read_budget(self._path.parent.parent)
        if budget is None or budget.raw_bytes_max is None:
            return size_bytes
        return min(size_bytes, budget.raw_bytes_max)

    def _open_next_file(self, now_ns: int) -> FileIO:
        place = 0 if self._current_file is None else self._current_file.place + 1
        path = self._path / file_name(now_ns, self._writer_id, place)
        self._current_file = RawFile(path, now_ns - now_ns % 10**9, self._writer_id, place)
        self._file = FileIO(path, "x")
        return self._file

    def _file_stats(self, now_ns: int) -> dict[Path, os.stat_result]:
        """Return the files' stats, oldest first. Finished files are cached, as each system call waits for the GIL."""
        files: dict[Path, os.stat_result] = {}
        closed: dict[Path, os.stat_result] = {}
        for one in raw_files(self._path):
            with suppress(FileNotFoundError):
                files[one.path] = self._finished_stats.get(one.path) or one.path.stat()
                if now_ns - one.start_ns > 2 * FILE_NS_MAX:
                    closed[one.path] = files[one.path]
        self._finished_stats = closed
        return dict(sorted(files.items(), key=lambda item: item[1].st_mtime_ns))

    def _pack_block(self, block: RawBlock) -> list[bytes]:
        head = block.stream, block.number, block.first_ns, block.last_ns
        messages = packed(self._masked_text(block.parts), *head)
        if self._markets.get(block.stream) is block.markets:
            return [messages]
        self._markets[block.stream] = block.markets
        return [packed(self._masked_text(block.markets), *head, has_markets=True), messages]

    def _masked_text(self, parts: Sequence[bytes]) -> bytes:
        text = b"".join(parts)
        for secret in self._secrets:
            # The mask keeps the length, because each section states its length.
            text = text.replace(secret, b"*" * len(secret))
        return text
