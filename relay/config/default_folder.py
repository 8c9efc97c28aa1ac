"""Keeps a command from acting on the default data folder while the platform runs on another one.

Running platforms are found among the user's processes, by the lock file that each holds open. A list in a file could
not be written on a full disk, and would outlive a platform that was killed.
"""

from __future__ import annotations

import os
import shlex
from contextlib import suppress
from pathlib import Path
from typing import Protocol

import click
import psutil

from relay.errors import SettingsError

__all__ = [
    "DEFAULT_FOLDER",
    "SCOPE_VARIABLE",
    "default_data_folder",
    "refuse_if_another_runs",
    "resolve_data_folder",
    "running_folders",
]

DEFAULT_FOLDER = Path(".data")
SCOPE_VARIABLE = "MARKET_RELAY_SCOPE"
"""A command only sees platforms started with the same value of this variable. It isolates test runs."""
_LOCK_FILE = ("run", "lock")
_FOLDER_PRINTED_KEY = "relay.data_folder_is_named"


class _DataFolderSettings(Protocol):
    @property
    def data_folder(self) -> Path: ...

    @property
    def model_fields_set(self) -> set[str]: ...


def resolve_data_folder(settings: _DataFolderSettings, option: Path | None, *, is_quiet: bool = False) -> Path:
    """Return a command's absolute data folder, and print it on standard error unless ``--data`` was given.

    Args:
        settings: the settings of ``relay up``, with ``option`` applied.
        option: the value of ``--data``.
        is_quiet: the command names the folder in its own output.

    Raises:
        SettingsError: neither an option nor a setting names a folder, and the platform runs on another one.
    """
    if "data_folder" not in settings.model_fields_set:
        refuse_if_another_runs()
    folder = settings.data_folder.resolve()
    context = click.get_current_context(silent=True)
    if option is None and not is_quiet and context is not None and not context.meta.get(_FOLDER_PRINTED_KEY):
        context.meta[_FOLDER_PRINTED_KEY] = True
        click.echo(f"data folder: {folder}", err=True)
    return folder


def default_data_folder(inner: str = "") -> Path:
    """Return the data folder, or a subfolder of it, for a command without ``--data`` that reads no settings file.

    Raises:
        SettingsError: no variable names a folder, and the platform runs on another one than the default.
    """
    if named := os.environ.get("RELAY_UP_DATA_FOLDER"):
        return Path(named, inner)
    refuse_if_another_runs(inner)
    return DEFAULT_FOLDER / inner


def refuse_if_another_runs(inner: str = "") -> None:
    """Raise ``SettingsError`` if a platform runs on another folder than the default.

    Args:
        inner: the subfolder that the command's ``--data`` names, if not the data folder itself.
    """
    default = DEFAULT_FOLDER.resolve()
    running = running_folders()
    others = [folder for folder in running if folder != default]
    if not others:
        return
    state = "runs too" if default in running else "is not running"
    options = " or ".join(f"--data {shlex.quote(str(folder / inner))}" for folder in (*others, DEFAULT_FOLDER))
    raise SettingsError(
        f"expected --data, because the platform is running in {' and '.join(map(str, others))}, and the default "
        f"folder {default} {state}; nothing was done. Add {options}, or set RELAY_UP_DATA_FOLDER"
    )


def running_folders() -> list[Path]:
    """Return the data folder of each ``relay up`` whose open files this user may see."""
    folders = set()
    for process in psutil.process_iter():
        with suppress(psutil.Error, OSError):
            if "up" not in process.cmdline() or process.environ().get(SCOPE_VARIABLE) != os.environ.get(SCOPE_VARIABLE):
                continue
            paths = [Path(file.path) for file in process.open_files()]
            folders |= {path.parents[1] for path in paths if path.parts[-2:] == _LOCK_FILE}
    return sorted(folders)
