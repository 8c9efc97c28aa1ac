"""A stand-in for Binance whose books all play the same deltas forwards and backwards, at a rate that is set.

``python -m benchmarks.feeds.book_exchange PORT TICKERS``.
Every delta raises its book's sequence by one. Deltas that are due
leave together each millisecond, or after ``/api/v3/pause/MS`` at that interval.
"""

from __future__ import annotations

import asyncio
import contextlib
import gzip
import json
import os
import random
import sys
import time
from pathlib import Path
from typing import Any

from aiohttp import web

from benchmarks.feeds.rendered_exchange import Server, serve

__all__ = ["RECORDING", "Levels", "book_cycle", "delta_text"]

_DATA = Path(os.environ.get("MARKET_RELAY_RECORDED_DATA", Path(__file__).resolve().parents[3] / "shared/data"))
RECORDING = _DATA / "books/binance-spot-btcusdt-2024.gz"
_NONE = "0.00000000"
Levels = list[list[list[str]]]
"""Bids and asks as Binance writes them."""


def book_cycle(count: int) -> tuple[Levels, list[Levels]]:
    """Return a book, and up to ``count`` deltas followed by those that undo them. They are recorded, or invented."""
    book, deltas = _recorded() if RECORDING.exists() else _invented(count)
    sides, undoing = [{one[0]: one[1] for one in side} for side in book], list[Levels]()
    for delta in deltas[:count]:
        undoing.append([[[p, side.get(p, _NONE)] for p, _ in own] for side, own in zip(sides, delta, strict=True)])
        _apply(sides, delta)
    return book, deltas[:count] + undoing[::-1]


def _apply(sides: list[dict[str, str]], delta: Levels) -> None:
    for side, levels in zip(sides, delta, strict=True):
        side.update({one[0]: one[1] for one in levels})


def _recorded() -> tuple[Levels, list[Levels]]:
    with gzip.open(RECORDING) as file:
        messages = [json.loads(line.partition(b": ")[2]) for line in file if b'"bids"' in line or b'"U":' in line]
    book = next(one for one in messages if "bids" in one)
    events = [one["data"] for one in messages if "data" in one and one["data"]["u"] > book["lastUpdateId"]]
    return [book["bids"], book["asks"]], [[one["b"], one["a"]] for one in events]


def _invented(count: int) -> tuple[Levels, list[Levels]]:
    draw = random.Random(1)

    def levels(places: Any, removed: float) -> Levels:
        def amount() -> str:
            return f"{draw.randrange(1, 10**5) / 10**5 * (draw.random() >= removed):.8f}"

        return [[[f"{60_000 + sign * at / 100:.8f}", amount()] for at in sorted(places())] for sign in (-1, 1)]

    return levels(lambda: range(1, 100), 0), [levels(lambda: draw.sample(range(1, 200), 15), 0.3) for _ in range(count)]


def _tail(delta: Levels) -> bytes:
    return json.dumps(dict(zip("ba", delta, strict=True)), separators=(",", ":")).encode()[1:]


def delta_text(symbol: bytes, time_ms: int, sequence: int, delta: Levels | bytes, *, is_combined: bool = True) -> bytes:
    """Return a delta's message."""
    tail = delta if isinstance(delta, bytes) else _tail(delta)
    text = b'{"e":"depthUpdate","E":%d,"s":"%b","U":%d,"u":%d,%b' % (time_ms, symbol, sequence, sequence, tail)
    return b'{"stream":"%b@depth@100ms","data":%b}' % (symbol.lower(), text) if is_combined else text


class _Books(Server):
    def __init__(self, tickers: int) -> None:
        super().__init__(tickers)
        self._book, self._deltas = book_cycle(200)
        self._tails = list(map(_tail, self._deltas))
        self._played: dict[bytes, int] = {}
        self._streams: list[tuple[asyncio.Transport, bytes, bool]] = []
        self._pause_s = 0.001
        self._sender: asyncio.Task[None] | None = None

    async def rest(self, request: web.Request) -> web.Response:
        if request.match_info["name"] == "exchangeInfo":
            limit = {"rateLimitType": "REQUEST_WEIGHT", "interval": "MINUTE", "limit": 6_000}
            return web.json_response(json.loads((await super().rest(request)).text or "") | {"rateLimits": [limit]})
        if request.match_info["name"].startswith("pause/"):
            self._pause_s = int(request.match_info["name"].partition("/")[2]) / 1000
        if request.match_info["name"] != "depth":
            return await super().rest(request)
        played, sides = self._played.get(request.query["symbol"].encode(), 0), [dict[str, str]() for _ in "ba"]
        for delta in [self._book, *self._deltas[: played % len(self._deltas)]]:
            _apply(sides, delta)
        bids, asks = (sorted((p for p in side.items() if float(p[1])), key=lambda p: float(p[0])) for side in sides)
        return web.json_response({"lastUpdateId": played + 1, "bids": bids[::-1], "asks": asks})

    async def stream(self, request: web.Request) -> web.WebSocketResponse:
        connection = web.WebSocketResponse(compress=False)
        await connection.prepare(request)
        self._sender = self._sender or asyncio.create_task(self._send_all())

        def join(names: list[str]) -> None:
            if transport := request.transport:
                symbols = [name.partition("@")[0].upper().encode() for name in names if "@depth" in name]
                self._streams += [(transport, symbol, request.path == "/stream") for symbol in symbols]

        join(request.query.get("streams", "").split("/"))
        with contextlib.suppress(ConnectionError):
            async for message in connection:
                if message.type is web.WSMsgType.TEXT:
                    asked = json.loads(message.data)
                    await connection.send_json({"result": None, "id": asked["id"]})
                    join(asked["params"] if asked["method"] == "SUBSCRIBE" else [])
        self._streams = [one for one in self._streams if one[0] is not request.transport and not one[0].is_closing()]
        return connection

    async def _send_all(self) -> None:
        due, then = 0.0, time.time()
        while True:
            await asyncio.sleep(self._pause_s)
            now = time.time()
            due, then = due + (now - then) * self._rate * len(self._streams) / self._tickers, now
            frames: dict[asyncio.Transport, list[bytes]] = {}
            while due >= 1 and self._streams:
                transport, symbol, is_combined = self._streams[self._sent % len(self._streams)]
                played = self._played[symbol] = self._played.get(symbol, 0) + 1
                tail = self._tails[(played - 1) % len(self._tails)]
                text = delta_text(symbol, int(now * 1000), played + 1, tail, is_combined=is_combined)
                size = b"\x7e" + len(text).to_bytes(2) if len(text) > 125 else bytes([len(text)])
                frames.setdefault(transport, []).append(b"\x81" + size + text)
                due, self._sent = due - 1, self._sent + 1
            for transport, own in frames.items():
                transport.write(b"".join(own))


if __name__ == "__main__":
    asyncio.run(serve(int(sys.argv[1]), _Books(int(sys.argv[2]))))
