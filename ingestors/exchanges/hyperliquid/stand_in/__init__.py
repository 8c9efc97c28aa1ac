"""Hyperliquid's stand-in for the simulation."""

from __future__ import annotations

from ingestors.exchanges.hyperliquid import HyperliquidSettings
from ingestors.exchanges.hyperliquid.stand_in.rest import HyperliquidRest
from ingestors.exchanges.hyperliquid.stand_in.socket import HyperliquidSession
from ingestors.simulation.plain_rest import feeds_by
from ingestors.simulation.stand_in import StandIn

__all__ = ["STAND_INS"]

_PATHS = HyperliquidSettings.simulated_paths

STAND_INS = (
    StandIn(
        "hyperliquid",
        ("BTC/USDC:USDC", "BTC/USDC"),
        HyperliquidRest,
        {"hyperliquid": _PATHS["socket_url"]},
        feeds_by(HyperliquidRest.name_of),
        lambda feeds, limits, _: HyperliquidSession(feeds, limits=limits),
    ),
)
