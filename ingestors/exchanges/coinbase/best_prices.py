"""Coinbase's best prices by REST, for one market at a time: "Get product book" and "Get Public Product Book"."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from ingestors.clock import Clock
from ingestors.engine.values import Listing
from ingestors.exchanges.coinbase.settings import CoinbaseSettings
from ingestors.exchanges.definition import AdapterContext, BestPrices
from ingestors.exchanges.http import HostClient
from ingestors.exchanges.numbers import as_object
from ingestors.exchanges.quotes import polled_quotes
from relay.protocol.v1.book_pb2 import Quote

__all__ = ["open_best_prices"]


def open_best_prices(context: AdapterContext[CoinbaseSettings], host: HostClient, _adapter: object) -> BestPrices:
    """Return a source that polls best prices from the configured Coinbase API."""
    fetch = _fetch_from_advanced_api if context.config.own.api == "advanced" else _fetch_from_exchange_api
    return BestPrices(partial(fetch, host, context.clock), markets_max=1, pause_ns=0)


async def _fetch_from_exchange_api(host: HostClient, clock: Clock, listings: Sequence[Listing]) -> list[Quote]:
    """Fetch one quote from the Exchange API: ``{"bids": [["1.5", "20", 1]], "asks": [["1.6", "7", 2]]}``."""
    answer = await host.get(f"/products/{listings[0].native_symbol}/book", {"level": 1}, endpoint="book")
    rows = [(listings[0], as_object(answer.json, "a book"))]
    return polled_quotes(rows, partial(_best_level_values, (0, 1)), received_ns=clock.wall_ns())


async def _fetch_from_advanced_api(host: HostClient, clock: Clock, listings: Sequence[Listing]) -> list[Quote]:
    """Fetch one quote from the Advanced Trade API.

    ``{"pricebook": {"bids": [{"price": "1.5", "size": "20"}], "asks": [{"price": "1.6", "size": "7"}]}}``
    """
    params: dict[str, str | int] = {"product_id": listings[0].native_symbol, "limit": 1}
    answer = await host.get("/api/v3/brokerage/market/product_book", params, headers={"Cache-Control": "no-cache"})
    rows = [(listings[0], as_object(as_object(answer.json, "an envelope").get("pricebook"), "a book"))]
    return polled_quotes(rows, partial(_best_level_values, ("price", "size")), received_ns=clock.wall_ns())


def _best_level_values(keys: Sequence[object], book: Mapping[str, Any]) -> list[object]:
    return [book[side][0][key] if book[side] else "" for side in ("bids", "asks") for key in keys]
