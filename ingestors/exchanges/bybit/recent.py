"""Bybit's newest trades by REST: 60 of a spot market, 1,000 of a contract. Older ones are only in its archive."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from ingestors.clock import Clock
from ingestors.engine.values import Listing
from ingestors.exchanges.channels import side_of
from ingestors.exchanges.http import HostClient
from ingestors.exchanges.numbers import as_list, as_object, whole
from ingestors.exchanges.trade_paging import read_recent
from ingestors.exchanges.trade_parsing import Scale, make_unnumbered, ticks_ns
from ingestors.feeds.engine.values import LiveTrade

__all__ = ["recent_trades"]


async def recent_trades(host: HostClient, clock: Clock, listing: Listing) -> Sequence[LiveTrade]:
    """Return the newest trades, oldest first."""
    category = listing.segment or "spot"
    limit = 60 if category == "spot" else 1_000
    answer = await host.get(
        "/v5/market/recent-trade", {"category": category, "symbol": listing.socket_symbol, "limit": limit}
    )
    result = as_object(as_object(answer.json, "an envelope").get("result"), "a result")
    return read_recent(
        as_list(result.get("list"), "trades"), _parse_trade, listing=listing, received_ns=clock.wall_ns()
    )


def _parse_trade(row: Mapping[str, Any], scale: Scale, received_ns: int) -> LiveTrade:
    return make_unnumbered(
        scale,
        str(row["execId"]),
        ticks_ns(whole(row["time"])),
        price=str(row["price"]),
        amount=str(row["size"]),
        taker_buy=side_of(str(row["side"]), "Buy", "Sell"),
        received_ns=received_ns,
        sequence=whole(row["seq"]) if row.get("seq") else None,
        is_block=row["isBlockTrade"] is True if "isBlockTrade" in row else None,
    )
