"""Chooses the markets and kinds that ``relay record add`` records for an asset, or for the most traded ones."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from decimal import Decimal
from functools import partial
from typing import NamedTuple

from relay.errors import PeerError, RetryableError
from relay.model.assets import DOLLARS, asset_of, asset_of_market, checked_asset
from relay.model.exchanges import EXCHANGES
from relay.model.kinds.registry import DERIVATIVE, LIQUIDATION, QUOTE, TICK
from relay.protocol.asset_recordings import is_asset_market, served_kinds
from relay.protocol.codes import ErrorCode
from relay_client.common.flow import Flow
from relay_client.connection.context import ClientContext
from relay_client.market_flows import find_symbols, read_statistics
from relay_client.values.symbols import Symbol, SymbolList

__all__ = [
    "ASSET_KINDS",
    "TOP_KINDS",
    "MarketChoice",
    "choose_asset",
    "choose_top",
    "listed_tickers",
    "refresh_market_lists",
]

ASSET_KINDS = (TICK.name, QUOTE.name, DERIVATIVE.name, LIQUIDATION.name)
TOP_KINDS = (DERIVATIVE.name,)
"""Prices, funding and open interest. The quotes of a hundred assets would be too many for a small server."""
_MARKETS_MAX = 10_000
_NO_MARKET = "//"


class MarketChoice(NamedTuple):
    """The markets to record.

    Attributes:
        kinds: by asset and ticker, those of the wanted kinds that the market has.
        notices: why some markets may be missing.
    """

    kinds: dict[str, dict[str, list[str]]]
    notices: list[str]


def choose_asset(
    context: ClientContext, name: str, kinds: Sequence[str], timeout_s: float | None
) -> Flow[MarketChoice]:
    """Choose an asset's spot markets and perpetuals in dollars, on all served exchanges."""
    asset = checked_asset(name)
    served: list[Symbol] = []
    notices = []
    for text in _search_texts(asset):
        found = yield from _search(context, timeout_s, text=text)
        if found.error:
            notices.append(str(found.error))
        for exchange in sorted({market.exchange for market in found}):
            served += yield from _served_markets(context, timeout_s, exchange, text=text)
    if not (chosen := _kinds_by_asset(served, kinds).get(asset)):
        raise PeerError(
            f"expected a ticker such as BTC/USDT.BINANCE, or an asset that has these kinds against {', '.join(DOLLARS)}"
            f", got {asset}; `relay symbols {asset} --contracts` searches the markets",
            code=ErrorCode.UNKNOWN_SYMBOL,
        )
    return MarketChoice({asset: chosen}, list(dict.fromkeys(notices)))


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
    of_bitcoin = yield from _search(context, timeout_s, text="BTC/")
    notices = [str(of_bitcoin.error)] if of_bitcoin.error else []
    for exchange in sorted({market.exchange for market in of_bitcoin}):
        listed = yield from _served_markets(context, timeout_s, exchange)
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
                volumes[_asset(markets[row.ticker])] += row.usd_volume
    recordable = _kinds_by_asset(markets.values(), kinds)
    ranked = sorted((recordable.keys() & volumes.keys()) - set(DOLLARS), key=lambda asset: (-volumes[asset], asset))
    if not ranked:
        advice = "; ".join(notices) or "add an exchange that has perpetuals, or choose other kinds"
        raise PeerError(
            f"expected traded markets with these kinds, found none; {advice}", code=ErrorCode.UNKNOWN_SYMBOL
        )
    chosen = _kinds_by_asset(markets.values(), [*kinds, *also])
    return MarketChoice({asset: chosen[asset] for asset in ranked[:count]}, notices)


def listed_tickers(context: ClientContext, name: str, timeout_s: float | None) -> Flow[set[str]]:
    """Return all tickers that have an asset's name, also delisted ones."""
    asset = checked_asset(name)
    found: list[Symbol] = []
    for text in _search_texts(asset):
        found += yield from _search(context, timeout_s, text=text)
    return {market.ticker for market in found if _asset(market) == asset}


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


def _search_texts(asset: str) -> list[str]:
    """Return an asset's name, and those of its names at single exchanges that a search for it would not find."""
    aliases = (pair for facts in EXCHANGES.values() for pair in {**facts.assets, **facts.contract_assets}.items())
    return [asset, *sorted({base for base, usual in aliases if asset_of(usual).asset == asset and asset not in base})]


def _search(context: ClientContext, timeout_s: float | None, *, text: str = "", exchange: str = "") -> Flow[SymbolList]:
    search = partial(find_symbols, context, ticker="", refresh=False, contracts=True, limit=_MARKETS_MAX)
    return search(text=text, exchange=exchange, timeout_s=timeout_s)


def _served_markets(
    context: ClientContext, timeout_s: float | None, exchange: str, *, text: str = ""
) -> Flow[list[Symbol]]:
    """Return an exchange's markets; none if it is known only from an import or from earlier settings."""
    try:
        found = yield from _search(context, timeout_s, text=text, exchange=exchange)
    except PeerError as error:
        if error.code != ErrorCode.UNKNOWN_EXCHANGE:
            raise
        return []
    return list(found)


def _asset(market: Symbol) -> str:
    return asset_of_market(market.ticker, market.native_symbol).asset


def _kinds_by_asset(markets: Iterable[Symbol], kinds: Sequence[str]) -> dict[str, dict[str, list[str]]]:
    found: dict[str, dict[str, list[str]]] = {}
    for market in markets:
        served = served_kinds(market.ticker, kinds, dict(market.unserved))
        if served and is_asset_market(market.ticker) and market.status == "ACTIVE" and not market.alias_of:
            found.setdefault(_asset(market), {})[market.ticker] = served
    return found
