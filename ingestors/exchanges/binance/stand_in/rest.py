"""Binance spot REST: paths below ``/api/v3`` in the true shapes, weights and errors."""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import partial
from typing import Protocol

from ingestors.exchanges.binance.stand_in.books import depth_answer
from ingestors.exchanges.binance.stand_in.parameters import (
    failure,
    integer_parameter,
    parse_bar_grid,
    parse_page_limit,
    parse_time_bounds,
    refused,
    reject_unknown_parameters,
    required_symbol,
    response_time_unit_ns,
)
from ingestors.exchanges.binance.stand_in.payloads import (
    AGGREGATE_OFFSET,
    agg_trade_row,
    binance_24h_statistics,
    kline_row,
    native_name,
    symbol_entry,
    trade_row,
)
from ingestors.exchanges.binance.stand_in.weights import WeightWindow
from ingestors.simulation.answers import Handler, RestRequest, RestResponse, bent, json_answer
from ingestors.simulation.books.stream import best_texts
from ingestors.simulation.candle_pages import newest_candles, oldest_candles
from ingestors.simulation.day_window import day_window
from ingestors.simulation.grids import Grid
from ingestors.simulation.limits import Limits
from ingestors.simulation.records import BookStep, Candle, MarketSource, SimulatedListing, SimulatedTrade
from relay.model.periods import MILLISECOND_NS

__all__ = ["BinanceRest"]

_WEIGHTS = {
    "/api/v3/ping": 1,
    "/api/v3/time": 1,
    "/api/v3/exchangeInfo": 20,
    "/api/v3/klines": 2,
    "/api/v3/aggTrades": 4,
    "/api/v3/trades": 25,
    "/api/v3/historicalTrades": 25,
    "/api/v3/ticker/24hr": 80,
    "/api/v3/ticker/bookTicker": 4,
}


class _TradeRow(Protocol):
    def __call__(self, trade: SimulatedTrade, listing: SimulatedListing, *, unit_ns: int) -> dict[str, object]: ...


