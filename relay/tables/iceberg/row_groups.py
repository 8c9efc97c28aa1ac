"""The row groups of a series' data files: what their statistics say, and their rows."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import lru_cache, partial

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.parquet as pq
from cachetools import cached
from pyiceberg.io import FileIO
from pyiceberg.io.pyarrow import PyArrowFileIO

from relay.model.evidence import Run
from relay.model.kinds.storage import STORED_NUMBER
from relay.model.row_bytes import value_bytes
from relay.tables.iceberg.checked_reads import CheckedStream, errors_naming_file, read_extents, read_tail, unchecked
from relay.tables.iceberg.checksums import Checksums, chunk_start
from relay.tables.iceberg.data_files import ORDERED_KEY
from relay.tables.iceberg.decimal_pages import may_be_one_page, read_decimal_page
from relay.tables.iceberg.file_cache import FileCache
from relay.tables.iceberg.files import is_local
from relay.tables.schema import conform_to_schema

__all__ = ["ColumnSizes", "RowGroup", "row_groups"]

Indices = npt.NDArray[np.int64]
Choose = Callable[[npt.NDArray[np.int64]], Indices]

_GROUPS_MAX = 4_000
_FILE_WEIGHT = 3
"""Besides its row groups, a cached footer counts as so many more, for its schema. That limits them to 1,000 files."""
_FIELD_ID = b"PARQUET:field_id"
_LARGE_ROWS_MIN = 2_048
"""Below this, pyarrow decodes a column in less time than it takes to ask its statistics."""
_SHARED_ROWS = 40_960
"""The row count of cached constant columns, which is that of the largest row group the platform writes."""
_CONSTANT_TYPES = frozenset(kind.id for kind in (pa.string(), pa.int32(), pa.int64(), pa.bool_()))


@dataclass(frozen=True, slots=True)
class ColumnSizes:
    """The memory that some columns need: bytes per row, and for each list column the bytes per item."""

    row_bytes: int
    item_bytes: Mapping[str, int]

    @classmethod
    def of(cls, columns: pa.Schema) -> ColumnSizes:
        types = dict(zip(columns.names, columns.types, strict=True))
        items = {name: value_bytes(kind.value_type) for name, kind in types.items() if pa.types.is_list(kind)}
        return cls(sum(map(value_bytes, types.values())), items)


@dataclass(frozen=True, slots=True)
class RowGroup:
    """A Parquet row group with its inclusive bounds. Without a ``footer``, a whole file that only PyIceberg can read.

    Attributes:
        run: the group's range of numbers and times, if its statistics prove that it holds consecutively numbered rows
            of one ticker; otherwise None.
        numbers: by name, the Parquet column index of each decimal column.
        lists: by name, the Parquet column index of each list column's items.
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
    numbers: Mapping[str, int] | None = None
    checksums: Checksums | None = None
    lists: Mapping[str, int] | None = None

    @property
    def ticker(self) -> str | None:
        """The ticker of all its rows, if they have the same."""
        return self.tickers[0] if self.tickers and self.tickers[0] == self.tickers[1] else None

    def decoded_bytes(self, width: ColumnSizes) -> int:
        """Return the approximate memory that the columns of ``width`` need once decoded."""
        size = self.rows * width.row_bytes
        if self.footer is None or not self.lists or not width.item_bytes:
            return size
        group = self.footer.row_group(self.index)
        for name, place in self.lists.items():
            size += group.column(place).num_values * width.item_bytes.get(name, 0)
        return size

    def batches(self, io: FileIO, columns: pa.Schema, rows: int) -> Iterator[pa.Table]:
        """Yield all rows, decoding ``rows`` at a time."""
        names = [name for name in columns.names if name in (self.places or ())]
        with errors_naming_file(self.path), self._open(io) as stored:
            source = self._verified_source(stored, columns)
            file = pq.ParquetFile(
                source, metadata=self.footer, pre_buffer=False, page_checksum_verification=self.checksums is None
            )
            for batch in file.iter_batches(rows, [self.index], names, use_threads=False):
                yield conform_to_schema(pa.table(batch), columns)

    def read(self, io: FileIO, columns: pa.Schema, choose: Choose | None = None) -> pa.Table:
        """Return all rows, or those that ``choose`` selects by ``time_ns``. Constant columns are not decoded."""
        found, pages = self._plan(columns)
        is_here = is_local(self.path)
        is_checked = self.checksums is not None
        with errors_naming_file(self.path), self._open(io) as stored:
            source = self._verified_source(stored, columns)
            file = pq.ParquetFile(
                source, metadata=self.footer, pre_buffer=not is_here, page_checksum_verification=not is_checked
            )
            names = [name for name in columns.names if name not in found and name not in pages]
            found |= zip(names, file.read_row_group(self.index, names, use_threads=False).columns, strict=True)
            rows = None if choose is None else choose(found["time_ns"].to_numpy())
            found = {name: _take_rows(values, rows) for name, values in found.items()}
            for name, chunk in pages.items():
                found[name] = read_decimal_page(source, chunk, rows, is_checked=is_checked)
                if found[name] is None:
                    found[name] = _take_rows(file.read_row_group(self.index, [name], use_threads=False)[0], rows)
        # Passing the schema casts any array that has another type.
        return pa.Table.from_arrays([found[name] for name in columns.names], schema=columns)

    def _open(self, io: FileIO) -> pa.NativeFile:
        return pa.OSFile(_local_path(self.path)) if is_local(self.path) else unchecked(io.new_input(self.path)).open()

    def _verified_source(self, stored: pa.NativeFile, columns: pa.Schema) -> pa.NativeFile | CheckedStream:
        if self.checksums is None or self.footer is None:
            return stored
        if not is_local(self.path) or 2 * len(columns) < len(self.places or ()):
            return CheckedStream(stored, self.path, self.checksums)
        # Verify the whole row group first, which costs less than pyarrow's calls into Python for each column.
        group = self.footer.row_group(self.index)
        last = group.column(group.num_columns - 1)
        end = chunk_start(last) + last.total_compressed_size
        read_extents(stored, self.path, self.checksums, chunk_start(group.column(0)), end)
        return stored

    def _plan(self, columns: pa.Schema) -> tuple[dict[str, pa.Array], dict[str, pq.ColumnChunkMetaData]]:
        """Return the constant columns, and the decimal column chunks that may be single pages."""
        places = self.places or {}
        constants = {one.name: _constant_column(None, one.type, self.rows) for one in columns if one.name not in places}
        pages: dict[str, pq.ColumnChunkMetaData] = {}
        if self.footer is None or self.rows < _LARGE_ROWS_MIN:
            return constants, pages
        # Decode decimal pages directly only in local files. In an object store, pyarrow's single request saves more.
        numbers = (self.numbers or {}) if is_local(self.path) else {}
        group = self.footer.row_group(self.index)
        for name in columns.names:
            if (place := places.get(name)) is None:
                continue
            chunk = group.column(place)
            if name in numbers and may_be_one_page(chunk):
                pages[name] = chunk
            elif (
                constant := _constant_from_statistics(chunk.statistics, columns.field(name).type, self.rows)
            ) is not None:
                constants[name] = constant
        return constants, pages


