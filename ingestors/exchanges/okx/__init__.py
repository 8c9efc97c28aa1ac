"""OKX: spot, perpetuals and futures. Amounts of derivatives are in contracts."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from operator import attrgetter
from typing import ClassVar

from ingestors.engine.outcomes import OutcomeKind
from ingestors.exchanges.ccxt.settings import CcxtSettings
from ingestors.exchanges.ccxt.with_sockets import coded_errors, rest_through_ccxt
from ingestors.exchanges.definition import BookSync, ConsecutiveIds, ExchangeDefinition, LiveSide, Ordering
from ingestors.exchanges.okx.archive import ARCHIVED, trades_advice
from ingestors.exchanges.okx.best_prices import open_best_prices
from ingestors.exchanges.okx.derivatives import OkxDerivatives, OkxLiquidations
from ingestors.exchanges.okx.fills import OkxFiller
from ingestors.exchanges.okx.past import PAST
from ingestors.exchanges.okx.rest import OkxAdapter
from ingestors.exchanges.okx.socket import OkxBooks, OkxProtocol, OkxQuotes, OkxTrades
from ingestors.feeds.engine.ordering import DistinctEvents, Latest, Merged

__all__ = ["DEFINITION", "OkxSettings"]

_ERRORS = {
    "50011": OutcomeKind.THROTTLED,
    "50001": OutcomeKind.MAINTENANCE,
    "50004": OutcomeKind.TRANSIENT,
    "50013": OutcomeKind.TRANSIENT,
    "50026": OutcomeKind.TRANSIENT,
    "51001": OutcomeKind.BAD_SYMBOL,
}


class OkxSettings(CcxtSettings):
    """OKX's hosts. Candles come through ccxt."""

    simulated_paths: ClassVar[Mapping[str, str]] = {
        "socket_url": "/okx-ws/public",
        "trades_socket_url": "/okx-ws/business",
    }

    trades_url: str = "https://www.okx.com"
    """REST URL for trades."""
    socket_url: str = "wss://ws.okx.com/ws/v5/public"
    """WebSocket URL of all kinds but trades."""
    trades_socket_url: str = "wss://ws.okx.com/ws/v5/business"
    """WebSocket URL of single trades."""


def _make_live_side(url_setting: str, protocol: type[OkxProtocol], ordering: Ordering, feed: str) -> LiveSide:
    dialect = f"okx {protocol.channel}"
    return LiveSide(url_setting, protocol, ordering, feed, dialect=dialect, symbol_of=attrgetter("socket_symbol"))


_SPOT = ExchangeDefinition(
    OkxSettings,
    rest_through_ccxt(OkxAdapter, coded_errors(lambda body: body.get("code"), _ERRORS)),
    live={
        "tick": lambda context, host: _make_live_side(
            "trades_socket_url",
            OkxTrades,
            ConsecutiveIds(OkxFiller(host, clock=context.clock, advice=trades_advice(context))),
            "json trade",
        ),
        "book": lambda _context, _host: _make_live_side("socket_url", OkxBooks, BookSync(), "json books"),
        "quote": lambda _context, _host: _make_live_side("socket_url", OkxQuotes, Latest, "json bbo-tbt"),
    },
    past=ARCHIVED,
    best_prices=open_best_prices,
)
_CONTRACTS = replace(
    _SPOT,
    live={
        **_SPOT.live,
        "derivative": lambda _context, _host: LiveSide("socket_url", OkxDerivatives, Merged, "json mark-price"),
        "liquidation": lambda _context, _host: LiveSide(
            "socket_url", OkxLiquidations, DistinctEvents, "json liquidation-orders"
        ),
    },
    past={**ARCHIVED, **PAST},
)
DEFINITION = replace(
    _SPOT,
    segments={"contracts": replace(_CONTRACTS, busy_symbol="BTC/USDT:USDT")},
    segment_of=lambda ticker: "contracts" if ticker.settle else "",
)
