"""File access for tables in an object store, where each request costs money and a round trip.

A small file is written with one request and read with one transfer. Iceberg never writes a name twice, so nothing is
looked up before a write, and what was read or written can be kept.
"""

from __future__ import annotations

import io
import os
import threading
from contextlib import suppress
from typing import Any

import pyarrow as pa
from cachetools import LRUCache, cached
from pyarrow.fs import FileSystem, S3FileSystem
from pyiceberg.io import InputFile, InputStream, OutputFile, OutputStream
from pyiceberg.io.pyarrow import PyArrowFile, PyArrowFileIO
from pyiceberg.typedef import EMPTY_DICT, Properties

from relay.tables.iceberg.files import SyncedFileIO, is_local

__all__ = ["ObjectStoreIO"]

_SMALL_BYTES = 512 << 10
"""Files up to this size are read whole and cached. Transferring this much takes about as long as a round trip."""
_CACHE_BYTES_MAX = 32 << 20
_HANDLE_BYTES = 4 << 10
_TABLE_PREFIXES = ("market-relay.", "write.", "commit.")


class _CachingBucket:
    """One bucket with one set of credentials: its connections, its small files, and handles of large ones."""

    def __init__(self, files: FileSystem) -> None:
        if isinstance(files, S3FileSystem):
            # Otherwise even an empty file is a multipart upload of three requests.
            files = S3FileSystem(**{**files.__reduce__()[1][0], "allow_delayed_open": True})
        self.files = files
        self._cache = LRUCache[str, bytes | pa.NativeFile](_CACHE_BYTES_MAX, _cache_entry_bytes)
        self._lock = threading.Lock()

    def get_cached(self, path: str) -> bytes | pa.NativeFile | None:
        with self._lock:
            return self._cache.get(path)

    def put_cached(self, path: str, content: bytes | pa.NativeFile) -> None:
        # Do not cache metadata files: the catalog caches them, and a missing one must be noticed.
        if path.endswith((".avro", ".parquet")):
            with self._lock, suppress(ValueError):
                self._cache[path] = content

    def evict(self, path: str) -> None:
        with self._lock:
            self._cache.pop(path, None)


def _cache_entry_bytes(content: bytes | pa.NativeFile) -> int:
    return _HANDLE_BYTES + (len(content) if isinstance(content, bytes) else 0)


@cached(LRUCache(16), lock=threading.Lock())
def _store(_process: int, scheme: str, host: str | None, properties: tuple[tuple[str, str], ...]) -> _CachingBucket:
    """Return a shared store. PyIceberg would create a client, and new connections, for each table version."""
    return _CachingBucket(PyArrowFileIO(dict(properties)).fs_by_scheme(scheme, host))


class ObjectStoreIO(SyncedFileIO):
    """PyIceberg's file access with fewer requests."""

    def __init__(self, properties: Properties = EMPTY_DICT) -> None:
        super().__init__(properties)
        # Leave table properties out of the store's cache key, because they change with deletions and imports.
        own = ((name, str(value)) for name, value in properties.items() if not name.startswith(_TABLE_PREFIXES))
        self._access = tuple(sorted(own))

    def _unchecked_input(self, location: str) -> PyArrowFile:
        return (
            super()._unchecked_input(location)
            if is_local(location)
            else _Object(location, *self._store_and_path(location))
        )

    def new_output(self, location: str) -> PyArrowFile:
        return (
            super().new_output(location) if is_local(location) else _Object(location, *self._store_and_path(location))
        )

    def delete(self, location: str | InputFile | OutputFile) -> None:
        text = location if isinstance(location, str) else location.location
        if is_local(text):
            super().delete(text)
            return
        store, path = self._store_and_path(text)
        store.evict(path)
        store.files.delete_file(path)

    def _store_and_path(self, location: str) -> tuple[_CachingBucket, str]:
        scheme, host, path = self.parse_location(location, self.properties)
        return _store(os.getpid(), scheme, host, self._access), path


class _Object(PyArrowFile):
    def __init__(self, location: str, store: _CachingBucket, path: str) -> None:
        super().__init__(location, path, store.files)
        self._store = store
        self._upload: _Upload | None = None

    def __len__(self) -> int:
        return super().__len__() if self._upload is None else self._upload.size

    def open(self, seekable: bool = True) -> InputStream:  # noqa: ARG002
        content: Any = self._store.get_cached(self._path)
        if content is None:
            content = super().open()
            if content.size() <= _SMALL_BYTES or not self._path.endswith(".parquet"):
                content = content.read()
            self._store.put_cached(self._path, content)
        stream: InputStream = (
            pa.BufferReader(content) if isinstance(content, bytes) else pa.PythonFile(_RangeReader(content), "r")
        )
        return stream

    def create(self, overwrite: bool = False) -> OutputStream:  # noqa: ARG002
        self._store.evict(self._path)
        self._upload = _Upload(self._store, self._path, super().create(overwrite=True))
        return self._upload


class _RangeReader(io.RawIOBase):
    """A reader with its own position in a shared handle. Opening another handle would cost a request for the size."""

    def __init__(self, handle: pa.NativeFile) -> None:
        self._handle = handle
        self._position = 0

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        starts = {os.SEEK_SET: 0, os.SEEK_CUR: self._position, os.SEEK_END: self._handle.size()}
        self._position = starts[whence] + offset
        return self._position

    def read(self, size: int = -1) -> bytes:
        left = self._handle.size() - self._position
        data: bytes = self._handle.read_at(left if size < 0 else min(size, left), self._position)
        self._position += len(data)
        return data


class _Upload(io.RawIOBase):
    """An upload that counts its bytes, and caches a copy of a small file in the store."""

    def __init__(self, store: _CachingBucket, path: str, stream: OutputStream) -> None:
        self._store = store
        self._path = path
        self._stream = stream
        self._copy = bytearray()
        self.size = 0

    def writable(self) -> bool:
        return True

    def tell(self) -> int:
        return self.size

    def write(self, data: bytes) -> int:  # type: ignore[override]
        count = self._stream.write(data)
        self.size += count
        if self.size <= _SMALL_BYTES:
            self._copy += memoryview(data)
        return count

    def close(self) -> None:
        if self.closed:
            return
        super().close()
        self._stream.close()
        if self.size <= _SMALL_BYTES:
            self._store.put_cached(self._path, bytes(self._copy))
