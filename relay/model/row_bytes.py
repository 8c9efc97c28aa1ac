"""Estimates the memory of rows. A row count is not enough: a book update may have one level or ten thousand."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

__all__ = ["RowBytes", "split_into_bounded_tables", "value_bytes"]

_TEXT_BYTES = 16
"""The assumed mean size of a string cell, with its offset. It holds a ticker, a short word, or null."""
_OFFSET_BYTES = 4


def value_bytes(kind: pa.DataType) -> int:
    """Return the approximate size of one value in bytes; for a list, without its items."""
    if pa.types.is_primitive(kind) or pa.types.is_decimal(kind):
        return max(1, int(kind.bit_width) // 8)
    return _OFFSET_BYTES if pa.types.is_nested(kind) else _TEXT_BYTES


def split_into_bounded_tables(pages: Iterable[pa.Table], *, rows_max: int, bytes_max: int) -> Iterator[pa.Table]:
    """Split tables into parts within the row and byte limits. An oversized row becomes its own part."""
    for page in pages:
        for part in RowBytes(page).slices(rows_max=rows_max, bytes_max=bytes_max):
            yield page[part]


class RowBytes:
    """Computes how many consecutive rows of a table fit into a byte limit."""

    def __init__(self, rows: pa.Table) -> None:
        sizes = np.zeros(len(rows), np.int64)
        flat_bytes = 0
        for column in rows.columns:
            if pa.types.is_list(column.type) or pa.types.is_large_list(column.type):
                lengths = pc.list_value_length(column).fill_null(0).to_numpy()
                sizes += _OFFSET_BYTES + lengths * value_bytes(column.type.value_type)
            else:
                flat_bytes += column.nbytes
        sizes += flat_bytes // max(1, len(rows))
        self._before: npt.NDArray[np.int64] = np.append(0, sizes.cumsum())

    def slice_end_index(self, start: int, *, rows_max: int, bytes_max: int) -> int:
        """Return the end index of the longest slice from ``start`` within both limits. It has at least one row."""
        fitting = int(self._before.searchsorted(self._before[start] + bytes_max, "right")) - 1
        return max(start + 1, min(start + rows_max, fitting))

    def slices(self, *, rows_max: int, bytes_max: int) -> Iterator[slice]:
        """Yield consecutive slices of all rows, each within both limits."""
        start = 0
        while start < len(self._before) - 1:
            end = self.slice_end_index(start, rows_max=rows_max, bytes_max=bytes_max)
            yield slice(start, end)
            start = end
