"""Perpetuals and futures through ccxt, with amounts in the unit of the exchange's own trades and books.

ccxt mixes units: its candles of OKX and of inverse markets are in coins, and its contract size of Deribit and Bybit is
the smallest order. So only the exchanges here can list contracts.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from decimal import Decimal
from typing import Any, NamedTuple

from ingestors.engine.markets.day_statistics import DayStatistics
from ingestors.engine.values import EXACT, Listing
from ingestors.exchanges.market_list import make_ticker
from ingestors.exchanges.numbers import number, optional_number, whole
from relay.protocol.contracts import AmountUnit
from relay.protocol.times import from_unit

__all__ = ["CONTRACT_RULES", "as_contract", "contract_statistics", "include_contracts"]


class _Rules(NamedTuple):
    """Of one exchange.

    Attributes:
        types: ccxt's names of the market lists to load.
        linear, inverse: the columns of amount and quote volume in the exchange's own candle.
        tickers: the parameters of each ``fetch_tickers`` call for contracts; none if it is asked by currency.
        funding_rows: in one answer of the funding history.
        funding_end: the parameter that ends its range.
    """

    types: tuple[str, ...]
    linear: tuple[int, int] | None
    inverse: tuple[int, int] | None
    tickers: tuple[Mapping[str, str], ...]
    funding_rows: int = 100
    funding_end: str = "until"


CONTRACT_RULES = {
    "okx": _Rules(
        ("spot", "swap", "future"), (5, 7), (5, 7), ({"type": "swap"}, {"type": "future"}), funding_end="after"
    ),
    "bybit": _Rules(
        ("spot", "linear", "inverse"),
        (5, 6),
        (5, 5),
        tuple({"type": "swap", "subType": name} for name in ("linear", "inverse")),
        200,
    ),
    "deribit": _Rules((), (5, 6), (6, 6), (), 720),
    "hyperliquid": _Rules(("spot", "swap"), None, None, ({"type": "swap"},), 500),
}


def include_contracts(client: Any) -> None:
    """Load contracts too, and give their candles the volume as sent and, in a seventh column, the quote volume."""
    rules, kind = CONTRACT_RULES[client.id], type(client)
    client.options["defaultType"] = "spot"
    if rules.types:
        client.options["fetchMarkets"] = client.options["fetchMarkets"] | {"types": list(rules.types)}

    def parse_ohlcv(row: Any, market: Mapping[str, Any] | None = None) -> list[Any]:
        parsed: list[Any] = kind.parse_ohlcv(client, row, market)
        columns = (rules.inverse if market.get("inverse") else rules.linear) if market and market["contract"] else None
        return [*parsed[:5], *(row[index] for index in columns)] if columns else parsed

    def with_cost(chart: Mapping[str, Any], *arguments: object) -> list[list[Any]]:
        rows = kind.convert_trading_view_to_ohlcv(client, chart, *arguments)
        return [[*row, cost] for row, cost in zip(rows, chart.get("cost") or [None] * len(rows), strict=False)]

    client.parse_ohlcv, client.convert_trading_view_to_ohlcv = parse_ohlcv, with_cost


def as_contract(listing: Listing, market: Mapping[str, Any], exchange_id: str) -> Listing | None:
    """Return a listing with the terms of ccxt's market; None for options, spreads and quanto contracts."""
    base, quote, is_inverse = market["base"], market["quote"], bool(market.get("inverse"))
    settle = str(market["symbol"]).partition(":")[2]
    ticker = make_ticker(base, quote, listing.ticker.exchange, settle)
    is_priced = market.get("settle") == base if is_inverse else market.get("linear")
    if ticker is None or not settle or not is_priced or not (market.get("swap") or market.get("future")):
        return None
    size = Decimal(1)
    if exchange_id == "okx":
        size = EXACT.multiply(number(market["info"]["ctVal"]), number(market["info"].get("ctMult") or "1"))
    if size <= 0:
        return None
    # Hyperliquid's id is a position in its list.
    name = str(market.get("baseName") or market["id"])
    return replace(
        listing,
        ticker=ticker,
        unit=AmountUnit(size, is_inverse),
        expires_ns=None if market.get("swap") else from_unit(whole(market["expiry"]), "ms"),
        segment="inverse" if is_inverse else "linear",
        socket_symbol=name,
        listed_as=name,
    )


def contract_statistics(
    row: DayStatistics, sent: Mapping[str, Any], listing: Listing, exchange_id: str
) -> DayStatistics:
    """Return a contract's statistics with the volume in the base asset and the quote volume in the quote asset."""
    unit = listing.unit
    if exchange_id == "okx":
        quote_volume = EXACT.multiply(row.volume, unit.size) if unit.is_inverse and row.volume is not None else None
        return replace(row, volume=optional_number(sent.get("volCcy24h")), quote_volume=quote_volume)
    if exchange_id == "bybit" and unit.is_inverse:
        return replace(row, volume=row.quote_volume, quote_volume=row.volume)
    return row
