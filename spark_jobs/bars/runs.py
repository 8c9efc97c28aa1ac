"""Sums batches of ticks by column, so that the bar engine can add one second of a ticker's trades in one call."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from operator import itemgetter
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from relay.model.kinds.registry import TICK
from relay.model.message_columns import MessageColumns, columns_of_records
from relay.model.periods import SECOND_NS
from relay.model.scaled import INT64_MAX, STORED_DECIMALS
from relay.protocol.record_batch import batch_head
from relay.protocol.tick_batch import TAKER_BUY
from spark_jobs.bars.decode import FeedRecord, record_events
from spark_jobs.bars.engine.accumulator import Accumulator, SummedTrades
from spark_jobs.bars.engine.values import BarTrade
from spark_jobs.runtime.records import iter_raw_records, sort_in_log_order
from spark_jobs.ticks.batch_columns import batch_columns, slice_records
from spark_jobs.ticks.checks import ticker_from_key, valid_time_mask, valid_value_mask

__all__ = ["summed_events"]

_VALUE_NAMES = ("price", "price_decimals", "amount", "amount_decimals")
_Numbers = NDArray[np.int64]


class _Trades(NamedTuple):
    """Valid trades in log order, as one column for each field of ``BarTrade``, and the index of each one's record.

    Attributes:
        quote: -1 where it is price times amount.
    """

    number: _Numbers
    time_ns: _Numbers
    price: _Numbers
    price_decimals: _Numbers
    amount: _Numbers
    amount_decimals: _Numbers
    quote: _Numbers
    quote_decimals: _Numbers
    taker_buy: NDArray[np.bool_]
    record: _Numbers


def summed_events(records: pa.Table) -> Iterator[FeedRecord]:
    """Decode records like :func:`~spark_jobs.bars.decode.bar_events`, but sum each batch's consecutive trades."""
    for part in slice_records(sort_in_log_order(records)):
        events: list[tuple[int, FeedRecord]] = []
        is_left = np.ones(len(part), np.bool_)
        for trades in (_of_tick_batches(part), _of_record_batches(part)):
            if trades is not None and len(trades.record):
                is_left[trades.record] = False
                events += _summed_trade_runs(part, trades)
        others = np.flatnonzero(is_left)
        placed = zip(others.tolist(), iter_raw_records(part.take(others)), strict=True)
        events += [(index, event) for index, record in placed for event in record_events(record)]
        yield from map(itemgetter(1), sorted(events, key=itemgetter(0)))


def _of_tick_batches(records: pa.Table) -> _Trades:
    rows, record, _ = batch_columns(records)
    columns = {name: rows[name].astype(np.int64) for name in ("number", "time_ns", *_VALUE_NAMES)}
    quotes = {"quote": np.full(len(rows), -1), "quote_decimals": np.zeros(len(rows), np.int64)}
    return _Trades(**columns, **quotes, taker_buy=rows["flags"] & TAKER_BUY != 0, record=record)


def _of_record_batches(records: pa.Table) -> _Trades | None:
    """Return the ticks that have ids of their exchange, or amounts in contracts. A batch with a bad one is left out."""
    indexes = np.flatnonzero(pc.starts_with(records["value"].fill_null(b""), batch_head(TICK.type_id)).to_numpy())
    if not len(indexes):
        return None
    keys = [key or b"" for key in records["key"].take(indexes).to_pylist()]
    try:
        counts, ticks = columns_of_records(TICK.message, TICK.type_id, keys, records["value"].take(indexes).to_pylist())
    except ImportError:
        return None
    trades = _trades_of(ticks, np.repeat(indexes, counts))
    is_valid = np.repeat([ticker_from_key(key) is not None for key in keys], counts) & (trades.number >= 0)
    is_valid &= valid_value_mask(trades._asdict())
    is_valid &= valid_time_mask(trades.time_ns, ticks.numbers("stamp.published_at"))
    if is_valid.all():
        return trades
    is_kept = ~np.isin(trades.record, trades.record[~is_valid])
    return _Trades._make(column[is_kept] for column in trades)


