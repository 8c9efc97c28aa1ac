"""Decodes a column chunk of decimals that is one plain Parquet page without nulls, as this platform writes them.

pyarrow converts such values one at a time, which is most of the time of reading trades and quotes. Here the page is
decompressed by pyarrow and its bytes are reversed by NumPy. Any other chunk is left to pyarrow.
"""

from __future__ import annotations

import zlib
from typing import NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.parquet as pq
from pyiceberg.io import InputStream

from relay.model.kinds.storage import STORED_NUMBER

__all__ = ["PAGE_HEAD_BYTES", "PageHead", "may_be_one_page", "parse_page_head", "read_decimal_page"]

_VALUE = np.dtype("V16")
_LENGTH_BYTES = 4
_PLAIN = frozenset({"PLAIN", "RLE"})
_NEXT_INT32 = 0x15
"""Thrift's compact protocol: the field after the previous one, of the type i32."""
_DATA_PAGE_V1 = 0
PAGE_HEAD_BYTES = 24
"""The largest encoded size of a :class:`PageHead`: each field has a header byte and up to five more."""


class PageHead(NamedTuple):
    """The fields with which every page header begins."""

    page_type: int
    plain_size: int
    compressed_size: int
    crc: int | None = None


def read_decimal_page(
    source: InputStream,
    chunk: pq.ColumnChunkMetaData,
    rows: npt.NDArray[np.int64] | None = None,
    *,
    is_checked: bool = False,
) -> pa.Array | None:
    """Decode a decimal column chunk, or only ``rows`` of it; return None unless it is a single page.

    The chunk must have passed :func:`may_be_one_page`.

    Args:
        is_checked: the source checks what it returns, so the page's checksum need not be computed.

    Raises:
        OSError: the page is damaged.
    """
    source.seek(chunk.data_page_offset)
    stored = memoryview(source.read(chunk.total_compressed_size))
    head = parse_page_head(bytes(stored[:PAGE_HEAD_BYTES]))
    if head is None or head.page_type != _DATA_PAGE_V1:
        return None
    plain_size = head.plain_size
    header_size = len(stored) - head.compressed_size
    values_size = chunk.num_values * _VALUE.itemsize
    if header_size + plain_size != chunk.total_uncompressed_size or plain_size < values_size:
        return None
    if not is_checked and head.crc is not None and zlib.crc32(stored[header_size:]) != head.crc:
        raise OSError(f"the page at byte {chunk.data_page_offset:,} differs from its checksum")
    page = pa.decompress(stored[header_size:], plain_size, codec="zstd")
    # An optional column has its definition levels first. A second page would leave too few values after them.
    levels_size = plain_size - values_size
    if levels_size and levels_size != _LENGTH_BYTES + int.from_bytes(page[:_LENGTH_BYTES], "little"):
        return None
    stored_values = np.frombuffer(page, _VALUE, offset=levels_size)
    return _from_big_endian(stored_values if rows is None else stored_values.take(rows))


def _from_big_endian(stored: npt.NDArray[np.void]) -> pa.Array:
    big_endian = stored.view(">u8")
    values = pa.allocate_buffer(stored.nbytes)
    words = np.frombuffer(values, "<u8")
    words[0::2] = big_endian[1::2]
    words[1::2] = big_endian[0::2]
    return pa.Array.from_buffers(STORED_NUMBER, len(stored), [None, values])


def may_be_one_page(chunk: pq.ColumnChunkMetaData) -> bool:
    """Return whether a column chunk's metadata show the format that :func:`read_decimal_page` needs.

    The metadata have no page count, so the chunk may still have several pages.
    """
    if chunk.physical_type != "FIXED_LEN_BYTE_ARRAY" or chunk.compression != "ZSTD":
        return False
    if chunk.has_dictionary_page or not _PLAIN.issuperset(chunk.encodings):
        return False
    statistics = chunk.statistics
    return statistics is not None and statistics.has_null_count and not statistics.null_count


def parse_page_head(head: bytes) -> PageHead | None:
    """Parse the first :data:`PAGE_HEAD_BYTES` of a page; return None if they are not a page header."""
    fields: list[int] = []
    remaining = iter(head)
    while len(fields) < len(PageHead._fields) and next(remaining, None) == _NEXT_INT32:
        zigzag = 0
        for place, byte in enumerate(remaining):
            zigzag |= (byte & 0x7F) << (7 * place)
            if byte < 0x80:
                break
        # Thrift has only signed integers, and the CRC is unsigned.
        fields.append(((zigzag >> 1) ^ -(zigzag & 1)) & 0xFFFF_FFFF)
    return PageHead(*fields) if len(fields) >= len(PageHead._fields) - 1 else None
