"""Log records as Arrow tables, and the quarantine row of an invalid record."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.eventlog import LogRecord
from relay.eventlog.bundles import BUNDLE_PREFIX, bundle_layout
from relay.eventlog.port import LogColumns
from relay.protocol.envelope import VERSION_FRAME
from relay.protocol.record_batch import RECORD_BATCH_PREFIX
from relay.protocol.registry import MessageType
from relay.protocol.tick_batch import BATCH_PREFIX, HEADER, ROW

__all__ = [
    "NO_RECORDS",
    "RECORD_COLUMNS",
    "RECORD_SCHEMA",
    "OffsetRange",
    "RawRecord",
    "count_ticks",
    "filter_by_keys",
    "iter_raw_records",
    "log_positions",
    "newest_ms",
    "offset_ranges",
    "quarantine_row",
    "record_table",
    "record_tables",
    "sort_in_log_order",
    "unbundle_table",
]

RECORD_COLUMNS = ("topic", "partition", "offset", "key", "value")
RECORD_SCHEMA = pa.schema(
    zip(
        (*RECORD_COLUMNS, "time_ms"),
        (pa.string(), pa.int32(), pa.int64(), pa.binary(), pa.binary(), pa.int64()),
        strict=True,
    )
)
"""What a step receives; ``time_ms`` is when the record was appended."""
NO_RECORDS = RECORD_SCHEMA.empty_table()
OffsetRange = tuple[str, int, int, int]
"""Topic, partition, first offset, and the offset after the last."""
_TABLE_RECORDS = 5_000
_CHUNK_RECORDS = 250
_BYTES_MAX = 64 * 1024
_DETAIL_CHARACTERS_MAX = 2000
_HEARTBEAT_PREFIX = VERSION_FRAME + bytes([MessageType.HEARTBEAT])
_HEARTBEAT_BYTES = 400


class RawRecord(NamedTuple):
    """One record: its place in the log and what it holds."""

    topic: str
    partition: int
    offset: int
    key: bytes | None
    value: bytes | None


def iter_raw_records(table: pa.Table) -> Iterator[RawRecord]:
    """Return the records of a table with the columns :data:`RECORD_COLUMNS`."""
    columns = [table[name].to_pylist() for name in RECORD_COLUMNS]
    return map(RawRecord._make, zip(*columns, strict=True))


def filter_by_keys(records: pa.Table, keys: Sequence[bytes | None]) -> pa.Table:
    """Return the records that have one of the keys."""
    return records.filter(pc.is_in(records["key"], value_set=pa.array(keys, records["key"].type)))


def sort_in_log_order(table: pa.Table) -> pa.Table:
    """Return records by partition and offset; where ``time_ms`` is known, partitions are merged by it.

    The records of a ticker are in two partitions when the topic has grown between them (0003).
    """
    if len(table) < 2:
        return table
    table = table.sort_by([("partition", "ascending"), ("offset", "ascending")])
    if "time_ms" not in table.column_names:
        return table
    partitions = table["partition"].to_numpy()
    times = table["time_ms"].to_numpy()
    # Use the running maximum of each partition's times, so that a clock set back does not reorder it.
    bounds = np.flatnonzero(np.diff(partitions)) + 1
    reached = [np.maximum.accumulate(part) for part in np.split(times, bounds)]
    return table if len(reached) == 1 else table.take(np.argsort(np.concatenate(reached), kind="stable"))


def record_table(found: LogColumns) -> pa.Table:
    """Return the records that the driver's consumer has read, with the columns of :data:`RECORD_SCHEMA`."""
    # Build the values in chunks. One array would be copied each time that it doubles, while the other jobs wait for the
    # GIL.
    starts = range(0, len(found), _CHUNK_RECORDS)
    chunks = [pa.array(found.values[start : start + _CHUNK_RECORDS], pa.binary()) for start in starts]
    values = pa.chunked_array(chunks, pa.binary())
    columns = [found.topics, found.partitions, found.offsets, found.keys, values, found.times_ms]
    return pa.table(columns, schema=RECORD_SCHEMA)


