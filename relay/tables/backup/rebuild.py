"""Rebuilds a lost or outdated SQL catalog from the warehouse, which has every table's newest metadata."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from pyiceberg.catalog.sql import IcebergTables as CatalogRow
from pyiceberg.catalog.sql import SqlCatalog
from pyiceberg.exceptions import NamespaceAlreadyExistsError
from pyiceberg.io import FileIO, load_file_io
from pyiceberg.table.metadata import TableMetadata

from relay.errors import SettingsError, StorageError
from relay.model.ranges import union
from relay.tables.catalog import check_catalog_name, open_sql_catalog, storage_errors
from relay.tables.errors import DamagedTableError
from relay.tables.iceberg.checked_scans import checked_entries, checked_manifests
from relay.tables.iceberg.claims import (
    EVIDENCE_TABLES,
    ROW_TABLES,
    UNFINISHED,
    Claims,
    changes_rows_outside_log,
    has_removals_after,
)
from relay.tables.iceberg.commit_order import is_ahead_of
from relay.tables.iceberg.files import is_local, plain_path
from relay.tables.iceberg.metadata_files import read_metadata
from relay.tables.iceberg.recovery import DAMAGE, add_tables, catalog_rows, point_to, snapshot_files_with_sizes
from relay.tables.iceberg.versions import (
    Version,
    stored_files,
    stored_tables,
    stored_versions,
    table_location,
    version_number,
)
from relay.tables.schema import NAMESPACE
from relay.tables.settings import TableSettings, catalog_timeout_s
from relay.tables.upkeep.lost_commits import LostCommits

__all__ = ["Repair", "rebuild_catalog"]


@dataclass(frozen=True, slots=True)
class Repair:
    """A table whose entry in the catalog was missing or outdated."""

    table: str
    was: str | None
    """The metadata file that the catalog named."""
    version: Version
    competing_version: Version | None
    """Another complete version with the same number as ``version``, written by a concurrent commit.

    Only the lost catalog recorded which of the two commits had won.
    """
    given_up: str | None = None
    """The name of a later metadata file whose commits nothing will repeat. They are lost with this repair."""
    withdrawn: Claims = field(default_factory=dict)
    """The time that no longer counts as complete because of that."""

    @property
    def is_resumed(self) -> bool:
        """Whether this finishes an interrupted rebuild, which may have taken the table's evidence back."""
        return (self.given_up or "").endswith(UNFINISHED)


def rebuild_catalog(
    settings: TableSettings, *, dry_run: bool = False, wait: Callable[[float], None] = time.sleep
) -> list[Repair]:
    """Point the catalog at the newest whole version of each table. Writers may be running.

    If a table goes back to an earlier version, the time of the rows that it loses no longer counts as complete.

    Raises:
        SettingsError: the catalog is no SQL catalog, or the warehouse holds no table.
        StorageError: no version of a table is whole. Nothing is changed then.
        RetryableError: the catalog or the warehouse does not answer.
    """
    with open_sql_catalog(settings, what="rebuild") as catalog, storage_errors("rebuilding the catalog"):
        check_catalog_name(catalog)
        names = stored_tables(settings.warehouse, settings.properties)
        if not names:
            raise SettingsError(f"expected tables in {settings.warehouse}, found none; check the setting warehouse")
        rows = _rows_by_table(catalog)
        repairs = [repair for name in names if (repair := _plan_repair(settings, name, rows.get(name)))]
        versions = _versions_after_repair(catalog, repairs, rows)
        repairs = [_notice_older_folder(repair, versions) for repair in repairs]
        if dry_run:
            return repairs
        if any(repair.was for repair in repairs):
            # Wait for commits in progress, which write their file before they update the catalog. Such a commit would
            # mistake this repair for a conflict, and store its rows again.
            wait(catalog_timeout_s(settings.properties))
        with suppress(NamespaceAlreadyExistsError):
            catalog.create_namespace(NAMESPACE)
        # All lost tables are added at once, because a table that the catalog lacks reads as empty. One that will go
        # back first gets its damaged version, so that its reads fail until its evidence is right.
        lost = {one.table: _recorded_location(catalog, one, one.given_up) for one in repairs if one.was is None}
        added = add_tables(catalog, NAMESPACE, lost)
        done = [
            one
            for one in repairs
            if not one.given_up and (_apply_repair(catalog, one, rows[one.table]) if one.was else one.table in added)
        ]
        return done + _go_back(settings, catalog, [one for one in repairs if one.given_up])


