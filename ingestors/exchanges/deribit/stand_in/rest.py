"""Deribit's JSON-RPC methods by GET. Prices and amounts are bare JSON numbers."""

from __future__ import annotations

from collections.abc import Mapping
from decimal import Decimal

import msgspec

from ingestors.simulation.answers import Handler, RestRequest, RestResponse, json_answer
from ingestors.simulation.books.stream import best_texts
from ingestors.simulation.contract_state import settlements
from ingestors.simulation.plain_rest import CandleTexts, PlainRest, TradeTexts, is_inverse, steps_of
from ingestors.simulation.records import SimulatedListing
from ingestors.simulation.trade_texts import sequence_of
from relay.model.periods import MILLISECOND_NS

__all__ = ["DeribitRest", "trade_row"]

_FLAWLESS_ROWS_MAX = 100
_NEVER_MS = 32_503_708_800_000


def trade_row(name: str, trade: TradeTexts) -> dict[str, object]:
    """Return a trade as REST and the socket write it."""
    row: dict[str, object] = {"trade_seq": trade.number, "trade_id": str(sequence_of(trade.number))}
    row |= {"timestamp": trade.time_ms, "price": _raw_number(trade.price), "instrument_name": name}
    if trade.is_block:
        row["block_trade_id"] = f"BLOCK-{trade.number}"
    return row | {"direction": "buy" if trade.taker_buy else "sell", "amount": _raw_number(trade.amount)}


