"""Chooses the markets and kinds that ``relay record add`` records for an asset, or for the most traded ones."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from decimal import Decimal

from relay.errors import PeerError, RetryableError
from relay.model.assets import DOLLARS
from relay.model.kinds.registry import DERIVATIVE, LIQUIDATION, QUOTE, TICK
from relay.protocol.codes import ErrorCode
from relay_client.asset_markets import (
    MarketChoice,
    asset_of_symbol,
    choose_asset,
    kinds_by_asset,
    search_markets,
    served_markets,
)
from relay_client.common.flow import Flow
from relay_client.connection.context import ClientContext
from relay_client.market_flows import find_symbols, read_statistics
from relay_client.values.symbols import Symbol

__all__ = [
    "ASSET_KINDS",
    "TOP_KINDS",
    "MarketChoice",
    "choose_asset",
    "choose_top",
    "refresh_market_lists",
]

ASSET_KINDS = (TICK.name, QUOTE.name, DERIVATIVE.name, LIQUIDATION.name)
TOP_KINDS = (DERIVATIVE.name,)
"""Prices, funding and open interest. The quotes of a hundred assets would be too many for a small server."""
_NO_MARKET = "//"


def choose_top(
    context: ClientContext, count: int, kinds: Sequence[str], timeout_s: float | None, *, also: Sequence[str] = ()
) -> Flow[MarketChoice]:
    """Choose the markets of the assets with the largest volume in 24 hours, summed over all served exchanges.

    Args:
        also: further kinds to record, which alone do not make an asset eligible.
    """
    markets: dict[str, Symbol] = {}
    volumes: defaultdict[str, Decimal] = defaultdict(Decimal)
    # One reply cannot hold the markets of all exchanges, and every exchange lists BTC.
    of_bitcoin = yield from search_markets(context, timeout_s, text="BTC/")
    notices = [str(of_bitcoin.error)] if of_bitcoin.error else []
    for exchange in sorted({market.exchange for market in of_bitcoin}):
        listed = yield from served_markets(context, timeout_s, exchange)
        if not listed:
            continue
        markets |= {market.ticker: market for market in listed if not market.alias_of}
        try:
            statistics = yield from read_statistics(context, exchange, contracts=True, timeout_s=timeout_s)
        except (PeerError, RetryableError) as error:
            notices.append(f"the volume of {exchange} does not count: {error}")
            continue
        for row in statistics:
            if row.ticker in markets and row.usd_volume:
                volumes[asset_of_symbol(markets[row.ticker])] += row.usd_volume
    recordable = kinds_by_asset(markets.values(), kinds)
    ranked = sorted((recordable.keys() & volumes.keys()) - set(DOLLARS), key=lambda asset: (-volumes[asset], asset))
    if not ranked:
        advice = "; ".join(notices) or "add an exchange that has perpetuals, or choose other kinds"
        raise PeerError(
            f"expected traded markets with these kinds, found none; {advice}", code=ErrorCode.UNKNOWN_SYMBOL
        )
    chosen = kinds_by_asset(markets.values(), [*kinds, *also])
    return MarketChoice({asset: chosen[asset] for asset in ranked[:count]}, notices)


def refresh_market_lists(context: ClientContext, timeout_s: float | None) -> Flow[list[str]]:
    """Fetch every exchange's list of markets, and wait until all are stored. Return why some may be missing.

    A search is answered as soon as anything matches, so a new server would seem to have only its fastest exchanges.
    One that matches nothing waits for all of them.
    """
    try:
        yield from find_symbols(
            context, ticker="", exchange="", text=_NO_MARKET, refresh=True, contracts=True, limit=1, timeout_s=timeout_s
        )
    except (PeerError, RetryableError) as error:
        return [f"markets may be missing, and are added when their lists arrive: {error}"]
    return []
