"""MEXC's stand-in: its contracts, and the REST calls of its spot markets. Their socket is not simulated."""

from __future__ import annotations

from collections.abc import Mapping
from decimal import Decimal

from ingestors.exchanges.declared.stand_in import declared_stand_in
from ingestors.exchanges.declared.stand_in.rest import DeclaredRest
from ingestors.exchanges.mexc import DEFINITION
from ingestors.simulation.address_guard import PublishedLimits, Rate
from ingestors.simulation.answers import Handler, RestRequest, RestResponse, json_answer
from ingestors.simulation.books.stream import best_texts
from ingestors.simulation.contract_state import settlements
from ingestors.simulation.plain_rest import CandleTexts, steps_of
from ingestors.simulation.records import MarketSource, SimulatedListing
from relay.model.periods import MILLISECOND_NS, parse_period

__all__ = ["STAND_INS"]

_PUBLISHED = PublishedLimits(streams_max=30, messages=Rate(100))
"""The limits of the spot sockets, since none are published for contracts."""
_CONTRACT_SIZE = Decimal("0.01")
_INTERVALS = {"Min1": 60, "Min5": 300, "Min15": 900, "Min30": 1_800, "Min60": 3_600, "Hour4": 14_400, "Day1": 86_400}


class _Rest(DeclaredRest):
    name = "mexc"
    definition = DEFINITION
    exchange = "MEXC"
    allowance = (10, 2)
    is_limited_by_path = True

    @staticmethod
    def name_of(listing: SimulatedListing) -> str:
        return f"{listing.base}_{listing.quote}" if listing.settle else f"{listing.base}{listing.quote}"

    def own_routes(self) -> Mapping[str, Handler]:
        return {
            "/api/v1/contract/ping": lambda call: _success(call.now_ns // MILLISECOND_NS),
            "/api/v1/contract/detail": self._contracts,
            "/api/v1/contract/ticker": self._tickers,
            "/api/v1/contract/kline/{symbol}": self._bars,
            "/api/v1/contract/funding_rate/history": self._funding,
            "/api/v3/time": lambda call: json_answer({"serverTime": call.now_ns // MILLISECOND_NS}),
            "/api/v3/exchangeInfo": self._spot_markets,
            "/api/v3/ticker/24hr": self._spot_tickers,
            "/api/v3/klines": self._spot_bars,
        }

    def admit(self, call: RestRequest) -> RestResponse | None:
        """Apply the allowance to the paths of contracts. That of spot is far larger."""
        return super().admit(call) if "/contract/" in call.path else None

    def failure(self, status: int, *, code: int | str | None = None, message: str | None = None) -> RestResponse:
        usual = {0: 1001, 429: 510}.get(status, 500)
        return json_answer(
            {"success": False, "code": code or usual, "message": message or "Refused"}, status=status or 200
        )

    def _of_type(self, call: RestRequest, *, is_contract: bool) -> list[tuple[str, MarketSource]]:
        return [(name, one) for name, one in self._listed(call).items() if bool(one.listing.settle) == is_contract]

    def _contracts(self, call: RestRequest) -> RestResponse:
        rows = []
        for symbol, source in self._of_type(call, is_contract=True):
            own = source.listing
            price, amount = steps_of(own)
            row = {"symbol": symbol, "baseCoin": own.base, "quoteCoin": own.quote, "settleCoin": own.settle, "state": 0}
            rows.append(row | {"contractSize": str(_size_of(own)), "priceUnit": price, "volUnit": amount})
        return _success(rows)

    def _tickers(self, call: RestRequest) -> RestResponse:
        rows = []
        for symbol, source in self._of_type(call, is_contract=True):
            day = self._day(source, call)
            bid, _, ask, _ = best_texts(source, call.now_ns)
            row = {"symbol": symbol, "timestamp": day.start_ms, "lastPrice": day.close, "bid1": bid, "ask1": ask}
            row |= {"high24Price": day.high, "lower24Price": day.low}
            rows.append(row | {"volume24": day.volume, "amount24": _turnover(source, day)})
        return _success(rows)

    def _bars(self, call: RestRequest) -> RestResponse:
        query = call.parameters
        source = self._market(call.parts["symbol"], call)
        span_ms = int(query["start"]) * 1_000, int(query["end"]) * 1_000 + 1
        candles = self._candles(source, call, _INTERVALS[query["interval"]], span_ms, 2_000, newest=True)
        rows = [(one.start_ms // 1_000, *one[1:6], _turnover(source, one)) for one in candles]
        keys = "time", "open", "high", "low", "close", "vol", "amount"
        return _success({key: [row[at] for row in rows] for at, key in enumerate(keys)})

    def _funding(self, call: RestRequest) -> RestResponse:
        source = self._market(call.parameters.get("symbol"), call)
        found = list(settlements(source, (0, call.now_ns // MILLISECOND_NS), now_ns=call.now_ns))[::-1]
        size = min(int(call.parameters.get("page_size", 20)), 1_000)
        start = (int(call.parameters.get("page_num", 1)) - 1) * size
        rows = [{"fundingRate": rate, "settleTime": time_ms} for time_ms, rate in found[start : start + size]]
        return _success({"totalPage": -(-len(found) // size), "resultList": rows})

    def _spot_markets(self, call: RestRequest) -> RestResponse:
        rows = []
        for symbol, source in self._of_type(call, is_contract=False):
            own = source.listing
            row = {"symbol": symbol, "baseAsset": own.base, "quoteAsset": own.quote, "isSpotTradingAllowed": True}
            row |= {"status": "1", "baseAssetPrecision": own.size_decimals, "quoteAssetPrecision": own.price_decimals}
            rows.append(row)
        return json_answer({"symbols": rows})

    def _spot_tickers(self, call: RestRequest) -> RestResponse:
        keys = "symbol", "closeTime", "openPrice", "highPrice", "lowPrice", "lastPrice", "volume", "quoteVolume"
        rows = [(symbol, *self._day(source, call)) for symbol, source in self._of_type(call, is_contract=False)]
        return json_answer([dict(zip(keys, row, strict=True)) for row in rows])

    def _spot_bars(self, call: RestRequest) -> RestResponse:
        query = call.parameters
        source = self._market(query.get("symbol"), call)
        span_ms = int(query["startTime"]), int(query["endTime"])
        limit = min(int(query.get("limit", 500)), 500)
        rows = self._candles(source, call, parse_period(query["interval"]), span_ms, limit, newest=False)
        return json_answer([row[:6] for row in rows])


def _size_of(listing: SimulatedListing) -> Decimal:
    return listing.contract_size or _CONTRACT_SIZE


def _turnover(source: MarketSource, row: CandleTexts) -> str:
    return f"{Decimal(row.value) * _size_of(source.listing):f}"


def _success(data: object) -> RestResponse:
    return json_answer({"success": True, "code": 0, "data": data})


_SYMBOLS = ("BTC/USDT:USDT", "ETH/USDT:USDT", "BTC/USDT")

STAND_INS = (declared_stand_in(_Rest, _SYMBOLS, published=_PUBLISHED, linear_size=_CONTRACT_SIZE),)
