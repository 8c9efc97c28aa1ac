"""Coinbase Exchange REST: candles newest first as JSON numbers, trades by cursor headers with the maker's side."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from ingestors.exchanges.coinbase.stand_in.payloads import coinbase_24h_statistics
from ingestors.simulation.answers import Handler, RefusedCall, RestRequest, RestResponse, bent, json_answer
from ingestors.simulation.books.stream import best_texts
from ingestors.simulation.candle_conventions import volume_with_float_noise
from ingestors.simulation.candle_pages import newest_candles
from ingestors.simulation.day_window import day_window
from ingestors.simulation.grids import FixedGrid
from ingestors.simulation.limits import CallBucket, Limits
from ingestors.simulation.number_text import fixed_text, json_number, seconds_number, shortest_text
from ingestors.simulation.records import Candle, MarketSource, SimulatedListing, SimulatedTrade
from ingestors.simulation.trade_texts import iso_microseconds
from relay.errors import PeerError
from relay.model.periods import SECOND_NS
from relay.model.times import parse_iso_ns

__all__ = ["CoinbaseRest"]

_GRANULARITIES = frozenset({60, 300, 900, 3_600, 21_600, 86_400})
_CANDLES_MAX = 300
_TRADES_MAX = 1_000
_EARLIER_ROW_EVERY = 5


class CoinbaseRest:
    """Simulates Coinbase Exchange's REST API.

    Args:
        markets: by unified symbol.
        limits: calls per second and burst.
    """

    name = "coinbase"

    def __init__(self, markets: Mapping[str, MarketSource], *, limits: Limits) -> None:
        self._markets = {symbol.replace("/", "-"): source for symbol, source in markets.items()}
        self._bucket = CallBucket(per_second=limits.coinbase_per_second, burst=limits.coinbase_burst)

    def routes(self) -> Mapping[str, Handler]:
        """Return the handlers by path."""
        return {
            "/time": self._time,
            "/products": self._products,
            "/products/stats": self._all_stats,
            "/products/{product}": self._one_product,
            "/products/{product}/book": self._best_levels,
            "/products/{product}/candles": self._candles,
            "/products/{product}/trades": self._trades,
            "/products/{product}/stats": self._stats,
        }

    def admit(self, call: RestRequest) -> RestResponse | None:
        """Apply the rate limit: return 429, without Retry-After, if the token bucket is empty."""
        return None if self._bucket.take(wall_ns=call.wall_ns) else self.failure(429)

    def headers(self) -> Mapping[str, str]:
        """Return no extra headers."""
        return {}

    def failure(self, status: int, *, code: int | str | None = None, message: str | None = None) -> RestResponse:
        """Return ``{"message": …}``."""
        usual = {404: "NotFound", 429: "Public rate limit exceeded", 418: "Forbidden"}
        text = message or (str(code) if code is not None else usual.get(status, "Internal server error"))
        return json_answer({"message": text}, status=status or 500)

    def _time(self, call: RestRequest) -> RestResponse:
        return json_answer({"iso": iso_microseconds(call.now_ns), "epoch": seconds_number(call.now_ns, 3)})

    def _products(self, call: RestRequest) -> RestResponse:
        listings = [source.listing for source in self._markets.values()]
        return json_answer([_product_entry(x, now_ns=call.now_ns) for x in listings if x.listed_ns <= call.now_ns])

    def _one_product(self, call: RestRequest) -> RestResponse:
        return json_answer(_product_entry(self._require_market(call).listing, now_ns=call.now_ns))

    def _best_levels(self, call: RestRequest) -> RestResponse:
        bid, bid_amount, ask, ask_amount = best_texts(self._require_market(call), call.now_ns)
        return json_answer({"bids": [[bid, bid_amount, 1]], "asks": [[ask, ask_amount, 1]]})

    def _candles(self, call: RestRequest) -> RestResponse:
        source = self._require_market(call)
        granularity = call.parameters.get("granularity", "60")
        if not granularity.isascii() or not granularity.isdigit() or int(granularity) not in _GRANULARITIES:
            raise _bad_request_error("Unsupported granularity")
        grid = FixedGrid(int(granularity))
        start_ns, end_ns = _requested_candle_range(call, grid)
        if start_ns // (grid.period_seconds * SECOND_NS) % _EARLIER_ROW_EVERY == 0:
            start_ns = grid.step_ns(start_ns, -1)  # rows before the start may be returned
        rows = newest_candles(
            source,
            grid,
            start_ns=start_ns,
            end_ns=end_ns + 1,
            limit=_CANDLES_MAX + 1,
            visible=call.visible,
            flat=False,
        )
        return json_answer([_candle_row(row, source.listing) for row in reversed(bent(rows, call))])

    def _trades(self, call: RestRequest) -> RestResponse:
        source = self._require_market(call)
        limit = _integer_parameter(call, "limit", default=_TRADES_MAX)
        if not 1 <= limit <= _TRADES_MAX:
            raise _bad_request_error("Invalid limit")
        end = source.position_at(call.visible.until_ns)
        start = 0
        if "after" in call.parameters and not call.ignores_start:
            end = min(end, source.position_of(_integer_parameter(call, "after", default=0)))
        if "before" in call.parameters and not call.ignores_start:
            start = source.position_of(_integer_parameter(call, "before", default=0) + 1)
        trades = source.trades(max(end - limit, start), end)
        headers = {}
        if trades:
            headers = {"CB-BEFORE": str(trades[-1].trade_id), "CB-AFTER": str(trades[0].trade_id)}
        rows = [_trade_row(trade, source.listing) for trade in reversed(bent(trades, call))]
        return json_answer(rows, headers=headers)

    def _all_stats(self, call: RestRequest) -> RestResponse:
        listed = {name: one for name, one in self._markets.items() if one.listing.listed_ns <= call.now_ns}
        days = {name: coinbase_24h_statistics(day_window(one, now_ns=call.now_ns)) for name, one in listed.items()}
        return json_answer({name: {"stats_24hour": day} for name, day in days.items()})

    def _stats(self, call: RestRequest) -> RestResponse:
        return json_answer(coinbase_24h_statistics(day_window(self._require_market(call), now_ns=call.now_ns)))

    def _require_market(self, call: RestRequest) -> MarketSource:
        source = self._markets.get(call.parts["product"])
        if source is None or source.listing.listed_ns > call.now_ns:
            raise RefusedCall(self.failure(404))
        return source


def _requested_candle_range(call: RestRequest, grid: FixedGrid) -> tuple[int, int]:
    """Return the start times of the first and last requested candle.

    ``start`` or ``end`` without the other is ignored, and more than 300 candles are refused.
    """
    start = call.parameters.get("start")
    end = call.parameters.get("end")
    if not start or not end or call.ignores_start:
        last_ns = grid.floor_ns(call.now_ns)
        return grid.step_ns(last_ns, 1 - _CANDLES_MAX), last_ns
    start_ns = grid.floor_ns(_parse_time_parameter(start, "start"))
    end_ns = grid.floor_ns(_parse_time_parameter(end, "end"))
    if end_ns < start_ns:
        raise _bad_request_error("end must be after start")
    if (end_ns - start_ns) // (grid.period_seconds * SECOND_NS) + 1 > _CANDLES_MAX:
        raise _bad_request_error(
            "granularity too small for the requested time range. Count of aggregations requested exceeds 300"
        )
    return start_ns, end_ns


def _parse_time_parameter(text: str, name: str) -> int:
    if text.isascii() and text.isdigit() and len(text) <= 12:
        return int(text) * SECOND_NS
    for form in (text, f"{text}Z"):
        try:
            return parse_iso_ns(form)
        except PeerError:
            continue
    raise _bad_request_error(f"Invalid {name}")


def _integer_parameter(call: RestRequest, name: str, *, default: int) -> int:
    text = call.parameters.get(name)
    if text is None:
        return default
    if not (text.isascii() and text.isdigit() and len(text) <= 18):
        raise _bad_request_error(f"Invalid {name}")
    return int(text)


def _candle_row(row: Candle, listing: SimulatedListing) -> list[object]:
    """Return a candle in Coinbase's unusual column order: time, low, high, open, close, volume."""
    prices = (row.low_units, row.high_units, row.open_units, row.close_units)
    noisy = volume_with_float_noise(listing, row)
    return [
        row.start_ns // SECOND_NS,
        *(json_number(price, listing.price_decimals) for price in prices),
        msgspec.Raw(noisy.encode()) if noisy else json_number(row.volume_units, listing.size_decimals),
    ]


