"""Reading and writing files that hold secrets."""

from __future__ import annotations

import os
import tempfile
from pathlib import Path

from relay.errors import SettingsError

__all__ = ["read_private", "write_private"]


def read_private(path: Path) -> str:
    """Return a file's text, refusing one that other Unix users can read."""
    try:
        with path.open(encoding="utf-8-sig", errors="replace") as file:
            mode = os.fstat(file.fileno()).st_mode
            text = file.read(65_536)
    except OSError as error:
        raise SettingsError(f"cannot read the key file {path}: {error.strerror}") from error
    # Windows guards files by access lists, and reports every file as readable by all.
    if mode & 0o077 and os.name != "nt":
        raise SettingsError(f"other users can access {path} (mode {mode & 0o777:o}); run: chmod 600 {path}")
    return text


def write_private(path: Path, text: str, *, mode: int = 0o600) -> None:
    """Replace a file atomically and durably."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    descriptor, temporary = tempfile.mkstemp(dir=path.parent, prefix=".")
    try:
        with os.fdopen(descriptor, "w", encoding="utf-8") as file:
            os.fchmod(descriptor, mode)
            if os.geteuid() == 0:
                # Keep the file's owner, so that the services can still read the access table after `sudo relay keys
                # revoke`.
                owner = (path if path.exists() else path.parent).stat()
                os.fchown(descriptor, owner.st_uid, owner.st_gid)
            file.write(text)
            file.flush()
            os.fsync(descriptor)
        Path(temporary).replace(path)
    finally:
        Path(temporary).unlink(missing_ok=True)
    folder = os.open(path.parent, os.O_RDONLY)
    try:
        os.fsync(folder)
    finally:
        os.close(folder)
