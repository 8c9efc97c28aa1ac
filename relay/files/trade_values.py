"""Gives imported trades the values that the exchange's feed gives the same trades."""

from __future__ import annotations

import pyarrow as pa
import pyarrow.compute as pc

from relay.files.cells.numbers import NUMBER
from relay.model.evidence import COUNTED_NUMBERS
from relay.model.periods import MILLISECOND_NS
from relay.model.tickers import Ticker
from relay.model.venues import has_base_amounts

__all__ = ["cut_to_milliseconds", "with_counted_numbers", "with_quote_amounts"]


def with_quote_amounts(trades: pa.Table, ticker: Ticker) -> pa.Table:
    """Fill absent quote amounts with price times amount, if the market's amounts are in the base asset.

    A product that does not fit the column exactly stays null.
    """
    stated = trades["quote_amount"]
    if not stated.null_count or not has_base_amounts(ticker):
        return trades
    # The precisions 38 and 37 are the largest whose product fits a decimal256.
    prices = trades["price"].cast(pa.decimal256(38, 18))
    amounts = trades["amount"].cast(pa.decimal256(37, 18), safe=False)
    exact = pc.multiply(prices, amounts)
    stored = exact.cast(NUMBER, safe=False)
    fits = pc.and_(pc.equal(stored.cast(exact.type), exact), pc.less(exact.cast(pa.float64()), 1e19))
    return _with_column(trades, "quote_amount", pc.coalesce(stated, pc.if_else(fits, stored, None)))


def cut_to_milliseconds(trades: pa.Table) -> pa.Table:
    """Truncate trade times to milliseconds, for files that are more precise than the exchange's live feed."""
    return _with_column(trades, "time", pc.multiply(pc.divide(trades["time"], MILLISECOND_NS), MILLISECOND_NS))


def with_counted_numbers(trades: pa.Table) -> pa.Table:
    """Turn consecutive ids into consecutive local numbers, for a market whose feed has local ones."""
    return _with_column(trades, "id", pc.add(trades["id"], COUNTED_NUMBERS.start))


def _with_column(trades: pa.Table, name: str, values: pa.ChunkedArray) -> pa.Table:
    return trades.set_column(trades.schema.get_field_index(name), name, values)
