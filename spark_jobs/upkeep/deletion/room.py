"""Limits how much a deletion writes at a time when disk space is low."""

from __future__ import annotations

import shutil
import time
from pathlib import Path

from relay.disk.usage import disk_state
from spark_jobs.runtime.settings import JobSettings

__all__ = ["data_root_of", "low_disk_write_limit_bytes"]

_FREE_SPACE_DIVISOR = 4
"""A deletion may use the free disk space divided by this. The jobs and the log need the rest."""


def data_root_of(settings: JobSettings) -> Path:
    """Return the parent of the checkpoint folder, which is the data folder or its equivalent on a server."""
    return Path(settings.checkpoint_folder).absolute().parent


def low_disk_write_limit_bytes(settings: JobSettings) -> int | None:
    """Return how much a deletion may write at a time; None unless ``relay status`` warns about the disk."""
    folder = data_root_of(settings)
    if not folder.is_dir() or not disk_state(folder, time.time()).warning:
        return None
    return shutil.disk_usage(folder).free // _FREE_SPACE_DIVISOR
