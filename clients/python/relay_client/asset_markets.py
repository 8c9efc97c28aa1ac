"""The listed markets that an asset's name stands for."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial
from typing import NamedTuple

from relay.errors import PeerError
from relay.model.assets import DOLLARS, asset_of, asset_of_market, checked_asset
from relay.model.contracts import is_contract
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
_ENDED = ("HALTED", "DELISTED")


class MarketChoice(NamedTuple):
    """The markets that some assets stand for.

    Attributes:
        kinds: by asset and ticker, those of the wanted kinds that the market has.
        notices: why some markets may be missing.
    """

    kinds: dict[str, dict[str, list[str]]]
    notices: list[str]


def choose_asset(
    context: ClientContext, name: str, kinds: Sequence[str], timeout_s: float | None, *, since_ns: int | None = None
) -> Flow[MarketChoice]:
    """Choose an asset's spot markets and perpetuals in dollars, on all served exchanges.

    With ``since_ns``, markets that have been delisted after that time are chosen too.
    """
    asset = checked_asset(name)
    served: list[Symbol] = []
    notices = []
    for text in _search_texts(asset):
        found = yield from search_markets(context, timeout_s, text=text)
        if found.error:
            notices.append(str(found.error))
        for exchange in sorted({market.exchange for market in found}):
            served += yield from served_markets(context, timeout_s, exchange, text=text)
    if since_ns is not None:
        notices += _undated_ends((one for one in served if asset_of_symbol(one) == asset), since_ns)
    if not (chosen := kinds_by_asset(served, kinds, since_ns=since_ns).get(asset)):
        raise PeerError(
            f"expected a ticker such as BTC/USDT.BINANCE, or an asset that has these kinds against {', '.join(DOLLARS)}"
            f", got {asset}; `relay symbols {asset} --contracts` searches the markets",
            code=ErrorCode.UNKNOWN_SYMBOL,
        )
    return MarketChoice({asset: chosen}, list(dict.fromkeys(notices)))


def _undated_ends(markets: Iterable[Symbol], since_ns: int) -> list[str]:
    """Name the perpetuals that may have ended after a time.

    They are not fetched, because a market that ended years ago would be expected in the range and make its totals null.
    """
    return [
        f"{market.ticker} is {market.status.lower()} since an unknown time, so it was not fetched; "
        f"`relay data fetch {market.ticker} --kind funding` fetches a range in which it traded"
        for market in markets
        if market.status in _ENDED and market.delisted_at_ns is None
        if (market.valid_from_ns or market.updated_at_ns) > since_ns
        if is_contract(market.ticker) and is_asset_market(market.ticker)
    ]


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


def kinds_by_asset(
    markets: Iterable[Symbol], kinds: Sequence[str], *, since_ns: int | None = None
) -> dict[str, dict[str, list[str]]]:
    """Return, by asset and ticker, those of some kinds that each market in dollars has, if it has not ended."""
    found: dict[str, dict[str, list[str]]] = {}
    for market in markets:
        served = served_kinds(market.ticker, kinds, dict(market.unserved))
        if served and is_asset_market(market.ticker) and _has_traded(market, since_ns) and not market.alias_of:
            found.setdefault(asset_of_symbol(market), {})[market.ticker] = served
    return found


def _has_traded(market: Symbol, since_ns: int | None) -> bool:
    if since_ns is not None and market.status in _ENDED:
        return (market.delisted_at_ns or 0) > since_ns
    return market.status == "ACTIVE"
