"""Decides which version each table gets when its catalog is rebuilt. Nothing is changed here."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from pyiceberg.catalog.sql import IcebergTables as CatalogRow
from pyiceberg.catalog.sql import SqlCatalog
from pyiceberg.io import FileIO, load_file_io
from pyiceberg.table.metadata import TableMetadata

from relay.errors import StorageError
from relay.tables.errors import DamagedTableError
from relay.tables.iceberg.checked_scans import checked_entries, checked_manifests
from relay.tables.iceberg.claims import (
    EVIDENCE_TABLES,
    ROW_TABLES,
    UNFINISHED,
    Claims,
    changes_rows_outside_log,
)
from relay.tables.iceberg.commit_order import is_ahead_of
from relay.tables.iceberg.files import is_local, plain_path
from relay.tables.iceberg.later_losses import losses_after
from relay.tables.iceberg.metadata_files import read_metadata
from relay.tables.iceberg.recovery import DAMAGE, catalog_rows, snapshot_files_with_sizes
from relay.tables.iceberg.versions import (
    Version,
    stored_files,
    stored_versions,
    table_location,
    version_number,
)
from relay.tables.schema import NAMESPACE, SPANS_TABLE
from relay.tables.settings import TableSettings

__all__ = ["Repair", "plan_repairs", "recorded_location", "rows_by_table", "still_needed", "versions_after_repair"]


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
    skipped: tuple[Version, ...] = ()
    """The damaged versions that are not older than ``version``."""

    @property
    def is_resumed(self) -> bool:
        """Whether this finishes an interrupted rebuild, which may have taken the table's evidence back."""
        return (self.given_up or "").endswith(UNFINISHED)


def plan_repairs(
    settings: TableSettings, catalog: SqlCatalog, names: list[str], rows: dict[str, CatalogRow]
) -> list[Repair]:
    """Return what the tables with these folders need. ``rows`` are the catalog's entries at one moment."""
    planned = [repair for name in names if (repair := _plan_repair(settings, name, rows.get(name)))]
    repairs = {one.table: one for one in still_needed(catalog, planned)}
    versions = versions_after_repair(catalog, list(repairs.values()), rows)
    for name, repair in repairs.items():
        if repair.competing_version is not None and _is_behind(name, versions):
            repairs[name] = replace(repair, version=repair.competing_version, competing_version=repair.version)
            versions[name] = _read_version(catalog, repairs[name].version.location)
    for name in versions:
        if _is_behind(name, versions) or _lacks_losses(settings, repairs.get(name), versions[name]):
            repair = repairs.get(name) or _repair_in_place(name, str(rows[name].metadata_location))
            unknown = f"{repair.version.number + 1:05d}-unknown.metadata.json"
            repairs[name] = replace(repair, given_up=repair.given_up or unknown)
    if any(repair.given_up for repair in repairs.values()):
        _check_not_moved(settings, versions)
    return still_needed(catalog, [repairs[name] for name in sorted(repairs)])


def still_needed(catalog: SqlCatalog, repairs: list[Repair]) -> list[Repair]:
    """Leave out the tables whose entry a writer has moved. They only looked outdated, and their files may be gone."""
    named = {name: row.metadata_location for name, row in rows_by_table(catalog).items()}
    return [one for one in repairs if named.get(one.table) == one.was]


def rows_by_table(catalog: SqlCatalog) -> dict[str, CatalogRow]:
    """Return the catalog's entries of our tables at one moment."""
    return {row.table_name: row for row in catalog_rows(catalog) if row.table_namespace == NAMESPACE}


def versions_after_repair(
    catalog: SqlCatalog, repairs: list[Repair], rows: dict[str, CatalogRow]
) -> dict[str, TableMetadata]:
    """Return the version that each table of rows or of evidence will have."""
    by_table = {one.table: one for one in repairs}
    versions = {}
    for name in (*ROW_TABLES, *EVIDENCE_TABLES):
        if name in by_table:
            versions[name] = _read_version(catalog, by_table[name].version.location)
        elif name in rows:
            # In a moved folder, the file is not yet where the catalog says.
            with suppress(*DAMAGE):
                versions[name] = _read_version(catalog, str(rows[name].metadata_location))
    return versions


def recorded_location(catalog: SqlCatalog, repair: Repair, file_name: str | None = None) -> str:
    """Return where a metadata file lies by the table's own record. If the folder was moved, `relay up` relocates it."""
    location = repair.version.location
    return f"{_read_version(catalog, location).location}/metadata/{file_name or _file_name(location)}"


def _is_behind(name: str, versions: dict[str, TableMetadata]) -> bool:
    """Return whether another table relies on a commit that this one lacks. A lost catalog cannot show that."""
    return name in versions and any(is_ahead_of(other, name, versions[name]) for other in versions.values())


def _lacks_losses(settings: TableSettings, repair: Repair | None, version: TableMetadata) -> bool:
    """Return whether the spans, which the catalog has lost, have marks of loss whose metadata is gone too."""
    if repair is None or repair.was or repair.table != SPANS_TABLE or _is_moved(settings, SPANS_TABLE, version):
        return False
    return bool(losses_after(version, load_file_io(dict(settings.properties), version.location)))


def _is_moved(settings: TableSettings, name: str, version: TableMetadata) -> bool:
    here = table_location(settings.warehouse, name)
    return is_local(here) and Path(plain_path(version.location)).resolve() != Path(plain_path(here)).resolve()


def _repair_in_place(name: str, named: str) -> Repair:
    return Repair(name, named, Version(version_number(named), 0, named), None)


def _check_not_moved(settings: TableSettings, versions: dict[str, TableMetadata]) -> None:
    """Refuse to withdraw evidence in a copy, because the commits would go into the folder of the original."""
    for name, version in versions.items():
        if _is_moved(settings, name, version):
            here = table_location(settings.warehouse, name)
            raise StorageError(
                f"a table is damaged, and can be taken back only where it was written: expected {name} in "
                f"{version.location}, found it in {here}. Copy the folder again, or move it there and repeat this"
            )


def _plan_repair(settings: TableSettings, name: str, row: CatalogRow | None) -> Repair | None:
    location = table_location(settings.warehouse, name)
    named = row.metadata_location if row else None
    versions = stored_versions(location, settings.properties)
    if not versions:
        if any(path.endswith(".parquet") for path in stored_files(location, settings.properties)):
            raise StorageError(
                f"expected the metadata of table {name} beside its data in {location}, found none; restore a backup, "
                "or move that folder away to give up its rows"
            )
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
            given_up = _given_up_file(io, name, named, versions[: index + 1])
            return Repair(name, named, version, competing, given_up, skipped=tuple(versions[:index]))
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
        if version.number == chosen.number and not _is_same_file(version.location, named):
            # A job has repeated this commit after a rollback.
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


def _read_version(catalog: SqlCatalog, location: str) -> TableMetadata:
    return read_metadata(load_file_io(catalog.properties, location).new_input(location))
