"""Binance.US: Binance's spot API on other hosts."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Annotated, ClassVar, Literal, cast

from pydantic import BeforeValidator, Field

from ingestors.exchanges.binance.best_prices import open_best_prices
from ingestors.exchanges.binance.books import book_sync
from ingestors.exchanges.binance.errors import DEFAULT_LIMITS, DIALECT
from ingestors.exchanges.binanceus.rest import BinanceUsAdapter
from ingestors.exchanges.binanceus.socket import BinanceUsBooks, BinanceUsQuotes, BinanceUsTrades
from ingestors.exchanges.binanceus.trades import trade_pages
from ingestors.exchanges.ccxt.settings import CcxtSettings
from ingestors.exchanges.definition import AdapterContext, ExchangeDefinition, LiveSide, LocalNumbers, RestSide
from ingestors.exchanges.http import HostClient
from ingestors.exchanges.past.trade_pages import TradePages
from ingestors.feeds.engine.ordering import Rising

__all__ = ["DEFINITION", "BinanceUsSettings"]


class BinanceUsSettings(CcxtSettings):
    """Binance.US's hosts. It keeps all candles, so ``retention_days`` and ``depth_bars`` save no request."""

    simulated_paths: ClassVar[Mapping[str, str]] = {"socket_url": "/binanceus-ws"}

    base_url: str = Field("https://api.binance.us", pattern=r"^(https?://[^\s?#]+)?$")
    """REST URL."""
    socket_url: str = Field("wss://stream.binance.us:9443", pattern=r"^(wss?://[^\s?#]+)?$")
    """WebSocket URL."""
    book_depth: Annotated[Literal[100, 500, 1_000, 5_000], BeforeValidator(int)] = 1_000
    """Levels of a book's snapshot on each side."""

    def url_of(self, key: str) -> str:
        """Return a URL. An empty one means the exchange's, as it does through ccxt."""
        return super().url_of(key).rstrip("/") or str(type(self).model_fields[key].default)


_Context = AdapterContext[BinanceUsSettings]


def _open_rest(context: _Context) -> RestSide:
    host = context.host("base_url", DIALECT, DEFAULT_LIMITS)
    return RestSide(BinanceUsAdapter(host, page_rows=context.config.own.page_rows), host.gate, host)


def _open_ticks(context: _Context, host: HostClient) -> LiveSide:
    pages = trade_pages(host, context.clock)
    return LiveSide("socket_url", BinanceUsTrades, LocalNumbers(pages.recent, older=pages.older))


def _open_past_trades(context: _Context, rest: RestSide) -> list[TradePages]:
    return [trade_pages(cast("HostClient", rest.host), context.clock)]


def _open_books(context: _Context, host: HostClient) -> LiveSide:
    sync = book_sync(host, context.clock, context.config.own.book_depth)
    return LiveSide("socket_url", BinanceUsBooks, sync, "json depth", dialect="binance depth")


def _open_quotes(_context: _Context, _host: HostClient) -> LiveSide:
    dialect = "binance bookTicker"
    return LiveSide("socket_url", BinanceUsQuotes, Rising, "json bookTicker", sends_changes_only=True, dialect=dialect)


DEFINITION = ExchangeDefinition(
    BinanceUsSettings,
    _open_rest,
    live={"tick": _open_ticks, "book": _open_books, "quote": _open_quotes},
    past={"tick": _open_past_trades},
    best_prices=partial(open_best_prices, "/api/v3/ticker/bookTicker"),
)
