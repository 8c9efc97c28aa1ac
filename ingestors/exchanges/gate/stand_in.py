"""Gate's stand-in for the simulation."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from decimal import Decimal
from functools import partial
from typing import Any

from ingestors.exchanges.declared.stand_in import declared_stand_in
from ingestors.exchanges.declared.stand_in.rest import DeclaredRest
from ingestors.exchanges.declared.stand_in.session import DeclaredSession
from ingestors.exchanges.gate import DEFINITION
from ingestors.simulation.address_guard import PublishedLimits
from ingestors.simulation.answers import Handler, RestRequest, RestResponse, json_answer
from ingestors.simulation.books.stream import best_texts
from ingestors.simulation.contract_state import settlements
from ingestors.simulation.plain_rest import CandleTexts, TradeTexts, steps_of
from ingestors.simulation.records import MarketSource, SimulatedListing
from relay.model.periods import DAY_NS, MILLISECOND_NS, parse_period
from relay.model.scaled import plain_text

__all__ = ["STAND_INS"]

_CONTRACT_SIZE = Decimal("0.01")


class _GateRest(DeclaredRest):
    name = "gate"
    definition = DEFINITION
    allowance = (200, 10)
    is_limited_by_path = True

    @staticmethod
    def name_of(listing: SimulatedListing) -> str:
        return f"{'futures' if listing.settle else 'spot'}/{listing.base}_{listing.quote}"

    @classmethod
    def symbol_of(cls, listing: SimulatedListing) -> str:
        return f"{listing.base}_{listing.quote}"

    @staticmethod
    def trade_id(listing: SimulatedListing, number: int) -> str:
        return str(number) if listing.settle else DeclaredRest.trade_id(listing, number)

    def own_routes(self) -> Mapping[str, Handler]:
        return {
            "/api/v4/spot/time": lambda call: json_answer({"server_time": call.now_ns // MILLISECOND_NS}),
            "/api/v4/spot/currency_pairs": partial(self._each, "spot", self._pair),
            "/api/v4/spot/tickers": partial(self._each, "spot", self._ticker),
            "/api/v4/spot/candlesticks": self._spot_bars,
            "/api/v4/futures/usdt/contracts": partial(self._each, "futures", self._contract),
            "/api/v4/futures/usdt/tickers": partial(self._each, "futures", self._ticker),
            "/api/v4/futures/usdt/candlesticks": self._contract_bars,
            "/api/v4/futures/usdt/funding_rate": self._funding,
        }

    def failure(self, status: int, *, code: int | str | None = None, message: str | None = None) -> RestResponse:
        usual = {0: "INVALID_CURRENCY_PAIR", 400: "INVALID_PARAM_VALUE", 429: "TOO_MANY_REQUESTS"}
        label = code or usual.get(status, "SERVER_ERROR")
        return json_answer({"label": label, "message": message or "Refused"}, status=status or 400)

    def _each(self, api: str, row_of: Callable[[MarketSource, RestRequest], object], call: RestRequest) -> RestResponse:
        return json_answer([row_of(one, call) for name, one in self._listed(call).items() if name.startswith(api)])

    def _pair(self, source: MarketSource, _call: RestRequest) -> object:
        own = source.listing
        steps = {"precision": own.price_decimals, "amount_precision": own.size_decimals}
        return {"id": self.symbol_of(own), "trade_status": "tradable", **steps}

    def _contract(self, source: MarketSource, _call: RestRequest) -> object:
        price, amount = steps_of(source.listing)
        steps = {"order_price_round": price, "order_size_min": amount, "enable_decimal": True}
        return {"name": self.symbol_of(source.listing), "quanto_multiplier": _sized(source, "1"), **steps}

    def _ticker(self, source: MarketSource, call: RestRequest) -> object:
        day = self._day(source, call)
        symbol = self.symbol_of(source.listing)
        bid, _, ask, _ = best_texts(source, call.now_ns)
        row = {"last": day.close, "high_24h": day.high, "low_24h": day.low, "highest_bid": bid, "lowest_ask": ask}
        if not source.listing.settle:
            return row | {"currency_pair": symbol, "base_volume": day.volume, "quote_volume": day.value}
        row |= {"contract": symbol, "mark_price": day.close, "volume_24h": day.volume}
        return row | {"volume_24h_base": _sized(source, day.volume), "volume_24h_quote": _sized(source, day.value)}

    def _page(self, source: MarketSource, call: RestRequest) -> list[CandleTexts]:
        query = call.parameters
        span = 1_000 * int(query["from"]), 1_000 * int(query["to"]) + 1
        return self._candles(source, call, parse_period(query["interval"]), span, 1_000, newest=False)

    def _spot_bars(self, call: RestRequest) -> RestResponse:
        page = self._page(self._market(f"spot/{call.parameters.get('currency_pair')}", call), call)
        return json_answer(
            [
                [str(one.start_ms // 1_000), one.value, one.close, one.high, one.low, one.open, one.volume]
                for one in page
            ]
        )

    def _contract_bars(self, call: RestRequest) -> RestResponse:
        source = self._market(f"futures/{call.parameters.get('contract')}", call)
        rows = [
            {"t": one.start_ms // 1_000, **dict(zip("ohlcv", one[1:6], strict=True)), "sum": _sized(source, one.value)}
            for one in self._page(source, call)
        ]
        return json_answer(rows)

    def _funding(self, call: RestRequest) -> RestResponse:
        query = call.parameters
        span = 1_000 * int(query["from"]), 1_000 * int(query["to"])
        if span[0] * MILLISECOND_NS < call.now_ns - 180 * DAY_NS:
            return self.failure(400, message="from time exceeds 180-day limit")
        found = settlements(self._market(f"futures/{query.get('contract')}", call), span, now_ns=call.now_ns)
        return json_answer([{"t": time_ms // 1_000, "r": rate} for time_ms, rate in found][::-1])


class _GateSession(DeclaredSession):
    """Counts each market's trades."""

    def _trade_rows(self, name: str, trades: Sequence[TradeTexts]) -> list[dict[str, Any]]:
        rows = zip(super()._trade_rows(name, trades), trades, strict=True)
        return [row | {"sequence": trade.number} for row, trade in rows]


def _sized(source: MarketSource, text: str) -> str:
    return plain_text(Decimal(text) * (source.listing.contract_size or _CONTRACT_SIZE))


_SYMBOLS = ("BTC/USDT", "ETH/USDT", "BTC/USDT:USDT", "ETH/USDT:USDT")
_PUBLISHED = PublishedLimits(connections_max=300)

STAND_INS = (declared_stand_in(_GateRest, _SYMBOLS, _GateSession, published=_PUBLISHED, linear_size=_CONTRACT_SIZE),)
