"""Opens data files so that no damaged byte reaches a decoder, and an error names its file (decision 0077)."""

from __future__ import annotations

import errno
import io
import os
import threading
import zlib
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from enum import StrEnum
from pathlib import Path
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.parquet as pq
from cachetools import TTLCache
from pyiceberg.io import InputFile

from relay.tables.errors import DamagedFileError
from relay.tables.iceberg.checksums import TAIL_BYTES, Checksums, parse_checksums, tail_size
from relay.tables.iceberg.decimal_pages import PAGE_HEAD_BYTES, parse_page_head

__all__ = [
    "CheckedFile",
    "CheckedStream",
    "ChecksumProtection",
    "FileTail",
    "check_file",
    "check_local_file",
    "clear_verification_cache",
    "errors_naming_file",
    "read_extents",
    "read_tail",
    "unchecked",
]

_FIRST_PAGE_AT = 4
_BLOCK_BYTES = 8 << 20
_DECODED_VALUES = 1 << 20
_CHECKED_AGAIN_BYTES_MAX = 1 << 20
_CHECKED = TTLCache[str, tuple[int, int]](10_000, ttl=600)
"""By path, the size and ctime of the large local files that recently passed their checksums."""
_CHECKED_LOCK = threading.Lock()
_DECODER_WORDS = ("thrift", "page", "decompress", "corrupt", "parquet file", "unexpected end of stream")
"""Words that identify a decoding error. pyarrow raises an OSError without errno for failed requests too."""


class ChecksumProtection(StrEnum):
    """How much of a file's integrity its checksums guarantee."""

    FULL = "full"
    """The file is unchanged, and its rows have had checksums since they were first stored."""
    SINCE_REWRITE = "since_rewrite"
    """The file is unchanged, but some of its rows were copied from a file with less protection."""
    PAGES = "pages"
    """Another engine wrote the file. Its pages are unchanged; its footer has no checksum."""
    NONE = "none"
    """The file has no checksums."""


class FileTail(NamedTuple):
    """The last bytes of a file, with at least its footer."""

    data: pa.Buffer
    file_size: int
    checksums: Checksums | None


@contextmanager
def errors_naming_file(location: str) -> Iterator[None]:
    """Add a file's location to the errors that reading it raises.

    Raises:
        DamagedFileError: it cannot be decoded, or the disk cannot read it.
        FileNotFoundError: with its ``filename``. It is lost, or the caller's version of the table has expired.
    """
    try:
        yield
    except FileNotFoundError as error:
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), location) from error
    except (pa.ArrowInvalid, pa.ArrowNotImplementedError, UnicodeDecodeError) as error:
        raise DamagedFileError(location, str(error)) from error
    except OSError as error:
        is_undecodable = error.errno is None and any(word in str(error).lower() for word in _DECODER_WORDS)
        if is_undecodable or error.errno == errno.EIO:
            raise DamagedFileError(location, str(error)) from error
        raise


def unchecked(file: InputFile) -> Any:
    """Return the underlying file, whose reads do not verify checksums."""
    return file.unchecked if isinstance(file, CheckedFile) else file


def read_tail(source: pa.NativeFile, location: str) -> FileTail:
    """Return a file's end, after checking it."""
    file_size = source.size()
    data = _read_byte_range(source, max(0, file_size - TAIL_BYTES), file_size)
    try:
        while (size := tail_size(_as_byte_view(data))) > len(data):
            if size > file_size:
                raise ValueError("its footer is longer than the file")
            data = _read_byte_range(source, file_size - size, file_size)
        return FileTail(data, file_size, parse_checksums(_as_byte_view(data)[-size:], file_size))
    except ValueError as error:
        raise DamagedFileError(location, str(error)) from error


def read_extents(
    source: pa.NativeFile, location: str, checksums: Checksums, start: int, end: int
) -> tuple[int, pa.Buffer]:
    """Return the start and the bytes of the extents that hold a range, after checking them."""
    bounds = checksums.bounds
    first = bisect_right(bounds, start) - 1
    last = min(bisect_left(bounds, end), len(bounds) - 1)
    data = _read_byte_range(source, bounds[first], bounds[last])
    _verify_extent_checksums(data, checksums, range(first, last), location)
    return bounds[first], data


def check_file(file: InputFile, *, is_thorough: bool = False) -> ChecksumProtection:
    """Check all of a file. With ``is_thorough``, one without checksums is decoded, which finds some damage.

    Raises:
        DamagedFileError, FileNotFoundError: as :func:`errors_naming_file`.
    """
    with errors_naming_file(file.location), unchecked(file).open() as source:
        protection = _verify_file(source, read_tail(source, file.location), file.location)
        if is_thorough and protection is ChecksumProtection.NONE:
            _verify_by_decoding(source)
        return protection


def check_local_file(path: str) -> None:
    """Verify a file's checksums for a reader that does not. A large file is not verified again for ten minutes."""
    with errors_naming_file(path), pa.OSFile(path) as source:
        _verify_unless_cached(source, path)


def clear_verification_cache(paths: Iterable[str]) -> None:
    """Have these local files checked again when they are next opened."""
    with _CHECKED_LOCK:
        for path in paths:
            _CHECKED.pop(path, None)


