"""Decodes a column chunk of decimals that is one plain Parquet page without nulls, as this platform writes them.

pyarrow converts such values one at a time, which is most of the time of reading trades and quotes. Here the page is
decompressed by pyarrow and its bytes are reversed by NumPy. Any other chunk is left to pyarrow.
"""

from __future__ import annotations

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.parquet as pq
from pyiceberg.io import InputStream

from relay.protocol.kinds.storage import STORED_NUMBER

__all__ = ["may_be_one_page", "read_decimal_page"]

_VALUE = np.dtype("V16")
_LENGTH_BYTES = 4
_PLAIN = frozenset({"PLAIN", "RLE"})
_NEXT_INT32 = 0x15
"""Thrift's compact protocol: the field after the previous one, of the type i32."""
_DATA_PAGE_V1 = 0
_HEAD_BYTES = 18
"""The page's type and its two sizes, each a field header and up to five bytes."""


def read_decimal_page(
    source: InputStream, chunk: pq.ColumnChunkMetaData, rows: npt.NDArray[np.int64] | None = None
) -> pa.Array | None:
    """Return the numbers of all rows, or of these, of a chunk that :func:`may_be_one_page`; None if it is not."""
    source.seek(chunk.data_page_offset)
    stored = memoryview(source.read(chunk.total_compressed_size))
    head = _first_fields(bytes(stored[:_HEAD_BYTES]))
    if head is None or head[0] != _DATA_PAGE_V1:
        return None
    _, plain_size, compressed_size = head
    header_size = len(stored) - compressed_size
    values_size = chunk.num_values * _VALUE.itemsize
    if header_size + plain_size != chunk.total_uncompressed_size or plain_size < values_size:
        return None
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
    """Return whether the footer allows for :func:`read_decimal_page`. It does not count a chunk's pages."""
    if chunk.physical_type != "FIXED_LEN_BYTE_ARRAY" or chunk.compression != "ZSTD":
        return False
    if chunk.has_dictionary_page or not _PLAIN.issuperset(chunk.encodings):
        return False
    statistics = chunk.statistics
    return statistics is not None and statistics.has_null_count and not statistics.null_count


def _first_fields(head: bytes) -> tuple[int, int, int] | None:
    """Return the type, the plain size and the compressed size with which every page header begins."""
    fields = []
    remaining = iter(head)
    for _ in range(3):
        if next(remaining, None) != _NEXT_INT32:
            return None
        zigzag = 0
        for place, byte in enumerate(remaining):
            zigzag |= (byte & 0x7F) << (7 * place)
            if byte < 0x80:
                break
        fields.append(zigzag >> 1)
    return fields[0], fields[1], fields[2]
