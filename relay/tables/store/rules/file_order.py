"""Keeps the order of a timestamp that has both a file's trades and stored ones (decision 0081)."""

from __future__ import annotations

from typing import Any

import numpy as np
import pyarrow as pa

from relay.model.evidence import SpanSource
from relay.model.kinds.tick.matching import has_exchange_ids
from relay.tables.read.matching import Matches
from relay.tables.rows.spans import unordered_row
from relay.tables.store.batches import FileBatch
from relay.tables.store.hole_fills import RunNumberAllocator
from relay.tables.store.instant_order import has_no_sequence, numbers_in_source_order, unordered_times

__all__ = ["in_order_with_stored", "with_stored_numbers_at_edges"]


def with_stored_numbers_at_edges(new: pa.Table, stored: pa.Table, matches: Matches, is_left: Any) -> pa.Table:
    """Give trades their copies' numbers at the timestamps that keep other stored trades, so that the order stays."""
    numbers = new["trade_number"].to_numpy()
    is_shared = np.isin(new["time_ns"].to_numpy(), stored["time_ns"].to_numpy()[is_left]) & matches.is_stored
    copy_numbers = np.append(stored["trade_number"].to_numpy(), 0)[matches.stored_index]
    is_shared &= has_no_sequence(numbers) & has_no_sequence(copy_numbers)
    return _with_numbers(new, np.where(is_shared, copy_numbers, numbers)) if is_shared.any() else new


def in_order_with_stored(
    batch: FileBatch, new: pa.Table, stored: pa.Table, matches: Matches, is_written: Any
) -> tuple[pa.Table, list[dict[str, Any]]]:
    """Return the trades with numbers that keep their order among the stored ones, and marks where none can."""
    numbers = new["trade_number"].to_numpy()
    is_new = ~matches.is_stored
    is_in_place = ~is_written
    is_in_place |= numbers == np.append(stored["trade_number"].to_numpy(), 0)[matches.stored_index]
    if batch.table is None or not is_new.any() or not (is_in_place & ~is_new).any() or has_exchange_ids(numbers[0]):
        return new, []
    order = np.lexsort((numbers, new["time_ns"].to_numpy()))
    times_ns = new["time_ns"].to_numpy()[order]
    stored_index = np.where(is_in_place, matches.stored_index, -1)[order]
    is_new = is_new[order]
    ticker = batch.table.ticker
    free = RunNumberAllocator(batch.table.snapshot(), ticker, "trade_number")
    placed = numbers.copy()
    # Other numbers are evidence, so only generated ones may change.
    is_generated = is_new & (numbers[order] < 0)
    placed[order] = numbers_in_source_order(times_ns, numbers[order], is_generated, stored, stored_index, free)
    marks = []
    for time_ns in unordered_times(times_ns, placed[order], is_new, stored, stored_index):
        file = new["imported_from"][order[times_ns.searchsorted(time_ns)]].as_py()
        marks.append(unordered_row(ticker, time_ns, source=SpanSource.IMPORT, file=file))
    return _with_numbers(new, placed), marks


def _with_numbers(trades: pa.Table, numbers: Any) -> pa.Table:
    place = trades.schema.get_field_index("trade_number")
    return trades.set_column(place, trades.schema.field(place), pa.array(numbers))
