"""Hyperliquid's best prices by REST: "L2 book snapshot", for one market at a time."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from ingestors.clock import Clock
from ingestors.engine.values import Listing
from ingestors.exchanges.definition import AdapterContext, BestPrices
from ingestors.exchanges.http import HostClient
from ingestors.exchanges.hyperliquid.weights import query_weight
from ingestors.exchanges.numbers import as_object, whole
from ingestors.exchanges.quotes import polled_quotes
from ingestors.exchanges.trade_parsing import ticks_ns
from relay.protocol.v1.book_pb2 import Quote

__all__ = ["open_best_prices"]


def open_best_prices(context: AdapterContext[Any], host: HostClient, _adapter: object) -> BestPrices:
    """Return a source that polls Hyperliquid's best prices."""
    return BestPrices(partial(_fetch_best_prices, host, context.clock), markets_max=1, pause_ns=0)


async def _fetch_best_prices(host: HostClient, clock: Clock, listings: Sequence[Listing]) -> list[Quote]:
    """Fetch one market's best prices.

    ``{"time": …, "levels": [[{"px": "1.5", "sz": "20", "n": 1}], [{"px": "1.6", "sz": "7", "n": 2}]]}``
    """
    query = {"type": "l2Book", "coin": listings[0].socket_symbol}
    answer = await host.get("/info", weight=query_weight(query), endpoint="l2Book", body=query)
    rows = [(listings[0], as_object(answer.json, "a book"))]
    return polled_quotes(
        rows, _best_level_values, received_ns=clock.wall_ns(), time_ns=lambda row: ticks_ns(whole(row["time"]))
    )


def _best_level_values(book: Mapping[str, Any]) -> list[object]:
    return [side[0][name] if side else "" for side in book["levels"] for name in ("px", "sz")]
