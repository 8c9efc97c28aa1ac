"""Copies local tables as they are at one moment, while jobs and maintenance go on.

A table's files never change, and their names are never used again. So a file that the target has is not copied twice.
"""

from __future__ import annotations

import json
import shutil
import sqlite3
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Any

from pyiceberg.table.metadata import TableMetadataUtil

from relay.errors import RetryableError, StorageError
from relay.tables.files import plain_path, sync_path
from relay.tables.recovery import files_of
from relay.tables.schema import NAMESPACE, OHLC_TABLE

__all__ = ["TableCopy", "tables_id"]

_TRIES = 10
_CATALOG = "catalog.db"


class TableCopy:
    """Copies a folder with ``catalog.db`` and its warehouse: of each table only the current snapshot.

    The copy names the original's paths until :func:`~relay.tables.relocation.relocate_tables` has run on it.
    """

    def __init__(self, lake: Path, target: Path) -> None:
        self._lake = lake
        self._target = target
        self._draft = target / f"{_CATALOG}.part"
        self._added: list[Path] = []
        self._added_bytes = 0

    def make(self) -> int:
        """Copy what the target lacks, then replace its catalog; return the bytes that were copied.

        Raises:
            RetryableError: files kept disappearing.
            StorageError: a file of the original is damaged.
            OSError: the disk. After any failure the target is as it was.
        """
        self._target.mkdir(parents=True, exist_ok=True)
        try:
            named = self._copy_one_moment()
            folders = {folder for file in named for folder in file.parents if folder.is_relative_to(self._target)}
            for path in (self._draft, *folders):
                sync_path(path)
        except BaseException:
            for path in (self._draft, *self._added):
                path.unlink(missing_ok=True)
            raise
        self._draft.replace(self._target / _CATALOG)
        sync_path(self._target)
        self._remove_others({*named, *folders, self._target / _CATALOG})
        return self._added_bytes + (self._target / _CATALOG).stat().st_size

    def _copy_one_moment(self) -> set[Path]:
        """Each try has less to copy than the one before, so maintenance soon cannot get in between."""
        for _ in range(_TRIES):
            try:
                return self._copy_files(self._copy_catalog())
            except FileNotFoundError as error:
                missing = error.filename
            except ValueError as error:
                raise StorageError(f"a table in {self._lake} is damaged: {error}") from error
        raise RetryableError(f"the tables name a file that is not there: {missing}; try again, or see `relay status`")

    def _copy_catalog(self) -> list[Path]:
        """Return the metadata file of each table."""
        for path in self._target.glob(f"{self._draft.name}*"):
            path.unlink()
        with closing(sqlite3.connect(self._lake / _CATALOG)) as live, closing(sqlite3.connect(self._draft)) as copy:
            # One transaction for all tables: coverage is committed after its rows, so it never gets ahead of them.
            live.backup(copy)
            return [_head(self._lake, path) for (path,) in copy.execute("SELECT metadata_location FROM iceberg_tables")]

    def _copy_files(self, heads: list[Path]) -> set[Path]:
        # All are read first, because a busy table keeps its metadata files for half a minute only.
        tables = {head: _current_only(json.loads(head.read_bytes())) for head in heads}
        named = set()
        for head, metadata in tables.items():
            text = json.dumps(metadata).encode()
            named.add(self._add(head, len(text), partial(Path.write_bytes, data=text)))
            parsed = TableMetadataUtil.parse_obj(metadata)
            for file, recorded_size in files_of(parsed, newest_only=False, folder=head.parents[1]):
                size = file.stat().st_size
                if recorded_size not in (None, size):
                    raise ValueError(f"expected {recorded_size:,} bytes in {file}, found {size:,}")
                named.add(self._add(file, size, partial(shutil.copyfile, file)))
        return named

    def _add(self, file: Path, size: int, write: Callable[[Path], object]) -> Path:
        """Return a file's place in the target, where it is whole and on the disk."""
        path = self._target / file.relative_to(self._lake)
        with suppress(FileNotFoundError):
            if path.stat().st_size == size:
                return path
        part = path.with_name(f"{path.name}.part")
        self._added.append(part)
        path.parent.mkdir(parents=True, exist_ok=True)
        write(part)
        sync_path(part)
        if not path.exists():
            self._added.append(path)
        part.replace(path)
        self._added_bytes += size
        return path

    def _remove_others(self, kept: set[Path]) -> None:
        for path in sorted(self._target.rglob("*"), reverse=True):
            if path in kept:
                continue
            if path.is_dir():
                path.rmdir()
            else:
                path.unlink()


def tables_id(lake: Path) -> str:
    """Return what tells these tables from others. Copies and moves keep it."""
    query = "SELECT metadata_location FROM iceberg_tables WHERE table_namespace = ? AND table_name = ?"
    with closing(sqlite3.connect(lake / _CATALOG)) as catalog:
        found = catalog.execute(query, (NAMESPACE, OHLC_TABLE)).fetchone()
    return json.loads(_head(lake, found[0]).read_bytes())["table-uuid"] if found else ""


def _head(lake: Path, location: str) -> Path:
    """Return a table's metadata file in a folder. In one that is itself a copy, the catalog names the original's."""
    path = Path(plain_path(location))
    return path if path.is_relative_to(lake) else lake.joinpath(*path.parts[-5:])  # warehouse/namespace/table/…


def _current_only(metadata: dict[str, Any]) -> dict[str, Any]:
    current = metadata.get("current-snapshot-id")
    return metadata | {
        "snapshots": [one for one in metadata.get("snapshots", ()) if one["snapshot-id"] == current],
        "refs": {name: one for name, one in metadata.get("refs", {}).items() if name == "main"},
        "snapshot-log": [],
        "metadata-log": [],
    }
