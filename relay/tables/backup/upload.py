"""Puts the tables of a backup into another warehouse and catalog. The backup is only read."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from pyiceberg.io import FileIO, load_file_io
from pyiceberg.serializers import FromInputFile
from pyiceberg.table.metadata import TableMetadataUtil

from relay.errors import SettingsError, StorageError
from relay.tables.backup.copies import FILES_AT_ONCE, current_metadata_files, metadata_without_history
from relay.tables.backup.relocation import MetadataRewriter
from relay.tables.catalog import check_catalog_name, open_sql_catalog, storage_errors
from relay.tables.errors import DamagedFileError
from relay.tables.iceberg.checked_reads import check_file
from relay.tables.iceberg.files import SyncedFileIO, plain_path
from relay.tables.iceberg.recovery import DAMAGE, set_tables, snapshot_files_with_sizes
from relay.tables.iceberg.versions import Version, stored_files, stored_tables, stored_versions, table_location
from relay.tables.schema import NAMESPACE
from relay.tables.settings import TableSettings

__all__ = ["upload_tables"]

_BLOCK_BYTES = 8 * 2**20


def upload_tables(lake: Path, target: TableSettings, *, replace: bool) -> int:
    """Copy the files that the warehouse lacks, then switch all tables at once; return the bytes that were copied.

    Raises:
        SettingsError: the warehouse holds rows, and ``replace`` is not given.
        StorageError: the backup is damaged.
        RetryableError: the catalog or the warehouse does not answer.
    """
    heads = {head.parents[1].name: head for head in current_metadata_files(lake)}
    # A damaged backup is refused before anything is written.
    files = {name: _data_files(head) for name, head in heads.items()}
    with open_sql_catalog(target, what="restore") as catalog, storage_errors("restoring the tables"):
        check_catalog_name(catalog)
        io = load_file_io(catalog.properties, target.warehouse)
        present = {
            name: stored_versions(table_location(target.warehouse, name), target.properties)
            for name in stored_tables(target.warehouse, target.properties)
        }
        if not replace:
            _check_empty(io, target.warehouse, present)
        copied = 0
        rewriters = {}
        for name, head in heads.items():
            location = table_location(target.warehouse, name)
            copied += _upload(io, head.parents[1], files[name], location, stored_files(location, target.properties))
            rewriters[name] = MetadataRewriter(
                head, metadata_without_history(head.read_bytes(), str(head)), location, io
            )
            rewriters[name].write_manifests()
        # Number the restored versions above those that they replace, so that a rebuilt catalog chooses them too.
        named = {
            name: one.write_metadata(above=_highest_version(present.get(name, []))) for name, one in rewriters.items()
        }
        set_tables(catalog, NAMESPACE, named)
        # Empty the tables that an older backup lacks, because their evidence would refer to rows that are gone.
        for name in present.keys() - named.keys():
            for version in present[name]:
                io.delete(version.location)
    return copied


def _data_files(head: Path) -> dict[Path, int]:
    try:
        metadata = TableMetadataUtil.parse_raw(head.read_text())
        sizes = {}
        for file, size in snapshot_files_with_sizes(metadata, newest_only=False, folder=head.parents[1]):
            if size is None:
                continue
            if file.stat().st_size != size:
                raise ValueError(f"expected {size:,} bytes in {file}, found {file.stat().st_size:,}")
            if file.suffix == ".parquet":
                check_file(SyncedFileIO().new_input(str(file)))
            sizes[file] = size
    except DamagedFileError as error:
        raise StorageError(f"{error.location} is damaged ({error.problem}); use another backup") from error
    except (*DAMAGE, PermissionError) as error:
        raise StorageError(
            f"the table in {head.parents[1]} cannot be read whole: {error}; use another backup"
        ) from error
    return sizes


def _check_empty(io: FileIO, warehouse: str, present: dict[str, list[Version]]) -> None:
    filled = [name for name, versions in present.items() if versions and _has_rows(io, versions[0])]
    if filled:
        raise SettingsError(
            f"expected an empty warehouse, but {warehouse} holds the tables {', '.join(filled)}; --replace puts the "
            "backup in their place. If only the catalog is lost, `relay data rebuild-catalog` keeps the newer rows"
        )


def _has_rows(io: FileIO, version: Version) -> bool:
    try:
        return FromInputFile.table_metadata(io.new_input(version.location)).current_snapshot() is not None
    except DAMAGE:
        return True


def _highest_version(versions: list[Version]) -> int:
    return versions[0].number if versions else 0


def _is_intact(io: FileIO, location: str) -> bool:
    try:
        if location.endswith(".parquet"):
            check_file(io.new_input(location))
    except DamagedFileError:
        return False
    return True


def _upload(io: FileIO, folder: Path, files: dict[Path, int], location: str, stored: dict[str, int]) -> int:
    def upload(file: Path) -> int:
        target = f"{location}/{file.relative_to(folder)}"
        if stored.get(plain_path(target)) == files[file] and _is_intact(io, target):
            return 0
        with file.open("rb") as source, io.new_output(target).create(overwrite=True) as output:
            while block := source.read(_BLOCK_BYTES):
                output.write(block)
        return files[file]

    with ThreadPoolExecutor(FILES_AT_ONCE) as pool:
        return sum(pool.map(upload, files))