def _go_back(settings: TableSettings, catalog: SqlCatalog, repairs: list[Repair]) -> list[Repair]:
    """Take tables back to earlier versions, and withdraw the evidence that then has no rows."""
    if not repairs:
        return []
    of_evidence = [one for one in repairs if one.table in EVIDENCE_TABLES]
    of_rows = {one.table: one for one in repairs if one.table in ROW_TABLES}
    versions = _versions_after_repair(catalog, repairs, _rows_by_table(catalog))
    doubted = {name for name, one in of_rows.items() if one.is_resumed} | {
        name
        for name in versions.keys() & ROW_TABLES
        for one in of_evidence
        if has_removals_after(name, versions[name], one.table, versions[one.table])
    }
    blocked = {name: _block_table(catalog, name) for name in sorted(doubted)}
    rows = _rows_by_table(catalog)
    # The evidence goes back first, because a withdrawal reads it.
    done = [one for one in of_evidence if _apply_repair(catalog, one, rows[one.table])]
    with closing(LostCommits(settings)) as lost:
        for name, repair in of_rows.items():
            withdrawn = lost.withdraw(name, 0 if name in doubted else versions[name].last_updated_ms)
            if _apply_repair(catalog, repair, rows[name]):
                done.append(replace(repair, withdrawn=withdrawn))
        for name in blocked.keys() - of_rows.keys():
            withdrawn = lost.withdraw(name, 0)
            point_to(catalog, rows[name], blocked[name])
            if done:
                done[0] = replace(done[0], withdrawn=_merged(done[0].withdrawn, withdrawn))
        for name in blocked:
            lost.forget_followed(name, EVIDENCE_TABLES)
    return done


def _block_table(catalog: SqlCatalog, name: str) -> str:
    """Make a table unreadable, and return the metadata file that the catalog named.

    If the process ends before the table's evidence is right, reads fail, and the next rebuild finishes the work.
    """
    while True:
        row = _rows_by_table(catalog)[name]
        location = str(row.metadata_location)
        if point_to(catalog, row, f"{location.rpartition('/')[0]}/{version_number(location):05d}{UNFINISHED}"):
            return location


def _merged(first: Claims, second: Claims) -> Claims:
    return {key: union([*first.get(key, ()), *second.get(key, ())]) for key in first | second}


def _rows_by_table(catalog: SqlCatalog) -> dict[str, CatalogRow]:
    return {row.table_name: row for row in catalog_rows(catalog) if row.table_namespace == NAMESPACE}


def _versions_after_repair(
    catalog: SqlCatalog, repairs: list[Repair], rows: dict[str, CatalogRow]
) -> dict[str, TableMetadata]:
    """Return the version that each table of rows or of evidence will have."""
    by_table = {one.table: one for one in repairs}
    versions = {}
    for name in (*ROW_TABLES, *EVIDENCE_TABLES):
        if name in by_table:
            versions[name] = _read_version(catalog, by_table[name])
        elif name in rows:
            # In a moved folder, the file is not yet where the catalog says.
            with suppress(*DAMAGE):
                versions[name] = catalog.load_table((NAMESPACE, name)).metadata
    return versions


def _notice_older_folder(repair: Repair, versions: dict[str, TableMetadata]) -> Repair:
    """Give up a table's later commits if another table relies on them. A lost catalog cannot show that."""
    version = versions.get(repair.table)
    if repair.given_up or version is None:
        return repair
    if any(is_ahead_of(other, repair.table, version) for other in versions.values()):
        return replace(repair, given_up=f"{repair.version.number + 1:05d}-unknown.metadata.json")
    return repair


