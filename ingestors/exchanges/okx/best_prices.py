"""OKX's best prices by REST: "Get tickers", for each type of instrument."""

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
    """Return a source that polls OKX's best prices."""
    return BestPrices(partial(_fetch_best_prices, host, context.clock))


async def _fetch_best_prices(host: HostClient, clock: Clock, listings: Sequence[Listing]) -> list[Quote]:
    """Fetch the best prices of some markets.

    ``{"instId": "ABC-USDT", "bidPx": "1.5", "bidSz": "20", "askPx": "1.6", "askSz": "7"}``
    """
    by_name: dict[object, Any] = {}
    for type_name in sorted({_instrument_type(listing) for listing in listings}):
        answer = await host.get("/api/v5/market/tickers", {"instType": type_name})
        rows = as_list(as_object(answer.json, "an envelope").get("data"), "tickers")
        by_name.update((as_object(row, "a ticker").get("instId"), row) for row in rows)
    found = ((listing, by_name.get(listing.socket_symbol)) for listing in listings)
    return polled_quotes(found, itemgetter("bidPx", "bidSz", "askPx", "askSz"), received_ns=clock.wall_ns())


def _instrument_type(listing: Listing) -> str:
    if not listing.ticker.settle:
        return "SPOT"
    return "SWAP" if listing.socket_symbol.endswith("-SWAP") else "FUTURES"