class DeribitRest(PlainRest):
    """Simulates Deribit's REST API."""

    name = "deribit"
    exchange = "DERIBIT"
    allowance = (120, 5)

    @staticmethod
    def name_of(listing: SimulatedListing) -> str:
        """Return a market's ``instrument_name``."""
        pair = listing.base if is_inverse(listing) else f"{listing.base}_{listing.quote}"
        if listing.expiry:
            strike_and_type = listing.symbol.split("-")[2:]
            return "-".join([pair, f"{listing.expiry.day}{listing.expiry:%b%y}".upper(), *strike_and_type])
        return f"{pair}-PERPETUAL" if listing.settle else pair

    def routes(self) -> Mapping[str, Handler]:
        """Return the handlers by path."""
        currencies = [{"currency": code, "coin_type": code} for code in ("BTC", "ETH", "USDC", "USDT")]
        methods: dict[str, Handler] = {
            "get_time": lambda call: _success_response(call.now_ns // MILLISECOND_NS),
            "get_currencies": lambda _: _success_response(currencies),
            "get_instruments": self._instruments,
            "get_tradingview_chart_data": self._bars,
            "get_book_summary_by_currency": self._summaries,
            "ticker": self._ticker,
            "get_last_trades_by_instrument": self._last_trades,
            "get_funding_rate_history": self._funding,
        }
        routes = {f"/api/v2/public/{name}": handler for name, handler in methods.items()}
        return routes | {"/history/api/v2/public/get_last_trades_by_instrument": self._history}

    def failure(self, status: int, *, code: int | str | None = None, message: str | None = None) -> RestResponse:
        """Return ``{"error": …}``."""
        error = {"code": code or {0: 13020, 429: 10028}.get(status, 13028), "message": message or "refused"}
        return json_answer({"jsonrpc": "2.0", "error": error}, status=status or 400)

    def _instruments(self, call: RestRequest) -> RestResponse:
        """Return the instruments. Recorded options are left out, because the adapter would ignore them."""
        rows = []
        for name, source in self._listed(call).items():
            own = source.listing
            (price, amount) = steps_of(source.listing)
            row: dict[str, object] = {"instrument_name": name, "kind": "future" if own.settle else "spot"}
            row |= {"base_currency": own.base, "counter_currency": own.quote, "is_active": True}
            row |= {
                "tick_size": _raw_number(price),
                "min_trade_amount": _raw_number(amount),
                "contract_size": _raw_number(amount),
            }
            end_ms, period = (int(own.expiry.timestamp()) * 1_000, "month") if own.expiry else (_NEVER_MS, "perpetual")
            row |= {"creation_timestamp": own.listed_ns // MILLISECOND_NS, "expiration_timestamp": end_ms}
            if not name.endswith(("-C", "-P")):
                rows.append(
                    row | {"settlement_currency": own.settle, "settlement_period": period} if own.settle else row
                )
        return _success_response(rows)

    def _bars(self, call: RestRequest) -> RestResponse:
        query = call.parameters
        source = self._market(call.parameters.get("instrument_name"), call)
        if not query.get("resolution", "").isdecimal():
            return self.failure(400, code=-32602, message="Invalid params")
        span = int(query["start_timestamp"]), int(query["end_timestamp"]) + 1
        rows = self._candles(source, call, 60 * int(query["resolution"]), span, 5_001, newest=True)
        chart: dict[str, object] = {"status": "ok" if rows else "no_data", "ticks": [row.start_ms for row in rows]}
        chart |= {name: [_raw_number(getattr(row, name)) for row in rows] for name in ("open", "high", "low", "close")}
        volumes = [_volumes(source.listing, row) for row in rows]
        return _success_response(chart | {"volume": [one[0] for one in volumes], "cost": [one[1] for one in volumes]})

    def _summaries(self, call: RestRequest) -> RestResponse:
        rows = []
        for name, source in self._listed(call).items():
            kind = "future" if source.listing.settle else "spot"
            is_wanted = call.parameters.get("kind", kind) == kind
            if is_wanted and call.parameters.get("currency") == (source.listing.settle or source.listing.base):
                day = self._day(source, call)
                row: dict[str, object] = {"instrument_name": name, "creation_timestamp": day.start_ms}
                row |= {"last": _raw_number(day.close), "high": _raw_number(day.high), "low": _raw_number(day.low)}
                rows.append(row | dict(zip(("volume", "volume_usd"), _volumes(source.listing, day), strict=True)))
        return _success_response(rows)

    def _ticker(self, call: RestRequest) -> RestResponse:
        texts = best_texts(self._market(call.parameters.get("instrument_name"), call), call.now_ns)
        names = "best_bid_price", "best_bid_amount", "best_ask_price", "best_ask_amount"
        return _success_response(dict(zip(names, map(_raw_number, texts), strict=True)))

    def _funding(self, call: RestRequest) -> RestResponse:
        query = call.parameters
        source = self._market(call.parameters.get("instrument_name"), call)
        span = int(query["start_timestamp"]), int(query["end_timestamp"])
        rows = [
            {
                "timestamp": time_ms,
                "interest_1h": _raw_number(rate),
                "interest_8h": _raw_number(f"{8 * Decimal(rate):f}"),
            }
            for time_ms, rate in settlements(source, span, now_ns=call.now_ns, is_hourly=True)
        ]
        return _success_response(rows[-744:])

    def _history(self, call: RestRequest) -> RestResponse:
        """Return past trades. As at the exchange, a long answer is unsorted, has a stray trade, and lacks one."""
        query = call.parameters
        if "end_seq" not in query:
            return self._last_trades(call)
        name = query.get("instrument_name", "")
        source = self._market(name, call)
        start = source.position_of(int(query["start_seq"]))
        end = min(source.position_of(int(query["end_seq"]) + 1), start + min(int(query.get("count", 10)), 10_000))
        trades = self._trades(source, call, max(0, end - start), end)
        if len(trades) > _FLAWLESS_ROWS_MAX:
            trades = [*trades[1::2], *trades[:_FLAWLESS_ROWS_MAX:2], *trades[_FLAWLESS_ROWS_MAX + 2 :: 2]]
            trades += self._trades(source, call, 1, start)
        return _success_response({"trades": [trade_row(name, one) for one in trades], "has_more": False})

    def _last_trades(self, call: RestRequest) -> RestResponse:
        query = call.parameters
        name = query.get("instrument_name", "")
        source = self._market(name, call)
        count = min(int(query.get("count", 10)), 1_000)
        visible = source.position_at(call.visible.until_ns)
        start = source.position_of(int(query["start_seq"])) if "start_seq" in query else max(0, visible - count)
        end = min(start + count, visible)
        trades = [trade_row(name, one) for one in self._trades(source, call, max(0, end - start), end)]
        return _success_response(
            {"trades": trades if query.get("sorting") == "asc" else trades[::-1], "has_more": end < visible}
        )


def _volumes(listing: SimulatedListing, row: CandleTexts) -> tuple[msgspec.Raw, msgspec.Raw]:
    """Return the volume in the base and in the quote asset."""
    if is_inverse(listing):
        return _raw_number(f"{Decimal(row.volume) / (Decimal(row.close) or 1):.8f}"), _raw_number(row.volume)
    return _raw_number(row.volume), _raw_number(row.value)


def _raw_number(text: str) -> msgspec.Raw:
    return msgspec.Raw(text.encode())


def _success_response(result: object) -> RestResponse:
    return json_answer({"jsonrpc": "2.0", "result": result})
