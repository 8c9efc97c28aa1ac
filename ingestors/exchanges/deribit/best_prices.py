"""Deribit's best prices by REST: ``public/ticker``. Its summary of many markets has no amounts."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from operator import itemgetter
from typing import Any

from ingestors.clock import Clock
from ingestors.engine.values import Listing
from ingestors.exchanges.definition import AdapterContext, BestPrices
from ingestors.exchanges.http import HostClient
from ingestors.exchanges.numbers import as_object
from ingestors.exchanges.quotes import polled_quotes
from relay.protocol.v1.book_pb2 import Quote

__all__ = ["open_best_prices"]


def open_best_prices(context: AdapterContext[Any], host: HostClient, _adapter: object) -> BestPrices:
    """Return a source that polls Deribit's best prices."""
    return BestPrices(partial(_fetch_best_prices, host, context.clock), markets_max=1, pause_ns=0)


async def _fetch_best_prices(host: HostClient, clock: Clock, listings: Sequence[Listing]) -> list[Quote]:
    """Fetch one market's best prices.

    ``{"best_bid_price": 1.5, "best_bid_amount": 20, "best_ask_price": 1.6, "best_ask_amount": 7}``
    """
    answer = await host.get("/api/v2/public/ticker", {"instrument_name": listings[0].socket_symbol})
    row = as_object(as_object(answer.json, "an envelope").get("result"), "a ticker")
    levels = itemgetter("best_bid_price", "best_bid_amount", "best_ask_price", "best_ask_amount")
    return polled_quotes([(listings[0], row)], levels, received_ns=clock.wall_ns())
