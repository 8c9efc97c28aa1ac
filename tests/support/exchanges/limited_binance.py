"""Binance with its limit of request weight, and books of uneven activity."""

import json
import random
from collections import Counter
from email.utils import formatdate
from functools import lru_cache

import httpx

from tests.support.exchanges.limited_exchange import ROUND_TRIP, LimitedExchange
from tests.support.virtual_time import CLOCK, EPOCH, elapse, now

BTC = "BTCUSDT"
_STEP = 10
_SPOT_WEIGHTS = {100: 5, 500: 25, 1_000: 50}
_USDM_WEIGHTS = {100: 5, 500: 10, 1_000: 20}
_OTHER_WEIGHTS = {"exchangeInfo": 20, "openInterest": 1, "fundingInfo": 1, "historicalTrades": 25}


class LimitedBinance(LimitedExchange):
    """Every book has more levels than a snapshot. BTC's falls by 0.05 % a minute, and 1,000 levels span 0.17 %.

    Attributes:
        busiest: the symbols by their activity, which falls with the rank.
        other_weight: what another program at the address uses in a minute.
        refused: requests beyond the limit, of either program.
        snapshots: time, symbol and levels of each.
        outside: the seconds in which BTC's best bid was beyond its last snapshot.
    """

    def __init__(self, count, *, is_usdm=False):
        super().__init__("BINANCE-USDM" if is_usdm else "BINANCE", count)
        self._random = random.Random(1)
        self._is_usdm = is_usdm
        self.weight_max = 2_400 if is_usdm else 6_000
        others = [f"{asset}USDT" for asset in self.assets[1:]]
        self._random.shuffle(others)
        self.busiest = [BTC, *others]
        self._prices = dict.fromkeys(self.busiest, 6_000_000)
        self._sequences = dict.fromkeys(self.busiest, 1)
        self._lowest_known = 0
        self._used = Counter()
        self.other_weight = 0
        self.refused = 0
        self.outside = 0
        self.snapshots = []
        self.polls = {}

    def on_second(self):
        self._spend(round(self.other_weight / 60))
        streams = {name: socket for socket in self.sockets for name in socket.names}
        for _ in range(5):
            price = f"{self._prices[BTC] / 100:.2f}"
            self._prices[BTC] -= _STEP
            self._send(streams, BTC, [[price, "0"], *_levels(self._prices[BTC], -_STEP, 20)], [[price, "1"]])
        self.outside += self._prices[BTC] < self._lowest_known
        for rank, symbol in enumerate(self.busiest[1:], 1):
            if rank < 100 or self._random.random() < 25 / rank:
                self._send(streams, symbol, _levels(self._prices[symbol], -_STEP, 1 + 300 // (rank + 10)), [])
            if (socket := streams.get(name := f"{symbol.lower()}@markPrice@1s")) and (rank + round(now())) % 5 == 0:
                event = {"e": "markPriceUpdate", "s": symbol, "E": CLOCK.wall_ns() // 10**6, "p": "100"}
                socket.send([{"stream": name, "data": event}])

    async def rest(self, request):
        await elapse(ROUND_TRIP)
        if self.outage:
            raise httpx.ConnectError("the network is unreachable")
        name = request.url.path.rpartition("/")[2]
        query = request.url.params
        weights = _USDM_WEIGHTS if self._is_usdm else _SPOT_WEIGHTS
        used = self._spend(weights[int(query["limit"])] if name == "depth" else _OTHER_WEIGHTS.get(name, 4))
        headers = {"x-mbx-used-weight-1m": str(used), "date": formatdate(EPOCH + now(), usegmt=True)}
        if used > self.weight_max:
            headers["retry-after"] = str(60 - int(now()) % 60)
            return httpx.Response(429, json={"code": -1003, "msg": "Too much request weight used"}, headers=headers)
        body = self._body(name, query)
        await elapse(ROUND_TRIP)
        return httpx.Response(200, content=body, headers=headers)

    def _spend(self, weight):
        minute = (EPOCH + int(now())) // 60
        self._used[minute] += weight
        self.refused += weight > 0 and self._used[minute] > self.weight_max
        return self._used[minute]

    def _body(self, name, query):
        if name == "exchangeInfo":
            steps = [{"filterType": "PRICE_FILTER", "tickSize": "0.01"}, {"filterType": "LOT_SIZE", "stepSize": "1"}]
            fixed = {"quoteAsset": "USDT", "marginAsset": "USDT", "status": "TRADING", "filters": steps}
            limit = {"rateLimitType": "REQUEST_WEIGHT", "interval": "MINUTE", "limit": self.weight_max}
            symbols = [{"symbol": f"{asset}USDT", "baseAsset": asset} | fixed for asset in self.assets]
            return json.dumps({"rateLimits": [limit], "symbols": symbols})
        if name == "openInterest":
            self.polls.setdefault(query["symbol"], []).append(now())
            return '{"openInterest":"5"}'
        if name != "depth":
            return "[]"
        symbol = query["symbol"]
        limit = int(query["limit"])
        self.snapshots.append((now(), symbol, limit))
        if symbol == BTC:
            self._lowest_known = self._prices[BTC] - (limit - 1) * _STEP
        return f'{{"lastUpdateId":{self._sequences[symbol]},{_sides(self._prices[symbol], limit)}}}'

    def _send(self, streams, symbol, bids, asks):
        self._sequences[symbol] += 1
        number = self._sequences[symbol]
        name = f"{symbol.lower()}@depth@100ms"
        if (socket := streams.get(name)) is None:
            return
        time = CLOCK.wall_ns() // (10**6 if self._is_usdm else 10**3)
        contract = {"T": time, "pu": number - 1} if self._is_usdm else {}
        event = {"e": "depthUpdate", "E": time, "s": symbol, "U": number, "u": number, **contract, "b": bids, "a": asks}
        socket.send([{"stream": name, "data": event}])


@lru_cache(maxsize=64)
def _levels(price, step, count):
    return [[f"{(price + index * step) / 100:.2f}", "1"] for index in range(count)]


@lru_cache(maxsize=8)
def _sides(price, count):
    bids = json.dumps(_levels(price, -_STEP, count))
    asks = json.dumps(_levels(price + _STEP, _STEP, count))
    return f'"bids":{bids},"asks":{asks}'
