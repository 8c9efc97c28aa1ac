"""Adopts local tables that were moved or copied, by rewriting the absolute paths in their metadata.

Data files stay as they are. New metadata is written beside the old, and one catalog update switches each table over,
so an interrupted run can be repeated. The old location is neither read nor written.
"""

from __future__ import annotations

import json
import uuid
from collections.abc import Callable
from pathlib import Path

from pyiceberg.avro.file import AvroFile, AvroOutputFile
from pyiceberg.catalog.sql import IcebergTables as CatalogRow
from pyiceberg.catalog.sql import SqlCatalog
from pyiceberg.typedef import Record
from pyiceberg.types import StructType

from relay.errors import StorageError
from relay.tables.catalog import open_catalog, storage_errors
from relay.tables.files import SyncedFileIO, plain_path
from relay.tables.recovery import DAMAGE, check_avro, is_intact, local_tables, point_to
from relay.tables.schema import NAMESPACE
from relay.tables.settings import TableSettings

__all__ = ["relocate_tables"]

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
        for row in local_tables(catalog):
            old = Path(plain_path(str(row.metadata_location)))
            head = warehouse.joinpath(*old.parts[-4:])  # namespace/table/metadata/file
            if head != old and (row.table_namespace == NAMESPACE or head.exists()):
                point_to(catalog, row, _relocated(row, head))


def _relocated(row: CatalogRow, head: Path) -> Path:
    try:
        return _MetadataRewriter(head).rewrite()
    except DAMAGE as error:
        raise StorageError(
            f"table {row.table_namespace}.{row.table_name} is incomplete in {head.parent.parent}: {error}; "
            "copy the whole data folder again while the platform is stopped"
        ) from error


class _MetadataRewriter:
    """Rewrites one metadata file with the manifest lists and manifests that it names."""

    def __init__(self, path: Path) -> None:
        self._path, self._io = path, SyncedFileIO()
        self._metadata = json.loads(path.read_bytes())
        self._old, self._new = Path(plain_path(self._metadata["location"])), path.parent.parent
        self._rewritten: dict[str, Path] = {}

    def rewrite(self) -> Path:
        metadata = self._metadata
        metadata["location"] = f"file://{self._new}"
        # Commits delete the oldest files of this list, which are those of the old location.
        metadata["metadata-log"] = []
        for snapshot in metadata.get("snapshots", ()):
            snapshot["manifest-list"] = f"file://{self._avro(snapshot['manifest-list'], self._move_manifest)}"
        for statistics in (*metadata.get("statistics", ()), *metadata.get("partition-statistics", ())):
            statistics["statistics-path"] = f"file://{self._moved(statistics['statistics-path'])}"
        number = int(self._path.name.partition("-")[0]) + 1
        target = self._path.with_name(f"{number:05}-{uuid.uuid4()}.metadata.json")
        with self._io.new_output(str(target)).create() as output:
            output.write(json.dumps(metadata).encode())
        if not is_intact(target):
            target.unlink()
            raise ValueError("a data file is missing or truncated")
        return target

    def _moved(self, location: str) -> Path:
        return self._new / Path(plain_path(location)).relative_to(self._old)

    def _avro(self, location: str, move: Callable[[Record, StructType], None]) -> Path:
        """Copy an Avro file in its own schema, so that fields which only Spark writes are kept."""
        if location not in self._rewritten:
            check_avro(self._moved(location))
            with AvroFile[Record](self._io.new_input(str(self._moved(location)))) as source:
                records, schema, header = list(source), source.schema, source.header.meta
            for record in records:
                move(record, schema.as_struct())
            target = self._path.with_name(f"{uuid.uuid4()}.avro")
            name = json.loads(header["avro.schema"])["name"]
            with AvroOutputFile[Record](self._io.new_output(str(target)), schema, name, metadata=header) as output:
                if records:
                    output.write_block(records)
            self._rewritten[location] = target
        return self._rewritten[location]

    def _move_manifest(self, manifest: Record, fields: StructType) -> None:
        target = self._avro(manifest[_index(fields, "manifest_path")], self._move_entry)
        manifest[_index(fields, "manifest_path")] = f"file://{target}"
        manifest[_index(fields, "manifest_length")] = target.stat().st_size

    def _move_entry(self, entry: Record, fields: StructType) -> None:
        file, file_fields = entry[_index(fields, "data_file")], fields.fields[_index(fields, "data_file")].field_type
        if not isinstance(file_fields, StructType):
            raise ValueError("a manifest has no data_file record")
        if file_fields.field_by_name("content") and file[_index(file_fields, "content")] == _POSITION_DELETES:
            raise StorageError(
                f"the table in {self._new} has position delete files, which name data files by absolute path; run "
                "Iceberg's rewrite_data_files and expire_snapshots at the old location, then copy the folder again"
            )
        path = _index(file_fields, "file_path")
        file[path] = f"file://{self._moved(file[path])}"


def _index(fields: StructType, name: str) -> int:
    return [field.name for field in fields.fields].index(name)