class BinanceRest:
    """Simulates Binance's spot REST API.

    Args:
        markets: by unified symbol.
        limits: weight per minute and ban.
    """

    name = "binance"
    aggregate_offset = AGGREGATE_OFFSET

    def __init__(self, markets: Mapping[str, MarketSource], *, limits: Limits) -> None:
        self._markets = {native_name(symbol): source for symbol, source in markets.items()}
        self._limits = limits
        self._window = WeightWindow(limits)

    def routes(self) -> Mapping[str, Handler]:
        """Return the handlers by path."""
        return {
            "/api/v3/ping": lambda _: json_answer({}),
            "/api/v3/time": self._time,
            "/api/v3/exchangeInfo": self._exchange_info,
            "/api/v3/depth": self._depth,
            "/api/v3/klines": self._klines,
            "/api/v3/aggTrades": self._agg_trades,
            "/api/v3/trades": self._trades,
            "/api/v3/historicalTrades": self._historical_trades,
            "/api/v3/ticker/24hr": self._day,
            "/api/v3/ticker/bookTicker": self._best_prices,
        }

    def admit(self, call: RestRequest) -> RestResponse | None:
        """Count the path's weight: 429 above the limit, and 418 if requests continue."""
        if self._window.ban_remaining_seconds(wall_ns=call.wall_ns) == 0:
            self._window.spend(self._weight(call), wall_ns=call.wall_ns)
        banned = self._window.ban_remaining_seconds(wall_ns=call.wall_ns)
        if banned:
            until_ms = call.wall_ns // MILLISECOND_NS + banned * 1_000
            text = f"Way too much request weight used; IP banned until {until_ms}. "
            return _rate_limit_response(
                418, banned, text + "Please use WebSocket Streams for live updates to avoid bans."
            )
        seconds = self._window.retry_after_seconds(wall_ns=call.wall_ns)
        if seconds:
            limit = self._limits.binance_weight_per_minute
            text = f"Too much request weight used; current limit is {limit} request weight per 1 MINUTE. "
            return _rate_limit_response(429, seconds, text + "Please use WebSocket Streams for live updates.")
        return None

    def headers(self) -> Mapping[str, str]:
        """Return the used weight."""
        return {"X-MBX-USED-WEIGHT": str(self._window.used), "X-MBX-USED-WEIGHT-1M": str(self._window.used)}

    def failure(self, status: int, *, code: int | str | None = None, message: str | None = None) -> RestResponse:
        """Return ``{"code": …, "msg": …}``."""
        usual = (-1003, "Too many requests.") if status in (418, 429) else (-1000, "An unknown error occurred.")
        return failure(status or 400, usual[0] if code is None else code, message or usual[1])

    def _weight(self, call: RestRequest) -> int:
        return _weight(call)

    def _time(self, call: RestRequest) -> RestResponse:
        reject_unknown_parameters(call)
        return json_answer({"serverTime": call.now_ns // response_time_unit_ns(call)})

    def _depth(self, call: RestRequest) -> RestResponse:
        reject_unknown_parameters(call, "symbol", "limit")
        book = self._market(required_symbol(call), call).book
        limit = min(integer_parameter(call, "limit") or 100, 5_000)
        return RestResponse(200, self._depth_answer(book.fetched(call.visible.until_ns - 1, limit)))

    def _depth_answer(self, book: BookStep) -> bytes:
        return depth_answer(book)

    def _best_prices(self, call: RestRequest) -> RestResponse:
        reject_unknown_parameters(call, "symbol")
        if "symbol" in call.parameters:
            return json_answer(self._best_row(required_symbol(call), call))
        names = [name for name, source in self._markets.items() if source.listing.listed_ns <= call.now_ns]
        return json_answer([self._best_row(name, call) for name in names])

    def _best_row(self, symbol: str, call: RestRequest) -> dict[str, object]:
        texts = best_texts(self._market(symbol, call), call.now_ns)
        return {"symbol": symbol, **dict(zip(("bidPrice", "bidQty", "askPrice", "askQty"), texts, strict=True))}

    def _exchange_info(self, call: RestRequest) -> RestResponse:
        reject_unknown_parameters(call, "symbol", "symbols", "permissions", "symbolStatus", "showPermissionSets")
        if "symbol" in call.parameters and "symbols" in call.parameters:
            raise refused(-1128, "Combination of optional parameters invalid.")
        listings = [source.listing for source in self._markets.values() if source.listing.listed_ns <= call.now_ns]
        if "symbol" in call.parameters:
            listings = [self._market(required_symbol(call), call).listing]
        elif "symbols" in call.parameters:
            names = re.findall(r'[^\[\]",\s]+', call.parameters["symbols"])
            listings = [self._market(name, call).listing for name in names]
        entries = [symbol_entry(listing, now_ns=call.now_ns) for listing in listings]
        status = call.parameters.get("symbolStatus")
        weight = self._limits.binance_weight_per_minute
        return json_answer(
            {
                "timezone": "UTC",
                "serverTime": call.now_ns // response_time_unit_ns(call),
                "rateLimits": [
                    {"rateLimitType": "REQUEST_WEIGHT", "interval": "MINUTE", "intervalNum": 1, "limit": weight},
                    {"rateLimitType": "RAW_REQUESTS", "interval": "MINUTE", "intervalNum": 5, "limit": 61_000},
                ],
                "exchangeFilters": [],
                "symbols": [entry for entry in entries if status is None or entry["status"] == status],
            }
        )

    def _klines(self, call: RestRequest) -> RestResponse:
        reject_unknown_parameters(call, "symbol", "interval", "startTime", "endTime", "timeZone", "limit")
        source = self._market(required_symbol(call), call)
        grid = parse_bar_grid(call)
        unit_ns = response_time_unit_ns(call)
        rows = [
            kline_row(row, source.listing, end_ns=grid.step_ns(grid.floor_ns(row.start_ns), 1), unit_ns=unit_ns)
            for row in bent(_candles(call, source, grid), call)
        ]
        return json_answer(rows)

    def _agg_trades(self, call: RestRequest) -> RestResponse:
        reject_unknown_parameters(call, "symbol", "fromId", "startTime", "endTime", "limit")
        source = self._market(required_symbol(call), call)
        bounds = parse_time_bounds(call)
        if "fromId" in call.parameters and (bounds.start_ns is not None or bounds.end_ns is not None):
            raise refused(-1128, "Combination of optional parameters invalid.")
        end = source.position_at(call.visible.until_ns)
        if bounds.end_ns is not None:
            end = min(end, source.position_at(bounds.end_ns + 1))
        offset = self.aggregate_offset
        start = (
            _from_id_position(call, source, offset) if bounds.start_ns is None else source.position_at(bounds.start_ns)
        )
        return _trade_page(call, source, start=start, end=end, row=partial(agg_trade_row, offset=offset))

    def _trades(self, call: RestRequest) -> RestResponse:
        reject_unknown_parameters(call, "symbol", "limit")
        source = self._market(required_symbol(call), call)
        return _trade_page(call, source, start=None, end=source.position_at(call.visible.until_ns), row=trade_row)

    def _historical_trades(self, call: RestRequest) -> RestResponse:
        reject_unknown_parameters(call, "symbol", "fromId", "limit")
        source = self._market(required_symbol(call), call)
        end = source.position_at(call.visible.until_ns)
        return _trade_page(call, source, start=_from_id_position(call, source), end=end, row=trade_row)

    def _day(self, call: RestRequest) -> RestResponse:
        reject_unknown_parameters(call, "symbol", "type")
        if "symbol" in call.parameters:
            return json_answer(
                binance_24h_statistics(day_window(self._market(required_symbol(call), call), now_ns=call.now_ns))
            )
        listed = [source for source in self._markets.values() if source.listing.listed_ns <= call.now_ns]
        return json_answer([binance_24h_statistics(day_window(source, now_ns=call.now_ns)) for source in listed])

    def _market(self, name: str, call: RestRequest) -> MarketSource:
        source = self._markets.get(name)
        if source is None or source.listing.listed_ns > call.now_ns:
            raise refused(-1121, "Invalid symbol.")
        return source


def _weight(call: RestRequest) -> int:
    limit = call.parameters.get("limit", "")
    if call.path != "/api/v3/depth":
        return _WEIGHTS.get(call.path, 1)
    levels = int(limit) if limit.isdecimal() and len(limit) < 9 else 100
    return 5 if levels <= 100 else 25 if levels <= 500 else 50 if levels <= 1_000 else 250


def _rate_limit_response(status: int, seconds: int, message: str) -> RestResponse:
    return RestResponse(status, failure(status, -1003, message).body, {"Retry-After": str(seconds)})


def _candles(call: RestRequest, source: MarketSource, grid: Grid) -> list[Candle]:
    """Return the oldest candles from the requested start or, without a start, the newest up to the end."""
    bounds = parse_time_bounds(call)
    limit = parse_page_limit(call)
    visible = call.visible
    end_ns = visible.until_ns if bounds.end_ns is None else bounds.end_ns + 1
    choose = newest_candles if bounds.start_ns is None else oldest_candles
    return choose(
        source,
        grid,
        start_ns=bounds.start_ns or 0,
        end_ns=end_ns,
        limit=limit,
        visible=visible,
        flat=True,
        exchange="BINANCE",
    )


def _from_id_position(call: RestRequest, source: MarketSource, offset: int = 0) -> int | None:
    from_id = integer_parameter(call, "fromId")
    return None if from_id is None or call.ignores_start else source.position_of(max(0, from_id - offset))


def _trade_page(
    call: RestRequest, source: MarketSource, *, start: int | None, end: int, row: _TradeRow
) -> RestResponse:
    limit = parse_page_limit(call)
    unit_ns = response_time_unit_ns(call)
    first = max(end - limit, 0) if start is None else start
    trades = bent(source.trades(first, min(first + limit, end)), call)
    return json_answer([row(trade, source.listing, unit_ns=unit_ns) for trade in trades])
