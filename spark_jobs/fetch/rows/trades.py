"""The columns of fetched trades → rows of ``market.ticks``. No I/O."""

from __future__ import annotations

from decimal import Decimal
from typing import Any

import numpy as np
import pyarrow as pa

from relay.model.contracts import AmountUnit
from relay.model.id_series import SERIES_STEP
from relay.model.scaled import INT64_MAX, STORED_DECIMALS, stored_number
from relay.protocol.v1 import market_pb2
from spark_jobs.runtime.records import RawRecord
from spark_jobs.ticks.decode import ticks_table

__all__ = ["check_trades", "second_trade_rows", "trade_rows"]

_NUMBER_MAX = 10**18


def check_trades(message: market_pb2.PastRows) -> None:
    """Raise ``ValueError`` or ``PeerError`` for invalid columns."""
    count = len(message.taker_buys)
    columns = message.times, message.prices, message.amounts
    if any(len(column) != 8 * count for column in columns):
        raise ValueError(f"expected {count} values in each column")
    _, prices, amounts = (np.frombuffer(column, "<i8") for column in columns)
    numbers = [message.first_number, *(n for span in message.spans for n in (span.first_number, span.last_number))]
    faults = {
        "prices and amounts above zero": count and min(prices.min(), amounts.min()) <= 0,
        f"at most {STORED_DECIMALS} decimals": max(message.price_decimals, message.amount_decimals) > STORED_DECIMALS,
        "a contract size above zero": message.contract_size and stored_number(message.contract_size) <= 0,
        "an exchange's id for each trade, or none": len(message.exchange_ids) not in (0, count),
        "ids below 10^18": max(numbers) + count > _NUMBER_MAX,
    }
    if expected := [text for text, is_wrong in faults.items() if is_wrong]:
        raise ValueError(f"expected {' and '.join(expected)}")


def trade_rows(record: RawRecord, message: market_pb2.PastRows) -> pa.Table:
    """Return fetched trades as rows of ``market.ticks``, flagged as backfill like those that fill a feed's gap."""
    times, prices, amounts = (np.frombuffer(one, "<i8") for one in (message.times, message.prices, message.amounts))
    count = len(times)
    (quotes, quote_decimals, lacks_quote) = _quote_amounts(message, prices, amounts)

    def same(value: object, kind: pa.DataType) -> pa.Array:
        return pa.repeat(pa.scalar(value, kind), count)

    numbers = np.arange(message.first_number, message.first_number + count)
    is_block = np.isin(numbers, list(message.block_numbers))
    return ticks_table(
        {
            "ticker": same(message.ticker, pa.string()),
            "trade_number": numbers,
            "is_block": pa.array(is_block, mask=~is_block),
            "time_ns": times,
            "price": prices,
            "price_decimals": np.full(count, message.price_decimals),
            "amount": amounts,
            "amount_decimals": np.full(count, message.amount_decimals),
            "quote_amount": pa.array(quotes, mask=lacks_quote),
            "quote_decimals": quote_decimals,
            "taker_buy": np.frombuffer(message.taker_buys, np.uint8) != 0,
            "backfill": same(True, pa.bool_()),
            "received_ns": same(0, pa.int64()),
            "exchange_trade_id": list(message.exchange_ids) or same(None, pa.string()),
            "sequence": same(None, pa.int64()),
            "log_partition": same(record.partition, pa.int32()),
            "log_offset": same(record.offset, pa.int64()),
        }
    )


def second_trade_rows(record: RawRecord, message: market_pb2.PastRows) -> pa.Table:
    """Return the record's ``second_of_id`` under the negated id, as an import stores it.

    Raises:
        ValueError, PeerError: it is invalid.
    """
    second = market_pb2.PastRows()
    second.CopyFrom(message.second_of_id)
    second.ticker = message.ticker
    second.contract_size = message.contract_size
    second.is_inverse = message.is_inverse
    second.exchange_ids[:] = [str(second.first_number)]
    check_trades(second)
    if not 0 < second.first_number < SERIES_STEP:
        raise ValueError("expected a shared id above 0 and below 10^16")
    rows = trade_rows(record, second)
    at = rows.schema.get_field_index("trade_number")
    return rows.set_column(at, rows.schema.field(at), pa.array([-second.first_number], pa.int64()))


def _quote_amounts(message: market_pb2.PastRows, prices: Any, amounts: Any) -> tuple[Any, Any, Any]:
    """Return the units and the decimals of the quote amounts, and which of them do not fit."""
    if not message.contract_size:
        decimals = message.price_decimals + message.amount_decimals
        lacking = (prices > INT64_MAX // amounts) | (decimals > STORED_DECIMALS)
        units = prices * amounts
        places = np.full(len(prices), decimals)
        # All trades of a page have the decimals of its finest one, so a product may fit without its trailing zeros.
        for index in np.flatnonzero(lacking).tolist():
            exact, exact_places = _without_trailing_zeros(int(prices[index]) * int(amounts[index]), decimals)
            if exact <= INT64_MAX and exact_places <= STORED_DECIMALS:
                units[index] = exact
                places[index] = exact_places
                lacking[index] = False
        return units, places, lacking
    unit = AmountUnit(Decimal(message.contract_size), message.is_inverse)
    quotes = [
        unit.scaled_quote(price, message.price_decimals, amount, message.amount_decimals)
        for price, amount in zip(prices.tolist(), amounts.tolist(), strict=True)
    ]
    units = np.array([min(one, INT64_MAX) for one, _ in quotes], np.int64)
    return units, np.array([places for _, places in quotes], np.int64), units == INT64_MAX


def _without_trailing_zeros(units: int, decimals: int) -> tuple[int, int]:
    while decimals and not units % 10:
        units //= 10
        decimals -= 1
    return units, decimals
