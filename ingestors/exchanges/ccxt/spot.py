"""Restricts a ccxt client to spot markets, so that it neither needs nor asks an exchange's derivatives API."""

from __future__ import annotations

from typing import Any

from relay.errors import PeerError
from relay.model.periods import WEEK_SECONDS, parse_period

__all__ = ["keep_to_spot", "spot_timeframes"]

_DERIVATIVES = ("swap", "future", "option", "contract", "inverse_swap", "swap_and_future")


def keep_to_spot(client: Any) -> None:
    """Make spot the default type, and the only one whose markets are loaded."""

    async def no_markets(*_: object, **__: object) -> list[object]:
        return []

    client.options["defaultType"] = "spot"
    loading = client.options.get("fetchMarkets")
    types = loading.get("types") if isinstance(loading, dict) else None
    if types and "spot" in types:
        only = {name: name == "spot" for name in types} if isinstance(types, dict) else ["spot"]
        client.options["fetchMarkets"] = loading | {"types": only}
    # Some clients load every market type regardless of the option ``fetchMarkets``.
    if hasattr(client, "fetch_spot_markets"):
        for name in _DERIVATIVES:
            setattr(client, f"fetch_{name}_markets", no_markets)


def spot_timeframes(client: Any) -> dict[int, str]:
    """Return the spot timeframes by seconds, without months (no fixed length) and weeks (unknown alignment)."""
    names = list(client.timeframes or ())
    options = getattr(client, "options", {})
    for holder in (options, options.get("fetchOHLCV")):
        spot = (holder.get("timeframes") or {}).get("spot") if isinstance(holder, dict) else None
        if isinstance(spot, dict):
            names = [name for name in names if name in spot]
    known = {}
    for name in names:
        try:
            period_seconds = parse_period(name)
        except PeerError:
            continue
        if period_seconds % WEEK_SECONDS:
            known[period_seconds] = name
    return known
