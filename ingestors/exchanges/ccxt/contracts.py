"""Perpetuals and futures through ccxt, with amounts in the unit of the exchange's own trades and books.

ccxt mixes units: some of its candles of contracts are in coins, and some of its contract sizes are the smallest order.
So only an adapter that states its :class:`ContractRules` can list contracts.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

__all__ = ["ContractRules", "include_contracts"]


class ContractRules(NamedTuple):
    """How ccxt reports the contracts of one exchange.

    Attributes:
        linear, inverse: the columns or keys of amount and quote volume in the exchange's own candle.
        tickers: the parameters of each ``fetch_tickers`` call for contracts; empty to fetch them by currency.
        chart_quote_volume: the key of the quote volume, if candles come as one array for each value.
        may_lack_quote_volume: a candle may end before that column.
    """

    linear: tuple[int, int] | tuple[str, str] | None = None
    inverse: tuple[int, int] | None = None
    tickers: tuple[Mapping[str, str], ...] = ()
    chart_quote_volume: str = "cost"
    may_lack_quote_volume: bool = False


def include_contracts(client: Any, rules: ContractRules) -> None:
    """Patch a client so that contract candles keep the exchange's volume and have the quote volume in column seven."""
    kind = type(client)
    client.options["defaultType"] = "spot"

    def parse_ohlcv(row: Any, market: Mapping[str, Any] | None = None) -> list[Any]:
        parsed: list[Any] = kind.parse_ohlcv(client, row, market)
        columns = (rules.inverse if market.get("inverse") else rules.linear) if market and market["contract"] else None
        if not columns or (rules.may_lack_quote_volume and len(row) == columns[1]):
            return parsed
        return [*parsed[:5], *(row[index] for index in columns)]

    def convert_with_quote_volume(chart: Mapping[str, Any], *arguments: object) -> list[list[Any]]:
        rows = kind.convert_trading_view_to_ohlcv(client, chart, *arguments)
        costs = chart.get(rules.chart_quote_volume) or [None] * len(rows)
        return [[*row, cost] for row, cost in zip(rows, costs, strict=False)]

    client.parse_ohlcv = parse_ohlcv
    client.convert_trading_view_to_ohlcv = convert_with_quote_volume
