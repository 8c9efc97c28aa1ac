"""Builds the adapters of Binance USD-M from the settings."""

from __future__ import annotations

from functools import partial

from ingestors.engine.values import BARS
from ingestors.exchanges.binance.best_prices import open_best_prices
from ingestors.exchanges.binance.errors import DEFAULT_LIMITS, DIALECT
from ingestors.exchanges.binance.settings import BinanceSettings
from ingestors.exchanges.binance.usdm.archive import open_bars, trades_advice
from ingestors.exchanges.binance.usdm.past import PAST
from ingestors.exchanges.binance.usdm.rest import UsdmAdapter, UsdmFiller, UsdmStatePoller, book_sync
from ingestors.exchanges.binance.usdm.socket import (
    UsdmBooks,
    UsdmFastBooks,
    UsdmLiquidations,
    UsdmMarks,
    UsdmQuotes,
    UsdmTrades,
)
from ingestors.exchanges.definition import (
    AdapterContext,
    ConsecutiveIds,
    ExchangeDefinition,
    LiveSide,
    RestSide,
    SteadyState,
)
from ingestors.exchanges.http import HostClient
from ingestors.exchanges.settings import ExchangeConfig
from ingestors.feeds.engine.ordering import DistinctEvents, Rising

__all__ = ["USDM"]

_Context = AdapterContext[BinanceSettings]
_URL = "usdm_socket_url"


def _open_rest(context: _Context) -> RestSide:
    host = context.host("usdm_url", DIALECT, DEFAULT_LIMITS)
    return RestSide(UsdmAdapter(host), host.gate, host)


def _has_usdm_contracts(config: ExchangeConfig[BinanceSettings]) -> bool:
    """Return whether contracts are listed. Another spot host, such as Binance.US, may have none."""
    return config.own.is_main_market or "usdm_url" in config.own.model_fields_set


def _open_ticks(context: _Context, host: HostClient) -> LiveSide:
    ids = ConsecutiveIds(UsdmFiller(host, clock=context.clock, advice=trades_advice(context.config)))
    return LiveSide(_URL, UsdmTrades, ids, "json aggTrade", dialect="binance aggTrade")


def _open_books(context: _Context, host: HostClient) -> LiveSide:
    sync = book_sync(host, context.clock, context.config.own.book_depth)
    if context.config.own.book_channel == "fast":
        return LiveSide(_URL, UsdmFastBooks, sync, "json depth@0ms", dialect="binance usdm depth")
    return LiveSide(_URL, UsdmBooks, sync, "json depth", dialect="binance usdm depth")


def _open_quotes(_context: _Context, _host: HostClient) -> LiveSide:
    dialect = "binance usdm bookTicker"
    return LiveSide(_URL, UsdmQuotes, Rising, "json bookTicker", sends_changes_only=True, dialect=dialect)


def _open_derivatives(context: _Context, host: HostClient) -> LiveSide:
    return LiveSide(_URL, UsdmMarks, SteadyState(UsdmStatePoller(host, clock=context.clock)), "json markPrice")


USDM = ExchangeDefinition(
    BinanceSettings,
    _open_rest,
    live={
        "tick": _open_ticks,
        "book": _open_books,
        "quote": _open_quotes,
        "derivative": _open_derivatives,
        "liquidation": lambda _context, _host: LiveSide(_URL, UsdmLiquidations, DistinctEvents, "json forceOrder"),
    },
    past=PAST,
    unlisted_past={BARS: lambda context, _rest: open_bars(context)},
    busy_symbol="BTC/USDT:USDT",
    is_listed=_has_usdm_contracts,
    best_prices=partial(open_best_prices, "/fapi/v1/ticker/bookTicker"),
)
