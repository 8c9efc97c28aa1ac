"""Copies local tables as they are at one moment, while jobs and maintenance go on."""

from __future__ import annotations

import json
import os
import shutil
import sqlite3
import tempfile
from contextlib import closing
from pathlib import Path

from pyiceberg.table.metadata import TableMetadataUtil

from relay.errors import RetryableError
from relay.tables.files import plain_path
from relay.tables.recovery import files_of

__all__ = ["copy_tables"]

_TRIES = 10


def copy_tables(lake: Path, target: Path) -> None:
    """Copy a folder with ``catalog.db`` and its warehouse: of each table only the current snapshot.

    The copy names the original's paths until :func:`~relay.tables.relocation.relocate_tables` has run on it.

    Raises:
        RetryableError: files kept disappearing.
        OSError: the disk.
    """
    target.mkdir(parents=True)
    for _ in range(_TRIES):
        with tempfile.TemporaryDirectory(prefix="backup-", dir=lake) as pinned:
            try:
                _pin(lake, Path(pinned))
            except FileNotFoundError as error:
                missing = error.filename
                continue
            shutil.copytree(pinned, target, dirs_exist_ok=True)
            return
    raise RetryableError(f"the tables name a file that is not there: {missing}; try again, or see `relay status`")


def _pin(lake: Path, pinned: Path) -> None:
    """Link the files, which is quick, so that maintenance cannot remove one while they are copied."""
    with closing(sqlite3.connect(lake / "catalog.db")) as live, closing(sqlite3.connect(pinned / "catalog.db")) as copy:
        # One transaction for all tables: coverage is committed after its rows, so it never gets ahead of them.
        live.backup(copy)
        paths = [Path(plain_path(path)) for (path,) in copy.execute("SELECT metadata_location FROM iceberg_tables")]
    for path, metadata in [(path, json.loads(path.read_bytes())) for path in paths]:
        current = metadata.get("current-snapshot-id")
        metadata["snapshots"] = [one for one in metadata.get("snapshots", ()) if one["snapshot-id"] == current]
        metadata["refs"] = {name: one for name, one in metadata.get("refs", {}).items() if name == "main"}
        metadata |= {"snapshot-log": [], "metadata-log": []}
        _place(lake, path, pinned).write_text(json.dumps(metadata))
        for file, _ in files_of(TableMetadataUtil.parse_obj(metadata), newest_only=False):
            try:
                os.link(file, _place(lake, file, pinned))
            except FileNotFoundError:
                raise
            except OSError:
                shutil.copyfile(file, _place(lake, file, pinned))


def _place(lake: Path, file: Path, folder: Path) -> Path:
    path = folder / file.relative_to(lake)
    path.parent.mkdir(parents=True, exist_ok=True)
    return path
