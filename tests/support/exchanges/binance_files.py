"""A Binance that serves a list of trades through its API and its archive, whose files a test can damage."""

from __future__ import annotations

import hashlib
import io
import re
import time
import zipfile
from bisect import bisect_left
from datetime import UTC, datetime
from decimal import Decimal
from typing import NamedTuple

import httpx

API, ARCHIVE = "http://127.0.0.1:1", "http://127.0.0.1:2"
_FILE = re.compile(r"/data/spot/(?:daily|monthly)/(\w+)/.*?-(\d{4}-\d\d(?:-\d\d)?)\.zip(\.CHECKSUM)?")


class Trade(NamedTuple):
    number: int
    time_ns: int
    price: Decimal
    amount: Decimal
    taker_buy: bool


def zipped(text: bytes) -> bytes:
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w", zipfile.ZIP_DEFLATED) as content:
        content.writestr(zipfile.ZipInfo("rows.csv"), text, zipfile.ZIP_DEFLATED, 1)
    return packed.getvalue()


class BinanceWithFiles:
    """Aggregates have the same ids as single trades here.

    Attributes:
        lost: ids that the API does not have.
        change: gets a file's date and lines, and returns other lines, the zipped bytes, or None for no file.
        checksums: by date, what the checksum file says instead of the truth.
    """

    def __init__(self, trades: list[Trade], symbol: str = "XRP/ETH", candles: dict | None = None) -> None:
        self.trades, self.symbol, self.candles = trades, symbol, candles or {}
        self.lost, self.asked, self.checksums = set(), [], {}
        self.change = lambda _, lines: lines
        self.fails = lambda _: False
        self._times = [trade.time_ns for trade in trades]
        # An id that a relisted market has used again names the later trade.
        self._index_of = {trade.number: index for index, trade in enumerate(trades)}

    def transport(self) -> httpx.MockTransport:
        return httpx.MockTransport(self._answer)

    def count(self, part: str) -> int:
        return sum(part in one for one in self.asked)

    def _answer(self, request: httpx.Request) -> httpx.Response:
        path, query = request.url.path, request.url.params
        self.asked.append(str(request.url))
        if self.fails(request):
            return httpx.Response(503, text="unavailable")
        if found := _FILE.fullmatch(path):
            return self._file(*found.groups())
        if path.endswith("/time"):
            return httpx.Response(200, json={"serverTime": time.time_ns() // 10**6})
        if path.endswith("/exchangeInfo"):
            base, quote = self.symbol.split("/")
            market = {"symbol": base + quote, "baseAsset": base, "quoteAsset": quote, "status": "TRADING"}
            filters = [{"filterType": "PRICE_FILTER", "tickSize": "0.01"}, {"filterType": "LOT_SIZE", "stepSize": "1"}]
            return httpx.Response(200, json={"symbols": [market | {"filters": filters}]})
        limit = int(query["limit"])
        if path.endswith("/klines"):
            bounds = int(query["startTime"]), int(query.get("endTime", 2**62))
            rows = [row for start, row in self.candles.items() if bounds[0] <= start <= bounds[1]]
            return httpx.Response(200, json=rows[:limit])
        at = len(self.trades) - limit
        if "startTime" in query:
            at = bisect_left(self._times, int(query["startTime"]) * 10**6)
        elif "fromId" in query:
            at = self._index_of.get(int(query["fromId"]), int(query["fromId"]) - self.trades[0].number)
        rows = [t for t in self.trades[max(at, 0) : max(at, 0) + 2 * limit] if t.number not in self.lost][:limit]
        if "fromId" in query:
            rows = [trade for trade in rows if trade.number >= int(query["fromId"])]
        return httpx.Response(200, json=[_row(trade, is_single="historical" in path) for trade in rows])

    def _file(self, kind: str, date: str, checksum: str | None) -> httpx.Response:
        if kind == "klines":
            lines = [
                ",".join(map(str, row)) for start, row in self.candles.items() if _day(start * 10**6).startswith(date)
            ]
        else:
            lines = [
                trade_line(one, is_single=kind == "trades") for one in self.trades if _day(one.time_ns).startswith(date)
            ]
        if not lines or (content := self.change(date, lines)) is None:
            return httpx.Response(404, text="NoSuchKey")
        packed = content if isinstance(content, bytes) else zipped("".join(f"{line}\n" for line in content).encode())
        digest = self.checksums.get(date, hashlib.sha256(packed).hexdigest())
        return httpx.Response(200, content=f"{digest}  file.zip".encode() if checksum else packed)


def _day(time_ns: int) -> str:
    return datetime.fromtimestamp(time_ns // 10**9, UTC).date().isoformat()


def _row(trade: Trade, *, is_single: bool) -> dict:
    number, time_us, price, amount = trade.number, trade.time_ns // 1000, f"{trade.price:.8f}", f"{trade.amount:.8f}"
    if is_single:
        return {"id": number, "price": price, "qty": amount, "time": time_us, "isBuyerMaker": not trade.taker_buy}
    return {"a": number, "f": number, "l": number, "p": price, "q": amount, "T": time_us, "m": not trade.taker_buy}


def trade_line(trade: Trade, *, is_single: bool) -> str:
    stamp = trade.time_ns // (1000 if _day(trade.time_ns) >= "2025" else 10**6)
    middle = f"{trade.price * trade.amount:.8f}" if is_single else f"{trade.number},{trade.number}"
    return f"{trade.number},{trade.price:.8f},{trade.amount:.8f},{middle},{stamp},{not trade.taker_buy},True"
