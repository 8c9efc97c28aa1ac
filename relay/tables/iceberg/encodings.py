"""Which Parquet encoding each column gets: by its type, or the one that makes a sample smallest (decision 0077).

BYTE_STREAM_SPLIT is never tried, because DuckDB 1.4 refuses it on integers, nor is delta on other types than int64.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
from pyiceberg.types import (
    BooleanType,
    DecimalType,
    IcebergType,
    LongType,
    StringType,
    TimestamptzType,
)

__all__ = ["Candidates", "candidate_encodings", "encoding_options", "smallest_encodings", "usual_encodings"]

Candidates = Mapping[str, Mapping[str, float]]
"""The encodings to try for each column path, the default first. Each has a size penalty for its decoding cost."""

_PLAIN = "PLAIN"
_DELTA = "DELTA_BINARY_PACKED"
_DICTIONARY = "RLE_DICTIONARY"
_SAMPLE_PARTS = 4
_SAMPLE_ROWS = 16_384
_SAMPLE_BYTES = 4 << 20


def candidate_encodings(kind: IcebergType) -> dict[str, float]:
    """Return the :data:`Candidates` of a column."""
    if isinstance(kind, LongType | TimestamptzType):
        return {_DELTA: 1.0, _PLAIN: 1.05, _DICTIONARY: 1.05}
    if isinstance(kind, StringType):
        return {_DICTIONARY: 1.0, _PLAIN: 1.25}
    if isinstance(kind, DecimalType):
        # Only plain pages have the fast path of decimal_pages.
        return {_PLAIN: 1.0, _DICTIONARY: 1.25}
    if isinstance(kind, BooleanType):
        return {_PLAIN: 1.0}
    return {_PLAIN: 1.0, _DICTIONARY: 1.0}


def usual_encodings(candidates: Candidates) -> dict[str, str]:
    """Return the encodings that are good for most rows."""
    return {path: next(iter(own)) for path, own in candidates.items()}


def smallest_encodings(rows: pa.Table, candidates: Candidates, options: Mapping[str, Any]) -> dict[str, str]:
    """Return the encodings that make a sample of the rows smallest, with these arguments of pyarrow's writer."""
    sample = _sample_rows(rows)
    costs: dict[str, dict[str, float]] = {path: {} for path in candidates}
    for trial in range(max(map(len, candidates.values()))):
        tried = {path: list(own)[trial] for path, own in candidates.items() if trial < len(own)}
        columns = list(dict.fromkeys(path.partition(".")[0] for path in tried))
        sizes = _compressed_column_sizes(sample.select(columns), {**options, **encoding_options(tried)})
        for path, encoding in tried.items():
            costs[path][encoding] = sizes[path] * candidates[path][encoding]
    return {path: min(own, key=own.__getitem__) for path, own in costs.items()}


def encoding_options(encodings: Mapping[str, str]) -> dict[str, Any]:
    """Return the arguments of pyarrow's writer for these encodings."""
    return {
        "use_dictionary": [path for path, encoding in encodings.items() if encoding == _DICTIONARY],
        "column_encoding": {path: encoding for path, encoding in encodings.items() if encoding == _DELTA},
    }


def _sample_rows(rows: pa.Table) -> pa.Table:
    """Return a few blocks of consecutive rows, because all encodings exploit the similarity of adjacent values."""
    count = min(_SAMPLE_ROWS, _SAMPLE_BYTES * len(rows) // max(1, rows.nbytes))
    if len(rows) <= count:
        return rows
    length = max(1, count // _SAMPLE_PARTS)
    return pa.concat_tables(rows.slice(part * len(rows) // _SAMPLE_PARTS, length) for part in range(_SAMPLE_PARTS))


def _compressed_column_sizes(rows: pa.Table, options: Mapping[str, Any]) -> Counter[str]:
    footers: list[pq.FileMetaData] = []
    pq.write_table(rows, pa.MockOutputStream(), metadata_collector=footers, write_statistics=False, **options)
    sizes = Counter[str]()
    for group in map(footers[0].row_group, range(footers[0].num_row_groups)):
        for chunk in map(group.column, range(group.num_columns)):
            sizes[chunk.path_in_schema] += chunk.total_compressed_size
    return sizes
