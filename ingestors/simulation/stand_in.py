"""What an exchange's ``stand_in`` package provides to the simulation."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from decimal import Decimal
from functools import cache
from importlib import import_module

from aiohttp import web

from ingestors.simulation.address_guard import PublishedLimits
from ingestors.simulation.answers import SimulatedRestApi
from ingestors.simulation.market_feed import MarketFeed, SocketSession
from ingestors.simulation.records import MarketSource
from ingestors.simulation.replay import TradeRow
from ingestors.simulation.socket_values import SessionLimits
from relay.config.exchanges import registered_exchanges

__all__ = ["CapturedTrade", "StandIn", "stand_ins"]

CapturedTrade = tuple[str, TradeRow, bool]
"""A unified symbol, a trade, and whether the trade is from a subscription's snapshot."""


@dataclass(frozen=True, slots=True)
class StandIn:
    """One API of an exchange. It only renders messages: markets, faults and connections are the simulation's.

    Attributes:
        name: identifies the stand-in in faults and request logs; REST is served below ``/name``.
        symbols: the model markets that this API lists.
        rest: builds the REST API from the markets by symbol, and ``limits``.
        sockets: base path of each socket host, by a name of its own.
        feeds: returns the markets by the names that its sessions look up.
        session: answers a handshake with a session, or with a refusal.
        socket_tails: routes below each base path.
        read_captured: returns the trades in a decoded message of a capture. Without it the adapter reads them.
        reads: returns whether ``read_captured`` applies to a captured connection, given its URL.
        serves: returns whether this API serves a replayed market of its exchange, given the symbol.
        published: the exchange's published socket limits for one IP address.
        is_funded_hourly: its funding rates are for one hour.
        linear_size: the coins in one of its linear contracts.
        inverse_size: the dollars in one of its inverse contracts.
    """

    name: str
    symbols: tuple[str, ...]
    rest: Callable[..., SimulatedRestApi]
    sockets: Mapping[str, str]
    feeds: Callable[[Mapping[str, MarketSource]], dict[str, MarketFeed]]
    session: Callable[[Mapping[str, MarketFeed], SessionLimits, web.Request], SocketSession | web.Response]
    socket_tails: tuple[str, ...] = ("", "/")
    read_captured: Callable[[object], Iterable[CapturedTrade]] | None = None
    reads: Callable[[str], bool] = lambda _: True
    serves: Callable[[str], bool] = lambda _: True
    published: PublishedLimits = field(default_factory=PublishedLimits)
    is_funded_hourly: bool = False
    linear_size: Decimal = Decimal(1)
    inverse_size: int = 1


@cache
def stand_ins() -> Mapping[str, tuple[str, StandIn]]:
    """Return the ``STAND_INS`` of all registered exchanges by their names, each with the exchange that it serves."""
    return {
        one.name: (exchange, one)
        for exchange, package in registered_exchanges().items()
        for one in import_module(f"{package}.stand_in").STAND_INS
    }
