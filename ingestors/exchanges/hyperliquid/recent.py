"""Hyperliquid's few newest trades by REST. Older ones cannot be fetched."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from ingestors.clock import Clock
from ingestors.engine.values import Listing
from ingestors.exchanges.channels import side_of
from ingestors.exchanges.http import HostClient
from ingestors.exchanges.hyperliquid.weights import query_weight
from ingestors.exchanges.numbers import as_list, whole
from ingestors.exchanges.trade_paging import read_recent
from ingestors.exchanges.trade_parsing import Scale, make_unnumbered, ticks_ns
from ingestors.feeds.engine.values import LiveTrade

__all__ = ["recent_trades"]


async def recent_trades(host: HostClient, clock: Clock, listing: Listing) -> Sequence[LiveTrade]:
    """Return the newest trades, oldest first."""
    query = {"type": "recentTrades", "coin": listing.socket_symbol}
    answer = await host.get("/info", weight=query_weight(query), body=query)
    return read_recent(as_list(answer.json, "trades"), _parse_trade, listing=listing, received_ns=clock.wall_ns())


def _parse_trade(row: Mapping[str, Any], scale: Scale, received_ns: int) -> LiveTrade:
    return make_unnumbered(
        scale,
        f"{row['time']}-{row['tid']}",
        ticks_ns(whole(row["time"])),
        price=str(row["px"]),
        amount=str(row["sz"]),
        taker_buy=side_of(str(row["side"]), "B", "A"),
        exchange_id=str(row["tid"]),
        received_ns=received_ns,
    )
