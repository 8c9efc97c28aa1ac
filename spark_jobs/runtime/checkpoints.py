"""Checkpoints of a streaming job: one folder a run, one run at a time."""

from __future__ import annotations

import contextlib
import fcntl
import os
import shutil
import tempfile
from pathlib import Path
from typing import Protocol

from relay.errors import RetryableError, SettingsError
from relay.protocol.codes import ErrorCode

__all__ = ["CheckpointLock", "lock_checkpoints", "new_checkpoint"]


class CheckpointLock(Protocol):
    """Held for the life of a job."""

    def close(self) -> None:
        """Release the lock."""


def lock_checkpoints(root: str, *, job: str) -> CheckpointLock:
    """Lock a checkpoint folder so that only this process runs the job on it. A URL is not locked.

    Two runs of a job on different folders still cannot double a row: every commit checks the tables' own offsets.

    Raises:
        SettingsError: another process runs the job, or the folder cannot be used.
    """
    if "://" in root:
        return contextlib.ExitStack()
    path = Path(root).resolve() / f"{job}.lock"
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        lock = path.open("a+")
    except OSError as error:
        raise SettingsError(f"cannot use the checkpoint folder {path.parent}: {error}; choose another one") from error
    try:
        fcntl.flock(lock.fileno(), fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:
        lock.seek(0)
        holder = lock.read().strip() or "unknown"
        lock.close()
        raise SettingsError(
            f"another {job} job (pid {holder}) runs on {path.parent}; stop it, or give this one other tables and "
            "another checkpoint_folder"
        ) from error
    lock.truncate(0)
    lock.write(str(os.getpid()))
    lock.flush()
    return lock


def new_checkpoint(root: str, *, job: str) -> tempfile.TemporaryDirectory[str]:
    """Return an empty folder for Spark's checkpoint of this run, and remove those of earlier runs.

    Only the driver uses it and no restart reads it, so it is local even if ``root`` is on an object store.
    """
    if "://" in root:
        return tempfile.TemporaryDirectory(prefix=f"market-relay-{job}-", ignore_cleanup_errors=True)
    folder = Path(root).resolve() / job
    shutil.rmtree(folder, ignore_errors=True)
    try:
        folder.mkdir(parents=True, exist_ok=True)
        return tempfile.TemporaryDirectory(dir=folder, ignore_cleanup_errors=True)
    except OSError as error:
        raise RetryableError(f"cannot create a checkpoint in {folder}: {error}", code=ErrorCode.STORAGE) from error