def _trades_of(ticks: MessageColumns, record: _Numbers) -> _Trades:
    """A trade whose id is no number gets the number -1."""
    ids = ticks.texts("trade_id")
    is_number = pc.and_(pc.ascii_is_decimal(ids), pc.less_equal(pc.binary_length(ids), 18)).fill_null(fill_value=False)
    decimals = ticks.numbers("quote_decimals")
    has_quote = ticks.has("quote_amount") & ticks.has("quote_decimals") & (decimals <= STORED_DECIMALS)
    return _Trades(
        number=pc.if_else(is_number, ids, "-1").cast(pa.int64()).to_numpy(),
        time_ns=ticks.numbers("timestamp"),
        **{name: ticks.numbers(name) for name in _VALUE_NAMES},
        quote=np.where(has_quote, ticks.numbers("quote_amount"), -1),
        quote_decimals=np.where(has_quote, decimals, 0),
        taker_buy=ticks.numbers("taker_buy") != 0,
        record=record,
    )


def _summed_trade_runs(records: pa.Table, trades: _Trades) -> Iterator[tuple[int, FeedRecord]]:
    """Yield runs of trades with their record's index. A run stays within one second, and so within one bucket."""
    number, time_ns, price, price_decimals, amount, amount_decimals, *_, record = trades
    quote, quote_decimals = _quote_amounts(trades)
    is_cut = (np.diff(number) != 1) | (np.diff(time_ns) < 0)
    for constant in (record, time_ns // SECOND_NS, price_decimals, amount_decimals, quote_decimals):
        is_cut |= constant[1:] != constant[:-1]
    firsts = np.flatnonzero(np.append(True, is_cut))
    lasts = np.append(firsts[1:], len(record)) - 1
    bought = amount * trades.taker_buy
    numbers = (
        *(price[firsts], np.maximum.reduceat(price, firsts), np.minimum.reduceat(price, firsts), price[lasts]),
        _exact_run_sums(bought, firsts),
        _exact_run_sums(amount - bought, firsts),
        _exact_run_sums(quote, firsts),
        lasts - firsts + 1,
    )
    keys = records["key"].to_pylist()
    partitions = records["partition"].to_numpy()
    offsets = records["offset"].to_numpy()
    indexes = record[firsts]
    for (index, partition, start), decimals, first, last, sums in zip(
        _zip_columns(indexes, partitions[indexes], firsts),
        _zip_columns(price_decimals[firsts], amount_decimals[firsts], quote_decimals[firsts]),
        _zip_columns(time_ns[firsts], number[firsts], offsets[indexes]),
        _zip_columns(time_ns[lasts], number[lasts], offsets[indexes]),
        _zip_columns(*numbers),
        strict=True,
    ):
        one_by_one = partial(_bar_trades, trades, slice(start, start + sums[-1]), first[2])
        run = SummedTrades(Accumulator(*decimals, *(first, last, *sums)), one_by_one)
        yield index, FeedRecord(keys[index].decode(), partition, first[2], run)


def _quote_amounts(trades: _Trades) -> tuple[NDArray[Any], _Numbers]:
    """Return each trade's quote amount and its decimals. The amounts are Python's integers if a product needs that."""
    is_stated = trades.quote >= 0
    fits = is_stated | (trades.price <= INT64_MAX // trades.amount)
    products = (trades.price if fits.all() else trades.price.astype(object)) * trades.amount
    decimals = np.where(is_stated, trades.quote_decimals, trades.price_decimals + trades.amount_decimals)
    return np.where(is_stated, trades.quote, products), decimals


def _zip_columns(*columns: NDArray[Any]) -> Iterator[Any]:
    return zip(*(column.tolist() for column in columns), strict=True)


def _exact_run_sums(values: NDArray[Any], firsts: _Numbers) -> NDArray[Any]:
    """Return the exact sum of each run. The 32-bit halves are summed separately, so that nothing overflows."""
    high, low = (np.add.reduceat(half, firsts).astype(object) for half in (values >> 32, values & 0xFFFF_FFFF))
    return np.asarray(high * 2**32 + low)


def _bar_trades(trades: _Trades, rows: slice, offset: int) -> Iterator[BarTrade]:
    for *numbers, quote, quote_decimals, taker_buy, _ in _zip_columns(*(column[rows] for column in trades)):
        number, time_ns, price, price_decimals, amount, amount_decimals = numbers
        values = price, price_decimals, amount, amount_decimals, None if quote < 0 else quote, quote_decimals
        yield BarTrade(number, time_ns, *values, taker_buy, offset)
