"""A stand-in for Binance that is never the limit: trade frames are rendered once, and only ids and times are patched.

Each trade carries the time at which it was scheduled, so a consumer that holds the sender up is charged for the wait.
``python -m benchmarks.feeds.rendered_exchange PORT TICKERS``;
``GET /rate/N`` sets the trades a second of all connections.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import random
import socket
import sys
import threading
import time
import urllib.request
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import psutil
from aiohttp import web

from benchmarks.processes import endpoint, running, wait_for

__all__ = ["DIGITS", "RenderedExchange", "Server", "rendered_exchange", "serve"]

_FIRST_ID, _FRAMES = 10**11, 4_000
_PAUSE_S = 0.001
"""Trades that are due within this time leave in one write."""
DIGITS = np.frombuffer(b"".join(b"%04d" % n for n in range(10_000)), np.uint32)


@dataclass(frozen=True, slots=True)
class RenderedExchange:
    """The running stand-in."""

    port: int
    symbols: Sequence[str]
    process: psutil.Process

    def set_rate(self, per_second: int) -> int:
        """Start a new schedule; return how many trades were sent so far."""
        with urllib.request.urlopen(f"http://127.0.0.1:{self.port}/rate/{per_second}", timeout=60) as answer:
            return int(answer.read())


@contextlib.contextmanager
def rendered_exchange(tickers: int, folder: Path, module: str = __name__, *options: str) -> Iterator[RenderedExchange]:
    """Run it for the length of a block."""
    port = int(endpoint().rpartition(":")[2])
    command = [sys.executable, "-m", module, str(port), str(tickers), str(folder), *options]
    with running(command, log=folder / "exchange.log") as process:
        wait_for(process.net_connections, what="the exchange")
        yield RenderedExchange(port, [f"C{n:04}/USDT" for n in range(tickers)], process)


class _Frames:
    """Whole WebSocket frames of equal length, which visit the streams in turn."""

    def __init__(self, streams: Sequence[str], *, is_combined: bool) -> None:
        self.streams, chance, frames = len(streams), random.Random(1), []
        for stream in [*streams] * (_FRAMES // len(streams)):
            price, amount = chance.randrange(6_700_000, 6_710_000) / 100, chance.randrange(1, 10**5) / 10**5
            text = (
                f'{{"e":"trade","E":{10**15},"s":"{stream[:9].upper()}","t":{_FIRST_ID},"p":"{price:.8f}",'
                f'"q":"{amount:.8f}","T":{10**15},' + chance.choice(['"m":true,"M":false}', '"m":false,"M":true}'])
            )
            text = f'{{"stream":"{stream}","data":{text}}}' if is_combined else text
            frames.append(b"\x81\x7e" + len(text).to_bytes(2) + text.encode())
        self._rows = np.frombuffer(bytearray().join(frames * 2), np.uint8).reshape(2 * len(frames), -1)
        self._id_at, self._time_at = (frames[0].index(key) + 4 for key in (b'"t":', b'"T":'))
        self.count_max, self._rendered = len(frames), 0

    def render(self, times_us: np.ndarray[Any, Any]) -> np.ndarray[Any, Any]:
        """Return the next frames, one for each time."""
        first, self._rendered = self._rendered, self._rendered + len(times_us)
        rows = self._rows[first % self.count_max :][: len(times_us)]
        ids = _FIRST_ID + np.arange(first, self._rendered) // self.streams
        for at, numbers, groups in ((self._id_at, ids, 3), (self._time_at, times_us, 4)):
            digits = DIGITS[numbers[:, None] // 10_000 ** np.arange(groups - 1, -1, -1) % 10_000]
            rows[:, at : at + 4 * groups] = digits.view(np.uint8)
        return rows


class Server:
    """Its routes."""

    step_size = "0.00001"

    def __init__(self, tickers: int) -> None:
        self._tickers, self._rate, self._sent = tickers, 0, 0

    async def rest(self, request: web.Request) -> web.Response:
        """Answer a REST request."""
        filters = [
            {"filterType": "PRICE_FILTER", "tickSize": "0.01"},
            {"filterType": "LOT_SIZE", "stepSize": self.step_size},
        ]
        shared = {"status": "TRADING", "quoteAsset": "USDT", "filters": filters, "isSpotTradingAllowed": True}
        symbols = [{"symbol": f"C{n:04}USDT", "baseAsset": f"C{n:04}", **shared} for n in range(self._tickers)]
        answers = {"time": {"serverTime": time.time_ns() // 10**6}, "exchangeInfo": {"symbols": symbols}}
        return web.json_response(answers.get(request.match_info["name"], []))

    async def rate(self, request: web.Request) -> web.Response:
        """Set the messages a second."""
        self._rate = int(request.match_info["rate"])
        return web.json_response(self._sent)

    async def stream(self, request: web.Request) -> web.WebSocketResponse:
        """Serve a socket."""
        # A pong could land inside a frame that the sending thread has half written.
        connection = web.WebSocketResponse(compress=False, autoping=False)
        await connection.prepare(request)
        streams = request.query.get("streams", "").replace("/", " ").split()
        peer = socket.socket(fileno=os.dup(request.get_extra_info("socket").fileno()))
        peer.settimeout(600)
        threading.Thread(target=self._send, args=(peer, streams, request.path == "/stream"), daemon=True).start()
        async for message in connection:
            if message.type is web.WSMsgType.TEXT and (asked := json.loads(message.data))["method"] == "SUBSCRIBE":
                streams += [name for name in asked["params"] if name not in streams]
                await connection.send_json({"result": None, "id": asked["id"]})
        return connection

    def _send(self, peer: socket.socket, streams: list[str], is_combined: bool) -> None:
        frames = None
        with peer, contextlib.suppress(OSError):
            while True:
                if self._rate and streams:
                    frames = frames or _Frames(streams, is_combined=is_combined)
                    self._follow_schedule(peer, frames, self._rate)
                else:
                    time.sleep(0.05)
                    peer.sendall(b"\x8a\x00")

    def _follow_schedule(self, peer: socket.socket, frames: _Frames, rate: int) -> None:
        step_us, start_us = 1e6 * self._tickers / frames.streams / rate, time.time_ns() // 1000 + 1_000.0
        count = max(1, min(frames.count_max, int(50_000 / step_us)))
        while self._rate == rate:
            rows, sent = frames.render((start_us + np.arange(count) * step_us).astype(np.int64)), 0
            while sent < count:
                wait_s = (start_us + sent * step_us) / 1e6 - time.time()
                if wait_s > -_PAUSE_S:
                    time.sleep(max(wait_s, _PAUSE_S if step_us < _PAUSE_S * 1e6 else 0))
                due = min(count, max(sent + 1, int((time.time_ns() / 1000 - start_us) / step_us) + 1))
                peer.sendall(rows[sent:due].data)
                self._sent, sent = self._sent + due - sent, due
            start_us += count * step_us


async def serve(port: int, server: Server) -> None:
    """Serve until standard input ends."""
    application = web.Application()
    routes = {
        "/api/{version}/{name:.*}": server.rest,
        "/rate/{rate}": server.rate,
        "/{path:stream|ws.*}": server.stream,
    }
    application.add_routes([web.get(path, handler) for path, handler in routes.items()])
    runner = web.AppRunner(application, access_log=None)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", port).start()
    await asyncio.to_thread(sys.stdin.buffer.read)


if __name__ == "__main__":
    asyncio.run(serve(int(sys.argv[1]), Server(int(sys.argv[2]))))
