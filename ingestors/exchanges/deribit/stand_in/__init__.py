"""Deribit's stand-in for the simulation."""

from __future__ import annotations

from ingestors.exchanges.deribit import DeribitSettings
from ingestors.exchanges.deribit.stand_in.rest import DeribitRest
from ingestors.exchanges.deribit.stand_in.socket import DeribitSession
from ingestors.simulation.address_guard import PublishedLimits, Rate
from ingestors.simulation.plain_rest import feeds_by
from ingestors.simulation.stand_in import StandIn

__all__ = ["STAND_INS"]

_PATHS = DeribitSettings.simulated_paths
_PUBLISHED = PublishedLimits(connections_max=32, messages=Rate(20, burst=100))
"""Deribit's limits, from its page "Rate Limits". A request beyond the rate limit ends the session."""

STAND_INS = (
    StandIn(
        "deribit",
        ("BTC/USD:BTC", "BTC/USDC:USDC", "BTC/USDT", "ETH/USDT"),
        DeribitRest,
        {"deribit": _PATHS["socket_url"]},
        feeds_by(DeribitRest.name_of),
        lambda feeds, limits, _: DeribitSession(feeds, limits=limits),
        published=_PUBLISHED,
    ),
)
