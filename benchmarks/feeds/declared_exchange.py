"""A stand-in for Bitget or Gate that plays the real mix on spot markets, as ``mixed_exchange`` does for Binance.

``python -m benchmarks.feeds.declared_exchange PORT MARKETS FOLDER SPREAD_RATE EXCHANGE``. It has no past trades.
"""

from __future__ import annotations

import asyncio
import re
import sys
import time
from pathlib import Path
from typing import Any

import numpy as np
from aiohttp import web

from benchmarks.feeds.declared_mix import DeclaredMix, Reply
from benchmarks.feeds.mixed_exchange import FrameFormat, MixedServer
from benchmarks.feeds.real_mix import BEST, FIRST_NUMBER, Message
from benchmarks.feeds.rendered_exchange import serve
from ingestors.exchanges.declared.templates import MessageTemplate
from relay.model.periods import MILLISECOND_NS

__all__: list[str] = []

_NUMBER = FIRST_NUMBER + 2
_TIME_MS = 1_999_999_999_999
_BEST = {"bid_price": BEST["b"], "bid_amount": BEST["B"], "ask_price": BEST["a"], "ask_amount": BEST["A"]}


class _DeclaredServer(MixedServer):
    def __init__(self, tickers: int, folder: Path, spread_rate: int, exchange: str) -> None:
        self._declared = DeclaredMix(exchange)
        frame_format = FrameFormat(
            lambda message: self._declared.text(message, _NUMBER, _TIME_MS * MILLISECOND_NS),
            {offset: _last_twelve_digits(_NUMBER + offset) for offset in (0, -1)},
            _last_twelve_digits(_TIME_MS),
            time_unit_us=1_000,
            time_groups=3,
        )
        super().__init__(tickers, folder, spread_rate, frame_format)

    def reply(self, request: bytes) -> Reply:
        now_ns = time.time_ns()
        reply = self._declared.reply(request, now_ns)
        if reply.kind == "book":
            reply.texts.extend(self._whole_book(market, now_ns) for market in reply.markets)
        elif reply.kind == "quote" and not getattr(
            self._declared.frames["quote"].forms.feed, "sends_changes_only", False
        ):
            reply.texts.extend(self._present_quote(market, now_ns) for market in reply.markets)
        return reply

    def market_data(self, name: str, request: web.Request) -> web.Response | None:
        if name.startswith("kinds/"):
            return None
        is_bitget = self._declared.exchange == "BITGET"
        return web.json_response(self._bitget(name, request) if is_bitget else self._gate(name))

    def _whole_book(self, market: int, now_ns: int) -> bytes:
        book = self.snapshot(market)
        return self._declared.snapshot(market, book["lastUpdateId"], [book["bids"], book["asks"]], now_ns)

    def _present_quote(self, market: int, now_ns: int) -> bytes:
        """Repeat the last quote. In the middle of a burst, that is not the market's quote at rest."""
        track = self._tracks["quote"]
        own = np.flatnonzero(track.markets[: track.position % len(track.messages)] == market)
        last = track.messages[own[-1]] if len(own) else Message("quote", market, 0, BEST, 0)
        return self._declared.text(last, self.last_number("quote", market), now_ns)

    def _bitget(self, name: str, request: web.Request) -> Any:
        data: Any = []
        if name == "public/time":
            data = {"serverTime": str(time.time_ns() // MILLISECOND_NS)}
        elif name == "market/instruments" and request.query.get("category") == "SPOT":
            shared = {"quoteCoin": "USDT", "status": "online", "pricePrecision": "2", "quantityPrecision": "6"}
            data = [{"symbol": symbol, "baseCoin": symbol[:5], **shared} for symbol in self._symbols()]
        elif name == "market/tickers":
            data = self._best_prices_answer()["data"]
        return {"code": "00000", "msg": "success", "data": data}

    def _gate(self, name: str) -> Any:
        if name == "spot/time":
            return {"server_time": time.time_ns() // MILLISECOND_NS}
        if name == "spot/currency_pairs":
            shared = {"trade_status": "tradable", "precision": 2, "amount_precision": 6}
            return [{"id": symbol, **shared} for symbol in self._symbols()]
        return self._best_prices_answer() if name == "spot/tickers" else []

    def _best_prices_answer(self) -> Any:
        segment = self._declared.segment
        template = MessageTemplate(segment.best_prices.answer, segment.variables)
        return template.filled([{"symbol": symbol, **_BEST} for symbol in self._symbols()])

    def _symbols(self) -> list[str]:
        return list(map(self._declared.symbol, range(self._tickers)))


def _last_twelve_digits(number: int) -> re.Pattern[bytes]:
    digits = b"%d" % number
    return re.compile(b"%b(%b)" % (digits[:-12], digits[-12:]))


if __name__ == "__main__":
    port, markets, folder, spread, name = sys.argv[1:]
    asyncio.run(serve(int(port), _DeclaredServer(int(markets), Path(folder), int(spread), name)))
