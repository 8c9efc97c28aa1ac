"""How much of its disk a data folder uses, and how long the free space will last."""

from __future__ import annotations

import json
import os
import shutil
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, fields, replace
from pathlib import Path
from typing import NamedTuple

from rich.filesize import decimal

from relay.disk.budget import Budget
from relay.disk.room import SpaceNeed, write_padded
from relay.model.periods import DAY_SECONDS

__all__ = [
    "LOG_FOLDERS",
    "MAKE_ROOM",
    "RAW_FOLDER",
    "SAMPLE_EVERY_S",
    "DiskState",
    "disk_state",
    "folder_growth",
    "folder_sizes",
    "occupied_bytes",
    "read_budget",
    "remove_budget",
    "save_free_space_sample",
    "write_budget",
]

LOG_FOLDERS = {"kafka": "kafka", "embedded": "eventlog"}
"""The subfolder of each kind of event log."""
RAW_FOLDER = Path("ingestor", "raw")
MAKE_ROOM = (
    "remove other files from it, enlarge it, lower topic_retention_hours, or run `relay data delete` "
    "(docs/operations.md#a-full-disk)"
)
SAMPLE_EVERY_S = 3_600
_WINDOW_S = 7 * DAY_SECONDS
"""The window for estimating growth: long enough to even out compaction and log retention, which free space in steps."""
_WARN_DAYS = 14
_WARN_SHARE = 0.1
_BUDGET_FILE = Path("run", "budget.json")
_BUDGET_BYTES = 1_024


class _Sample(NamedTuple):
    at_s: float
    room_bytes: float
    sizes: dict[str, int]


@dataclass(frozen=True, slots=True)
class DiskState:
    """The disk of a data folder.

    Growth includes everything that fills the disk, except data that the budget would delete again. It is None before an
    hour has been observed. Only a running ``relay up`` has a budget.

    Attributes:
        other_bytes_per_day: a lower bound on the growth outside the data folder.
    """

    free_bytes: int
    total_bytes: int
    growth_bytes_per_day: int | None
    days_left: float | None
    budget: Budget | None = None
    other_bytes_per_day: int = 0

    @classmethod
    def of(
        cls,
        free_bytes: int,
        total_bytes: int,
        samples: Sequence[Sequence[float]],
        now_s: float,
        budget: Budget | None = None,
    ) -> DiskState:
        """Estimate the growth from pairs of a time and :attr:`room_bytes`, oldest first."""
        if not samples or now_s - samples[0][0] < SAMPLE_EVERY_S:
            return cls(free_bytes, total_bytes, None, None, budget)
        room_bytes = _room_bytes(free_bytes, budget)
        growth = round((samples[0][1] - room_bytes) * DAY_SECONDS / (now_s - samples[0][0]))
        return cls(free_bytes, total_bytes, growth, room_bytes / growth if growth > 0 else None, budget)

    @property
    def room_bytes(self) -> int:
        """The bytes available to the tables: free space, plus raw messages and log records that may be deleted."""
        return _room_bytes(self.free_bytes, self.budget)

    @property
    def is_full(self) -> bool:
        """Whether the disk is so full that the ingestors stop writing."""
        return self.free_bytes < SpaceNeed.FEEDS.required_free_bytes(self.total_bytes)

    @property
    def warning(self) -> str:
        """The warning for the operator; empty while the disk has room."""
        if self.is_full:
            needed = decimal(SpaceNeed.FEEDS.required_free_bytes(self.total_bytes))
            return f"the disk is full ({self}), so nothing new is stored until {needed} are free; {MAKE_ROOM}"
        if self.budget is not None and self.budget.warning:
            return f"{self.budget.warning} (disk: {self})"
        is_filling = self.days_left is not None and self.days_left < _WARN_DAYS
        if not is_filling and self.room_bytes >= _WARN_SHARE * self.total_bytes:
            return ""
        return f"the disk is filling up ({self}); {self._advice(is_filling=is_filling)}"

    def _advice(self, *, is_filling: bool) -> str:
        """Advise to record less only if the data folder is the main cause."""
        if is_filling and 2 * self.other_bytes_per_day > (self.growth_bytes_per_day or 0):
            other = decimal(self.other_bytes_per_day)
            return f"{other} a day of that is outside the data folder; see what other programs write, or enlarge it"
        if not is_filling and self.budget and 2 * self.budget.used_bytes < self.total_bytes - self.free_bytes:
            return f"the data folder takes only {decimal(self.budget.used_bytes)}; remove other files, or enlarge it"
        return "enlarge it, set keep_days, or record less"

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
    samples = _load_recent_samples(folder, now_s)
    rooms = [(one.at_s, one.room_bytes) for one in samples]
    state = DiskState.of(usage.free, usage.total, rooms, now_s, read_budget(folder))
    if state.growth_bytes_per_day is None or state.budget is None or not samples[0].sizes:
        return state
    own = _own_bytes_per_day(samples[0], state.budget, now_s)
    return replace(state, other_bytes_per_day=max(0, state.growth_bytes_per_day - own))


