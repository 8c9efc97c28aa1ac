"""Finds a ``relay up`` by its command line, for the seconds in which it loads and has not locked its folder yet."""

from __future__ import annotations

from contextlib import suppress
from itertools import pairwise
from pathlib import Path

import psutil

from relay.config.default_folder import DEFAULT_FOLDER

__all__ = ["launched_pid"]


def launched_pid(folder: Path) -> int | None:
    """Return a ``relay up`` that was launched for this absolute folder; None if this user sees none."""
    for process in psutil.process_iter():
        with suppress(psutil.Error, OSError):
            if _data_folder_of_process(process) == folder:
                return int(process.pid)
    return None


def _data_folder_of_process(process: psutil.Process) -> Path | None:
    """Return the data folder of a ``relay up`` process; None for other commands, or if a settings file may name it."""
    words = [part for word in process.cmdline() for part in (word.split("=", 1) if word.startswith("--") else [word])]
    following = dict(pairwise(words))
    if not any(after == "up" and Path(word).name == "relay" for word, after in following.items()):
        return None
    variables = process.environ()
    named = following.get("--data") or variables.get("RELAY_UP_DATA_FOLDER")
    if not named and ("--config" in following or variables.get("RELAY_CONFIG")):
        return None
    return Path(process.cwd(), named or DEFAULT_FOLDER).resolve()
