"""OKX's stand-in for the simulation."""

from __future__ import annotations

from ingestors.exchanges.okx import OkxSettings
from ingestors.exchanges.okx.stand_in.rest import OkxRest
from ingestors.exchanges.okx.stand_in.socket import OkxSession
from ingestors.simulation.address_guard import PublishedLimits, Rate
from ingestors.simulation.plain_rest import feeds_by
from ingestors.simulation.stand_in import StandIn

__all__ = ["STAND_INS"]

_PATHS = OkxSettings.simulated_paths
_PUBLISHED = PublishedLimits(
    handshakes=Rate(3),
    messages=Rate(480, 3_600),
    too_fast=b'{"event":"error","code":"60014","msg":"Requests too frequent."}',
)
"""OKX's limits, from the section "Connect" of its WebSocket overview."""

STAND_INS = (
    StandIn(
        "okx",
        ("BTC/USDT", "ETH/USDT", "BTC/USDT:USDT", "ETH/USDT:USDT", "BTC/USD:BTC"),
        OkxRest,
        {"okx": _PATHS["socket_url"], "okx-business": _PATHS["trades_socket_url"]},
        feeds_by(OkxRest.name_of),
        lambda feeds, limits, request: OkxSession(feeds, limits=limits, is_business="business" in request.path),
        published=_PUBLISHED,
    ),
)