@lru_cache(64)
def _local_path(location: str) -> str:
    """Return a location's path, cached, because PyIceberg would parse it again for each row group."""
    return PyArrowFileIO.parse_location(location)[2]


def _constant_from_statistics(statistics: pq.Statistics | None, kind: pa.DataType, rows: int) -> pa.Array | None:
    if statistics is None or not statistics.has_null_count:
        return None
    if statistics.null_count == rows:
        return _constant_column(None, kind, rows)
    is_plain = statistics.has_min_max and not statistics.null_count and kind.id in _CONSTANT_TYPES
    if is_plain and statistics.min_raw == statistics.max_raw:
        return _constant_column(statistics.min, kind, rows)
    return None


def _take_rows(values: pa.Array, rows: Indices | None) -> pa.Array:
    if rows is None:
        return values
    if values.type == pa.int64() and not values.null_count:
        return pa.array(values.to_numpy().take(rows))
    return values.take(rows)


def _constant_column(value: object, kind: pa.DataType, count: int) -> pa.Array:
    """Return a constant column. The row groups of a long read share its memory."""
    if not _LARGE_ROWS_MIN <= count <= _SHARED_ROWS:
        return pa.nulls(count, kind) if value is None else pa.repeat(pa.scalar(value, kind), count)
    return _cached_constant_column(value, kind).slice(0, count)


@lru_cache(32)
def _cached_constant_column(value: object, kind: pa.DataType) -> pa.Array:
    return pa.nulls(_SHARED_ROWS, kind) if value is None else pa.repeat(pa.scalar(value, kind), _SHARED_ROWS)


@cached(
    FileCache(_GROUPS_MAX, lambda groups: len(groups) + _FILE_WEIGHT),
    key=lambda _io, path, _number, ids: (path, ids),
    lock=threading.Lock(),
)
def row_groups(io: FileIO, path: str, number: str, ids: tuple[tuple[str, int], ...]) -> list[RowGroup]:
    """Return a file's row groups, or none if it lacks statistics or its columns differ from the table's ``ids``."""
    with errors_naming_file(path), unchecked(io.new_input(path)).open() as source:
        tail = read_tail(source, path)
        file = pq.ParquetFile(pa.BufferReader(tail.data))
        footer = file.metadata
        fields = file.schema_arrow
    wanted = {name: b"%d" % field_id for name, field_id in ids}
    stored = {field.name: (field.metadata or {}).get(_FIELD_ID) for field in fields}
    if any(wanted.get(name) != found for name, found in stored.items() if name in wanted or found in wanted.values()):
        return []
    leaves = {path[0]: place for place, path in enumerate(file.reader.column_paths) if len(path) == 1}
    places = {name: leaves.get(name) for name in stored}
    numbers = {field.name: leaves[field.name] for field in fields if field.type == STORED_NUMBER}
    is_ordered = ORDERED_KEY in (footer.metadata or {})
    lists = {path[0]: place for place, path in enumerate(file.reader.column_paths) if len(path) > 1}
    of_file = partial(RowGroup, places=places, numbers=numbers, checksums=tail.checksums, lists=lists)
    groups = []
    for index in range(footer.num_row_groups):
        group = footer.row_group(index)
        statistics = [group.column(leaves[name]).statistics for name in ("ticker", number, "time_ns")]
        if any(one is None or not one.has_min_max for one in statistics):
            return []
        tickers, (first, last), times = ((one.min, one.max) for one in statistics)
        rows = group.num_rows
        is_run = is_ordered and tickers[0] == tickers[1] and first >= 0 and last - first + 1 == rows
        run = Run(first, last, *times) if is_run else None
        share = tail.file_size * rows / footer.num_rows
        groups.append(of_file(path, rows, share, *times, tickers, run, is_ordered, footer, index))
    return groups
