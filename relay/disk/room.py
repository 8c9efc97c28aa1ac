"""Who may still write on a disk that is nearly full, and the reserve file.

Every limit is a number of steps, and a step is 1/64 of the disk, at most 64 MiB. Inodes are counted too::

    free steps   below them
    7            the spill keeps records in memory; no compaction
    6            ingestors write nothing to the log; the jobs still store what it holds
    3            an ingestor that stops gives up the records in its memory
    2            no log server is started
    1            Kafka is ended

The reserve file takes four steps and is deleted only when fewer than two are free. That frees enough for the log, the
jobs and a deletion, but not for the feeds. Only an operator's command deletes it, because whatever has filled the disk
would use up that space too.
"""

from __future__ import annotations

import os
import shutil
import time
from contextlib import suppress
from enum import IntEnum
from pathlib import Path

from rich.filesize import decimal

__all__ = [
    "FREE_BY_HAND",
    "RESERVE_FILE",
    "CachedSpaceCheck",
    "SpaceNeed",
    "ensure_reserve_file",
    "floor_bytes",
    "has_room",
    "low_space_message",
    "release_reserve_if_full",
    "remove_reserve",
    "seconds_to_fill",
    "write_padded",
]

FREE_BY_HAND = "remove other files from that disk first (docs/operations.md#a-full-disk)"
_STEPS_PER_DISK = 64
_STEP_BYTES_MAX = 64 * 2**20
_STEP_INODES_MAX = 256
_RESERVE_STEPS = 4
RESERVE_FILE = "reserve"
_CHECK_INTERVAL_S = 0.05
_WRITTEN_BYTES_A_SECOND_MAX = 20 * 10**9
_FLOOR_SHARE = 0.1
_FLOOR_BYTES_MAX = 10 * 2**30


class SpaceNeed(IntEnum):
    """The free disk space that an activity needs, in steps of 1/64 of the disk (at most 64 MiB each)."""

    LOG_RUNNING = 1
    LOG_START = 2
    LAST_SPILL = 3
    FEEDS = 6
    SPILL = 7
    NEW_RESERVE = 12

    def required_free_bytes(self, total_bytes: int) -> int:
        """Return the free bytes that the activity needs on a disk of this size."""
        return self * _step_bytes(total_bytes)


class CachedSpaceCheck:
    """Caches :func:`has_room` briefly, for callers that check the disk before every record."""

    def __init__(self, folder: Path, need: SpaceNeed) -> None:
        self._folder = folder
        self._need = need
        self._next_check_s = float("-inf")
        self._has_room = True

    def __call__(self) -> bool:
        if (now_s := time.monotonic()) >= self._next_check_s:
            self._next_check_s = now_s + _CHECK_INTERVAL_S
            self._has_room = has_room(self._folder, self._need)
        return self._has_room


def has_room(folder: Path, need: SpaceNeed) -> bool:
    """Return whether the disk of a folder, which need not exist yet, has room for an activity."""
    return not low_space_message(folder, need)


def low_space_message(folder: Path, need: SpaceNeed) -> str:
    """Return a message with the required and the actual free space; empty if there is enough."""
    free_bytes, total_bytes = _free_and_total_bytes(folder)
    needed_bytes = need.required_free_bytes(total_bytes)
    if free_bytes < needed_bytes:
        return f"expected {decimal(needed_bytes)} free on the disk of {folder}, found {decimal(free_bytes)}"
    free_inodes, total_inodes = _free_and_total_inodes(folder)
    needed_inodes = need * min(total_inodes // _STEPS_PER_DISK, _STEP_INODES_MAX)
    if free_inodes < needed_inodes:
        return f"expected room for {needed_inodes:,} more files on the disk of {folder}, found {free_inodes:,} inodes"
    return ""


def seconds_to_fill(folder: Path) -> float:
    """Return the shortest time in which writes could fill the disk of a folder."""
    return _free_and_total_bytes(folder)[0] / _WRITTEN_BYTES_A_SECOND_MAX


def floor_bytes(total_bytes: int) -> int:
    """Return the free bytes below which raw messages and already stored log records are deleted."""
    return max(
        min(int(total_bytes * _FLOOR_SHARE), _FLOOR_BYTES_MAX), SpaceNeed.NEW_RESERVE.required_free_bytes(total_bytes)
    )


def write_padded(path: Path, text: str, size_bytes: int) -> None:
    """Write a text file padded to a fixed size, so that it can be rewritten in place when the disk is full.

    Raises:
        OSError: the disk is broken, or has been full since the first try.
    """
    text = text.ljust(size_bytes)
    draft = path.with_suffix(".draft")
    try:
        draft.write_text(text)
        draft.replace(path)
    except OSError:
        draft.unlink(missing_ok=True)
        if not path.exists():
            raise
        with path.open("r+") as file:
            file.write(text)
            file.truncate()


def ensure_reserve_file(folder: Path) -> None:
    """Create the file that reserves emergency disk space, if it is missing and the feeds would still have room."""
    path = folder / RESERVE_FILE
    size_bytes = _RESERVE_STEPS * _step_bytes(_free_and_total_bytes(folder)[1])
    with suppress(OSError):
        is_whole = path.exists() and path.stat().st_size >= size_bytes
        if is_whole or not has_room(folder, SpaceNeed.NEW_RESERVE):
            return
        with path.open("wb") as file:
            if hasattr(os, "posix_fallocate"):
                os.posix_fallocate(file.fileno(), 0, size_bytes)
            else:
                file.write(os.urandom(size_bytes))


def release_reserve_if_full(folder: Path) -> None:
    """Delete the file that reserves emergency space, if the disk is full."""
    if not has_room(folder, SpaceNeed.LOG_START):
        remove_reserve(folder)


def remove_reserve(folder: Path) -> None:
    """Delete the file that reserves emergency space."""
    with suppress(OSError):
        (folder / RESERVE_FILE).unlink()


def _step_bytes(total_bytes: int) -> int:
    return min(total_bytes // _STEPS_PER_DISK, _STEP_BYTES_MAX)


def _free_and_total_bytes(folder: Path) -> tuple[int, int]:
    """Return the free and the total bytes. A disk that cannot be measured sets no limit."""
    for place in (folder, *folder.parents):
        with suppress(OSError):
            usage = shutil.disk_usage(place)
            return usage.free, usage.total
    return 0, 0


def _free_and_total_inodes(folder: Path) -> tuple[int, int]:
    """Return the free and the total inodes; 0 of 0 where they are not limited."""
    if not hasattr(os, "statvfs"):
        return 0, 0
    for place in (folder, *folder.parents):
        with suppress(OSError):
            state = os.statvfs(place)
            return state.f_favail, state.f_files
    return 0, 0
