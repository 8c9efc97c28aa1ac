"""Kraken's best prices by REST: "Get Ticker Information"."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from ingestors.clock import Clock
from ingestors.engine.values import Listing
from ingestors.exchanges.definition import AdapterContext, BestPrices
from ingestors.exchanges.http import HostClient
from ingestors.exchanges.kraken.rest import KrakenAdapter
from ingestors.exchanges.quotes import polled_quotes
from relay.protocol.v1.book_pb2 import Quote

__all__ = ["open_best_prices"]

_PAUSE_NS = 6 * 10**9


def open_best_prices(context: AdapterContext[Any], _host: HostClient, adapter: KrakenAdapter) -> BestPrices:
    """Return a source that polls Kraken's best prices. REST rounds the amounts, so only prices are compared."""
    return BestPrices(partial(_fetch_best_prices, adapter, context.clock), pause_ns=_PAUSE_NS, has_amounts=False)


async def _fetch_best_prices(adapter: KrakenAdapter, clock: Clock, listings: Sequence[Listing]) -> list[Quote]:
    """Fetch the best prices: ``{"ABCUSD": {"b": ["1.5", "20", "20.000"], "a": ["1.6", "7", "7.000"]}}``."""
    entries = await adapter.tickers(listings)
    found = ((listing, entries.get(listing.native_symbol)) for listing in listings)
    return polled_quotes(found, _best_prices_with_dummy_amounts, received_ns=clock.wall_ns())


def _best_prices_with_dummy_amounts(row: Mapping[str, Any]) -> tuple[object, ...]:
    """Return bid and ask with a dummy amount of 1, since an amount rounded to 0 would look like an empty side."""
    return row["b"][0], "1", row["a"][0], "1"
