"""Copies a consistent version of the tables into a folder, while jobs and maintenance keep running.

A table's files never change, and their names are never used again. So a file that the target has intact is not copied
twice, and damage to the original cannot reach it. A new data file is checked before it gets its name.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

from pyiceberg.catalog.sql import IcebergTables as CatalogRow
from pyiceberg.io import load_file_io
from pyiceberg.table.metadata import TableMetadataUtil

from relay.errors import RetryableError, SettingsError, StorageError
from relay.tables.catalog import check_catalog_name, check_not_lost, open_sql_catalog, storage_errors
from relay.tables.errors import SET_ASIDE_ADVICE, DamagedFileError
from relay.tables.iceberg.avro_files import is_readable_avro
from relay.tables.iceberg.checked_reads import check_file, unchecked
from relay.tables.iceberg.files import SyncedFileIO, file_system, is_local, list_folder, plain_path, sync_path
from relay.tables.iceberg.metadata_files import decode_metadata, encode_metadata
from relay.tables.iceberg.recovery import catalog_rows, set_tables, snapshot_files_with_sizes
from relay.tables.read.damage import quarantine_folder
from relay.tables.schema import NAMESPACE, OHLC_TABLE, TABLE_COLUMNS
from relay.tables.settings import TableSettings, folder_table_settings

__all__ = ["FILES_AT_ONCE", "TableCopy", "current_metadata_files", "metadata_without_history"]

FILES_AT_ONCE = 8
_TRIES = 10
_CATALOG = "catalog.db"
_BLOCK_BYTES = 8 * 2**20
_T = TypeVar("_T")


@dataclass(frozen=True, slots=True)
class _TableHead:
    """A table's current version: its row in the catalog, and its metadata file."""

    row: CatalogRow
    location: str
    metadata: dict[str, Any]

    @property
    def folder(self) -> str:
        return self.location.rsplit("/", 2)[0]


