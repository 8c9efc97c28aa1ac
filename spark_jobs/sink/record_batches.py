"""Record batches → the columns of their messages, without a Python object for each message."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.kinds.kind import Kind
from relay.model.message_columns import MessageColumns, columns_of_records
from relay.protocol.record_batch import batch_head
from spark_jobs.ticks.checks import ticker_from_key, valid_time_mask

__all__ = ["take_record_batches"]

ToTable = Callable[[MessageColumns, dict[str, Any]], pa.Table]
"""Converts messages, with their tickers and log positions, to a table. Raises ``ValueError`` if one is invalid."""


def take_record_batches(records: pa.Table, kind: Kind, to_table: ToTable) -> tuple[list[pa.Table], pa.Table]:
    """Return the rows of the valid batches of a kind, and the other records, which are decoded one by one."""
    is_batch = pc.starts_with(records["value"].fill_null(b""), batch_head(kind.type_id)).to_numpy()
    if invalid := [key for key in pc.unique(records["key"]).to_pylist() if ticker_from_key(key or b"") is None]:
        is_batch &= ~pc.is_in(records["key"], value_set=pa.array(invalid, records["key"].type)).to_numpy()
    if not is_batch.any():
        return [], records
    batches = records if is_batch.all() else records.filter(is_batch)
    try:
        tables, is_taken = _decode_valid_batches(batches, kind, to_table)
    except ImportError:
        return [], records
    is_batch[is_batch] = is_taken
    return tables, records.filter(~is_batch)


def _decode_valid_batches(batches: pa.Table, kind: Kind, to_table: ToTable) -> tuple[list[pa.Table], Any]:
    """Return the rows, and a mask of the decoded records. On an error, bisect to isolate the invalid records."""
    counts, fields = columns_of_records(kind.message, kind.type_id, *(batches[n].to_pylist() for n in ("key", "value")))
    if not counts.any():
        return [], counts > 0
    places = batches.select(["key", "partition", "offset"])
    places = places.set_column(0, "key", places["key"].cast(pa.string())).take(
        np.repeat(np.arange(len(counts)), counts)
    )
    given = {"ticker": places["key"], "log_partition": places["partition"], "log_offset": places["offset"]}
    try:
        _check_times(fields)
        return [to_table(fields, given)], counts > 0
    except ValueError:
        if len(batches) == 1:
            return [], np.zeros(1, np.bool_)
    middle = len(batches) // 2
    first, is_first_taken = _decode_valid_batches(batches.slice(0, middle), kind, to_table)
    second, is_second_taken = _decode_valid_batches(batches.slice(middle), kind, to_table)
    return first + second, np.append(is_first_taken, is_second_taken)


def _check_times(fields: MessageColumns) -> None:
    if not valid_time_mask(fields.numbers("timestamp"), fields.numbers("stamp.published_at")).all():
        raise ValueError("expected times from 1985 until they were published")
