"""File access for the tables. Local files are on disk when they are closed, and so before the catalog names them."""

from __future__ import annotations

import io
import os
import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from pyarrow.fs import FileInfo, FileSelector, FileSystem, LocalFileSystem
from pyiceberg.io import InputFile, OutputStream
from pyiceberg.io.pyarrow import PyArrowFile, PyArrowFileIO

from relay.tables.iceberg.checked_reads import CheckedFile

__all__ = ["SyncedFileIO", "file_system", "is_local", "list_folder", "plain_path", "sync_path"]

_SCHEME = re.compile(r"^([A-Za-z][A-Za-z0-9+.-]*):/*")
_RELISTINGS_MAX = 3


def plain_path(location: str) -> str:
    """Return a location as its file system names it: ``file:/a``, ``file:///a`` → ``/a``; ``s3://b/k`` → ``b/k``."""
    found = _SCHEME.match(location)
    if found is None:
        return location
    rest = location[found.end() :]
    return f"/{rest}" if found[1].lower() == "file" else rest


def is_local(location: str) -> bool:
    """Return whether a location is on this machine's file system."""
    return location.startswith("file:") or _SCHEME.match(location) is None


def file_system(location: str, properties: Mapping[str, str]) -> tuple[FileSystem, str]:
    """Return a location's file system, opened with the catalog's credentials, and the path in it.

    Raises:
        ValueError: the scheme is unknown.
    """
    scheme, host, path = PyArrowFileIO.parse_location(location, dict(properties))
    return PyArrowFileIO(dict(properties)).fs_by_scheme(scheme, host), path


def list_folder(files: FileSystem, path: str, *, is_recursive: bool = False) -> list[FileInfo]:
    """Return a folder's entries; none if it does not exist."""
    selector = FileSelector(path, allow_not_found=True, recursive=is_recursive)
    for _ in range(_RELISTINGS_MAX):
        # Retry, because Arrow raises despite `allow_not_found` if a writer creates the folder during the listing.
        with suppress(FileNotFoundError):
            return list(files.get_file_info(selector))
    return list(files.get_file_info(selector))


def sync_path(path: Path) -> None:
    """Flush a file, or a folder's entries, to disk."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


class SyncedFileIO(PyArrowFileIO):
    """PyIceberg's file access, with local files synced on close, and data files checked when they are read."""

    def new_input(self, location: str) -> InputFile:  # type: ignore[override]
        file = self._unchecked_input(location)
        if not location.endswith(".parquet"):
            return file
        return CheckedFile(file, plain_path(location) if is_local(location) else None)

    def _unchecked_input(self, location: str) -> PyArrowFile:
        return super().new_input(location)

    def new_output(self, location: str) -> PyArrowFile:
        if not is_local(location):
            return super().new_output(location)
        return _SyncedFile(location, self.parse_location(location, self.properties)[2], LocalFileSystem())


class _SyncedFile(PyArrowFile):
    def create(self, overwrite: bool = False) -> OutputStream:
        _make_folder(Path(self._path).parent)
        return _SyncedStream(io.FileIO(self._path, "w" if overwrite else "x"))


class _SyncedStream(io.BufferedWriter):
    def close(self) -> None:
        if self.closed:
            return
        try:
            self.flush()
            os.fsync(self.fileno())
            sync_path(Path(self.name).parent)
        finally:
            super().close()


def _make_folder(folder: Path) -> None:
    if not folder.is_dir():
        _make_folder(folder.parent)
        folder.mkdir(exist_ok=True)
        sync_path(folder.parent)
