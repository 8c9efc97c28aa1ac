"""Orphan files: left by killed writers, commits that lost a race, and expired snapshots.

A written file becomes part of a table only when it is committed, so a young file may belong to a running commit, and
only old files are removed. The files are listed before the table is opened, so that commits made in between are seen.
Another catalog's table may share the folder, which only its metadata files reveal. Its files are never removed.
"""

from __future__ import annotations

import gzip
import json
import logging
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime

from pyarrow.fs import FileSystem, FileType
from pyiceberg.catalog import Catalog
from pyiceberg.io.pyarrow import PyArrowFileIO
from pyiceberg.table import Table

from relay.tables.catalog import open_table, storage_errors
from relay.tables.checked_scans import check_all_listed, checked_entries, checked_manifests
from relay.tables.read.damage import has_come_back
from relay.tables.storage.files import list_folder, plain_path

__all__ = ["Orphan", "find_orphans", "remove_orphans"]

_LOG = logging.getLogger(__name__)
_LOG.addHandler(logging.NullHandler())
_FOLDERS = ("data", "metadata")
"""The only subfolders that writers use. Anything else in a table's folder is left alone."""
_METADATA_SUFFIX = ".metadata.json"
_GZIP_MAGIC = b"\x1f\x8b"


@dataclass(frozen=True, slots=True)
class Orphan:
    """A file that no snapshot names; ``path`` is the file system's own."""

    path: str
    size_bytes: int
    changed_at: datetime


def find_orphans(catalog: Catalog, name: str, *, older_than: datetime) -> list[Orphan]:
    """Return the files of a table that no snapshot names and that were written before a time.

    Args:
        older_than: longer ago than the longest commit takes.

    Raises:
        RetryableError: the table is unavailable, or is damaged so that it may name more files than can be read.
    """
    with storage_errors(f"looking for orphans of market.{name}"):
        table = open_table(catalog, name)
        if table is None or not _is_alone(catalog, table):
            return []
        listed = list(_files(table))
        if all(file.changed_at >= older_than for file in listed):
            return []
        table = open_table(catalog, name)
        if table is None:
            return []
        named = {plain_path(path) for path in _named(table)}
        unnamed = _own_files(table, [file for file in listed if file.path not in named])
        old = (orphan for orphan in unnamed if orphan.changed_at < older_than)
        return [orphan for orphan in old if not has_come_back(table.location(), orphan.path)]


def remove_orphans(catalog: Catalog, name: str, orphans: Sequence[Orphan]) -> int:
    """Remove files; return how many were still there."""
    removed = 0
    with storage_errors(f"removing orphans of market.{name}"):
        table = open_table(catalog, name)
        files = _file_system(table) if table is not None else None
        if files is None:
            return 0
        for orphan in orphans:
            # Another run may have been quicker.
            with suppress(FileNotFoundError):
                files.delete_file(orphan.path)
                removed += 1
    return removed


def _files(table: Table) -> Iterator[Orphan]:
    files = _file_system(table)
    if files is None:
        return
    folder = plain_path(table.location()).rstrip("/")
    for below in _FOLDERS:
        for found in list_folder(files, f"{folder}/{below}", is_recursive=True):
            if found.type is FileType.File and found.mtime is not None:
                yield Orphan(found.path, found.size or 0, found.mtime.astimezone(UTC))


def _file_system(table: Table) -> FileSystem | None:
    """Return the file system of a table's files, or None if its FileIO is not PyArrow's and so cannot list them."""
    if not isinstance(table.io, PyArrowFileIO):
        _LOG.warning("orphans_not_looked_for table=%s io=%s", ".".join(table.name()), type(table.io).__name__)
        return None
    scheme, netloc, _ = PyArrowFileIO.parse_location(table.location(), table.io.properties)
    return table.io.fs_by_scheme(scheme, netloc)


def _named(table: Table) -> Iterator[str]:
    """Every file that the table's metadata and one of its snapshots name."""
    yield table.metadata_location
    yield from (entry.metadata_file for entry in table.metadata.metadata_log)
    for statistics in (*table.metadata.statistics, *table.metadata.partition_statistics):
        yield statistics.statistics_path
    seen: set[str] = set()
    for snapshot in table.metadata.snapshots:
        if snapshot.manifest_list:
            yield snapshot.manifest_list
        manifests = checked_manifests(snapshot, table.io)
        check_all_listed(snapshot, manifests)
        for manifest in manifests:
            if manifest.manifest_path in seen:
                continue
            seen.add(manifest.manifest_path)
            yield manifest.manifest_path
            for entry in checked_entries(manifest, table.io):
                yield entry.data_file.file_path


def _own_files(table: Table, orphans: Sequence[Orphan]) -> list[Orphan]:
    """Return the orphans that may be removed: none if another catalog's table has committed in the same folder."""
    own = str(table.metadata.table_uuid)
    files = _file_system(table)
    spared = set()
    for orphan in orphans:
        if files is None or not orphan.path.endswith(_METADATA_SUFFIX):
            continue
        with suppress(FileNotFoundError):
            found = _table_uuid(files.open_input_file(orphan.path).readall())
            if found not in ("", own) and orphan.path.rpartition("/")[2].startswith("00000-"):
                # An empty table, such as the loser of two simultaneous first starts leaves. It names no other file.
                spared.add(orphan)
            elif found not in ("", own):
                _LOG.error(
                    "orphans_not_removed table=%s: expected metadata of table %s alone, %s is of table %s; "
                    "give each catalog a warehouse of its own, or remove what a lost one has left by hand",
                    ".".join(table.name()),
                    own,
                    orphan.path,
                    found,
                )
                return []
    return [orphan for orphan in orphans if orphan not in spared]


def _table_uuid(metadata: bytes) -> str:
    """Return the table UUID in a metadata file, or empty text if the file is half-written."""
    try:
        text = gzip.decompress(metadata) if metadata.startswith(_GZIP_MAGIC) else metadata
        found = json.loads(text)
    except (ValueError, OSError, EOFError):
        return ""
    return str(found.get("table-uuid", "")).lower() if isinstance(found, dict) else ""


def _is_alone(catalog: Catalog, table: Table) -> bool:
    """Return whether no other table's folder equals, contains or lies inside this table's."""
    own = plain_path(table.location()).rstrip("/") + "/"
    for namespace in catalog.list_namespaces():
        for identifier in catalog.list_tables(namespace):
            if tuple(identifier) == tuple(table.name()):
                continue
            other = plain_path(catalog.load_table(identifier).location()).rstrip("/") + "/"
            if other.startswith(own) or own.startswith(other):
                _LOG.error("orphans_not_looked_for table=%s: another one lies in its folder", ".".join(table.name()))
                return False
    return True
