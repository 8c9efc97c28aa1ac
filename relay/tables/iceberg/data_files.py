"""Writes Parquet data files: the encodings and row groups that archive, import and compaction share (decision 0077)."""

from __future__ import annotations

import threading
import uuid
from collections.abc import Hashable, Iterable, Iterator
from functools import cache, partial
from itertools import pairwise
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from cachetools import LRUCache, cached
from pyiceberg.io import FileIO
from pyiceberg.io import pyarrow as iceberg
from pyiceberg.manifest import DataFile, DataFileContent, FileFormat
from pyiceberg.partitioning import PartitionFieldValue, PartitionKey, PartitionSpec
from pyiceberg.schema import Schema
from pyiceberg.table.locations import load_location_provider
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.transforms import DayTransform
from pyiceberg.typedef import Record

from relay.model.periods import DAY_US
from relay.model.row_bytes import RowBytes
from relay.tables.iceberg.checked_reads import errors_naming_file, read_tail, unchecked
from relay.tables.iceberg.checksums import with_checksums
from relay.tables.iceberg.encodings import (
    Candidates,
    candidate_encodings,
    encoding_options,
    smallest_encodings,
    usual_encodings,
)
from relay.tables.iceberg.files import is_local
from relay.tables.iceberg.internals import parquet_options
from relay.tables.iceberg.parallel import map_in_parallel
from relay.tables.rows.summaries import SummarizedFile, file_uncertain_ranges, summarize, summary_input_columns
from relay.tables.schema import SERIES_TABLES, STORED_TIME, conform_to_schema

__all__ = ["ORDERED_KEY", "SHARED_PARTS_MIN", "day_partition_spec", "has_compact_name", "write_file", "write_files"]

ORDERED_KEY = b"market-relay.ordered"
"""A footer key. It says that each ticker's rows ascend by number, and that their times never go back."""

_COMPACT_PREFIX = "compact-"
"""The name prefix of fully compressed files, so that they can be recognized from the manifests alone."""
_COMPACT_LEVEL = 9
_GROUP_ROWS = 32_768
_GROUP_BYTES = 8 << 20
"""The target size of a row group. It is small, because a replay holds one of each ticker in memory."""
_OWN_GROUP_ROWS = 2_048
"""Tickers with fewer rows share row groups, each of which costs more than a kilobyte in the footer."""
_BAR_GROUP_ROWS = 4_096
"""The fewest bars of a row group. Each read of bars parses the whole footer, so smaller groups would save nothing."""
_SHARED_BYTES_MAX = 32 << 20
"""The largest in-memory size of rows for which ticker buckets share a file. On disk that is a few megabytes."""
SHARED_PARTS_MIN = 4
_SHARED_ROWS_MAX = 32_768
"""The most rows for which ticker buckets share a local file.

Fewer files save the writer time, but readers must decode other tickers' rows.
"""
_NUMBERS = {storage.number for storage in SERIES_TABLES.values()}


def day_partition_spec(metadata: TableMetadata) -> PartitionSpec | None:
    """Return a series' second partitioning, by day alone.

    A table has this spec in an object store, where files cost money, or once a sink has stored many tickers at a time.
    """
    for spec in metadata.partition_specs:
        is_by_day = [type(field.transform) for field in spec.fields] == [DayTransform]
        if is_by_day and spec.spec_id != metadata.default_spec_id:
            return spec
    return None


def has_compact_name(location: str) -> bool:
    """Return whether a file was written with ``is_compact``."""
    return location.rpartition("/")[2].startswith(_COMPACT_PREFIX)


def write_files(
    metadata: TableMetadata,
    rows: pa.Table,
    io: FileIO,
    *,
    is_compact: bool = False,
    sources: Iterable[DataFile] = (),
    order: pa.ChunkedArray | None = None,
    may_share: bool = False,
) -> list[DataFile]:
    """Write a file for each partition.

    Args:
        is_compact: see :func:`write_file`.
        sources: the files from which rows were copied.
        order: the indices of the rows to write; by default all, in their order.
        may_share: whether few rows of many ticker buckets may go into one file, which compaction divides later.
    """
    spec = metadata.spec()
    schema = metadata.schema()
    indices = pa.arange(0, len(rows)) if order is None else order
    if not len(indices):
        return []
    was_unchecked = any(map_in_parallel(partial(_was_unchecked, io), list(sources), location=metadata.location))
    write_one = partial(write_file, is_compact=is_compact, was_unchecked=was_unchecked)
    if spec.is_unpartitioned():
        return [write_one(metadata, rows if order is None else rows.take(order), io, None)]
    keys = rows.select(list({schema.find_column_name(field.source_id) for field in spec.fields}))
    keys = keys if order is None else _take_rows(keys, order)
    parts = _indices_by_partition(spec, schema, keys)
    shared = day_partition_spec(metadata) if may_share and rows.nbytes <= _SHARED_BYTES_MAX else None
    is_remote = not is_local(metadata.location)
    if shared is not None and (is_remote or len(parts) >= SHARED_PARTS_MIN):
        days = _indices_by_partition(shared, schema, keys)
        if is_remote or max(len(places) for _, places in days) <= _SHARED_ROWS_MAX:
            parts = min(parts, days, key=len)

    def write(part: tuple[PartitionKey, np.ndarray]) -> DataFile:
        partition, places = part
        return write_one(metadata, _take_rows(rows, indices.take(places)), io, partition)

    return map_in_parallel(write, parts, location=metadata.location)


