"""The one function from stored trades to bars. Nothing is rounded, and no sum can wrap around.

Sums are 256-bit decimals, and the quote volume has the 36 decimals of a product. Only :func:`sums_to_bar_columns`
narrows them, so a bar does not depend on how its trades were split into pages or on which other bars were made with it.
"""

from __future__ import annotations

from decimal import Decimal

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.scaled import STORED_DECIMALS

__all__ = [
    "QUOTE_DECIMALS",
    "TRADE_COLUMNS",
    "merge_trade_sums",
    "run_starts",
    "sums_to_bar_columns",
    "trade_quote_amounts",
    "trade_sums",
]

QUOTE_DECIMALS = 2 * STORED_DECIMALS
TRADE_COLUMNS = ("time_ns", "trade_number", "price", "amount", "taker_buy", "quote_amount")
"""What :func:`trade_sums` reads of ``market.ticks``."""
_STORED = pa.decimal128(38, STORED_DECIMALS)
_AMOUNT = pa.decimal256(76, STORED_DECIMALS)
_QUOTE = pa.decimal256(76, QUOTE_DECIMALS)
_STORED_BELOW = Decimal(10**20)
_FACTOR_BELOW = Decimal(10**10)
_VOLUMES = ("buy_volume", "sell_volume", "unsided_volume", "quote_volume")
_WORD_BITS = 32
_WORDS = 8
_Indices = npt.NDArray[np.int64]


def run_starts(keys: npt.NDArray[np.int64]) -> _Indices:
    """Return the index of each key that differs from the one before it, and of the first."""
    return np.concatenate(([0], np.flatnonzero(keys[1:] != keys[:-1]) + 1))


def trade_sums(trades: pa.Table, firsts: _Indices) -> pa.Table:
    """Return one row for each run of trades.

    Args:
        trades: not empty, ascending by time and number.
        firsts: the index of each run's first trade, ascending from 0.
    """
    lasts = np.append(firsts[1:], len(trades)) - 1
    times = _to_single_array(trades["time_ns"])
    numbers = _to_single_array(trades["trade_number"])
    price = _to_single_array(trades["price"])
    amounts = _decimals_to_words(_to_single_array(trades["amount"]))
    sides = _to_single_array(trades["taker_buy"])
    is_buy = _to_numpy_mask(sides.fill_null(fill_value=False) if sides.null_count else sides)
    volume = _word_sums(amounts, firsts)
    bought = _word_sums(amounts, firsts, is_buy)
    unsided = (
        _word_sums(amounts, firsts, _to_numpy_mask(sides.is_null())) if sides.null_count else np.zeros_like(volume)
    )
    return pa.table(
        {
            "first_ns": times.take(firsts),
            "last_ns": times.take(lasts),
            "first_number": numbers.take(firsts),
            "last_number": numbers.take(lasts),
            "open": price.take(firsts),
            "high": _min_or_max_per_run(price, firsts, np.maximum),
            "low": _min_or_max_per_run(price, firsts, np.minimum),
            "close": price.take(lasts),
            "trades": lasts - firsts + 1,
            "buy_volume": _word_sums_to_decimals(bought, _AMOUNT),
            "sell_volume": _word_sums_to_decimals(volume - bought - unsided, _AMOUNT),
            "unsided_volume": _word_sums_to_decimals(unsided, _AMOUNT),
            "quote_volume": _quote_sums(trades, firsts),
        }
    )


def merge_trade_sums(sums: pa.Table, firsts: _Indices) -> pa.Table:
    """Merge adjacent rows of :func:`trade_sums`, such as the parts of a bar that spans two pages.

    ``firsts`` has the index at which each group of rows begins.
    """
    lasts = np.append(firsts[1:], len(sums)) - 1
    columns = {name: sums[name].take(firsts) for name in ("first_ns", "first_number", "open")}
    columns |= {name: sums[name].take(lasts) for name in ("last_ns", "last_number", "close")}
    columns["high"] = _min_or_max_per_run(_to_single_array(sums["high"]), firsts, np.maximum)
    columns["low"] = _min_or_max_per_run(_to_single_array(sums["low"]), firsts, np.minimum)
    columns["trades"] = np.add.reduceat(sums["trades"].to_numpy(), firsts)
    for name in _VOLUMES:
        columns[name] = _word_sums_to_decimals(
            _word_sums(_decimals_to_words(_to_single_array(sums[name])), firsts), sums[name].type
        )
    return pa.table(columns).select(sums.column_names)


def sums_to_bar_columns(sums: pa.Table) -> dict[str, pa.Array | pa.ChunkedArray]:
    """Return the values of bars as the tables hold them. A sum that they cannot hold exactly is null."""
    sides = [_decimals_to_words(_to_single_array(sums[name])).astype(np.int64) for name in _VOLUMES[:3]]
    volume = _word_sums_to_decimals(sides[0] + sides[1] + sides[2], _AMOUNT)
    has_sides = pc.equal(sums["unsided_volume"], pa.scalar(0, _AMOUNT))
    bars = {name: sums[name] for name in ("open", "high", "low", "close", "trades")}
    bars["volume"] = _to_stored_decimal(volume)
    bars["quote_volume"] = _to_stored_decimal(sums["quote_volume"])
    for name in ("buy_volume", "sell_volume"):
        bars[name] = pc.if_else(has_sides, _to_stored_decimal(sums[name]), None)
    # Trades that were imported without ids have negative numbers.
    for name, number in (("first_trade_id", sums["first_number"]), ("last_trade_id", sums["last_number"])):
        bars[name] = pc.if_else(pc.less(number, 0), None, number)
    return bars


