"""KuCoin's stand-in for the simulation. One REST API serves the paths of both hosts."""

from __future__ import annotations

import re
from collections.abc import Mapping
from decimal import Decimal

from ingestors.exchanges.declared.stand_in import declared_stand_in
from ingestors.exchanges.declared.stand_in.rest import DeclaredRest
from ingestors.exchanges.kucoin import DEFINITION
from ingestors.simulation.address_guard import PublishedLimits, Rate
from ingestors.simulation.answers import Handler, RestRequest, RestResponse, json_answer
from ingestors.simulation.books.stream import best_texts
from ingestors.simulation.contract_state import settlements
from ingestors.simulation.plain_rest import steps_of
from ingestors.simulation.records import MarketSource, SimulatedListing
from relay.model.periods import MILLISECOND_NS, parse_period
from relay.model.scaled import plain_text

__all__ = ["STAND_INS"]

_CONTRACT_SIZE = Decimal("0.01")


class _KucoinRest(DeclaredRest):
    name = "kucoin"
    definition = DEFINITION
    allowance = (2_000, 30)

    @staticmethod
    def name_of(listing: SimulatedListing) -> str:
        return f"{_contract_base(listing)}{listing.quote}M" if listing.settle else f"{listing.base}-{listing.quote}"

    def own_routes(self) -> Mapping[str, Handler]:
        return {
            "/api/v1/timestamp": lambda call: _success(call.now_ns // MILLISECOND_NS),
            "/api/v2/symbols": self._symbols,
            "/api/v1/market/allTickers": self._tickers,
            "/api/v1/market/candles": self._spot_bars,
            "/api/v1/contracts/active": self._contracts,
            "/api/v1/kline/query": self._contract_bars,
            "/api/v1/contract/funding-rates": self._funding,
        }

    def failure(self, status: int, *, code: int | str | None = None, message: str | None = None) -> RestResponse:
        usual = {0: 900001, 429: 429000}.get(status, 500000)
        return json_answer({"code": str(code or usual), "msg": message or "Refused"}, status=status or 200)

    def _weight(self, call: RestRequest) -> int:
        return 15 if call.path.endswith("/market/allTickers") else 5

    def _of_type(self, call: RestRequest, *, is_spot: bool) -> list[tuple[str, MarketSource]]:
        return [(name, one) for name, one in self._listed(call).items() if is_spot != bool(one.listing.settle)]

    def _symbols(self, call: RestRequest) -> RestResponse:
        rows = []
        for name, source in self._of_type(call, is_spot=True):
            price, amount = steps_of(source.listing)
            rows.append({"symbol": name, "priceIncrement": price, "baseIncrement": amount, "enableTrading": True})
        return _success(rows)

    def _tickers(self, call: RestRequest) -> RestResponse:
        rows = []
        for name, source in self._of_type(call, is_spot=True):
            day = self._day(source, call)
            bid, _, ask, _ = best_texts(source, call.now_ns)
            row = {"symbol": name, "buy": bid, "sell": ask, "last": day.close, "high": day.high, "low": day.low}
            rows.append(row | {"vol": day.volume, "volValue": day.value})
        return _success({"time": call.now_ns // MILLISECOND_NS, "ticker": rows})

    def _contracts(self, call: RestRequest) -> RestResponse:
        rows = []
        for name, source in self._of_type(call, is_spot=False):
            own = source.listing
            day = self._day(source, call)
            price, amount = steps_of(own)
            size = own.contract_size or _CONTRACT_SIZE
            row = {"symbol": name, "type": "FFWCSX", "status": "Open", "multiplier": plain_text(size)}
            row |= {"baseCurrency": _contract_base(own), "quoteCurrency": own.quote, "settleCurrency": own.quote}
            row |= {"tickSize": price, "lotSize": amount, "lastTradePrice": day.close}
            row |= {"highPrice": day.high, "lowPrice": day.low}
            row["volumeOf24h"] = plain_text(Decimal(day.volume) * size)
            row["turnoverOf24h"] = plain_text(Decimal(day.value) * size)
            rows.append(row)
        return _success(rows)

    def _spot_bars(self, call: RestRequest) -> RestResponse:
        query = call.parameters
        seconds = parse_period(re.sub(r"(?<=[a-z])[a-z]+", "", query["type"]))
        span = 1_000 * int(query["startAt"]), 1_000 * int(query["endAt"])
        page = self._candles(self._market(query.get("symbol"), call), call, seconds, span, 1_500, newest=True)
        rows = [[str(one.start_ms // 1_000), one.open, one.close, one.high, one.low, *one[5:]] for one in page]
        return _success(rows[::-1])

    def _contract_bars(self, call: RestRequest) -> RestResponse:
        query = call.parameters
        source = self._market(query.get("symbol"), call)
        span = int(query["from"]), int(query["to"]) + 1
        page = self._candles(source, call, 60 * int(query["granularity"]), span, 200, newest=False)
        size = source.listing.contract_size or _CONTRACT_SIZE
        return _success([[*one[:6], plain_text(Decimal(one.value) * size)] for one in page])

    def _funding(self, call: RestRequest) -> RestResponse:
        query = call.parameters
        span = int(query["from"]), int(query["to"])
        rows = [
            {"symbol": query["symbol"], "fundingRate": rate, "timepoint": time_ms}
            for time_ms, rate in settlements(self._market(query.get("symbol"), call), span, now_ns=call.now_ns)
        ]
        return _success(rows[::-1][:100] or None)


def _contract_base(listing: SimulatedListing) -> str:
    return "XBT" if listing.base == "BTC" else listing.base


def _success(data: object) -> RestResponse:
    return json_answer({"code": "200000", "data": data})


_PUBLISHED = PublishedLimits(
    handshakes=Rate(250, 300), connections_max=800, streams_max=600, messages=Rate(300, 10), counts_pings=True
)
_SYMBOLS = ("BTC/USDT", "ETH/USDT", "BTC/USDT:USDT", "ETH/USDT:USDT")

STAND_INS = (declared_stand_in(_KucoinRest, _SYMBOLS, published=_PUBLISHED, linear_size=_CONTRACT_SIZE),)
