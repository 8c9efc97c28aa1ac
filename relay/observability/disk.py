"""How much of its disk a data folder uses, and how long the free space will last."""

from __future__ import annotations

import json
import os
import shutil
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from rich.filesize import decimal

from relay.observability.room import Need

__all__ = ["MAKE_ROOM", "SAMPLE_EVERY_S", "DiskState", "disk_state", "folder_sizes", "note_free_space"]

MAKE_ROOM = (
    "remove other files from it, enlarge it, lower topic_retention_hours, or run `relay data delete` "
    "(docs/operations.md#a-full-disk)"
)
SAMPLE_EVERY_S = 3_600
_DAY_S = 86_400
_WINDOW_S = 7 * _DAY_S
"""Long enough to even out compaction and the log's retention, which free space in steps."""
_WARN_DAYS = 14
_WARN_SHARE = 0.1


@dataclass(frozen=True, slots=True)
class DiskState:
    """The disk of a data folder. Growth counts whatever fills it, and is None before an hour has been observed."""

    free_bytes: int
    total_bytes: int
    growth_bytes_per_day: int | None
    days_left: float | None

    @classmethod
    def of(cls, free_bytes: int, total_bytes: int, samples: Sequence[Sequence[float]], now_s: float) -> DiskState:
        """Estimate the growth from pairs of a time and the free bytes, oldest first."""
        if not samples or now_s - samples[0][0] < SAMPLE_EVERY_S:
            return cls(free_bytes, total_bytes, None, None)
        growth = round((samples[0][1] - free_bytes) * _DAY_S / (now_s - samples[0][0]))
        return cls(free_bytes, total_bytes, growth, free_bytes / growth if growth > 0 else None)

    @property
    def is_full(self) -> bool:
        """Whether the ingestors have stopped writing."""
        return self.free_bytes < Need.FEEDS.bytes_on(self.total_bytes)

    @property
    def warning(self) -> str:
        """What an operator should be told; empty while there is room."""
        if self.is_full:
            needed = decimal(Need.FEEDS.bytes_on(self.total_bytes))
            return f"the disk is full ({self}), so nothing new is stored until {needed} are free; {MAKE_ROOM}"
        is_filling = self.days_left is not None and self.days_left < _WARN_DAYS
        if not is_filling and self.free_bytes >= _WARN_SHARE * self.total_bytes:
            return ""
        return f"the disk is filling up ({self}); enlarge it, lower topic_retention_hours, or record less"

    def __str__(self) -> str:
        text = f"{decimal(self.free_bytes)} of {decimal(self.total_bytes)} free"
        if self.growth_bytes_per_day is None:
            return f"{text}; growth is known after an hour"
        if self.days_left is None:
            return f"{text}, not shrinking"
        return f"{text}, {decimal(self.growth_bytes_per_day)} less each day: {self.days_left:,.1f} days left"


def disk_state(folder: Path, now_s: float) -> DiskState:
    """Return the state of a data folder's disk."""
    usage = shutil.disk_usage(folder)
    return DiskState.of(usage.free, usage.total, _samples(folder, now_s), now_s)


def note_free_space(folder: Path, now_s: float) -> None:
    """Add a sample. On a full disk there is none."""
    with suppress(OSError):
        samples = [*_samples(folder, now_s), (now_s, shutil.disk_usage(folder).free)]
        unfinished = _path(folder).with_suffix(".new")
        unfinished.write_text(json.dumps(samples))
        unfinished.replace(_path(folder))


def folder_sizes(folder: Path) -> dict[str, int]:
    """Return the bytes that each subfolder occupies, largest first."""
    sizes = {path.name: _occupied(path) for path in folder.iterdir() if path.is_dir()}
    return dict(sorted(sizes.items(), key=lambda item: -item[1]))


def _occupied(folder: Path) -> int:
    total = 0
    for parent, _, names in os.walk(folder):
        for name in names:
            # Files come and go meanwhile. Blocks are counted, because Kafka's index files are sparse.
            with suppress(OSError):
                total += Path(parent, name).lstat().st_blocks * 512
    return total


def _samples(folder: Path, now_s: float) -> list[tuple[float, float]]:
    try:
        pairs = [(float(at_s), float(free)) for at_s, free in json.loads(_path(folder).read_text())]
    except (OSError, ValueError, TypeError):
        return []
    return [pair for pair in pairs if 0 <= now_s - pair[0] <= _WINDOW_S]


def _path(folder: Path) -> Path:
    return folder / "run" / "disk.json"