def trade_quote_amounts(trades: pa.Table) -> pa.Array:
    """Return each trade's amount in the quote asset: as the exchange sent it, or else price times amount."""
    sent = _to_single_array(trades["quote_amount"]).cast(_QUOTE)
    if not sent.null_count:
        return sent
    price = _to_single_array(trades["price"])
    amount = _to_single_array(trades["amount"])
    # Arrow cannot multiply two decimals of the full stored precision, so narrow the smaller factor first. One factor is
    # always small enough if the product can be stored.
    is_price_small = pc.less(pc.abs(price), _FACTOR_BELOW)
    small = pc.if_else(is_price_small, price, amount)
    large = pc.if_else(is_price_small, amount, price)
    fits = pc.less(pc.abs(small), _FACTOR_BELOW)
    narrow = pc.if_else(fits, small, pa.scalar(0, _STORED)).cast(pa.decimal256(28, STORED_DECIMALS))
    product = pc.multiply(narrow, large.cast(pa.decimal256(38, STORED_DECIMALS))).cast(_QUOTE)
    return pc.coalesce(sent, pc.if_else(fits, product, pa.scalar(_STORED_BELOW, _QUOTE)))


def _quote_sums(trades: pa.Table, firsts: _Indices) -> pa.Array:
    sent = _to_single_array(trades["quote_amount"])
    if sent.null_count:
        return _word_sums_to_decimals(_word_sums(_decimals_to_words(trade_quote_amounts(trades)), firsts), _QUOTE)
    return _word_sums_to_decimals(
        _word_sums(_decimals_to_words(sent), firsts), pa.decimal256(58, STORED_DECIMALS)
    ).cast(_QUOTE)


def _to_stored_decimal(numbers: pa.Array | pa.ChunkedArray) -> pa.Array | pa.ChunkedArray:
    is_small = pc.less(pc.abs(numbers), pa.scalar(_STORED_BELOW, numbers.type))
    is_exact = pc.equal(pc.round(numbers, STORED_DECIMALS), numbers)
    return pc.if_else(pc.and_(is_small, is_exact), numbers, None).cast(_STORED)


def _to_single_array(column: pa.Array | pa.ChunkedArray) -> pa.Array:
    if isinstance(column, pa.ChunkedArray):
        return column.chunk(0) if column.num_chunks == 1 else column.combine_chunks()
    return column


def _to_numpy_mask(flags: pa.Array) -> npt.NDArray[np.bool_]:
    return np.asarray(flags.to_numpy(zero_copy_only=False))


def _decimals_to_words(numbers: pa.Array) -> npt.NDArray[np.uint32]:
    """Return decimals without nulls as rows of 32-bit words, the lowest first."""
    width = numbers.type.byte_width // 4
    words = np.frombuffer(numbers.buffers()[1], np.uint32, (numbers.offset + len(numbers)) * width)
    return words.reshape(-1, width)[numbers.offset :]


def _word_sums(
    words: npt.NDArray[np.uint32], firsts: _Indices, is_counted: npt.NDArray[np.bool_] | None = None
) -> npt.NDArray[np.int64]:
    """Sum each 32-bit word separately, without carries; exact for up to 2^31 rows. The highest word is signed."""
    sums = np.empty((len(firsts), words.shape[1]), np.int64)
    pairs = words.view(np.int64)
    for index in range(pairs.shape[1]):
        pair = pairs[:, index] if is_counted is None else pairs[:, index] * is_counted
        is_highest = index == pairs.shape[1] - 1
        upper = np.add.reduceat((pair if is_highest else pair.view(np.uint64)) >> _WORD_BITS, firsts).view(np.int64)
        # Summing whole 64-bit values may overflow, but subtracting the sum of their upper halves still leaves the exact
        # sum of their lower halves.
        sums[:, 2 * index] = np.add.reduceat(pair, firsts) - (upper << _WORD_BITS)
        sums[:, 2 * index + 1] = upper
    return sums


def _word_sums_to_decimals(sums: npt.NDArray[np.int64], decimal: pa.DataType) -> pa.Array:
    """Convert the result of :func:`_word_sums` to decimals by propagating the carries."""
    words = np.empty((len(sums), _WORDS), np.uint32)
    carry = np.zeros(len(sums), np.int64)
    for index in range(_WORDS):
        if index < sums.shape[1]:
            carry += sums[:, index]
        words[:, index] = carry.astype(np.uint32)
        carry >>= _WORD_BITS
    return pa.Array.from_buffers(decimal, len(sums), [None, pa.py_buffer(words)])


def _min_or_max_per_run(numbers: pa.Array, firsts: _Indices, pick: np.ufunc) -> pa.Array:
    """Return each run's highest or lowest 128-bit decimal: by the upper halves, and among equal ones by the lower."""
    halves = _decimals_to_words(numbers).view(np.uint64)
    upper = halves[:, 1].view(np.int64)
    best_upper = pick.reduceat(upper, firsts)
    is_best = upper == np.repeat(best_upper, np.diff(firsts, append=len(numbers)))
    never = np.uint64(0 if pick is np.maximum else 2**64 - 1)
    best_lower = pick.reduceat(np.where(is_best, halves[:, 0], never), firsts)
    best = np.stack([best_lower, best_upper.view(np.uint64)], axis=1)
    return pa.Array.from_buffers(numbers.type, len(firsts), [None, pa.py_buffer(best)])