def _plan_repair(settings: TableSettings, name: str, row: CatalogRow | None) -> Repair | None:
    location = table_location(settings.warehouse, name)
    named = row.metadata_location if row else None
    versions = stored_versions(location, settings.properties)
    if not versions:
        return None
    # Among versions with the same number, prefer the one in the catalog, whose commit won.
    versions.sort(key=lambda one: (-one.number, not _is_same_file(one.location, named)))
    io = load_file_io(dict(settings.properties), location)
    # A lost data file is no reason to leave the catalog's version, because it can be set aside.
    if _is_same_file(versions[0].location, named) and _has_all_files(io, versions[0], None):
        return None
    sizes = stored_files(location, settings.properties)
    for index, version in enumerate(versions):
        if _is_same_file(version.location, named) and _has_all_files(io, version, None):
            return None
        if _has_all_files(io, version, sizes):
            same_number = [one for one in versions[index + 1 :] if one.number == version.number]
            competing = next((one for one in same_number if _has_all_files(io, one, sizes)), None)
            return Repair(name, named, version, competing, _given_up_file(io, name, named, versions[: index + 1]))
    raise StorageError(
        f"expected a version of table {name} with all its files in {location}, but each of the {len(versions)} there "
        "lacks some; if the platform is running, try again, and otherwise restore a backup"
    )


def _given_up_file(io: FileIO, name: str, named: str | None, versions: list[Version]) -> str | None:
    """Return the name of a version whose commits are lost for good if the last of ``versions`` becomes current."""
    if name not in (*ROW_TABLES, *EVIDENCE_TABLES):
        return None
    *skipped, chosen = versions
    is_named_skipped = any(_is_same_file(one.location, named) for one in skipped)
    if named is not None and not is_named_skipped and version_number(named) >= chosen.number:
        # The table's folder is older than the catalog, as after it alone was copied from a backup.
        return _file_name(named)
    for version in skipped:
        if version.written_ns < chosen.written_ns and not _is_same_file(version.location, named):
            # The table has gone back from this version before, and has had commits since.
            continue
        with suppress(*DAMAGE):
            snapshot = read_metadata(io.new_input(version.location)).current_snapshot()
            if name in ROW_TABLES and not changes_rows_outside_log(snapshot):
                continue
        return _file_name(version.location)
    return None


def _is_same_file(location: str, named: str | None) -> bool:
    """Compare two locations by their random file names, because in a moved folder the catalog has the old path."""
    return named is not None and _file_name(location) == _file_name(named)


def _file_name(location: str) -> str:
    return location.rpartition("/")[2]


def _has_all_files(io: FileIO, version: Version, sizes: dict[str, int] | None) -> bool:
    """Return whether a version's metadata are whole, and, unless ``sizes`` is None, its data files have their sizes."""
    try:
        metadata = read_metadata(io.new_input(version.location))
        return all(sizes is None or sizes.get(path) == size for path, size in _data_files(io, version, metadata))
    except (*DAMAGE, DamagedTableError):
        return False


def _data_files(io: FileIO, version: Version, metadata: TableMetadata) -> Iterator[tuple[str, int]]:
    """Yield the plain path and the size of each data file, and raise at a damaged manifest."""
    snapshot = metadata.current_snapshot()
    if is_local(version.location):
        folder = Path(plain_path(version.location)).parents[1]
        files = snapshot_files_with_sizes(metadata, newest_only=False, folder=folder)
        yield from ((str(file), size) for file, size in files if size is not None)
    elif snapshot is not None:
        for manifest in checked_manifests(snapshot, io):
            for entry in checked_entries(manifest, io):
                yield plain_path(entry.data_file.file_path), entry.data_file.file_size_in_bytes


def _apply_repair(catalog: SqlCatalog, repair: Repair, row: CatalogRow) -> bool:
    """Point the catalog at a repair's version. Return False if a writer has moved the table's entry meanwhile."""
    return point_to(catalog, row, _recorded_location(catalog, repair))


def _recorded_location(catalog: SqlCatalog, repair: Repair, file_name: str | None = None) -> str:
    """Return where a metadata file lies by the table's own record. If the folder was moved, `relay up` relocates it."""
    return f"{_read_version(catalog, repair).location}/metadata/{file_name or _file_name(repair.version.location)}"


def _read_version(catalog: SqlCatalog, repair: Repair) -> TableMetadata:
    location = repair.version.location
    return read_metadata(load_file_io(catalog.properties, location).new_input(location))
