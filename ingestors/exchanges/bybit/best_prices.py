"""Bybit's best prices by REST: "Get Tickers", for one category."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from operator import itemgetter
from typing import Any

from ingestors.clock import Clock
from ingestors.engine.values import Listing
from ingestors.exchanges.definition import AdapterContext, BestPrices
from ingestors.exchanges.http import HostClient
from ingestors.exchanges.numbers import as_list, as_object
from ingestors.exchanges.quotes import polled_quotes
from relay.protocol.v1.book_pb2 import Quote

__all__ = ["open_best_prices"]


def open_best_prices(context: AdapterContext[Any], host: HostClient, _adapter: object) -> BestPrices:
    """Return a source that polls Bybit's best prices."""
    return BestPrices(partial(_fetch_best_prices, host, context.clock))


async def _fetch_best_prices(host: HostClient, clock: Clock, listings: Sequence[Listing]) -> list[Quote]:
    """Fetch the best prices of some markets of one category.

    ``{"symbol": "ABCUSDT", "bid1Price": "1.5", "bid1Size": "20", "ask1Price": "1.6", "ask1Size": "7"}``
    """
    params = {"category": listings[0].segment or "spot"}
    if len(listings) == 1:
        params["symbol"] = listings[0].socket_symbol
    answer = await host.get("/v5/market/tickers", params)
    result = as_object(as_object(answer.json, "an envelope").get("result"), "a result")
    by_name = {as_object(row, "a ticker").get("symbol"): row for row in as_list(result.get("list"), "tickers")}
    found = ((listing, by_name.get(listing.socket_symbol)) for listing in listings)
    levels = itemgetter("bid1Price", "bid1Size", "ask1Price", "ask1Size")
    return polled_quotes(found, levels, received_ns=clock.wall_ns())
