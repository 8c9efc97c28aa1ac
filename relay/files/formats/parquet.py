"""Reads Parquet in bounded memory. Text columns are limited, since a few bytes can expand to gigabytes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from relay.files.content import RATIO_MAX
from relay.files.forms import LIST_NAMES
from relay.files.source import BATCH_ROWS

__all__ = ["parquet_batches", "without_long_text"]

_CELL_BYTES_MAX = 100
"""The size limit of a text cell. No time, number or market name is longer."""
_CELLS_AT_ONCE = 2**20
_BYTES_AT_ONCE = 128 * 2**20
_LEVELS_MAX = 3_000
"""The most price levels in one row of an exported book."""
_PROSE_BYTES = 1_024
_DELTA_ENCODINGS = {"DELTA_BYTE_ARRAY", "DELTA_LENGTH_BYTE_ARRAY"}
_TEXTS = (pa.string(), pa.large_string(), pa.string_view(), pa.binary(), pa.large_binary(), pa.binary_view())


def parquet_batches(file: pa.NativeFile, names: Sequence[str]) -> Iterator[tuple[pa.RecordBatch, float]]:
    """Yield batches of the named columns, each with the fraction of the file read so far.

    Columns of long text, and lists other than price levels, are returned as null.
    """
    metadata = pq.read_metadata(file)
    done = 0
    for index in range(metadata.num_row_groups):
        group = metadata.row_group(index)
        chunks = {
            chunk.path_in_schema: chunk
            for at in range(group.num_columns)
            if (chunk := group.column(at)).path_in_schema in names
            and metadata.schema.column(at).length <= _CELL_BYTES_MAX
        }
        texts = {name: chunk for name, chunk in chunks.items() if chunk.physical_type == "BYTE_ARRAY"}
        share = _BYTES_AT_ONCE // max(1, len(texts))
        rows = min(BATCH_ROWS, _CELLS_AT_ONCE // len(names))
        dictionaries = []
        for name, chunk in texts.items():
            size = chunk.total_uncompressed_size
            if size > share and size > min(_PROSE_BYTES * group.num_rows, RATIO_MAX * chunk.total_compressed_size):
                del chunks[name]
            elif not _DELTA_ENCODINGS.intersection(chunk.encodings):
                dictionaries.append(name)
            elif "DELTA_BYTE_ARRAY" in chunk.encodings:
                # Read fewer rows at once: in this encoding, every value can expand to the size of the whole chunk.
                rows = min(rows, max(16, share // max(1, size)))
        for at in range(group.num_columns):
            chunk = group.column(at)
            name = chunk.path_in_schema.partition(".")[0]
            is_levels = name in LIST_NAMES and name in names and chunk.physical_type == "INT64"
            if is_levels and chunk.num_values <= _LEVELS_MAX * group.num_rows:
                chunks[name] = chunk
                rows = min(rows, _CELLS_AT_ONCE // _LEVELS_MAX)
        parquet = pq.ParquetFile(
            file, metadata=metadata, read_dictionary=dictionaries, buffer_size=2**20, pre_buffer=False
        )
        pending: list[pa.RecordBatch] = []
        left = group.num_rows
        for batch in parquet.iter_batches(rows, row_groups=[index], columns=list(chunks)):
            columns = [without_long_text(batch[name]) if name in chunks else pa.nulls(len(batch)) for name in names]
            pending.append(pa.record_batch(columns, names=list(names)))
            done = done + len(batch)
            left = left - len(batch)
            if (
                left <= 0
                or rows * len(pending) * len(names) >= _CELLS_AT_ONCE
                or rows * len(pending) >= BATCH_ROWS
                or sum(one.nbytes for one in pending) >= _BYTES_AT_ONCE // 8
            ):
                yield pa.concat_batches(pending), done / metadata.num_rows
                pending = []


def without_long_text(cells: pa.Array) -> pa.Array:
    """Decode dictionary cells, and replace overlong text by a placeholder that is not a valid value."""
    if pa.types.is_dictionary(cells.type):
        return without_long_text(cells.dictionary).take(cells.indices)
    if cells.type not in _TEXTS:
        return cells
    data = cells.cast(pa.large_binary())
    is_long = pc.greater(pc.binary_length(data), _CELL_BYTES_MAX)
    if pc.any(is_long).as_py():
        data = pc.if_else(is_long, pa.scalar(b"(a long text)", data.type), data)
    return data.cast(pa.binary() if "binary" in str(cells.type) else pa.string())
