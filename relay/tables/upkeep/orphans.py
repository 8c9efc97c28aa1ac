"""Orphan files: left by killed writers, commits that lost a race, and expired snapshots.

A written file becomes part of a table only when it is committed, so a young file may belong to a running commit, and
only old files are removed. Suspects are looked for window by window. Only if there are any is the table opened again,
so that commits made in between are seen, and they are compared with all its manifests.
Another catalog's table may share the folder, which only its metadata files reveal. Its files are never removed.
"""

from __future__ import annotations

import gzip
import json
import logging
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, date, datetime
from functools import partial

from pyarrow.fs import FileInfo, FileSystem, FileType
from pyiceberg.catalog import Catalog
from pyiceberg.io.pyarrow import PyArrowFileIO
from pyiceberg.manifest import ManifestFile
from pyiceberg.table import Table

from relay.tables.catalog import open_table, storage_errors
from relay.tables.commits.manifests import WindowScheme
from relay.tables.commits.windows import ManifestWindow
from relay.tables.iceberg.checked_scans import check_all_listed, checked_entries, checked_manifests
from relay.tables.iceberg.files import is_local, list_folder, plain_path
from relay.tables.iceberg.parallel import map_in_parallel
from relay.tables.read.damage import was_set_aside_as_lost
from relay.tables.upkeep.settled import SettledWindows

__all__ = ["Orphan", "find_orphans", "remove_orphans"]

_LOG = logging.getLogger(__name__)
_LOG.addHandler(logging.NullHandler())
_STEP = "orphans"
_METADATA_SUFFIX = ".metadata.json"
_GZIP_MAGIC = b"\x1f\x8b"


@dataclass(frozen=True, slots=True)
class Orphan:
    """A file that no snapshot refers to. ``path`` has no URI scheme."""

    path: str
    size_bytes: int
    changed_at: datetime


def find_orphans(
    catalog: Catalog, name: str, *, older_than: datetime, settled: SettledWindows | None = None
) -> list[Orphan]:
    """Return the files of a table that no snapshot names and that were written before a time.

    Args:
        older_than: the cut-off time. It must lie further back than the longest commit takes.
        settled: the time windows in which earlier runs found no work, which are skipped while unchanged. The caller
            keeps it between runs.

    Raises:
        RetryableError: the table is unavailable, or is damaged so that it may name more files than can be read.
    """
    with storage_errors(f"looking for orphans of market.{name}"):
        table = open_table(catalog, name)
        if table is None or not _has_exclusive_folder(catalog, table):
            return []
        suspects = _orphan_candidates(table, older_than, settled or SettledWindows())
        if all(file.changed_at >= older_than for file in suspects):
            return []
        table = open_table(catalog, name)
        if table is None:
            return []
        manifests = _all_manifests(table)
        suspects = _exclude_locations(suspects, _metadata_files(table, manifests))
        if not all(map(_is_metadata, (one for one in suspects if one.changed_at < older_than))):
            # Compare with all manifests, because another engine may have put a file into another day's folder.
            suspects = _exclude_locations(suspects, _data_files(table, manifests))
        unnamed = _removable_orphans(table, suspects)
        old = (orphan for orphan in unnamed if orphan.changed_at < older_than)
        return [orphan for orphan in old if not was_set_aside_as_lost(table.location(), orphan.path)]


def remove_orphans(catalog: Catalog, name: str, orphans: Sequence[Orphan]) -> int:
    """Remove files; return how many were still there."""
    removed = 0
    with storage_errors(f"removing orphans of market.{name}"):
        table = open_table(catalog, name)
        files = _file_system(table) if table is not None else None
        if files is None:
            return 0
        for orphan in orphans:
            # Another maintenance run may have removed the file already.
            with suppress(FileNotFoundError):
                files.delete_file(orphan.path)
                removed += 1
    return removed


