"""Rolls a local table back when its newest commit did not reach the disk.

A job's commit holds its log offsets, so the job reads the missing records again. Nothing would restore the commit of an
import, a fetch or a deletion, so that table fails its reads until it is restored or the catalog is rebuilt.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from pyiceberg.catalog.sql import IcebergTables as CatalogRow
from pyiceberg.catalog.sql import SqlCatalog
from pyiceberg.exceptions import NamespaceAlreadyExistsError
from pyiceberg.table import Table
from pyiceberg.table.metadata import TableMetadata
from sqlalchemy import delete, insert, select, update
from sqlalchemy.exc import IntegrityError
from sqlalchemy.orm import Session

from relay.tables.errors import DamagedTableError
from relay.tables.iceberg.avro_files import fails_avro_checksum, is_whole_avro
from relay.tables.iceberg.checked_scans import summary_file_count
from relay.tables.iceberg.claims import (
    EVIDENCE_TABLES,
    ROW_TABLES,
    UNFINISHED,
    changes_rows_outside_log,
    claims_after,
    is_behind_evidence,
    tables_with_removals,
)
from relay.tables.iceberg.files import SyncedFileIO, is_local, plain_path, sync_path
from relay.tables.iceberg.internals import decode_live_entries, decode_manifest_list
from relay.tables.iceberg.later_losses import losses_after, unreadable_files_of_marks
from relay.tables.iceberg.metadata_files import DAMAGE, read_metadata
from relay.tables.iceberg.versions import version_number
from relay.tables.schema import COVERAGE_TABLE, NAMESPACE, OHLC_TABLE, SPANS_TABLE

__all__ = [
    "DAMAGE",
    "add_tables",
    "catalog_rows",
    "check_avro",
    "earlier_versions",
    "is_intact",
    "local_tables",
    "point_to",
    "roll_back",
    "set_tables",
    "snapshot_files_with_sizes",
    "sync_newest_commit",
]

_LOG = logging.getLogger(__name__)
_ABSOLUTE = re.compile(r"(file:(//)?)?/[^/]")
"""PyIceberg writes ``file:///path``, Spark ``file:/path``."""


def catalog_rows(catalog: SqlCatalog) -> list[CatalogRow]:
    """Return the catalog's row of each table. One query reads them, so they are of one moment."""
    with Session(catalog.engine) as session:
        return list(session.scalars(select(CatalogRow).where(CatalogRow.catalog_name == catalog.name)))


def local_tables(catalog: SqlCatalog) -> list[CatalogRow]:
    """Return the catalog's rows of the tables on this machine's file system."""
    return [row for row in catalog_rows(catalog) if _ABSOLUTE.match(row.metadata_location or "")]


def add_tables(catalog: SqlCatalog, namespace: str, locations: Mapping[str, str]) -> set[str]:
    """Register tables in one transaction, without opening them. Return those that no other process has added first."""
    place = {"catalog_name": catalog.name, "table_namespace": namespace}
    while True:
        with suppress(IntegrityError), catalog.engine.begin() as connection:
            names = locations.keys() - set(connection.scalars(select(CatalogRow.table_name).filter_by(**place)))
            for name in names:
                row = {"table_name": name, "metadata_location": locations[name]}
                connection.execute(insert(CatalogRow).values(**place, **row))
            return names


def set_tables(catalog: SqlCatalog, namespace: str, locations: Mapping[str, str]) -> None:
    """Make a namespace hold exactly these tables, each given with its metadata file, in one transaction."""
    with suppress(NamespaceAlreadyExistsError):
        catalog.create_namespace(namespace)
    place = {"catalog_name": catalog.name, "table_namespace": namespace}
    with catalog.engine.begin() as connection:
        connection.execute(delete(CatalogRow).filter_by(**place))
        for name, location in locations.items():
            connection.execute(insert(CatalogRow).values(**place, table_name=name, metadata_location=location))


def roll_back(catalog: SqlCatalog, row: CatalogRow) -> None:
    """If a table's newest commit is damaged, make its newest intact version current."""
    head = Path(plain_path(str(row.metadata_location)))
    if head.name.endswith(UNFINISHED) or is_intact(head, newest_only=True):
        return
    intact = next(filter(is_intact, earlier_versions(row, head.parent)), None)
    if intact is None:
        return
    version = _read_local_metadata(intact)
    if not _is_safe_to_roll_back(catalog, row.table_name, head, version):
        return
    if row.table_name == OHLC_TABLE and not _roll_back_coverage(catalog, version.last_updated_ms):
        return
    if point_to(catalog, row, f"file://{intact}"):
        _LOG.error("table_rolled_back table=%s damaged=%s current=%s", row.table_name, head, intact)


def _is_safe_to_roll_back(catalog: SqlCatalog, name: str, head: Path, intact: TableMetadata) -> bool:
    """Return whether a rollback loses no rows or marks of loss for good, and leaves no evidence for absent rows."""
    with suppress(*DAMAGE, DamagedTableError):
        if name in EVIDENCE_TABLES:
            drops_losses = name == SPANS_TABLE and _may_drop_losses(head, intact)
            return not (drops_losses or tables_with_removals(catalog, name, intact))
        if name not in ROW_TABLES:
            return True
        if is_behind_evidence(catalog, name, intact):
            return False
        with suppress(*DAMAGE):
            return not changes_rows_outside_log(_read_local_metadata(head).current_snapshot())
        # The commit's own record is lost. A fetch would have added evidence, which for bars goes back too.
        return name == OHLC_TABLE or not claims_after(catalog, name, intact.last_updated_ms)
    return False


