"""Measures the folder of the tables again and again, without a look at each of its files."""

from __future__ import annotations

import os
import time
from contextlib import suppress
from pathlib import Path

__all__ = ["LakeSize"]

_WRITTEN_NS = 3_600 * 10**9
"""A data file does not grow any more so long after it was created."""


class LakeSize:
    """Data files never change, so a folder of them keeps its size for as long as it keeps its modification time."""

    def __init__(self, folder: Path) -> None:
        self._folder = str(folder)
        self._known: dict[str, tuple[int, int]] = {}

    def occupied_bytes(self) -> int:
        """Return the bytes of all files; 0 if the folder does not exist."""
        earlier = self._known
        self._known = {}
        with suppress(OSError):
            return self._measure(self._folder, Path(self._folder).stat().st_mtime_ns, earlier)
        return 0

    def _measure(self, folder: str, changed_ns: int, earlier: dict[str, tuple[int, int]]) -> int:
        known_ns, total = earlier.pop(folder, (None, 0))
        if known_ns == changed_ns:
            self._known[folder] = changed_ns, total
            return total
        total = 0
        is_final = changed_ns < time.time_ns() - _WRITTEN_NS
        with os.scandir(folder) as entries:
            for entry in entries:
                is_final &= entry.name.endswith(".parquet")
                # Files come and go meanwhile.
                with suppress(OSError):
                    status = entry.stat(follow_symlinks=False)
                    is_folder = entry.is_dir(follow_symlinks=False)
                    total += (
                        self._measure(entry.path, status.st_mtime_ns, earlier) if is_folder else status.st_blocks * 512
                    )
        if is_final:
            self._known[folder] = changed_ns, total
        return total
