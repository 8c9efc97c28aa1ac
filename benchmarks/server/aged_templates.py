"""Sound data files for any day, extrapolated from those of two consecutive days. Part of ``aged``.

The writer would take half an hour for the files of a year. Without compression, the files of two days differ only in
little-endian integers at the same places. So each file, read as one integer, grows by the same amount each day.
"""

from __future__ import annotations

import uuid
from dataclasses import fields, is_dataclass
from pathlib import Path
from typing import Any, cast

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
from pyiceberg.io.pyarrow import PyArrowFileIO
from pyiceberg.table import Table
from pyiceberg.typedef import Record

from relay.tables.iceberg.checksums import with_checksums
from relay.tables.iceberg.data_files import ORDERED_KEY, write_files
from relay.tables.iceberg.files import plain_path
from relay.tables.rows.summaries import SummarizedFile
from relay.tables.schema import OHLC_TABLE

__all__ = ["FileTemplate", "extrapolated"]

_COPIED = ("content", "file_format", "record_count", "column_sizes", "null_value_counts", "nan_value_counts")
_FULL_VALUES = 5_000_000
"""The manifest claims so many values, so that compaction takes the file for a full one."""


class FileTemplate:
    """One file of each day. It is given its rows on ``day``, counted from 1970, and on the next."""

    def __init__(self, table: Table, day: int, first: pa.Table, second: pa.Table) -> None:
        self._day = day
        self._is_by_month = table.name()[-1] == OHLC_TABLE
        self._first, self._first_bytes = _written(table, first)
        self._second, self._second_bytes = _written(table, second)
        self._footer = pq.read_metadata(pa.BufferReader(self._first_bytes))
        self._counts = self._first.value_counts | {table.schema().find_field("log_offset").field_id: _FULL_VALUES}

    def write(self, day: int) -> SummarizedFile:
        """Write the file of a day."""
        steps = day - self._day
        plain = extrapolated(self._first_bytes, self._second_bytes, steps)
        content = b"".join(with_checksums(memoryview(plain), self._footer, was_unchecked=False))
        partition, folder = self._place(day)
        path = Path(folder, f"compact-{uuid.uuid4()}.parquet")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
        file: Any = SummarizedFile.from_args(
            **{name: getattr(self._first, name) for name in _COPIED},
            file_path=f"file://{path}",
            file_size_in_bytes=len(content),
            partition=partition,
            value_counts=self._counts,
            lower_bounds=extrapolated(self._first.lower_bounds, self._second.lower_bounds, steps),
            upper_bounds=extrapolated(self._first.upper_bounds, self._second.upper_bounds, steps),
        )
        file.spec_id = self._first.spec_id
        file.summary = self._summary(steps)
        file.uncertain_ranges = extrapolated(self._first.uncertain_ranges, self._second.uncertain_ranges, steps)
        return cast("SummarizedFile", file)

    def _place(self, day: int) -> tuple[Record, str]:
        unit = "M" if self._is_by_month else "D"
        own, wanted = np.array([self._day, day], "datetime64[D]").astype(f"datetime64[{unit}]")
        folder = plain_path(self._first.file_path).rpartition("/")[0].replace(f"={own}", f"={wanted}")
        if self._is_by_month:
            return Record(self._first.partition[0], int(wanted.astype(int))), folder
        return Record(day, self._first.partition[1]), folder

    def _summary(self, steps: int) -> pa.Table:
        first: pa.Table = self._first.summary
        second: pa.Table = self._second.summary
        columns = []
        for name, one, other in zip(first.column_names, first.columns, second.columns, strict=True):
            is_same = name == "size_bytes" or one.equals(other)
            columns.append(one if is_same else one.to_numpy() + steps * (other.to_numpy() - one.to_numpy()))
        return pa.table(columns, schema=first.schema)


def extrapolated(first: Any, second: Any, steps: int) -> Any:
    """Return a value so many steps after the first, if the second is one step after it. Text stays as it is."""
    if first == second or isinstance(first, str):
        return first
    if isinstance(first, int | float):
        return first + steps * (second - first)
    if isinstance(first, bytes):
        number = extrapolated(int.from_bytes(first, "little"), int.from_bytes(second, "little"), steps)
        return number.to_bytes(len(first), "little")
    if isinstance(first, dict):
        return {key: extrapolated(value, second[key], steps) for key, value in first.items()}
    kind: Any = type(first)
    if is_dataclass(first):
        values = [{field.name: getattr(one, field.name) for field in fields(first)} for one in (first, second)]
        return kind(**extrapolated(values[0], values[1], steps))
    items = [extrapolated(one, other, steps) for one, other in zip(first, second, strict=True)]
    return getattr(kind, "_make", kind)(items)


def _written(table: Table, rows: pa.Table) -> tuple[SummarizedFile, bytes]:
    """Return what the writer says of some rows, and their uncompressed file."""
    [file] = write_files(table.metadata, rows, PyArrowFileIO())
    path = Path(plain_path(file.file_path))
    stored = pq.ParquetFile(path).read()
    path.unlink()
    sink = pa.BufferOutputStream()
    with pq.ParquetWriter(sink, stored.schema, compression="none", store_schema=False) as writer:
        writer.write_table(stored)
        writer.add_key_value_metadata({ORDERED_KEY: b"1"})
    return cast("SummarizedFile", file), sink.getvalue().to_pybytes()
