"""Perpetuals and futures through ccxt, with amounts in the unit of the exchange's own trades and books.

ccxt mixes units: its candles of OKX and of inverse markets are in coins, and its contract size of Deribit and Bybit is
the smallest order. So only the exchanges here can list contracts.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, NamedTuple

from ingestors.engine.markets.day_statistics import DayStatistics
from ingestors.engine.values import EXACT, Listing
from ingestors.exchanges.numbers import optional_number

__all__ = ["CONTRACT_RULES", "contract_statistics", "include_contracts"]


class _Rules(NamedTuple):
    """Of one exchange.

    Attributes:
        linear, inverse: the columns of amount and quote volume in the exchange's own candle.
        tickers: the parameters of each ``fetch_tickers`` call for contracts; none if it is asked by currency.
        funding_rows: in one answer of the funding history.
        funding_end: the parameter that ends its range.
    """

    linear: tuple[int, int] | None
    inverse: tuple[int, int] | None
    tickers: tuple[Mapping[str, str], ...]
    funding_rows: int = 100
    funding_end: str = "until"


CONTRACT_RULES = {
    "okx": _Rules((5, 7), (5, 7), ({"type": "swap"}, {"type": "future"}), funding_end="after"),
    "bybit": _Rules((5, 6), (5, 5), tuple({"type": "swap", "subType": name} for name in ("linear", "inverse")), 200),
    "deribit": _Rules((5, 6), (6, 6), (), 720),
    "hyperliquid": _Rules(None, None, (), 500),
}


def include_contracts(client: Any) -> None:
    """Give the candles of contracts the volume as sent and, in a seventh column, the quote volume."""
    rules, kind = CONTRACT_RULES[client.id], type(client)
    client.options["defaultType"] = "spot"

    def parse_ohlcv(row: Any, market: Mapping[str, Any] | None = None) -> list[Any]:
        parsed: list[Any] = kind.parse_ohlcv(client, row, market)
        columns = (rules.inverse if market.get("inverse") else rules.linear) if market and market["contract"] else None
        return [*parsed[:5], *(row[index] for index in columns)] if columns else parsed

    def with_cost(chart: Mapping[str, Any], *arguments: object) -> list[list[Any]]:
        rows = kind.convert_trading_view_to_ohlcv(client, chart, *arguments)
        return [[*row, cost] for row, cost in zip(rows, chart.get("cost") or [None] * len(rows), strict=False)]

    client.parse_ohlcv, client.convert_trading_view_to_ohlcv = parse_ohlcv, with_cost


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
