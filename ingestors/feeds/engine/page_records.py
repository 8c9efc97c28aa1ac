"""Turns a page of trades without consecutive ids into a record for the job that stores past rows (spec 0033)."""

from __future__ import annotations

import struct
from collections.abc import Sequence

from ingestors.feeds.engine.values import LiveTrade
from relay.model.scaled import from_scaled, to_scaled
from relay.model.sources import API
from relay.protocol.v1.market_pb2 import PastRows

__all__ = ["page_record"]


def page_record(trades: Sequence[LiveTrade]) -> PastRows:
    """Return a record of the trades, which has no spans yet.

    Raises:
        PeerError: BAD_ANSWER, a number does not fit the scale of the others.
    """
    prices, price_decimals = _in_one_scale([(trade.price, trade.price_decimals) for trade in trades])
    amounts, amount_decimals = _in_one_scale([(trade.amount, trade.amount_decimals) for trade in trades])
    ids = [trade.exchange_id for trade in trades]
    return PastRows(
        source=API,
        is_unnumbered=True,
        times=_column([trade.time_ns for trade in trades]),
        prices=_column(prices),
        amounts=_column(amounts),
        taker_buys=bytes(trade.taker_buy for trade in trades),
        price_decimals=price_decimals,
        amount_decimals=amount_decimals,
        block_numbers=[index for index, trade in enumerate(trades) if trade.is_block],
        exchange_ids=ids if all(ids) else (),
    )


def _in_one_scale(numbers: Sequence[tuple[int, int]]) -> tuple[list[int], int]:
    most = max((decimals for _, decimals in numbers), default=0)
    units = [one if decimals == most else to_scaled(from_scaled(one, decimals), most) for one, decimals in numbers]
    return units, most


def _column(values: Sequence[int]) -> bytes:
    return struct.pack(f"<{len(values)}q", *values)
