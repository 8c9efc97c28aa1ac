"""The listed markets that an asset's name stands for."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial
from typing import NamedTuple

from relay.errors import PeerError
from relay.model.assets import DOLLARS, asset_of, asset_of_market, checked_asset
from relay.model.exchanges import EXCHANGES
from relay.protocol.asset_recordings import is_asset_market, served_kinds
from relay.protocol.codes import ErrorCode
from relay_client.common.flow import Flow
from relay_client.connection.context import ClientContext
from relay_client.market_flows import find_symbols
from relay_client.values.symbols import Symbol, SymbolList

__all__ = [
    "MarketChoice",
    "asset_of_symbol",
    "choose_asset",
    "kinds_by_asset",
    "listed_tickers",
    "search_markets",
    "served_markets",
]

_MARKETS_MAX = 10_000


class MarketChoice(NamedTuple):
    """The markets that some assets stand for.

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
        found = yield from search_markets(context, timeout_s, text=text)
        if found.error:
            notices.append(str(found.error))
        for exchange in sorted({market.exchange for market in found}):
            served += yield from served_markets(context, timeout_s, exchange, text=text)
    if not (chosen := kinds_by_asset(served, kinds).get(asset)):
        raise PeerError(
            f"expected a ticker such as BTC/USDT.BINANCE, or an asset that has these kinds against {', '.join(DOLLARS)}"
            f", got {asset}; `relay symbols {asset} --contracts` searches the markets",
            code=ErrorCode.UNKNOWN_SYMBOL,
        )
    return MarketChoice({asset: chosen}, list(dict.fromkeys(notices)))


def listed_tickers(context: ClientContext, name: str, timeout_s: float | None) -> Flow[set[str]]:
    """Return all tickers that have an asset's name, also delisted ones."""
    asset = checked_asset(name)
    found: list[Symbol] = []
    for text in _search_texts(asset):
        found += yield from search_markets(context, timeout_s, text=text)
    return {market.ticker for market in found if asset_of_symbol(market) == asset}


def _search_texts(asset: str) -> list[str]:
    """Return an asset's name, and those of its names at single exchanges that a search for it would not find."""
    aliases = (pair for facts in EXCHANGES.values() for pair in {**facts.assets, **facts.contract_assets}.items())
    return [asset, *sorted({base for base, usual in aliases if asset_of(usual).asset == asset and asset not in base})]


def search_markets(
    context: ClientContext, timeout_s: float | None, *, text: str = "", exchange: str = ""
) -> Flow[SymbolList]:
    """Return the spot markets and contracts that match a text, of one exchange or of all."""
    search = partial(find_symbols, context, ticker="", refresh=False, contracts=True, limit=_MARKETS_MAX)
    return search(text=text, exchange=exchange, timeout_s=timeout_s)


def served_markets(
    context: ClientContext, timeout_s: float | None, exchange: str, *, text: str = ""
) -> Flow[list[Symbol]]:
    """Return an exchange's markets; none if it is known only from an import or from earlier settings."""
    try:
        found = yield from search_markets(context, timeout_s, text=text, exchange=exchange)
    except PeerError as error:
        if error.code != ErrorCode.UNKNOWN_EXCHANGE:
            raise
        return []
    return list(found)


def asset_of_symbol(market: Symbol) -> str:
    """Return the asset that a market's name claims."""
    return asset_of_market(market.ticker, market.native_symbol).asset


def kinds_by_asset(markets: Iterable[Symbol], kinds: Sequence[str]) -> dict[str, dict[str, list[str]]]:
    """Return, by asset and ticker, those of some kinds that each traded market in dollars has."""
    found: dict[str, dict[str, list[str]]] = {}
    for market in markets:
        served = served_kinds(market.ticker, kinds, dict(market.unserved))
        if served and is_asset_market(market.ticker) and market.status == "ACTIVE" and not market.alias_of:
            found.setdefault(asset_of_symbol(market), {})[market.ticker] = served
    return found
