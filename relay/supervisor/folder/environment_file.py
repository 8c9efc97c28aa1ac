"""The file ``environment`` of a data folder, which systemd reads only when it starts a process."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from dotenv import dotenv_values

__all__ = ["ENVIRONMENT_FILE", "create_environment_file", "edited_environment", "read_environment_file"]

ENVIRONMENT_FILE = "environment"


def create_environment_file(folder: Path) -> None:
    """Create an empty environment file if there is none. Only its owner may read it, since it will hold secrets."""
    with suppress(OSError):
        (folder / ENVIRONMENT_FILE).touch(mode=0o600, exist_ok=False)


def read_environment_file(folder: Path) -> dict[str, str] | None:
    """Return the file's variables; None if it is there, but cannot be read."""
    try:
        with (folder / ENVIRONMENT_FILE).open(encoding="utf-8", errors="replace") as file:
            found = dotenv_values(stream=file, interpolate=False)
    except FileNotFoundError:
        return {}
    except OSError:
        return None
    return {name: value for name, value in found.items() if value is not None and name.isidentifier()}


def edited_environment(
    environment: Mapping[str, str], before: Mapping[str, str], after: Mapping[str, str]
) -> dict[str, str]:
    """Return ``environment`` with the environment file's changes from ``before`` to ``after`` applied.

    The file's variables that ``environment`` lacks are added too, because a manual start does not read the file.
    """
    kept = {name: value for name, value in environment.items() if name in after or name not in before}
    return kept | {name: value for name, value in after.items() if before.get(name) != value or name not in kept}
