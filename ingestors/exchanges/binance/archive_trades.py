"""Reads the trade files of Binance's archive into exact columns, a block at a time."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise
from typing import IO

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray
from pyarrow import csv

from ingestors.engine.history.past_trades import TradeColumns
from ingestors.exchanges.trade_parsing import Scale
from relay.protocol.times import TIME_NS_MAX, TIME_NS_MIN

__all__ = ["read_trades"]

_BLOCK_BYTES = 4 * 2**20
_DECIMALS = 8
_NUMBER = pa.decimal128(30, _DECIMALS)
_TYPES = (pa.int64(), _NUMBER, _NUMBER, pa.int64(), pa.bool_())
_SINGLE = ("f0", "f1", "f2", "f4", "f5")
_AGGREGATED = ("f0", "f1", "f2", "f5", "f6")
"""Where id, price, amount, time and "the buyer was the maker" are."""
_MICROSECONDS_FROM = 10**14
"""Files have milliseconds until the end of 2024, and microseconds since."""


def read_trades(text: IO[bytes], *, is_aggregated: bool, scale: Scale) -> Iterator[list[TradeColumns]]:
    """Yield the runs of consecutive ids in each block. Rows with impossible values are left out.

    Raises:
        ValueError: the text is no table of trades.
    """
    names = _AGGREGATED if is_aggregated else _SINGLE
    types = csv.ConvertOptions(column_types=dict(zip(names, _TYPES, strict=True)), include_columns=list(names))
    options = csv.ReadOptions(autogenerate_column_names=True, use_threads=False, block_size=2 * _BLOCK_BYTES)
    first = text.readline(1_000)
    # Some files have a header.
    head = first if first[:1].isdigit() else b""
    while block := head + text.read(_BLOCK_BYTES) + text.readline(1_000):
        head = b""
        try:
            rows = csv.read_csv(pa.BufferReader(block), options, convert_options=types).drop_null().combine_chunks()
            yield list(_runs(rows, scale)) if len(rows) else []
        except pa.ArrowException as error:
            raise ValueError(str(error)) from error


def _runs(rows: pa.Table, scale: Scale) -> Iterator[TradeColumns]:
    numbers = rows[0].to_numpy()
    times = rows[3].to_numpy()
    prices, price_decimals = _units(rows[1].chunk(0), scale.price_decimals)
    amounts, amount_decimals = _units(rows[2].chunk(0), scale.amount_decimals)
    unit_ns = np.where(times < _MICROSECONDS_FROM, 1_000_000, 1_000)
    is_valid = (times >= TIME_NS_MIN // unit_ns) & (times <= TIME_NS_MAX // unit_ns)
    is_valid &= (prices > 0) & (amounts > 0) & (numbers >= 0)
    columns = numbers, times * unit_ns, prices, amounts, ~rows[4].to_numpy()
    if not is_valid.all():
        columns = tuple(column[is_valid] for column in columns)
    numbers, times, prices, amounts, buys = columns
    cuts = [0, *(np.flatnonzero(np.diff(numbers) != 1) + 1).tolist(), len(numbers)]
    for at in (slice(start, end) for start, end in pairwise(cuts) if start < end):
        first = int(numbers[at.start])
        yield TradeColumns(first, times[at], prices[at], amounts[at], buys[at], price_decimals, amount_decimals)


def _units(numbers: pa.Array, decimals_min: int) -> tuple[NDArray[np.int64], int]:
    """Return scaled integers with the market's decimals, or as many more as the values need; 0 where none fits."""
    for decimals in range(min(decimals_min, _DECIMALS), _DECIMALS + 1):
        low, high = _words(numbers)
        if not high.any() and low.min() >= 0:
            units, rests = np.divmod(low, 10 ** (_DECIMALS - decimals))
            if not rests.any():
                return units, decimals
            continue
        try:
            # Amounts of meme coins exceed 64 bits at eight decimals.
            low, high = _words(numbers.cast(pa.decimal128(30, decimals)))
        except pa.ArrowInvalid:
            continue
        return np.where(high == 0, low, 0), decimals
    raise ValueError(f"expected numbers of at most {_DECIMALS} decimals")


def _words(numbers: pa.Array) -> tuple[NDArray[np.int64], NDArray[np.int64]]:
    words = np.frombuffer(numbers.buffers()[1], "<i8", 2 * len(numbers), 16 * numbers.offset)
    return words[::2], words[1::2]