class CheckedStream(io.RawIOBase):
    """A stream that verifies each read, by reading the whole extents (checksummed byte ranges) around it.

    Args:
        tail: the file's last bytes, already read. Reads of the footer are served from them, because pyarrow's footer
            read also covers row group bytes that it does not use.
    """

    def __init__(
        self, source: pa.NativeFile, location: str, checksums: Checksums, tail: FileTail | None = None
    ) -> None:
        self._source = source
        self._location = location
        self._checksums = checksums
        self._tail = tail
        self._position = 0
        self._held = 0, pa.py_buffer(b"")

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def tell(self) -> int:
        return self._position

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        if whence == os.SEEK_END:
            offset += self._source.size()
        self._position = offset + (self._position if whence == os.SEEK_CUR else 0)
        return self._position

    def read(self, size: int = -1) -> bytes:
        data: bytes = self.read_buffer(size).to_pybytes()
        return data

    def read_buffer(self, size: int) -> pa.Buffer:
        """Read without a copy, which pyarrow prefers."""
        start = self._position
        end = self._source.size() if size < 0 else start + size
        if self._tail is not None and end > self._checksums.bounds[-1]:
            held_at = self._tail.file_size - len(self._tail.data)
            held = self._tail.data
        else:
            held_at, held = self._verified_extents(start, end)
        if start < held_at:
            raise io.UnsupportedOperation(f"expected a read of column chunks or of the footer of {self._location}")
        found = held[start - held_at : end - held_at]
        self._position += len(found)
        return found

    def _verified_extents(self, start: int, end: int) -> tuple[int, pa.Buffer]:
        held_at, held = self._held
        if not held_at <= start <= end <= held_at + len(held):
            self._held = read_extents(self._source, self._location, self._checksums, start, end)
        return self._held


class CheckedFile(InputFile):
    """A data file for readers that decode it by themselves, such as PyIceberg. It is opened by ``with`` only.

    Args:
        path: where it lies on this machine, if it does.
    """

    def __init__(self, file: InputFile, path: str | None) -> None:
        super().__init__(file.location)
        self.unchecked: Any = file
        self._path = path

    def __len__(self) -> int:
        return len(self.unchecked)

    def exists(self) -> bool:
        return bool(self.unchecked.exists())

    def open(self, seekable: bool = True) -> AbstractContextManager[pa.NativeFile]:  # type: ignore[override]  # noqa: ARG002
        return self._open_verified()

    @contextmanager
    def _open_verified(self) -> Iterator[pa.NativeFile]:
        with errors_naming_file(self.location), self.unchecked.open() as source:
            if self._path is not None:
                # Not a CheckedStream: pyarrow's threads can abort a process that ends while they hold a Python file.
                _verify_unless_cached(source, self._path)
                yield source
                return
            tail = read_tail(source, self.location)
            if tail.checksums is None or isinstance(source, pa.BufferReader):
                _verify_file(source, tail, self.location)
                yield source
            else:
                yield pa.PythonFile(CheckedStream(source, self.location, tail.checksums, tail), "r")


def _verify_unless_cached(source: pa.NativeFile, path: str) -> None:
    status = Path(path).stat()
    state = status.st_size, status.st_ctime_ns
    with _CHECKED_LOCK:
        if _CHECKED.get(path) == state:
            return
    _verify_file(source, read_tail(source, path), path)
    if status.st_size > _CHECKED_AGAIN_BYTES_MAX:
        with _CHECKED_LOCK:
            _CHECKED[path] = state


def _verify_file(source: pa.NativeFile, tail: FileTail, location: str) -> ChecksumProtection:
    checksums = tail.checksums
    is_in_tail = len(tail.data) == tail.file_size
    if checksums is None:
        start = tail.data if is_in_tail else _read_byte_range(source, 0, _FIRST_PAGE_AT + PAGE_HEAD_BYTES)
        head = parse_page_head(start[_FIRST_PAGE_AT : _FIRST_PAGE_AT + PAGE_HEAD_BYTES].to_pybytes())
        if head is None or head.crc is None:
            return ChecksumProtection.NONE
        _verify_by_decoding(source)
        return ChecksumProtection.PAGES
    bounds = checksums.bounds
    first = 0
    while first < len(checksums.crcs):
        last = max(first + 1, bisect_right(bounds, bounds[first] + _BLOCK_BYTES) - 1)
        data = tail.data if is_in_tail and not first else _read_byte_range(source, bounds[first], bounds[last])
        _verify_extent_checksums(data, checksums, range(first, last), location)
        first = last
    return ChecksumProtection.SINCE_REWRITE if checksums.was_unchecked else ChecksumProtection.FULL


def _verify_extent_checksums(data: pa.Buffer, checksums: Checksums, extents: range, location: str) -> None:
    view = _as_byte_view(data)
    offset = checksums.bounds[extents.start]
    for extent in extents:
        start, end = checksums.bounds[extent : extent + 2]
        if zlib.crc32(view[start - offset : end - offset]) != checksums.crcs[extent]:
            raise DamagedFileError(location, f"its bytes {start:,} to {end:,} differ from their checksum")


def _verify_by_decoding(source: pa.NativeFile) -> None:
    file = pq.ParquetFile(source, page_checksum_verification=True, pre_buffer=False)
    for index in range(file.num_row_groups):
        group = file.metadata.row_group(index)
        values = sum(group.column(place).num_values for place in range(group.num_columns))
        rows = max(1, _DECODED_VALUES * group.num_rows // max(1, values))
        for _ in file.iter_batches(rows, [index], use_threads=False):
            pass


def _read_byte_range(source: pa.NativeFile, start: int, end: int) -> pa.Buffer:
    source.seek(start)
    return source.read_buffer(end - start)


def _as_byte_view(data: pa.Buffer) -> memoryview:
    return memoryview(data).cast("B")
