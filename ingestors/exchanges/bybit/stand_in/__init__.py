"""Bybit's stand-in for the simulation."""

from __future__ import annotations

from ingestors.exchanges.bybit import BybitSettings
from ingestors.exchanges.bybit.stand_in.rest import BybitRest
from ingestors.exchanges.bybit.stand_in.socket import BybitSession
from ingestors.simulation.address_guard import PublishedLimits, Rate
from ingestors.simulation.plain_rest import feeds_by
from ingestors.simulation.stand_in import StandIn

__all__ = ["STAND_INS"]

_PATHS = BybitSettings.simulated_paths
_PUBLISHED = PublishedLimits(handshakes=Rate(500, 300), connections_max=1_000)
"""Bybit's limits, from the section "IP Limits" of its page "Connect"."""

STAND_INS = (
    StandIn(
        "bybit",
        ("BTC/USDT", "ETH/USDT", "BTC/USDT:USDT", "ETH/USDT:USDT", "BTC/USD:BTC"),
        BybitRest,
        {"bybit": _PATHS["socket_url"]},
        feeds_by(BybitRest.name_of),
        lambda feeds, limits, request: BybitSession(feeds, limits=limits, category=request.path.rpartition("/")[2]),
        ("/spot", "/linear", "/inverse"),
        published=_PUBLISHED,
    ),
)
