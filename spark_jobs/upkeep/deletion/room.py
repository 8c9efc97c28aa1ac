"""How a deletion works on a disk that is running out."""

from __future__ import annotations

import shutil
import time
from pathlib import Path

from relay.disk.usage import disk_state
from spark_jobs.runtime.settings import JobSettings

__all__ = ["home_of", "scarce_room_bytes"]

_SHARE = 4
"""The jobs and the log need the rest."""


def home_of(settings: JobSettings) -> Path:
    """Return the data folder, or what stands for it on a server: the parent of the checkpoints."""
    return Path(settings.checkpoint_folder).absolute().parent


def scarce_room_bytes(settings: JobSettings) -> int | None:
    """Return how much a deletion may write at a time; None unless ``relay status`` warns about the disk."""
    folder = home_of(settings)
    if not folder.is_dir() or not disk_state(folder, time.time()).warning:
        return None
    return shutil.disk_usage(folder).free // _SHARE