def _orphan_candidates(table: Table, older_than: datetime, settled: SettledWindows) -> list[Orphan]:
    """Return the files that may be orphans. Writers use only two subfolders, and anything else is left alone."""
    files = _file_system(table)
    if files is None:
        return []
    folder = plain_path(table.location()).rstrip("/")
    days = _group_entries_by_window(table, list_folder(files, f"{folder}/data"))
    others = _entries_to_candidates(list_folder(files, f"{folder}/metadata", is_recursive=True))
    others += _entries_to_candidates(_expand_folders(table, files, days.pop(None, []), is_recursive=True))
    calendars = {spec_id: WindowScheme.of(spec) for spec_id, spec in table.specs().items()}
    manifests = _all_manifests(table)
    numbered = [(calendars[one.partition_spec_id].window_of(one), one) for one in manifests]
    suspects = _exclude_locations(others, _metadata_files(table, manifests))
    for number, folders in days.items():
        own = [one for its_number, one in numbered if its_number == number]
        window = ManifestWindow(table.name()[-1], number, own, is_closed=True)
        # A local folder's mtime changes with its entries, so changes are detected without listing its files.
        entries = _expand_folders(table, files, folders, is_recursive=not is_local(table.location()))
        state = sorted((one.path, one.mtime_ns) for one in entries)
        if settled.has(_STEP, window, state):
            continue
        if is_local(table.location()):
            entries = _expand_folders(table, files, entries, is_recursive=True)
        if unnamed := _exclude_locations(_entries_to_candidates(entries), _data_files(table, own)):
            suspects += [one for one in unnamed if one.changed_at < older_than]
        else:
            settled.add(_STEP, window, state)
    return suspects


def _group_entries_by_window(table: Table, entries: Iterable[FileInfo]) -> dict[int | None, list[FileInfo]]:
    """Group the entries of the folder ``data``. Those that are not named after a day have no window."""
    calendar = WindowScheme.of(table.spec())
    found = defaultdict[int | None, list[FileInfo]](list)
    for entry in entries:
        number = None
        with suppress(ValueError):
            day = date.fromisoformat(entry.base_name.partition("=")[2])
            number = (day - date(1970, 1, 1)).days // calendar.width
        found[number].append(entry)
    return found


def _expand_folders(
    table: Table, files: FileSystem, entries: Sequence[FileInfo], *, is_recursive: bool
) -> list[FileInfo]:
    """Return directory entries with each folder replaced by its contents."""
    folders = [one.path for one in entries if one.type is FileType.Directory]
    listings = map_in_parallel(
        partial(list_folder, files, is_recursive=is_recursive), folders, location=table.location()
    )
    return [*(one for one in entries if one.type is FileType.File), *(one for listing in listings for one in listing)]


def _entries_to_candidates(entries: Iterable[FileInfo]) -> list[Orphan]:
    files = (one for one in entries if one.type is FileType.File and one.mtime is not None)
    return [Orphan(one.path, one.size or 0, one.mtime.astimezone(UTC)) for one in files]


def _exclude_locations(files: Iterable[Orphan], locations: Iterable[str]) -> list[Orphan]:
    left = {file.path: file for file in files}
    for location in locations:
        left.pop(plain_path(location), None)
    return list(left.values())


def _is_metadata(file: Orphan) -> bool:
    folder, _, name = file.path.rpartition("/")
    return folder.endswith("/metadata") and name.endswith((".avro", _METADATA_SUFFIX))


def _file_system(table: Table) -> FileSystem | None:
    """Return the file system of a table's files, or None if its FileIO is not PyArrow's and so cannot list them."""
    if not isinstance(table.io, PyArrowFileIO):
        _LOG.warning("orphans_not_looked_for table=%s io=%s", ".".join(table.name()), type(table.io).__name__)
        return None
    scheme, netloc, _ = PyArrowFileIO.parse_location(table.location(), table.io.properties)
    return table.io.fs_by_scheme(scheme, netloc)


def _all_manifests(table: Table) -> list[ManifestFile]:
    """Return the manifests of all snapshots, each once."""
    found: dict[str, ManifestFile] = {}
    for snapshot in table.metadata.snapshots:
        manifests = checked_manifests(snapshot, table.io)
        check_all_listed(snapshot, manifests)
        found |= {one.manifest_path: one for one in manifests}
    return list(found.values())


def _data_files(table: Table, manifests: Iterable[ManifestFile]) -> Iterator[str]:
    for manifest in manifests:
        for entry in checked_entries(manifest, table.io):
            yield entry.data_file.file_path


def _metadata_files(table: Table, manifests: Iterable[ManifestFile]) -> Iterator[str]:
    yield table.metadata_location
    yield from (entry.metadata_file for entry in table.metadata.metadata_log)
    for statistics in (*table.metadata.statistics, *table.metadata.partition_statistics):
        yield statistics.statistics_path
    yield from (snapshot.manifest_list for snapshot in table.metadata.snapshots)
    yield from (manifest.manifest_path for manifest in manifests)


def _removable_orphans(table: Table, orphans: Sequence[Orphan]) -> list[Orphan]:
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
                # Keep just this file: it is an empty table, as left when two processes create the table at once.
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
    except ValueError, OSError, EOFError:
        return ""
    return str(found.get("table-uuid", "")).lower() if isinstance(found, dict) else ""


def _has_exclusive_folder(catalog: Catalog, table: Table) -> bool:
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