class TableCopy:
    """Copies an SQL catalog and each table's current snapshot to ``catalog.db`` and ``warehouse`` in a folder.

    The copy names the original's paths until :func:`~relay.tables.backup.relocation.relocate_tables` has run on it.
    """

    def __init__(self, source: TableSettings, target: Path) -> None:
        self._source = source
        self._io = load_file_io(dict(source.properties), source.warehouse)
        self._target = target
        self._draft_catalog = target / f"{_CATALOG}.part"
        self._added: list[Path] = []
        self._added_sizes: list[int] = []
        self._originals: dict[Path, str] = {}

    def tables_id(self) -> str:
        """Return the id of the original tables, which copies and moves preserve.

        Raises:
            SettingsError: the catalog has no tables.
        """
        for head in self._retry_if_file_vanishes(self._read_table_heads):
            if (head.row.table_namespace, head.row.table_name) == (NAMESPACE, OHLC_TABLE):
                return str(head.metadata["table-uuid"])
        raise SettingsError(
            f"expected tables in the catalog of {self._source.warehouse}, but it has no tables; check catalog_uri"
        )

    def make(self) -> int:
        """Copy what the target lacks, then replace its catalog; return the bytes that were copied.

        Raises:
            RetryableError: files kept disappearing, or the catalog does not answer.
            StorageError: a file of the original is damaged.
            OSError: the disk or the object store. After any failure the target is as it was.
        """
        self._target.mkdir(parents=True, exist_ok=True)
        try:
            named = self._retry_if_file_vanishes(self._copy_current_versions)
            named |= self._keep_quarantined_files(named)
            folders = {folder for file in named for folder in file.parents if folder.is_relative_to(self._target)}
            for path in (self._draft_catalog, *folders):
                sync_path(path)
        except BaseException:
            for path in (self._draft_catalog, *self._added):
                path.unlink(missing_ok=True)
            raise
        self._draft_catalog.replace(self._target / _CATALOG)
        sync_path(self._target)
        self._remove_all_except({*named, *folders, self._target / _CATALOG})
        return sum(self._added_sizes) + (self._target / _CATALOG).stat().st_size

    def _retry_if_file_vanishes(self, read: Callable[[], _T]) -> _T:
        """Retry a read if a file disappears. Each try has less to copy, so it soon outruns maintenance."""
        for _ in range(_TRIES):
            try:
                return read()
            except FileNotFoundError as error:
                missing = error.filename or error
            except DamagedFileError as error:
                raise StorageError(f"nothing was backed up: {error}") from error
            except ValueError as error:
                raise StorageError(f"a table in {self._source.warehouse} is damaged: {error}") from error
        advice = f"if it is lost, {SET_ASIDE_ADVICE}" if str(missing).endswith(".parquet") else "see `relay status`"
        raise RetryableError(f"the tables name a file that is not there: {missing}; try again, or {advice}")

    def _read_table_heads(self) -> list[_TableHead]:
        """Read all tables' heads at one moment. Evidence is committed after its rows, so it is never ahead of them."""
        with open_sql_catalog(self._source, what="back up") as catalog, storage_errors("reading the catalog"):
            check_catalog_name(catalog)
            rows = catalog_rows(catalog)
            # The copy of a table that the catalog has lost would be deleted.
            listed = {row.table_name for row in rows if row.table_namespace == NAMESPACE}
            for name in sorted(TABLE_COLUMNS.keys() - listed) if listed else ():
                check_not_lost(catalog, name)
        # Read the metadata files in parallel, because a busy table keeps them for only half a minute.
        with ThreadPoolExecutor(FILES_AT_ONCE) as pool:
            return list(pool.map(self._read_table_head, rows))

    def _read_table_head(self, row: CatalogRow) -> _TableHead:
        location = str(row.metadata_location)
        if is_local(self._source.warehouse):
            location = str(_path_in_warehouse(Path(plain_path(self._source.warehouse)), location))
        with self._io.new_input(location).open() as file:
            return _TableHead(row, location, metadata_without_history(file.read(), location))

    def _copy_current_versions(self) -> set[Path]:
        heads = self._read_table_heads()
        # Manifests come first: they expire sooner than data files.
        named: set[Path] = set()
        data_files = [file for head in heads for file in self._copy_metadata(head, named)]
        with ThreadPoolExecutor(FILES_AT_ONCE) as pool:
            named.update(pool.map(lambda file: self._copy(*file), data_files))
        self._write_catalog(heads)
        return named

    def _copy_metadata(self, head: _TableHead, named: set[Path]) -> list[tuple[str, Path, int]]:
        """Copy a table's metadata files, and add their paths to ``named``.

        Return the source location, target path and size of each data file.
        """
        path = _path_in_warehouse(self._target / "warehouse", head.location)
        folder = path.parents[1]
        self._originals[folder] = head.folder
        text = encode_metadata(head.metadata)
        write = partial(Path.write_bytes, data=text)
        named.add(self._write_if_missing(path, len(text), write, is_intact=lambda copy: copy.read_bytes() == text))
        data_files = []
        for file, size in snapshot_files_with_sizes(
            TableMetadataUtil.parse_obj(head.metadata), newest_only=False, folder=folder
        ):
            location = f"{head.folder}/{file.relative_to(folder)}"
            if size is None:
                named.add(self._copy(location, file, len(self._io.new_input(location))))
            else:
                data_files.append((location, file, size))
        return data_files

    def _copy(self, location: str, path: Path, size: int) -> Path:
        if is_local(location):
            # A local size check needs no request, so do it even if the target already has the file.
            _check_size(location, size, Path(location).stat().st_size)
        write = partial(self._write_copy, location, size)
        if location.endswith(".parquet"):
            return self._write_if_missing(path, size, write, is_intact=_is_intact_data_file)
        is_equal = path.exists() and self._is_equal(location, path)
        return self._write_if_missing(path, size, write, is_intact=lambda _: is_equal)

    def _is_equal(self, location: str, path: Path) -> bool:
        """Compare a manifest with its copy, and raise if it is the original that has changed."""
        with unchecked(self._io.new_input(location)).open(seekable=False) as source:
            original = source.read()
        copy = path.read_bytes()
        if copy == original:
            return True
        # A manifest without a checksum can be cut between two blocks, and is then still readable.
        if copy.startswith(original) and is_readable_avro(copy):
            raise ValueError(f"{location} is shorter than its copy in the backup")
        if not is_readable_avro(original):
            raise ValueError(f"{location} cannot be read, and differs from its copy in the backup")
        return False

    def _write_copy(self, location: str, size: int, path: Path) -> None:
        if is_local(location):
            shutil.copyfile(Path(location), path)
        else:
            self._download(location, size, path)
        if location.endswith(".parquet"):
            try:
                check_file(SyncedFileIO().new_input(str(path)))
            except DamagedFileError as error:
                raise DamagedFileError(location, error.problem) from error

    def _keep_quarantined_files(self, named: set[Path]) -> set[Path]:
        """Keep the backup's copies of files that the original has set aside as damaged.

        They may be the only intact ones.
        """
        kept = set()
        for folder, original in self._originals.items():
            aside = Path(quarantine_folder(str(folder)))
            copies = [*aside.glob("*.parquet"), *(one for one in folder.glob("data/**/*.parquet") if one not in named)]
            names = self._list_file_names(quarantine_folder(original)) if copies else set()
            for copy in copies:
                target = aside / copy.name
                if copy.name in names:
                    # Copy instead of moving, because the backup's old catalog refers to the file until it is replaced.
                    kept.add(self._write_if_missing(target, copy.stat().st_size, partial(shutil.copyfile, copy)))
        return kept

    def _list_file_names(self, location: str) -> set[str]:
        files, folder = file_system(location, self._source.properties)
        return {one.base_name for one in list_folder(files, folder)}

    def _download(self, location: str, size: int, path: Path) -> None:
        with unchecked(self._io.new_input(location)).open(seekable=False) as source, path.open("wb") as output:
            while block := source.read(_BLOCK_BYTES):
                output.write(block)
        _check_size(location, size, path.stat().st_size)

    def _write_if_missing(
        self, path: Path, size: int, write: Callable[[Path], object], *, is_intact: Callable[[Path], bool] = Path.exists
    ) -> Path:
        """Copy a file unless the target has it intact, sync it, and return its path."""
        if path.exists() and path.stat().st_size == size and is_intact(path):
            return path
        part = path.with_name(f"{path.name}.part")
        self._added.append(part)
        path.parent.mkdir(parents=True, exist_ok=True)
        write(part)
        sync_path(part)
        if not path.exists():
            self._added.append(path)
        part.replace(path)
        self._added_sizes.append(size)
        return path

    def _write_catalog(self, heads: list[_TableHead]) -> None:
        for path in self._target.glob(f"{self._draft_catalog.name}*"):
            path.unlink()
        draft = TableSettings(f"sqlite:///{self._draft_catalog}", folder_table_settings(self._target).warehouse)
        with open_sql_catalog(draft, what="back up to") as catalog:
            for namespace in {head.row.table_namespace for head in heads}:
                rows = [head.row for head in heads if head.row.table_namespace == namespace]
                set_tables(catalog, namespace, {row.table_name: str(row.metadata_location) for row in rows})

    def _remove_all_except(self, kept: set[Path]) -> None:
        for path in sorted(self._target.rglob("*"), reverse=True):
            if path in kept:
                continue
            if path.is_dir():
                path.rmdir()
            else:
                path.unlink()


