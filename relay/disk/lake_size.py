"""Measures the size of the tables' folder repeatedly, without a ``stat`` of every file each time."""

from __future__ import annotations

import os
import time
from contextlib import suppress
from pathlib import Path

from relay.model.periods import HOUR_NS

__all__ = ["LakeSize"]

_FILE_FINAL_AFTER_NS = HOUR_NS
"""The age after which a data file is assumed to be completely written."""


class LakeSize:
    """Measures the tables' size. Data files are immutable, so a folder's size is cached until its mtime changes."""

    def __init__(self, folder: Path) -> None:
        self._folder = str(folder)
        self._cached_sizes: dict[str, tuple[int, int]] = {}

    def occupied_bytes(self) -> int:
        """Return the bytes of all files; 0 if the folder does not exist."""
        earlier = self._cached_sizes
        self._cached_sizes = {}
        with suppress(OSError):
            return self._measure_folder(self._folder, Path(self._folder).stat().st_mtime_ns, earlier)
        return 0

    def _measure_folder(self, folder: str, changed_ns: int, earlier: dict[str, tuple[int, int]]) -> int:
        known_ns, total = earlier.pop(folder, (None, 0))
        if known_ns == changed_ns:
            self._cached_sizes[folder] = changed_ns, total
            return total
        total = 0
        is_final = changed_ns < time.time_ns() - _FILE_FINAL_AFTER_NS
        with os.scandir(folder) as entries:
            for entry in entries:
                is_final &= entry.name.endswith(".parquet")
                # A file may be deleted during the scan.
                with suppress(OSError):
                    status = entry.stat(follow_symlinks=False)
                    is_folder = entry.is_dir(follow_symlinks=False)
                    total += (
                        self._measure_folder(entry.path, status.st_mtime_ns, earlier)
                        if is_folder
                        else status.st_blocks * 512
                    )
        if is_final:
            self._cached_sizes[folder] = changed_ns, total
        return total