def record_tables(found: Iterator[LogRecord]) -> Iterator[pa.Table]:
    """Yield records of the log, some thousands at a time, with the columns of :data:`RECORD_SCHEMA`."""
    while part := list(islice(found, _TABLE_RECORDS)):
        yield pa.table(
            {
                "topic": pa.array([one.position.topic for one in part], pa.string()),
                "partition": pa.array([one.position.partition for one in part], pa.int32()),
                "offset": pa.array([one.position.offset for one in part], pa.int64()),
                "key": pa.array([one.key for one in part], pa.binary()),
                "value": pa.array([one.value for one in part], pa.binary()),
                "time_ms": pa.array([one.timestamp_ns // 1_000_000 for one in part], pa.int64()),
            }
        )


def unbundle_table(records: pa.Table) -> pa.Table:
    """Replace each bundle by its members, which have its position and time. A damaged bundle stays as it is."""
    if not _has_bundles(records):
        return records
    parts = (records.slice(start, _CHUNK_RECORDS) for start in range(0, len(records), _CHUNK_RECORDS))
    return pa.concat_tables(_unbundle_part(part) if _has_bundles(part) else part for part in parts)


def _has_bundles(records: pa.Table) -> bool:
    return len(records) > 0 and bool(pc.any(pc.starts_with(records["value"], BUNDLE_PREFIX)).as_py())


def _unbundle_part(records: pa.Table) -> pa.Table:
    keys = _BinaryColumn()
    values = _BinaryColumn()
    counts = []
    for key, value in zip(records["key"].to_pylist(), records["value"].to_pylist(), strict=True):
        layout = bundle_layout(value or b"")
        if layout is None:
            keys.append(key)
            values.append(value)
            counts.append(1)
        else:
            keys.extend(value[layout.keys_at : layout.values_at], layout.key_lengths)
            values.extend(memoryview(value)[layout.values_at :], layout.value_lengths)
            counts.append(len(layout.key_lengths))
    places = records.drop_columns(["key", "value"]).take(np.repeat(np.arange(len(counts)), counts))
    columns = dict(zip(places.column_names, places.columns, strict=True))
    return pa.table(columns | {"key": keys.array(), "value": values.array()}, schema=records.schema)


class _BinaryColumn:
    """Builds an array from concatenated items and their lengths, without a Python object for each item."""

    def __init__(self) -> None:
        self._parts: list[bytes | memoryview] = []
        self._lengths: list[int] = []
        self._nulls: list[int] = []

    def append(self, item: bytes | None) -> None:
        if item is None:
            self._nulls.append(len(self._lengths))
            item = b""
        self.extend(item, (len(item),))

    def extend(self, items: bytes | memoryview, lengths: Sequence[int]) -> None:
        self._parts.append(items)
        self._lengths += lengths

    def array(self) -> pa.Array:
        is_valid = np.ones(len(self._lengths), np.bool_)
        is_valid[self._nulls] = False
        offsets = np.cumsum([0, *self._lengths], dtype=np.int32)
        buffers = (np.packbits(is_valid, bitorder="little"), offsets, b"".join(self._parts))
        return pa.Array.from_buffers(pa.binary(), len(is_valid), list(map(pa.py_buffer, buffers)))


def newest_ms(records: pa.Table) -> int:
    """Return when the newest of the records was appended; 0 if there is none."""
    return int(pc.max(records["time_ms"]).as_py() or 0)


def offset_ranges(records: pa.Table) -> list[OffsetRange]:
    """Return the offsets that records span in each partition."""
    bounds = records.group_by(["topic", "partition"]).aggregate([("offset", "min"), ("offset", "max")])
    return [(row["topic"], row["partition"], row["offset_min"], row["offset_max"] + 1) for row in bounds.to_pylist()]


def log_positions(records: pa.Table) -> pa.Table:
    """Return the topic, partition and offset of each log record once. The members of a bundle share them."""
    return records.group_by(["topic", "partition", "offset"], use_threads=False).aggregate([])


def quarantine_row(record: RawRecord, reason: str, error: Exception, *, seen_at_us: int) -> dict[str, Any]:
    """Return the ``market.quarantine`` row of an invalid record.

    Args:
        record: what was read; of its value the first 64 KiB are kept.
        reason: a RejectReason.
        error: what is wrong with it.
        seen_at_us: present time, microseconds since the epoch.
    """
    return {
        "topic": record.topic,
        "partition": record.partition,
        "offset": record.offset,
        "reason": reason,
        "detail": str(error)[:_DETAIL_CHARACTERS_MAX],
        "key": record.key,
        "value": (record.value or b"")[:_BYTES_MAX],
        "size_bytes": len(record.value or b""),
        "seen_at": seen_at_us,
    }


def count_ticks(records: pa.Table) -> int:
    """Return the rows of the tick batches among records, plus one for every other record.

    A batch of other messages counts as many ticks as would fit into its bytes, because it takes about as much memory
    and time. The same applies to a heartbeat that carries such a batch.
    """
    values = records["value"]
    is_batch = pc.or_(pc.starts_with(values, BATCH_PREFIX), pc.starts_with(values, RECORD_BATCH_PREFIX))
    sizes = pc.binary_length(values)
    has_batch = pc.and_(pc.starts_with(values, _HEARTBEAT_PREFIX), pc.greater(sizes, _HEARTBEAT_BYTES))
    sizes = sizes.filter(pc.or_(is_batch, has_batch))
    rows = ((pc.sum(sizes).as_py() or 0) - HEADER.size * len(sizes)) // ROW.size
    return int(len(records) + max(0, rows - len(sizes)))