def save_free_space_sample(folder: Path, now_s: float, sizes: Mapping[str, int]) -> None:
    """Save a sample of the free space and the subfolders' sizes. Nothing is saved if the disk is full."""
    with suppress(OSError):
        room_bytes = _room_bytes(shutil.disk_usage(folder).free, read_budget(folder))
        # Drop samples without sizes: they come from an earlier release, which computed the room differently.
        earlier = [one for one in _load_recent_samples(folder, now_s) if one.sizes]
        unfinished = _samples_path(folder).with_suffix(".new")
        unfinished.write_text(json.dumps([*earlier, _Sample(now_s, room_bytes, dict(sizes))]))
        unfinished.replace(_samples_path(folder))


def read_budget(folder: Path) -> Budget | None:
    """Return the budget that a data folder's supervisor has published; None if there is none."""
    try:
        found = json.loads((folder / _BUDGET_FILE).read_text())
        # Read only known fields: after `relay restart`, the supervisor may run another release than this process.
        return Budget(**{field.name: found[field.name] for field in fields(Budget)})
    except OSError, ValueError, KeyError, TypeError:
        return None


def write_budget(folder: Path, budget: Budget) -> None:
    """Publish a budget, also on a full disk, where it matters most.

    Raises:
        OSError: the disk is broken, or has been full since the start.
    """
    write_padded(folder / _BUDGET_FILE, json.dumps(asdict(budget)), _BUDGET_BYTES)


def remove_budget(folder: Path) -> None:
    """Delete the budget file, once the supervisor no longer updates it."""
    with suppress(OSError):
        (folder / _BUDGET_FILE).unlink()


def folder_sizes(folder: Path, lake_bytes: int = 0) -> dict[str, int]:
    """Return each subfolder's size in bytes, largest first. Passing ``lake_bytes`` saves scanning ``lake``."""
    sizes = {}
    for path in filter(Path.is_dir, folder.iterdir()):
        sizes[path.name] = lake_bytes if path.name == "lake" and lake_bytes else occupied_bytes(path)
    return dict(sorted(sizes.items(), key=lambda item: -item[1]))


def folder_growth(folder: Path, sizes: Mapping[str, int], now_s: float) -> dict[str, int]:
    """Return the bytes a day by which the subfolders have grown to ``sizes``; empty before an hour is observed."""
    oldest = next((one for one in _load_recent_samples(folder, now_s) if one.sizes), None)
    if oldest is None or now_s - oldest.at_s < SAMPLE_EVERY_S:
        return {}
    days = (now_s - oldest.at_s) / DAY_SECONDS
    return {name: round((size - oldest.sizes.get(name, 0)) / days) for name, size in sizes.items()}


def occupied_bytes(folder: Path) -> int:
    """Return the bytes of all files below a folder; 0 if it does not exist."""
    total = 0
    # Files may be deleted during the scan. Blocks are counted, because Kafka's index files are sparse.
    with suppress(OSError), os.scandir(folder) as entries:
        for entry in entries:
            with suppress(OSError):
                is_folder = entry.is_dir(follow_symlinks=False)
                total += occupied_bytes(Path(entry)) if is_folder else entry.stat(follow_symlinks=False).st_blocks * 512
    return total


def _own_bytes_per_day(before: _Sample, budget: Budget, now_s: float) -> int:
    """Return the daily growth of the data folder, or of its tables alone if that is larger.

    The tables grow faster than the folder while raw messages and log records are deleted to make room.
    """
    folder_bytes = budget.used_bytes - sum(before.sizes.values())
    tables_bytes = budget.tables_bytes - before.sizes.get("lake", 0)
    return round(max(0, folder_bytes, tables_bytes) * DAY_SECONDS / (now_s - before.at_s))


def _room_bytes(free_bytes: int, budget: Budget | None) -> int:
    return free_bytes + (0 if budget is None else budget.yielding_bytes)


def _load_recent_samples(folder: Path, now_s: float) -> list[_Sample]:
    try:
        rows = json.loads(_samples_path(folder).read_text())
        samples = [_Sample(float(at_s), float(room), dict(*sizes)) for at_s, room, *sizes in rows]
    except OSError, ValueError, TypeError:
        return []
    return [one for one in samples if 0 <= now_s - one.at_s <= _WINDOW_S]


def _samples_path(folder: Path) -> Path:
    return folder / "run" / "disk.json"
