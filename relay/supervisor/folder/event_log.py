"""Which event log a data folder uses, and where it lies."""

from __future__ import annotations

import shutil
from pathlib import Path

from relay.disk.usage import LOG_FOLDERS
from relay.errors import SettingsError
from relay.logserver.cli import require_accelerator
from relay.supervisor.settings import UpSettings

__all__ = ["LOG_PARTS", "choose_event_log", "log_folder", "segment_bytes"]

LOG_PARTS = tuple(LOG_FOLDERS.values())
"""The process names of the log servers, which are also the names of their folders."""
_SEGMENTS_PER_DISK = 512


def log_folder(settings: UpSettings) -> Path:
    """Return the folder of the event log."""
    return settings.data_folder.resolve() / LOG_FOLDERS[settings.event_log or "kafka"]


def segment_bytes(folder: Path, budget_bytes: int | None) -> int:
    """Return the size of the log's segments. Only whole ones are freed, so a small disk or budget gets small ones."""
    existing = next(place for place in (folder, *folder.parents) if place.exists())
    disk_bytes = shutil.disk_usage(existing).total
    return min(max(min(disk_bytes, budget_bytes or disk_bytes) // _SEGMENTS_PER_DISK, 2**20), 128 * 2**20)


def choose_event_log(settings: UpSettings) -> str:
    """Return the configured event log, else the one that the data folder has, else the one that suits the memory.

    Raises:
        SettingsError: the folder holds the other log, or the embedded one is not installed.
    """
    data = settings.data_folder.resolve()
    present = [name for name, folder in LOG_FOLDERS.items() if (data / folder).is_dir()]
    current = present[0] if present else None
    chosen = settings.event_log or current or _default_event_log(settings)
    if chosen == "embedded":
        require_accelerator()
    if current is not None and current != chosen:
        raise SettingsError(
            f"{data} uses the event log {current}, not {chosen}. To switch, run with {current} until `relay status` "
            f"shows no lag, stop, move {data / LOG_FOLDERS[current]} away, and start with --event-log {chosen}. "
            "The tables stay; records that are only in the old log do not. Or choose another --data folder"
        )
    return chosen


def _default_event_log(settings: UpSettings) -> str:
    if not settings.sizing().is_small:
        return "kafka"
    try:
        require_accelerator()
    except SettingsError:
        return "kafka"
    return "embedded"
