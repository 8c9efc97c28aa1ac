"""Adopts local tables that were moved or copied, by rewriting the absolute paths in their metadata.

Data files stay as they are. New metadata is written beside the old, and one catalog update switches each table over,
so an interrupted run can be repeated. The old location is neither read nor written.
"""

from __future__ import annotations

import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any

from pyiceberg.catalog.sql import IcebergTables as CatalogRow
from pyiceberg.catalog.sql import SqlCatalog
from pyiceberg.io import FileIO
from pyiceberg.typedef import Record
from pyiceberg.types import StructType

from relay.errors import StorageError
from relay.tables.catalog import open_catalog, storage_errors
from relay.tables.iceberg.avro_files import rewritten_avro
from relay.tables.iceberg.files import SyncedFileIO, plain_path
from relay.tables.iceberg.metadata_files import decode_metadata, encode_metadata
from relay.tables.iceberg.recovery import DAMAGE, catalog_rows, check_avro, is_intact, local_tables, point_to
from relay.tables.iceberg.versions import version_number
from relay.tables.schema import NAMESPACE
from relay.tables.settings import TableSettings

__all__ = ["MetadataRewriter", "relocate_tables"]

_POSITION_DELETES = 1


def relocate_tables(settings: TableSettings) -> None:
    """Point every table that the catalog places elsewhere at its folder in the warehouse. No writer may run.

    Raises:
        StorageError: a table's files are missing or damaged.
        RetryableError: the catalog or the disk cannot be written.
    """
    warehouse = Path(plain_path(settings.warehouse))
    with open_catalog(settings) as catalog, storage_errors("relocating the tables"):
        if not isinstance(catalog, SqlCatalog):
            return
        on_this_machine = {(row.table_namespace, row.table_name) for row in local_tables(catalog)}
        for row in catalog_rows(catalog):
            old = Path(plain_path(str(row.metadata_location)))
            head = warehouse.joinpath(*old.parts[-4:])  # namespace/table/metadata/file
            is_ours = row.table_namespace == NAMESPACE and (NAMESPACE, row.table_name) in on_this_machine
            if head != old and (is_ours or head.exists()):
                point_to(catalog, row, _relocate_metadata(row, head))


def _relocate_metadata(row: CatalogRow, head: Path) -> str:
    try:
        metadata = decode_metadata(head.read_bytes(), str(head))
        rewriter = MetadataRewriter(head, metadata, f"file://{head.parents[1]}", SyncedFileIO())
        rewriter.write_manifests()
        location = rewriter.write_metadata()
        if not is_intact(Path(plain_path(location))):
            Path(plain_path(location)).unlink()
            raise ValueError("a data file is missing or truncated")
    except DAMAGE as error:
        raise StorageError(
            f"table {row.table_namespace}.{row.table_name} is incomplete in {head.parent.parent}: {error}; "
            "copy the whole data folder again while the platform is stopped"
        ) from error
    return location


class MetadataRewriter:
    """Writes a table's metadata, manifest lists and manifests again, so that they name another location.

    Args:
        head: the metadata file, in a local copy of the table's folder.
        metadata: its content, which is changed.
        location: where the table is to be. The data files are not copied there.
        io: writes to that location.
    """

    def __init__(self, head: Path, metadata: dict[str, Any], location: str, io: FileIO) -> None:
        self._head = head
        self._metadata = metadata
        self._old = Path(plain_path(metadata["location"]))
        self._location = location
        self._io = io
        self._rewritten: dict[str, tuple[str, int]] = {}

    def write_manifests(self) -> None:
        """Write the manifest list of each snapshot, and the manifests that it names."""
        for snapshot in self._metadata.get("snapshots", ()):
            snapshot["manifest-list"], _ = self._rewrite_avro(snapshot["manifest-list"], self._move_manifest)

    def write_metadata(self, *, above: int = 0) -> str:
        """Write the metadata file, with a number above the original's and the given one; return its location."""
        metadata = self._metadata
        metadata["location"] = self._location
        # Clear the list of earlier metadata files, or later commits would delete files at the old location.
        metadata["metadata-log"] = []
        for statistics in (*metadata.get("statistics", ()), *metadata.get("partition-statistics", ())):
            statistics["statistics-path"] = self._new_location(statistics["statistics-path"])
        number = max(version_number(self._head.name), above) + 1
        target = f"{self._location}/metadata/{number:05}-{uuid.uuid4()}.metadata.json"
        with self._io.new_output(target).create(overwrite=True) as output:
            output.write(encode_metadata(metadata))
        return target

    def _relative_path(self, location: str) -> Path:
        return Path(plain_path(location)).relative_to(self._old)

    def _new_location(self, location: str) -> str:
        return f"{self._location}/{self._relative_path(location)}"

    def _rewrite_avro(
        self, location: str, move: Callable[[Record, StructType], None], size_min: int = 0
    ) -> tuple[str, int]:
        """Copy an Avro file once; return its new location and size."""
        if location not in self._rewritten:
            path = self._head.parents[1] / self._relative_path(location)
            data = rewritten_avro(check_avro(path, size_min), move)
            target = f"{self._location}/metadata/{uuid.uuid4()}.avro"
            with self._io.new_output(target).create(overwrite=True) as output:
                output.write(data)
            self._rewritten[location] = target, len(data)
        return self._rewritten[location]

    def _move_manifest(self, manifest: Record, fields: StructType) -> None:
        path = _field_index(fields, "manifest_path")
        length = _field_index(fields, "manifest_length")
        manifest[path], manifest[length] = self._rewrite_avro(manifest[path], self._move_entry, manifest[length])

    def _move_entry(self, entry: Record, fields: StructType) -> None:
        file = entry[_field_index(fields, "data_file")]
        file_fields = fields.fields[_field_index(fields, "data_file")].field_type
        if not isinstance(file_fields, StructType):
            raise ValueError("a manifest has no data_file record")
        if file_fields.field_by_name("content") and file[_field_index(file_fields, "content")] == _POSITION_DELETES:
            raise StorageError(
                f"the table in {self._head.parents[1]} has position delete files, which name data files by absolute "
                "path; run Iceberg's rewrite_data_files and expire_snapshots at the old location, then copy the "
                "folder again"
            )
        path = _field_index(file_fields, "file_path")
        file[path] = self._new_location(file[path])


def _field_index(fields: StructType, name: str) -> int:
    return [field.name for field in fields.fields].index(name)
