"""Sums tick batches by column, so that the bar engine can add one second of a ticker's trades in one call."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from operator import itemgetter
from typing import Any

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from relay.model.periods import SECOND_NS
from relay.protocol.tick_batch import TAKER_BUY, TickRow
from spark_jobs.bars.decode import FeedRecord, record_events
from spark_jobs.bars.engine.accumulator import Accumulator, SummedTrades
from spark_jobs.bars.engine.values import BarTrade
from spark_jobs.runtime.records import iter_raw_records, sort_in_log_order
from spark_jobs.ticks.batch_columns import BatchColumns, batch_columns, slice_records

__all__ = ["summed_events"]


def summed_events(records: pa.Table) -> Iterator[FeedRecord]:
    """Decode records like :func:`~spark_jobs.bars.decode.bar_events`, but sum each batch's consecutive trades."""
    for part in slice_records(sort_in_log_order(records)):
        columns = batch_columns(part)
        others = np.flatnonzero(~columns.is_decoded)
        placed = zip(others.tolist(), iter_raw_records(part.take(others)), strict=True)
        events = [(index, event) for index, record in placed for event in record_events(record)]
        if len(columns.rows):
            events += _summed_trade_runs(part, columns)
        yield from map(itemgetter(1), sorted(events, key=itemgetter(0)))


def _summed_trade_runs(records: pa.Table, columns: BatchColumns) -> Iterator[tuple[int, FeedRecord]]:
    """Yield runs of trades with their record's index. A run stays within one second, and so within one bucket."""
    rows = columns.rows
    record = columns.record
    number, time_ns, price, amount = (np.ascontiguousarray(rows[name]) for name in TickRow._fields[:4])
    is_cut = (np.diff(number) != 1) | (np.diff(time_ns) < 0)
    for constant in (record, time_ns // SECOND_NS, rows["price_decimals"], rows["amount_decimals"]):
        is_cut |= constant[1:] != constant[:-1]
    firsts = np.flatnonzero(np.append(True, is_cut))
    lasts = np.append(firsts[1:], len(rows)) - 1
    bought = amount * (rows["flags"] & TAKER_BUY)
    (quote, fits) = columns.quotes()
    numbers = (
        *(price[firsts], np.maximum.reduceat(price, firsts), np.minimum.reduceat(price, firsts), price[lasts]),
        _exact_run_sums(bought, firsts),
        _exact_run_sums(amount - bought, firsts),
        _exact_run_sums(quote, firsts) if fits.all() else np.add.reduceat(price.astype(object) * amount, firsts),
        lasts - firsts + 1,
    )
    keys = records["key"].to_pylist()
    partitions = records["partition"].to_numpy()
    offsets = records["offset"].to_numpy()
    indexes = record[firsts]
    price_decimals = rows["price_decimals"][firsts]
    amount_decimals = rows["amount_decimals"][firsts]
    for (index, partition, start), decimals, first, last, sums in zip(
        _zip_columns(indexes, partitions[indexes], firsts),
        _zip_columns(price_decimals, amount_decimals, price_decimals + amount_decimals),
        _zip_columns(time_ns[firsts], number[firsts], offsets[indexes]),
        _zip_columns(time_ns[lasts], number[lasts], offsets[indexes]),
        _zip_columns(*numbers),
        strict=True,
    ):
        run = SummedTrades(
            Accumulator(*decimals, *(first, last, *sums)), partial(_rows_to_trades, rows, start, sums[-1], first[2])
        )
        yield index, FeedRecord(keys[index].decode(), partition, first[2], run)


def _zip_columns(*columns: NDArray[Any]) -> Iterator[Any]:
    return zip(*(column.tolist() for column in columns), strict=True)


def _exact_run_sums(values: NDArray[np.int64], firsts: NDArray[np.int64]) -> NDArray[Any]:
    """Return the exact sum of each run. The 32-bit halves are summed separately, so that nothing overflows."""
    high, low = (np.add.reduceat(half, firsts).astype(object) for half in (values >> 32, values & 0xFFFF_FFFF))
    return np.asarray(high * 2**32 + low)


def _rows_to_trades(rows: NDArray[Any], start: int, count: int, offset: int) -> Iterator[BarTrade]:
    for row in map(TickRow._make, rows[start : start + count].tolist()):
        numbers = row.price, row.price_decimals, row.amount, row.amount_decimals
        yield BarTrade(row.number, row.time_ns, *numbers, None, 0, bool(row.flags & TAKER_BUY), offset)
