"""Rebuilds a lost or outdated SQL catalog from the warehouse, which has every table's newest metadata."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from pyiceberg.catalog.sql import IcebergTables as CatalogRow
from pyiceberg.catalog.sql import SqlCatalog
from pyiceberg.exceptions import NamespaceAlreadyExistsError
from pyiceberg.io import FileIO, load_file_io
from pyiceberg.serializers import FromInputFile
from pyiceberg.table.snapshots import Snapshot

from relay.errors import SettingsError, StorageError
from relay.tables.catalog import check_catalog_name, open_sql_catalog, storage_errors
from relay.tables.errors import DamagedTableError
from relay.tables.iceberg.checked_scans import checked_entries, checked_manifests
from relay.tables.iceberg.files import is_local, plain_path
from relay.tables.iceberg.recovery import DAMAGE, add_table, catalog_rows, point_to, snapshot_files_with_sizes
from relay.tables.iceberg.versions import Version, stored_files, stored_tables, stored_versions, table_location
from relay.tables.schema import NAMESPACE
from relay.tables.settings import TableSettings, catalog_timeout_s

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


def rebuild_catalog(
    settings: TableSettings, *, dry_run: bool = False, wait: Callable[[float], None] = time.sleep
) -> list[Repair]:
    """Point the catalog at the newest whole version of each table. Writers may be running.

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
        rows = {row.table_name: row for row in catalog_rows(catalog) if row.table_namespace == NAMESPACE}
        repairs = [repair for name in names if (repair := _plan_repair(settings, name, rows.get(name)))]
        if dry_run:
            return repairs
        if any(repair.was for repair in repairs):
            # Wait for commits in progress, which write their file before they update the catalog. Such a commit would
            # mistake this repair for a conflict, and store its rows again.
            wait(catalog_timeout_s(settings.properties))
        with suppress(NamespaceAlreadyExistsError):
            catalog.create_namespace(NAMESPACE)
        return [repair for repair in repairs if _apply_repair(catalog, repair, rows.get(repair.table))]


def _plan_repair(settings: TableSettings, name: str, row: CatalogRow | None) -> Repair | None:
    location = table_location(settings.warehouse, name)
    named = row.metadata_location if row else None
    versions = stored_versions(location, settings.properties)
    if not versions:
        return None
    # Among versions with the same number, prefer the one in the catalog, whose commit won.
    versions.sort(key=lambda one: (-one.number, not _is_same_file(one.location, named)))
    if _is_same_file(versions[0].location, named):
        return None
    io = load_file_io(dict(settings.properties), location)
    sizes = stored_files(location, settings.properties)
    for index, version in enumerate(versions):
        if _is_same_file(version.location, named):
            return None
        if _has_all_files(io, version, sizes):
            same_number = [one for one in versions[index + 1 :] if one.number == version.number]
            return Repair(
                name, named, version, next((one for one in same_number if _has_all_files(io, one, sizes)), None)
            )
    raise StorageError(
        f"expected a version of table {name} with all its files in {location}, but each of the {len(versions)} there "
        "lacks some; if the platform is running, try again, and otherwise restore a backup"
    )


def _is_same_file(location: str, named: str | None) -> bool:
    """Compare two locations by their random file names, because in a moved folder the catalog has the old path."""
    return named is not None and _file_name(location) == _file_name(named)


def _file_name(location: str) -> str:
    return location.rpartition("/")[2]


def _has_all_files(io: FileIO, version: Version, sizes: dict[str, int]) -> bool:
    try:
        metadata = FromInputFile.table_metadata(io.new_input(version.location))
        if is_local(version.location):
            folder = Path(plain_path(version.location)).parents[1]
            files = snapshot_files_with_sizes(metadata, newest_only=False, folder=folder)
            return all(size in (None, sizes.get(str(file))) for file, size in files)
        return _has_snapshot_files(io, metadata.current_snapshot(), sizes)
    except (*DAMAGE, DamagedTableError):
        return False


def _has_snapshot_files(io: FileIO, snapshot: Snapshot | None, sizes: dict[str, int]) -> bool:
    if snapshot is None:
        return True
    for manifest in checked_manifests(snapshot, io):
        if sizes.get(plain_path(manifest.manifest_path)) != manifest.manifest_length:
            return False
        files = [entry.data_file for entry in checked_entries(manifest, io)]
        if any(sizes.get(plain_path(file.file_path)) != file.file_size_in_bytes for file in files):
            return False
    return True


def _apply_repair(catalog: SqlCatalog, repair: Repair, row: CatalogRow | None) -> bool:
    """Point the catalog at a repair's version. Return False if a writer has moved the table's entry meanwhile."""
    found = repair.version.location
    metadata = FromInputFile.table_metadata(load_file_io(catalog.properties, found).new_input(found))
    # Use the location recorded in the metadata. If the folder was moved, `relay up` notices that and relocates it.
    location = f"{metadata.location}/metadata/{_file_name(found)}"
    if row is not None:
        return point_to(catalog, row, location)
    return add_table(catalog, NAMESPACE, repair.table, location)
