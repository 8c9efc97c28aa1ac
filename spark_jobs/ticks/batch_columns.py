"""Tick batches → NumPy columns, without a Python object for each tick."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from relay.model.scaled import INT64_MAX
from relay.protocol.tick_batch import BATCH_PREFIX, HEADER, ROW, ROWS_MAX, TickRow
from spark_jobs.ticks.checks import ticker_from_key, valid_time_mask, valid_value_mask

__all__ = ["BatchColumns", "batch_columns", "slice_records"]

_ROW = np.dtype([(name, "<" + code) for name, code in zip(TickRow._fields, ROW.format[1:], strict=True)])
_SLICE_RECORDS = 2_000


class BatchColumns(NamedTuple):
    """The ticks of the records that are valid batches.

    Attributes:
        rows: a structured array with the fields of :class:`~relay.protocol.tick_batch.TickRow`.
        record: for each row, the index of its record.
        is_decoded: whether each record is in ``rows``. Records of another type, or with an invalid row, are not, and
            must be decoded one by one.
    """

    rows: NDArray[Any]
    record: NDArray[np.int64]
    is_decoded: NDArray[np.bool_]

    def quotes(self) -> tuple[NDArray[np.int64], NDArray[np.bool_]]:
        """Return each tick's price times amount, and a mask of the products that have not overflowed."""
        price = self.rows["price"]
        amount = self.rows["amount"]
        return price * amount, price <= INT64_MAX // amount


def slice_records(records: pa.Table) -> Iterator[pa.Table]:
    """Cut records so that the temporary columns of each part stay small. Yields at least one part."""
    return (records.slice(start, _SLICE_RECORDS) for start in range(0, max(len(records), 1), _SLICE_RECORDS))


def batch_columns(records: pa.Table) -> BatchColumns:
    """Decode the batches among records, with the checks of :func:`~spark_jobs.ticks.checks.check_tick`."""
    values = records["value"].fill_null(b"")
    keys = records["key"]
    counts, rests = np.divmod(pc.binary_length(values).to_numpy() - HEADER.size, ROW.size)
    is_decoded = pc.starts_with(values, BATCH_PREFIX).to_numpy() & (rests == 0) & (counts > 0) & (counts <= ROWS_MAX)
    if invalid := [key for key in pc.unique(keys).to_pylist() if ticker_from_key(key or b"") is None]:
        is_decoded &= ~pc.is_in(keys, value_set=pa.array(invalid, keys.type)).to_numpy()
    record = np.repeat(np.flatnonzero(is_decoded), counts[is_decoded])
    if not len(record):
        return BatchColumns(np.empty(0, _ROW), record, is_decoded)
    bodies = pc.binary_replace_slice(values.filter(is_decoded).combine_chunks(), 0, HEADER.size, b"")
    rows = np.frombuffer(bodies.buffers()[2], _ROW, len(record))
    is_valid = (
        valid_value_mask(rows)
        & valid_time_mask(np.ascontiguousarray(rows["time_ns"]), rows["published_ns"])
        # This format's fields are signed, so it can hold values that a Tick message cannot.
        & (rows["number"].view(np.uint64) < 10**18)
        & (rows["published_ns"] > 0)
        & (rows["received_ns"] | rows["topic_sequence"] >= 0)
    )
    if not is_valid.all():
        is_decoded[record[~is_valid]] = False
        rows = rows[is_decoded[record]]
        record = record[is_decoded[record]]
    return BatchColumns(rows, record, is_decoded)
