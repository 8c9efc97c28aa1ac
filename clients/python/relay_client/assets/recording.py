"""Chooses the markets and kinds that ``relay record add`` records for an asset, or for the most traded ones."""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Iterable, Sequence
from decimal import Decimal
from functools import partial
from typing import NamedTuple

from relay.errors import PeerError, RetryableError
from relay.model.assets import DOLLARS, asset_of_market, checked_asset, market_type_of
from relay.model.exchanges import facts_of
from relay.model.kinds.feeds import market_fault
from relay.model.kinds.registry import DERIVATIVE, FUNDING, LIQUIDATION, QUOTE, TICK
from relay.model.periods import DAY_NS, HOUR_SECONDS, align_down_ns
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker
from relay.model.venues import usual_unit
from relay.protocol.codes import ErrorCode
from relay.protocol.v1.request_pb2 import SubmitHistoricalRequest
from relay_client.common.flow import Flow
from relay_client.connection.context import ClientContext, wait_for_reply
from relay_client.market_flows import find_symbols, read_statistics
from relay_client.stored.requests import new_request
from relay_client.values.symbols import Symbol, SymbolList

__all__ = [
    "ASSET_KINDS",
    "TOP_KINDS",
    "MarketChoice",
    "choose_asset",
    "choose_top",
    "is_asset_name",
    "listed_tickers",
    "request_unit_evidence",
]

ASSET_KINDS = (TICK.name, QUOTE.name, DERIVATIVE.name, LIQUIDATION.name)
TOP_KINDS = (DERIVATIVE.name,)
"""Prices, funding and open interest. The quotes of a hundred assets would be too many for a small server."""
_MARKETS_MAX = 10_000


class MarketChoice(NamedTuple):
    """The markets to record.

    Attributes:
        kinds: by asset and ticker, those of the wanted kinds that the market has.
        notices: why some markets may be missing.
    """

    kinds: dict[str, dict[str, list[str]]]
    notices: list[str]


def is_asset_name(name: str) -> bool:
    """Return whether a name is neither a ticker nor a pattern."""
    return set(name).isdisjoint("/*.:")


def choose_asset(
    context: ClientContext, name: str, kinds: Sequence[str], timeout_s: float | None
) -> Flow[MarketChoice]:
    """Choose an asset's spot markets and perpetuals in dollars, on all served exchanges."""
    asset = checked_asset(name)
    found = yield from _search(context, timeout_s, text=asset)
    served: list[Symbol] = []
    for exchange in sorted({market.exchange for market in found}):
        served += yield from _served_markets(context, timeout_s, exchange, text=asset)
    if not (chosen := _kinds_by_asset(served, kinds).get(asset)):
        raise PeerError(
            f"expected a ticker such as BTC/USDT.BINANCE, or an asset that has these kinds against {', '.join(DOLLARS)}"
            f", got {asset}; `relay symbols {asset} --contracts` searches the markets",
            code=ErrorCode.UNKNOWN_SYMBOL,
        )
    return MarketChoice({asset: chosen}, [str(found.error)] if found.error else [])


def choose_top(context: ClientContext, count: int, kinds: Sequence[str], timeout_s: float | None) -> Flow[MarketChoice]:
    """Choose the markets of the assets with the largest volume in 24 hours, summed over all served exchanges."""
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
    return MarketChoice({asset: recordable[asset] for asset in ranked[:count]}, notices)


def listed_tickers(context: ClientContext, name: str, timeout_s: float | None) -> Flow[set[str]]:
    """Return all tickers that have an asset's name, also delisted ones."""
    asset = checked_asset(name)
    found = yield from _search(context, timeout_s, text=asset)
    return {market.ticker for market in found if _asset(market) == asset}


def request_unit_evidence(context: ClientContext, contract: str, timeout_s: float | None) -> Flow[None]:
    """Submit the fetches that check a contract's size and give its funding interval, where those are in doubt."""
    name = parse_ticker(contract)
    now_ns = time.time_ns()
    hour_ns = align_down_ns(now_ns, HOUR_SECONDS)
    requests = []
    if usual_unit(name) is None:
        requests.append(new_request(context, contract, Range(hour_ns - DAY_NS, hour_ns), period_seconds=HOUR_SECONDS))
    if not facts_of(name.exchange).states_funding_interval:
        span = Range(hour_ns - DAY_NS, now_ns)
        requests.append(new_request(context, contract, span, type=SubmitHistoricalRequest.PAST, kind=FUNDING.name))
    for request in requests:
        yield from wait_for_reply(context.ask(request, timeout_s), context.session)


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
        name = parse_ticker(market.ticker)
        is_compared = name.quote in DOLLARS and market_type_of(name) in ("spot", "perpetual")
        served = [kind for kind in kinds if kind not in dict(market.unserved) and not market_fault(market.ticker, kind)]
        if is_compared and served and market.status == "ACTIVE" and not market.alias_of:
            found.setdefault(_asset(market), {})[market.ticker] = served
    return found