def _was_unchecked(io: FileIO, file: DataFile) -> bool:
    """Return whether a file's rows have ever been stored without checksums of every byte."""
    if file.file_format is not FileFormat.PARQUET:
        return True
    with errors_naming_file(file.file_path), unchecked(io.new_input(file.file_path)).open() as source:
        checksums = read_tail(source, file.file_path).checksums
    return checksums is None or checksums.was_unchecked


def _take_rows(rows: pa.Table, indices: pa.Array | pa.ChunkedArray) -> pa.Table:
    """Return the rows at some indices, without a copy if they are consecutive, as in a fetch."""
    numbers = indices.to_numpy()
    return rows.slice(int(numbers[0]), len(numbers)) if (np.diff(numbers) == 1).all() else rows.take(indices)


def _indices_by_partition(spec: PartitionSpec, schema: Schema, keys: pa.Table) -> list[tuple[PartitionKey, np.ndarray]]:
    """Return the indices of each partition's rows.

    The partition is computed only once for each run of adjacent rows with equal keys.
    """
    begins = np.zeros(len(keys), np.bool_)
    begins[0] = True
    for field in spec.fields:
        values = keys[schema.find_column_name(field.source_id)]
        if isinstance(field.transform, DayTransform) and values.type == STORED_TIME and not values.null_count:
            values = pa.chunked_array([values.cast(pa.int64()).to_numpy() // DAY_US])
        begins[1:] |= pc.not_equal(values[1:], values[:-1]).fill_null(True).to_numpy()
    starts = np.flatnonzero(begins)
    lengths = np.diff(starts, append=len(keys))
    by_field = []
    codes = np.zeros(len(starts), np.int64)
    for field in spec.fields:
        source = schema.find_field(field.source_id)
        transformed = field.transform.pyarrow_transform(source.field_type)(keys[source.name].take(starts))
        encoded = transformed.combine_chunks().dictionary_encode(null_encoding="encode")
        by_field.append((field, transformed))
        codes = codes * len(encoded.dictionary) + encoded.indices.to_numpy()
    parts = []
    for first in np.sort(np.unique(codes, return_index=True)[1]).tolist():
        key = [PartitionFieldValue(field, column[first].as_py()) for field, column in by_field]
        runs = np.flatnonzero(codes == codes[first])
        ends = np.cumsum(lengths[runs])
        shifts = starts[runs] + lengths[runs] - ends
        parts.append((PartitionKey(key, spec, schema), np.arange(ends[-1]) + np.repeat(shifts, lengths[runs])))
    return parts


def write_file(
    metadata: TableMetadata,
    rows: pa.Table,
    io: FileIO,
    partition: PartitionKey | None,
    *,
    is_compact: bool = False,
    was_unchecked: bool = False,
) -> DataFile:
    """Write the rows of one partition.

    Args:
        is_compact: spend several times as long, to try the encodings and to compress better.
        was_unchecked: see :class:`~relay.tables.iceberg.checksums.Checksums`.
    """
    locations = load_location_provider(metadata.location, metadata.properties)
    name = f"{_COMPACT_PREFIX if is_compact else ''}{uuid.uuid4()}.parquet"
    output = io.new_output(locations.new_data_location(name, partition))
    plan = _plan_of(metadata)
    rows = conform_to_schema(rows, plan.columns)
    options = parquet_options(metadata.properties) | {"store_schema": False, "max_rows_per_page": 2 * _GROUP_ROWS}
    # pyarrow's default is version 2, which decimal_pages does not decode.
    options["data_page_version"] = "1.0"
    if is_compact and options["compression"] == "zstd" and options["compression_level"] is None:
        options["compression_level"] = _COMPACT_LEVEL
    encodings = smallest_encodings(rows, plan.candidates, options) if is_compact else usual_encodings(plan.candidates)
    encoded, footer = _encode_parquet(rows, options | encoding_options(encodings))
    with output.create() as stream:
        for part in with_checksums(memoryview(encoded).cast("B"), footer, was_unchecked=was_unchecked):
            stream.write(part)  # type: ignore[arg-type]
    file = SummarizedFile.from_args(
        content=DataFileContent.DATA,
        file_path=output.location,
        file_format=FileFormat.PARQUET,
        partition=partition.partition if partition else Record(),
        file_size_in_bytes=len(output),
        **iceberg.data_file_statistics_from_parquet_metadata(footer, plan.statistics, plan.paths).to_serialized_dict(),
    )
    file.spec_id = partition.partition_spec.spec_id if partition else metadata.default_spec_id
    if isinstance(file, SummarizedFile) and summary_input_columns(rows.column_names):
        file.summary = summarize(rows, file.file_size_in_bytes)
        file.uncertain_ranges = file_uncertain_ranges(rows)
    return file


def _encode_parquet(rows: pa.Table, options: dict[str, Any]) -> tuple[pa.Buffer, pq.FileMetaData]:
    cuts, is_ordered = _row_group_layout(rows)
    sink = pa.BufferOutputStream()
    footers: list[pq.FileMetaData] = []
    with pq.ParquetWriter(sink, rows.schema, write_page_checksum=True, metadata_collector=footers, **options) as writer:
        for start, end in pairwise(cuts):
            writer.write_table(rows.slice(start, end - start))
        if is_ordered:
            writer.add_key_value_metadata({ORDERED_KEY: b"1"})
    return sink.getvalue(), footers[0]


class _WritePlan(NamedTuple):
    """What all files of a schema have in common. Deriving it takes longer than writing a small file."""

    columns: pa.Schema
    paths: dict[str, int]
    candidates: Candidates
    statistics: dict[int, iceberg.StatisticsCollector]


def _plan_key(metadata: TableMetadata) -> Hashable:
    settings = frozenset(item for item in metadata.properties.items() if item[0].startswith("write."))
    return metadata.table_uuid, metadata.current_schema_id, metadata.last_column_id, settings


@cached(LRUCache(64), key=_plan_key, lock=threading.Lock())
def _plan_of(metadata: TableMetadata) -> _WritePlan:
    schema = metadata.schema()
    fields = iceberg.schema_to_pyarrow(schema)
    paths = iceberg.parquet_path_to_id_mapping(schema)
    return _WritePlan(
        pa.schema(field.with_type(pa.string()) if field.type == pa.large_string() else field for field in fields),
        paths,
        {path: candidate_encodings(schema.find_type(field_id)) for path, field_id in paths.items()},
        iceberg.compute_statistics_plan(schema, metadata.properties),
    )


def _row_group_layout(rows: pa.Table) -> tuple[list[int], bool]:
    """Return the bounds of the row groups, and whether each ticker's rows ascend by number and time."""
    number = next((name for name in rows.column_names if name in _NUMBERS), None)
    if {"ticker", "start"}.issubset(rows.column_names):
        return _bar_group_boundaries(rows["ticker"]), False
    if number is None or "time_ns" not in rows.column_names:
        return [0, len(rows)], False
    tickers = rows["ticker"]
    times = rows["time_ns"].to_numpy()
    numbers = rows[number].to_numpy()
    changes = pc.not_equal(tickers[1:], tickers[:-1]).to_numpy()
    starts = [0, *(np.flatnonzero(changes) + 1).tolist()]
    is_grouped = len(starts) == 1 or len(pc.unique(tickers.filter(np.append(True, changes)))) == len(starts)
    ascends = (times[1:] >= times[:-1]) & (numbers[1:] > numbers[:-1])
    cuts = _row_group_boundaries([*starts, len(rows)], times, RowBytes(rows))
    return sorted(set(cuts)), is_grouped and bool((changes | ascends).all())


def _bar_group_boundaries(tickers: pa.ChunkedArray) -> list[int]:
    """Cut bars only between tickers, so that a read of one market decodes little of the others."""
    cuts = [0]
    if len(tickers) > _BAR_GROUP_ROWS:
        starts = np.flatnonzero(pc.not_equal(tickers[1:], tickers[:-1]).to_numpy()) + 1
        while (index := starts.searchsorted(cuts[-1] + _BAR_GROUP_ROWS)) < len(starts):
            cuts.append(int(starts[index]))
    return [*cuts, len(tickers)]


def _row_group_boundaries(starts: list[int], times: np.ndarray, sizes: RowBytes) -> Iterator[int]:
    """Yield the indexes at which row groups begin and end.

    Each row's own size is used, because by the mean size a busy book among quiet ones would get huge row groups.
    """
    full_at = cache(partial(sizes.slice_end_index, rows_max=_GROUP_ROWS, bytes_max=_GROUP_BYTES))
    overfull_at = cache(partial(sizes.slice_end_index, rows_max=_GROUP_ROWS * 5 // 4, bytes_max=_GROUP_BYTES * 5 // 4))
    cut = 0
    shared_until = 0
    for start, end in pairwise(starts):
        if end < shared_until:
            continue
        if max(end - start, start - cut) >= _OWN_GROUP_ROWS or end > overfull_at(cut):
            cut = start
        yield cut
        while end > overfull_at(cut):
            full = full_at(cut)
            # Cut where the timestamp changes. Pages end between timestamps, so otherwise a row group would be read
            # twice.
            cut = full + int(np.argmax(times[full : overfull_at(cut) + 1] != times[full - 1]))
            yield cut
        shared_until = min(cut + _OWN_GROUP_ROWS, overfull_at(cut))
    yield starts[-1]
