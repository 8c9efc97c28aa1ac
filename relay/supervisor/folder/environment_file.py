"""The file ``environment`` of a data folder, which systemd reads only when it starts a process."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from dotenv import dotenv_values

__all__ = ["ENVIRONMENT_FILE", "create_environment_file", "edited_environment", "read_environment_file"]

ENVIRONMENT_FILE = "environment"


def create_environment_file(folder: Path) -> None:
    """Create it empty and for its owner alone, since it will get secrets. One that exists is left as it is."""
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
    """Return an environment with the edits that were made to the file, and the lines that a start by hand lacks."""
    kept = {name: value for name, value in environment.items() if name in after or name not in before}
    return kept | {name: value for name, value in after.items() if before.get(name) != value or name not in kept}
