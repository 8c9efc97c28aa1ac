"""The checksums that cover every byte of a data file (decision 0077). No I/O.

Parquet's page checksums leave out the headers of pages and the footer, by whose statistics readers skip and prove rows.
So a block of our own stands before the footer, where Parquet allows any bytes. Its numbers are little-endian::

    row groups | (end: u64, CRC-32: u32) of each extent | extents: u32 | flags: u32 | CRC-32 | "MRC1" | footer

Extents are consecutive byte ranges from the file's start. The last CRC-32 covers all other bytes after them.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

import pyarrow.parquet as pq

__all__ = ["TAIL_BYTES", "Checksums", "chunk_start", "parse_checksums", "tail_size", "with_checksums"]

TAIL_BYTES = 64 << 10
"""How much of a file's end is read at first, as pyarrow does. A file that is no larger is one extent."""
_EXTENT = struct.Struct("<QI")
_HEAD = struct.Struct("<II")
_TRAILER = struct.Struct("<I4s")
"""The layout of both trailers: the checksum block's CRC and magic bytes, and Parquet's footer length and magic."""
_MAGIC = b"MRC1"
_PARQUET_MAGIC = b"PAR1"
_WAS_UNCHECKED = 1
_OWN_EXTENT_BYTES = 4 << 10
"""Smaller column chunks share an extent with their small neighbors."""


class Checksums(NamedTuple):
    """A file's extents (consecutive byte ranges) and the CRC-32 of each.

    Attributes:
        bounds: the start of each extent, and the end of the last.
        was_unchecked: some rows were copied from a file without these checksums, and may have been damaged there.
    """

    bounds: Sequence[int]
    crcs: Sequence[int]
    was_unchecked: bool


def with_checksums(file: memoryview, footer: pq.FileMetaData, *, was_unchecked: bool) -> tuple[memoryview, bytes]:
    """Return the two parts of a Parquet file to write: its row groups, and the checksum block with the footer."""
    end = len(file) - _footer_size(file)
    bounds = sorted({0, *(_extent_boundaries(footer) if len(file) > TAIL_BYTES else ()), end})
    block = b"".join(_EXTENT.pack(stop, zlib.crc32(file[start:stop])) for start, stop in pairwise(bounds))
    block += _HEAD.pack(len(bounds) - 1, _WAS_UNCHECKED if was_unchecked else 0)
    crc = zlib.crc32(file[end:], zlib.crc32(block))
    return file[:end], block + _TRAILER.pack(crc, _MAGIC) + file[end:]


def tail_size(tail: memoryview) -> int:
    """Return the size of a file's checksum block and footer; only a lower bound if ``tail`` is too short.

    Raises:
        ValueError: it does not end as a Parquet file.
    """
    footer_size = _footer_size(tail)
    size = footer_size + _HEAD.size + _TRAILER.size
    if len(tail) < size:
        return size
    if _TRAILER.unpack_from(tail, len(tail) - footer_size - _TRAILER.size)[1] != _MAGIC:
        return footer_size
    count: int = _HEAD.unpack_from(tail, len(tail) - size)[0]
    return size + count * _EXTENT.size


def parse_checksums(tail: memoryview, file_size: int) -> Checksums | None:
    """Return the checksums in exactly the last :func:`tail_size` bytes of a file; None if it has none.

    Raises:
        ValueError: those bytes are damaged.
    """
    footer_at = len(tail) - _footer_size(tail)
    if not footer_at:
        return None
    end_at = footer_at - _TRAILER.size
    if zlib.crc32(tail[footer_at:], zlib.crc32(tail[:end_at])) != _TRAILER.unpack_from(tail, end_at)[0]:
        raise ValueError("its footer differs from its checksum")
    head_at = end_at - _HEAD.size
    ends, crcs = zip(*_EXTENT.iter_unpack(tail[:head_at]), strict=True)
    if ends[-1] + len(tail) != file_size:
        raise ValueError(f"expected {ends[-1] + len(tail):,} bytes, found {file_size:,}")
    flags = _HEAD.unpack_from(tail, head_at)[1]
    return Checksums((0, *ends), crcs, bool(flags & _WAS_UNCHECKED))


def chunk_start(chunk: pq.ColumnChunkMetaData) -> int:
    """Return where the first page of a column chunk lies."""
    return int(chunk.dictionary_page_offset or chunk.data_page_offset)


def _footer_size(tail: memoryview) -> int:
    if len(tail) < _TRAILER.size or bytes(tail[-len(_PARQUET_MAGIC) :]) != _PARQUET_MAGIC:
        raise ValueError("it is cut short, or its end is overwritten")
    length: int = _TRAILER.unpack_from(tail, len(tail) - _TRAILER.size)[0]
    return length + _TRAILER.size


def _extent_boundaries(footer: pq.FileMetaData) -> Iterator[int]:
    """Yield where extents end, so that a reader of some columns checks little else."""
    for group in map(footer.row_group, range(footer.num_row_groups)):
        for place in range(group.num_columns):
            chunk = group.column(place)
            start = chunk_start(chunk)
            if chunk.total_compressed_size >= _OWN_EXTENT_BYTES:
                yield start
                yield start + chunk.total_compressed_size
            elif not place:
                yield start
