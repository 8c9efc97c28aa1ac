"""The weight of a query, from Hyperliquid's page "Rate limits and user limits". An address has 1,200 a minute."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from relay.model.periods import HOUR_MS, parse_period

__all__ = ["query_weight"]

_CANDLES_MAX = 5_000
_SETTLEMENTS_MAX = 500


def query_weight(query: Mapping[str, Any]) -> int:
    """Return a query's maximum weight.

    Returned rows add weight, so their number is derived from the requested range.
    """
    match query.get("type"):
        case "exchangeStatus" | "l2Book":
            return 2
        case "candleSnapshot":
            asked = query["req"]
            rows = (int(asked["endTime"]) - int(asked["startTime"])) // (1_000 * parse_period(asked["interval"])) + 1
            return 20 + -(-min(max(rows, 0), _CANDLES_MAX) // 60)
        case "fundingHistory":
            rows = _SETTLEMENTS_MAX
            if "endTime" in query:
                rows = (int(query["endTime"]) - int(query["startTime"])) // HOUR_MS + 1
            return 20 + -(-min(max(rows, 0), _SETTLEMENTS_MAX) // 20)
        case "recentTrades":
            return 21
    return 20
