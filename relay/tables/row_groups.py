"""The row groups of a series' data files: what their statistics say, and their rows."""

from __future__ import annotations

import threading
from collections.abc import Mapping
from dataclasses import dataclass

import pyarrow as pa
import pyarrow.parquet as pq
from cachetools import LRUCache, cached
from pyiceberg.io import FileIO

from relay.protocol.evidence import Run
from relay.tables.data_files import ORDERED_KEY

__all__ = ["RowGroup", "row_groups"]

_GROUPS_MAX = 4_000
_FIELD_ID = b"PARQUET:field_id"
_CONSTANT_ROWS_MIN = 2_048
"""Below this, decoding a column is cheaper than asking its statistics."""
_CONSTANT_TYPES = (pa.string(), pa.int32(), pa.int64(), pa.bool_())


@dataclass(frozen=True, slots=True)
class RowGroup:
    """Bounds are inclusive. Without a ``footer`` it is a whole file that only PyIceberg can read.

    Attributes:
        run: all its rows, if the statistics prove that they are one run of one ticker.
    """

    path: str
    rows: int
    size_bytes: float
    first_ns: int
    last_ns: int
    tickers: tuple[str, str] | None = None
    run: Run | None = None
    is_ordered: bool = False
    footer: pq.FileMetaData | None = None
    index: int = 0
    places: Mapping[str, int | None] | None = None

    @property
    def ticker(self) -> str | None:
        """The ticker of all its rows, if they have the same."""
        return self.tickers[0] if self.tickers and self.tickers[0] == self.tickers[1] else None

    def read(self, io: FileIO, columns: pa.Schema) -> pa.Table:
        """Return all rows. Columns that hold one value are not decoded."""
        found = {field.name: self._constant(field) for field in columns}
        with io.new_input(self.path).open() as source:
            file = pq.ParquetFile(source, metadata=self.footer, pre_buffer=not self.path.startswith(("file:", "/")))
            names = [name for name, values in found.items() if values is None]
            found |= zip(names, file.read_row_group(self.index, names, use_threads=False).columns, strict=True)
        arrays = [found[f.name] if found[f.name].type == f.type else found[f.name].cast(f.type) for f in columns]
        return pa.Table.from_arrays(arrays, schema=columns)

    def _constant(self, field: pa.Field) -> pa.Array:
        if self.places is None or self.footer is None or field.name not in self.places:
            return pa.nulls(self.rows, field.type)
        if self.rows < _CONSTANT_ROWS_MIN or (place := self.places[field.name]) is None:
            return None
        statistics = self.footer.row_group(self.index).column(place).statistics
        if statistics is None or not statistics.has_null_count:
            return None
        if statistics.null_count == self.rows:
            return pa.nulls(self.rows, field.type)
        is_plain = field.type in _CONSTANT_TYPES and statistics.has_min_max and not statistics.null_count
        if is_plain and statistics.min_raw == statistics.max_raw:
            return pa.repeat(pa.scalar(statistics.min, field.type), self.rows)
        return None


@cached(
    LRUCache(_GROUPS_MAX, lambda groups: len(groups) + 1),
    key=lambda _io, path, _number, ids: (path, ids),
    lock=threading.Lock(),
)
def row_groups(io: FileIO, path: str, number: str, ids: tuple[tuple[str, int], ...]) -> list[RowGroup]:
    """Return a file's row groups, or none if it lacks statistics or its columns differ from the table's ``ids``."""
    with io.new_input(path).open() as source:
        file, size_bytes = pq.ParquetFile(source), source.size()  # type: ignore[attr-defined]
        footer, fields = file.metadata, file.schema_arrow
    wanted = {name: b"%d" % field_id for name, field_id in ids}
    stored = {field.name: (field.metadata or {}).get(_FIELD_ID) for field in fields}
    if any(wanted.get(name) != found for name, found in stored.items() if name in wanted or found in wanted.values()):
        return []
    leaves = {path[0]: place for place, path in enumerate(file.reader.column_paths) if len(path) == 1}
    places = {name: leaves.get(name) for name in stored}
    is_ordered, groups = ORDERED_KEY in (footer.metadata or {}), []
    for index in range(footer.num_row_groups):
        group = footer.row_group(index)
        statistics = [group.column(leaves[name]).statistics for name in ("ticker", number, "time_ns")]
        if any(one is None or not one.has_min_max for one in statistics):
            return []
        tickers, (first, last), times = ((one.min, one.max) for one in statistics)
        rows = group.num_rows
        is_run = is_ordered and tickers[0] == tickers[1] and first >= 0 and last - first + 1 == rows
        run, share = Run(first, last, *times) if is_run else None, size_bytes * rows / footer.num_rows
        groups.append(RowGroup(path, rows, share, *times, tickers, run, is_ordered, footer, index, places))
    return groups
