"""A supervisor's data folder: its lock, and the state file that lists its processes.

::

    run/lock         held (flock, exclusive) while a supervisor runs; text: its pid and when it started; empty after a
                     clean stop
    run/state.json   the running supervisor's processes
    run/budget.json  the size limits of raw messages and the log; see relay.disk.budget
    reserve          disk space for the commands that make room; see relay.disk.room
"""

from __future__ import annotations

import json
import os
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import IO, Any

import psutil

from relay.access.locks import lock_file
from relay.disk.room import remove_reserve, write_padded
from relay.disk.usage import remove_budget
from relay.errors import SettingsError

__all__ = [
    "RESTART_LEVEL",
    "DataFolder",
    "check_data_folder",
    "default_tick_record_format",
    "killed_parts",
    "market_model_of",
    "read_state",
]

RESTART_LEVEL = 1
"""The compatibility level for ``relay restart``.

Raise it in a release whose processes cannot run beside the previous release's, or cannot be started by its supervisor.
"""
STATE_FILE = Path("run") / "state.json"
_LOCK_FILE = Path("run") / "lock"
_FOLDERS = ("logs", "run", "lake", "manager")
_TICK_RECORDS_FILE = "tick-records"
_MODEL_FILE = "market-model"
_KILLED_FILE = Path("run") / "killed"
_LOCK_S = 1.0
"""How long a starting supervisor retries the folder's lock, which status commands hold briefly."""
_START_TIME_TOLERANCE_S = 2
_STATE_BYTES = 16_384
_UNSAFE_CHARS = '#?%,\\*[]{}"'
"""Characters that are special in a URL, a path list, a properties file or a pattern in which the path is used."""


def check_data_folder(folder: Path) -> Path:
    """Return the absolute path of a data folder, after checking that it is safe to use in URLs and settings.

    Raises:
        SettingsError: the path holds a character that ends or changes an address, or is no folder.
    """
    resolved = folder.resolve()
    found = sorted({c for c in str(resolved) if c in _UNSAFE_CHARS or not c.isprintable()})
    if found:
        raise SettingsError(
            f"expected a data folder whose path has no {' '.join(_UNSAFE_CHARS)} and no control characters, which mean "
            f"something else in the addresses of tables and log, got {str(resolved)!r} with "
            f"{' '.join(map(ascii, found))}; choose another --data folder"
        )
    if resolved.is_file():
        raise SettingsError(f"expected a data folder at {resolved}, but there is a file; choose another --data folder")
    return resolved


class DataFolder:
    """A data folder that this process has locked.

    Args:
        folder: created if it does not exist.

    Raises:
        SettingsError: another supervisor has locked the folder, or it cannot be created or written.
    """

    def __init__(self, folder: Path) -> None:
        self.path = check_data_folder(folder)
        try:
            for name in _FOLDERS:
                (self.path / name).mkdir(parents=True, exist_ok=True)
            self._lock = _acquire_folder_lock(self.path)
            if not any((self.path / name).exists() for name in ("lake/catalog.db", "kafka", _TICK_RECORDS_FILE)):
                (self.path / _TICK_RECORDS_FILE).write_text("bundled\n")
                if not (self.path / _MODEL_FILE).exists():
                    (self.path / _MODEL_FILE).write_text("3\n")
        except OSError as error:
            raise SettingsError(
                f"expected a data folder at {self.path} that can be written, but {error.filename or self.path}: "
                f"{error.strerror}; fix its permissions or free some space, or choose another --data folder"
            ) from error
        self.was_stopped_cleanly = not self._lock.read()
        self._lock.seek(0)
        self._lock.truncate()
        self._lock.write(f"{os.getpid()} {_process_start_time_s(os.getpid())}")
        self._lock.flush()
        (self.path / STATE_FILE).unlink(missing_ok=True)
        remove_budget(self.path)

    def write_state(self, parts: Sequence[Mapping[str, Any]], *, is_restarting: bool = False) -> None:
        """Replace the state file.

        Raises:
            OSError: the disk is broken, or has been full since the start.
        """
        state = {"pid": os.getpid(), "restart_level": RESTART_LEVEL, "is_restarting": is_restarting, "parts": parts}
        write_padded(self.path / STATE_FILE, json.dumps(state, indent=1), _STATE_BYTES)

    def release(self, killed: Sequence[str] = ()) -> None:
        """Unlock the folder, mark the stop as clean, and record which processes had to be killed."""
        remove_reserve(self.path)
        remove_budget(self.path)
        with suppress(OSError):
            (self.path / _KILLED_FILE).write_text(" ".join(killed))
        with suppress(OSError):
            (self.path / STATE_FILE).unlink(missing_ok=True)
            self._lock.truncate(0)
        self._lock.close()


def default_tick_record_format(folder: Path) -> str:
    """Return the folder's default for ``ingestor.tick_records``: only a new folder starts with bundles."""
    marker = folder / _TICK_RECORDS_FILE
    return (marker.read_text().strip() if marker.exists() else "") or "single"


def market_model_of(folder: Path) -> str:
    """Return the model of the folder's simulated market. An older folder keeps the one that its rows came from."""
    marker = folder / _MODEL_FILE
    return (marker.read_text().strip() if marker.exists() else "") or "1"


def killed_parts(folder: Path) -> list[str]:
    """Return the processes that had to be killed at the last stop."""
    return (folder / _KILLED_FILE).read_text().split() if (folder / _KILLED_FILE).exists() else []


def read_state(data_folder: Path) -> dict[str, Any] | None:
    """Return the running supervisor's state file, which lists its processes; None if none runs on the folder.

    The pid is the lock holder's, or None while that is uncertain. Reading never blocks a start.

    Raises:
        SettingsError: the path is no data folder, or must not be read.
    """
    folder = check_data_folder(data_folder)
    try:
        with (folder / _LOCK_FILE).open() as handle:
            try:
                lock_file(handle, is_shared=True, waits=False)
            except BlockingIOError:
                pid = _live_lock_holder(handle.read())
            else:
                return None
    except FileNotFoundError:
        return None
    except OSError as error:
        raise SettingsError(f"{folder} cannot be read as a data folder: {error.strerror}; check --data") from error
    try:
        state = json.loads((folder / STATE_FILE).read_text())
    except OSError, ValueError:
        state = None
    if pid is None or not isinstance(state, dict) or state.get("pid") != pid:
        return {"pid": pid, "parts": []}
    return state


def _acquire_folder_lock(folder: Path) -> IO[str]:
    handle = (folder / _LOCK_FILE).open("a+")
    until_s = time.monotonic() + _LOCK_S
    while True:
        try:
            lock_file(handle, waits=False)
        except BlockingIOError:
            handle.seek(0)
            pid = _live_lock_holder(handle.read())
            if pid is None and time.monotonic() < until_s:
                time.sleep(0.01)
                continue
            handle.close()
            raise SettingsError(
                f"another relay up (pid {pid or 'unknown'}) runs on {folder}; "
                "stop it (relay down) or choose another --data folder"
            ) from None
        handle.seek(0)
        return handle


def _live_lock_holder(text: str) -> int | None:
    """Return the pid in a lock file's text if that process still runs; its start time rules out a reused pid."""
    pid, _, started = text.strip().partition(" ")
    if not (pid.isdigit() and started.isdigit()):
        return None
    now = _process_start_time_s(int(pid))
    return int(pid) if now is not None and abs(now - int(started)) <= _START_TIME_TOLERANCE_S else None


def _process_start_time_s(pid: int) -> int | None:
    try:
        return int(psutil.Process(pid).create_time())
    except psutil.Error:
        return None
