"""OKX's stand-in for the simulation."""

from __future__ import annotations

from decimal import Decimal

from ingestors.exchanges.declared.stand_in import declared_stand_in
from ingestors.exchanges.okx import OkxSettings
from ingestors.exchanges.okx.stand_in.rest import OkxRest
from ingestors.simulation.address_guard import PublishedLimits, Rate

__all__ = ["STAND_INS"]

_PATHS = OkxSettings.simulated_paths
_PUBLISHED = PublishedLimits(
    handshakes=Rate(3),
    messages=Rate(480, 3_600),
    too_fast=b'{"event":"error","code":"60014","msg":"Requests too frequent."}',
)
"""OKX's limits, from the section "Connect" of its WebSocket overview."""

_SYMBOLS = ("BTC/USDT", "ETH/USDT", "BTC/USDT:USDT", "ETH/USDT:USDT", "BTC/USD:BTC")
_SOCKETS = {"okx": _PATHS["socket_url"], "okx-business": _PATHS["trades_socket_url"]}

STAND_INS = (
    declared_stand_in(
        OkxRest, _SYMBOLS, published=_PUBLISHED, sockets=_SOCKETS, linear_size=Decimal("0.01"), inverse_size=100
    ),
)