def _may_drop_losses(head: Path, intact: TableMetadata) -> bool:
    """Return whether a rollback of the spans may drop a mark of loss."""
    io = SyncedFileIO()
    return bool(losses_after(intact, io) or unreadable_files_of_marks(intact, [str(head)], io))


def _roll_back_coverage(catalog: SqlCatalog, after_ms: int) -> bool:
    """Roll back the coverage committed after a time, so that lost bars are fetched again if the log lacks them."""
    for row in local_tables(catalog):
        if (row.table_namespace, row.table_name) == (NAMESPACE, COVERAGE_TABLE):
            head = _location_to_path(str(row.metadata_location))
            for version in filter(is_intact, (head, *earlier_versions(row, head.parent))):
                metadata = _read_local_metadata(version)
                if metadata.last_updated_ms <= after_ms or not metadata.snapshots:
                    return version == head or point_to(catalog, row, f"file://{version}")
    return False


def earlier_versions(row: CatalogRow, folder: Path) -> list[Path]:
    """Return the metadata files in a folder that precede a table's current one, newest first."""
    current = version_number(str(row.metadata_location))
    previous = Path(row.previous_metadata_location or "").name
    # A commit that lost a race leaves a file with the winner's number.
    found = [path for path in folder.glob("*.metadata.json") if 0 <= version_number(path.name) < current]
    return sorted(found, key=lambda path: (version_number(path.name), path.name == previous), reverse=True)


def point_to(catalog: SqlCatalog, row: CatalogRow, metadata_location: str) -> bool:
    """Make a metadata file a table's current one; return False if another process has committed meanwhile."""
    change = (
        update(CatalogRow)
        .where(CatalogRow.catalog_name == catalog.name, CatalogRow.metadata_location == row.metadata_location)
        .values(metadata_location=metadata_location, previous_metadata_location=None)
    )
    with catalog.engine.begin() as connection:
        return bool(connection.execute(change).rowcount)


def is_intact(path: Path, *, newest_only: bool = False) -> bool:
    """Return whether a table version is at its recorded location, and its files have their recorded sizes.

    With ``newest_only``, only the files of its newest commit are checked.
    """
    try:
        metadata = _read_local_metadata(path)
        if not (newest_only or path.is_relative_to(plain_path(metadata.location))):
            return False
        return all(
            size in (None, file.stat().st_size)
            for file, size in snapshot_files_with_sizes(metadata, newest_only=newest_only)
        )
    except DAMAGE:
        return False


def check_avro(path: Path, size_min: int = 0) -> bytes:
    """Return an Avro file's content, or raise ValueError if it is damaged: the decoder could read past its end."""
    data = path.read_bytes()
    if len(data) < size_min or not is_whole_avro(data):
        raise ValueError(f"{path} is truncated")
    if fails_avro_checksum(data):
        raise ValueError(f"{path} differs from its checksum")
    return data


def sync_newest_commit(table: Table) -> None:
    """Flush a commit that Spark made to disk; its writer syncs nothing."""
    if not is_local(table.metadata_location):
        return
    files = [
        _location_to_path(table.metadata_location),
        *(file for file, _ in snapshot_files_with_sizes(table.metadata, newest_only=True)),
    ]
    root = _location_to_path(table.location())
    for path in (*files, *{folder for file in files for folder in file.parents if folder.is_relative_to(root)}):
        sync_path(path)


def snapshot_files_with_sizes(
    metadata: TableMetadata, *, newest_only: bool, folder: Path | None = None
) -> Iterator[tuple[Path, int | None]]:
    """Yield the files of the current snapshot with their recorded sizes, each before it is read.

    Args:
        folder: where the table lies, if that is not where its metadata says.
    """

    def relocated_path(location: str) -> Path:
        path = _location_to_path(location)
        return path if folder is None else folder / path.relative_to(_location_to_path(metadata.location))

    snapshot = metadata.current_snapshot()
    if snapshot is None:
        return
    manifest_list = relocated_path(snapshot.manifest_list)
    yield manifest_list, None
    manifests = decode_manifest_list(check_avro(manifest_list))
    if not manifests and summary_file_count(snapshot):
        raise ValueError(f"{manifest_list} is truncated")
    for manifest in manifests:
        if newest_only and manifest.added_snapshot_id != snapshot.snapshot_id:
            continue
        path = relocated_path(manifest.manifest_path)
        yield path, None
        for entry in decode_live_entries(manifest, check_avro(path, manifest.manifest_length)):
            if not newest_only or entry.snapshot_id == snapshot.snapshot_id:
                yield relocated_path(entry.data_file.file_path), entry.data_file.file_size_in_bytes


def _read_local_metadata(path: Path) -> TableMetadata:
    return read_metadata(SyncedFileIO().new_input(str(path)))


def _location_to_path(location: str) -> Path:
    return Path(SyncedFileIO.parse_location(location)[2])
