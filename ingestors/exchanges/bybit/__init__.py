"""Bybit: spot, perpetuals and futures. Its trade ids are not consecutive, so trades are numbered locally."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from operator import attrgetter
from typing import ClassVar

from ingestors.engine.outcomes import OutcomeKind
from ingestors.exchanges.bybit.archive import ARCHIVED
from ingestors.exchanges.bybit.best_prices import open_best_prices
from ingestors.exchanges.bybit.derivatives import BybitDerivatives, BybitLiquidations
from ingestors.exchanges.bybit.past import PAST
from ingestors.exchanges.bybit.recent import recent_trades
from ingestors.exchanges.bybit.rest import BybitAdapter
from ingestors.exchanges.bybit.socket import BybitBooks, BybitFastBooks, BybitProtocol, BybitQuotes, BybitTrades
from ingestors.exchanges.ccxt.settings import CcxtSettings
from ingestors.exchanges.ccxt.with_sockets import coded_errors, rest_through_ccxt
from ingestors.exchanges.definition import BookSync, ExchangeDefinition, LiveSide, LocalNumbers, Ordering
from ingestors.exchanges.settings import BookChannel
from ingestors.feeds.engine.ordering import DistinctEvents, Merged, Rising
from relay.model.tickers import Ticker

__all__ = ["DEFINITION", "BybitSettings"]

_ERRORS = {
    "10006": OutcomeKind.THROTTLED,
    "10018": OutcomeKind.THROTTLED,
    "10000": OutcomeKind.TRANSIENT,
    "10016": OutcomeKind.TRANSIENT,
    "10001": OutcomeKind.BAD_SYMBOL,
}


class BybitSettings(CcxtSettings):
    """Bybit's hosts. Candles come through ccxt."""

    simulated_paths: ClassVar[Mapping[str, str]] = {"socket_url": "/bybit-ws"}
    # One below Bybit's limit, because each request asks for one bar more than ``page_rows``.
    known: ClassVar[Mapping[str, object]] = {"page_rows": 999}

    trades_url: str = "https://api.bybit.com"
    """REST URL for trades."""
    socket_url: str = "wss://stream.bybit.com/v5/public"
    """WebSocket URL, without the category."""
    book_channel: BookChannel = "standard"
    """200 levels every 100 ms, or with ``fast`` 50 levels every 20 ms."""
    archive_url: str = "https://public.bybit.com"
    """Where daily files of trades are downloaded. It is used if it is set, or if ``public_data`` switches it on."""
    books_archive_url: str = "https://quote-saver.bycsi.com"
    """Where daily files of books are downloaded. It is used if it is set, or if ``public_data`` switches it on."""


_BOOKS = {"standard": BybitBooks, "fast": BybitFastBooks}
_PARSED_NATIVELY = (BybitTrades, BybitQuotes, BybitBooks, BybitFastBooks)
_OPEN_REST = rest_through_ccxt(BybitAdapter, coded_errors(lambda body: body.get("retCode"), _ERRORS))


def _category_definition(category: str) -> ExchangeDefinition[BybitSettings]:
    def side(protocol: type[BybitProtocol], ordering: Ordering) -> LiveSide:
        return LiveSide(
            "socket_url",
            partial(protocol, category),
            ordering,
            f"json {protocol.topic}",
            dialect=f"bybit {protocol.topic}" if protocol in _PARSED_NATIVELY else "",
            symbol_of=attrgetter("socket_symbol"),
        )

    spot = ExchangeDefinition(
        BybitSettings,
        _OPEN_REST,
        live={
            "tick": lambda context, host: side(BybitTrades, LocalNumbers(partial(recent_trades, host, context.clock))),
            "book": lambda context, _host: side(_BOOKS[context.config.own.book_channel], BookSync()),
            "quote": lambda _context, _host: side(BybitQuotes, Rising),
        },
        past=ARCHIVED,
        best_prices=open_best_prices,
    )
    if category == "spot":
        return spot
    live = {
        **spot.live,
        "derivative": lambda _context, _host: side(BybitDerivatives, Merged),
        "liquidation": lambda _context, _host: side(BybitLiquidations, DistinctEvents),
    }
    busy_symbol = "BTC/USDT:USDT" if category == "linear" else "BTC/USD:BTC"
    return replace(spot, live=live, past={**ARCHIVED, **PAST}, busy_symbol=busy_symbol)


def _segment_of(ticker: Ticker) -> str:
    return "" if not ticker.settle else "inverse" if ticker.settle_asset == ticker.base else "linear"


DEFINITION = replace(
    _category_definition("spot"),
    segments={name: _category_definition(name) for name in ("linear", "inverse")},
    segment_of=_segment_of,
)