def _trade_row(trade: SimulatedTrade, listing: SimulatedListing) -> dict[str, object]:
    return {
        "trade_id": trade.trade_id,
        "side": "sell" if trade.taker_buy else "buy",  # the maker's side
        "size": fixed_text(trade.size_units, listing.size_decimals, 8),
        "price": fixed_text(trade.price_units, listing.price_decimals, 2),
        "time": iso_microseconds(trade.time_ns),
    }


def _product_entry(listing: SimulatedListing, *, now_ns: int) -> dict[str, object]:
    halted = listing.halted_ns is not None and listing.halted_ns <= now_ns
    name = listing.symbol.replace("/", "-")
    return {
        "id": name,
        "base_currency": listing.base,
        "quote_currency": listing.quote,
        "quote_increment": shortest_text(1, listing.price_decimals),
        "base_increment": shortest_text(1, listing.size_decimals),
        "display_name": name,
        "min_market_funds": "1",
        "margin_enabled": False,
        "post_only": False,
        "limit_only": False,
        "cancel_only": False,
        "status": "delisted" if halted else "online",
        "status_message": "",
        "trading_disabled": halted,
        "fx_stablecoin": False,
        "max_slippage_percentage": "0.02000000",
        "auction_mode": False,
        "high_bid_limit_percentage": "",
    }


def _bad_request_error(message: str) -> RefusedCall:
    return RefusedCall(json_answer({"message": message}, status=400))
