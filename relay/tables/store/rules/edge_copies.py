"""Finds the stored copies of a file's first and last rows.

Two connections receive a message at slightly different times. So a copy may have been received just before or after
all rows of the file, which makes it look like a row of an adjacent file.
"""

from __future__ import annotations

from typing import Any

import numpy as np
import pyarrow as pa

from relay.model.kinds.matching import RECEIPT_LAG_NS, TIME_STEP_NS
from relay.model.ranges import Range
from relay.tables.read.matching import match_rows
from relay.tables.read.series_snapshot import SeriesSnapshot
from relay.tables.store.batches import FileRunBatch
from relay.tables.store.extents import Extent

__all__ = ["edge_copy_mask"]


def edge_copy_mask(batch: FileRunBatch, extent: Extent, rows: pa.Table, stored: pa.Table) -> Any:
    """Return which stored rows are copies of an extent's ``rows``, although :meth:`Extent.holds` excludes them."""
    is_held = extent.holds(stored)
    steps = stored["time_ns"].to_numpy() // TIME_STEP_NS
    is_inside = (steps >= extent.span.start_ns // TIME_STEP_NS) & (steps <= (extent.span.end_ns - 1) // TIME_STEP_NS)
    is_edge = is_inside & ~is_held
    if batch.table is None or not is_edge.any():
        return np.zeros(len(stored), bool)
    near = rows.filter(np.isin(rows["time_ns"].to_numpy() // TIME_STEP_NS, steps[is_edge]))
    is_held_near = is_held & np.isin(steps, steps[is_edge])
    unpaired = near.filter(~match_rows(batch.kind, near, stored, among=is_held_near).is_stored)
    is_copy = match_rows(batch.kind, unpaired, stored, among=is_edge).is_offered
    if not batch.kind.has_state:
        return is_copy
    # A run may end with the state with which a file begins.
    for index in np.flatnonzero(is_copy).tolist():
        number = stored["number"][index].as_py()
        time_ns = stored["time_ns"][index].as_py()
        received = _receipts_of_run(batch.table.snapshot(), batch.table.ticker, number, time_ns)
        # An adjacent file was not recorded at the same time, but may begin by repeating the last state before it.
        is_copy[index] = received.start_ns < extent.received.end_ns and received.end_ns > extent.received.start_ns
    return is_copy


def _receipts_of_run(stored: SeriesSnapshot, ticker: str, number: int, time_ns: int) -> Range:
    """Return when a stored row and the rows of its run around it were received."""
    near = Range(max(0, time_ns - RECEIPT_LAG_NS), time_ns + RECEIPT_LAG_NS)
    inner = stored.read(ticker, near)
    # These have no times of receipt, but are so far away that their own times will do.
    outer = stored.neighbors(ticker, near)
    numbers = np.append(inner["number"].to_numpy(), outer["number"].to_numpy())
    received_ns = np.append(inner["received_ns"].to_numpy(), outer["time_ns"].to_numpy())
    order = np.argsort(numbers)
    runs = numbers[order] - np.arange(len(order))
    own_ns = received_ns[order][runs == runs[numbers[order].searchsorted(number)]]
    return Range(int(own_ns.min()), int(own_ns.max()) + 1)