def current_metadata_files(lake: Path) -> list[Path]:
    """Return the metadata file of each of our tables in a folder with ``catalog.db``."""
    with open_sql_catalog(folder_table_settings(lake), what="read") as catalog:
        rows = [row for row in catalog_rows(catalog) if row.table_namespace == NAMESPACE]
    return [_path_in_warehouse(lake / "warehouse", str(row.metadata_location)) for row in rows]


def metadata_without_history(text: bytes, location: str) -> dict[str, Any]:
    """Return a table's metadata without its earlier snapshots and versions."""
    metadata = decode_metadata(text, location)
    current = metadata.get("current-snapshot-id")
    return metadata | {
        "snapshots": [one for one in metadata.get("snapshots", ()) if one["snapshot-id"] == current],
        "refs": {name: one for name, one in metadata.get("refs", {}).items() if name == "main"},
        "snapshot-log": [],
        "metadata-log": [],
    }


def _path_in_warehouse(warehouse: Path, location: str) -> Path:
    """Return a metadata file's path within a warehouse folder. A copied catalog still has the original's paths."""
    path = Path(plain_path(location))
    return path if path.is_relative_to(warehouse) else warehouse.joinpath(*path.parts[-4:])  # namespace/table/…


def _is_intact_data_file(path: Path) -> bool:
    try:
        check_file(SyncedFileIO().new_input(str(path)), is_thorough=True)
    except DamagedFileError:
        return False
    return True


def _check_size(location: str, expected: int, found: int) -> None:
    if found != expected and location.endswith(".parquet"):
        raise DamagedFileError(location, f"expected {expected:,} bytes, found {found:,}")
    if found != expected:
        raise ValueError(f"expected {expected:,} bytes in {location}, found {found:,}")
