"""The versions of a table that lie in the warehouse, whatever the catalog says."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from pyarrow.fs import FileInfo, FileType

from relay.tables.iceberg.files import file_system, list_folder
from relay.tables.schema import NAMESPACE

__all__ = ["Version", "stored_files", "stored_tables", "stored_versions", "table_location", "version_number"]

_SUFFIX = ".metadata.json"


@dataclass(frozen=True, slots=True)
class Version:
    """One metadata file. Commits that raced have the same number."""

    number: int
    written_ns: int
    location: str


def table_location(warehouse: str, name: str) -> str:
    """Return the folder in which an SQL catalog creates one of our tables."""
    return f"{warehouse.rstrip('/')}/{NAMESPACE}/{name}"


def version_number(location: str) -> int:
    """Return the number that a metadata file's name begins with; -1 if it has none."""
    number = location.rpartition("/")[2].partition("-")[0]
    return int(number) if number.isdigit() else -1


def stored_tables(warehouse: str, properties: Mapping[str, str]) -> list[str]:
    """Return the names of the table folders in a warehouse."""
    found = _list_location(f"{warehouse.rstrip('/')}/{NAMESPACE}", properties, is_recursive=False)
    return sorted(one.base_name for one in found if one.type == FileType.Directory)


def stored_versions(location: str, properties: Mapping[str, str]) -> list[Version]:
    """Return the versions in a table's folder: the highest number first, and of equal ones the first written."""
    versions = [
        Version(version_number(one.base_name), one.mtime_ns or 0, f"{location}/metadata/{one.base_name}")
        for one in _list_location(f"{location}/metadata", properties, is_recursive=False)
        if one.base_name.endswith(_SUFFIX) and version_number(one.base_name) >= 0
    ]
    return sorted(versions, key=lambda one: (-one.number, one.written_ns))


def stored_files(location: str, properties: Mapping[str, str]) -> dict[str, int]:
    """Return the size of each file below a folder, by its plain path."""
    return {one.path: one.size for one in _list_location(location, properties, is_recursive=True) if one.is_file}


def _list_location(location: str, properties: Mapping[str, str], *, is_recursive: bool) -> list[FileInfo]:
    files, path = file_system(location, properties)
    return list_folder(files, path, is_recursive=is_recursive)
