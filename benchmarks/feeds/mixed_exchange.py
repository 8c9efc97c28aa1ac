"""A stand-in for Binance that plays :mod:`benchmarks.feeds.real_mix`. Frames are rendered once, and then only patched.

Its sockets use TLS and writes of a few messages, as a real feed does. ``/api/v3/tls`` names their port and certificate.

``python -m benchmarks.feeds.mixed_exchange PORT MARKETS FOLDER [SPREAD_RATE]``.
``GET /rate/N`` sets the messages a second, and
``/api/v3/kinds/tick,quote`` which kinds play while the rate is 0. ``/api/v3/truth`` says what has been sent, and
``/api/v3/cut/PORT,PORT`` makes the connections from these ports half-open. A message carries the time at which it was
due, and none is dropped, so a consumer that holds the sender up is charged for it.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import re
import socket
import ssl
import sys
import threading
import time
from bisect import bisect_right
from collections import Counter, deque
from collections.abc import Callable, Iterable, Mapping
from functools import cached_property
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from aiohttp import web

from benchmarks.feeds.declared_mix import Reply
from benchmarks.feeds.past_trades import SentTrades
from benchmarks.feeds.real_mix import BEST, FIRST_NUMBER, STREAMS, Message, real_mix, text_of
from benchmarks.feeds.rendered_exchange import DIGITS, Server, serve
from benchmarks.feeds.tls_socket import PING, PONG, TEXT, TlsSocket, frame
from tests.support.tls import certificate

__all__ = ["FrameFormat", "MixedServer"]

_PAUSE_S = 0.001
_STEP_MAX = 4_000
"""Messages in one round of writes."""
_WRITE_MAX = 4
"""Messages in one TLS record and one write."""
_KINDS = {stream: kind for kind, stream in STREAMS.items()}
_HELD_S = {"tick": 0.0, "quote": 0.0, "book": 0.1}
"""Binance sends deltas every 100 ms."""
_TIME = 10**15
Array = np.ndarray[Any, Any]


class FrameFormat(NamedTuple):
    """How messages are rendered, and where they are patched.

    Attributes:
        numbers: find the last twelve digits of ids and sequences, by what these differ from the message's number.
        times: finds ``time_groups`` times four digits of each time.
    """

    text: Callable[[Message], bytes]
    numbers: Mapping[int, re.Pattern[bytes]]
    times: re.Pattern[bytes]
    time_unit_us: int
    time_groups: int


_BINANCE = FrameFormat(
    lambda message: text_of(message, FIRST_NUMBER, _TIME),
    {0: re.compile(rb'"[tuU]":(?=%d)\d*(\d{12})' % FIRST_NUMBER)},
    re.compile(rb'"[ET]":(%d)' % _TIME),
    time_unit_us=1,
    time_groups=4,
)


class _Track:
    """The messages of one kind. A position counts them through all cycles.

    Attributes:
        prepared: the position up to which frames have their numbers and times.
    """

    def __init__(self, messages: list[Message], frame_format: FrameFormat) -> None:
        self.format = frame_format
        self.messages = messages
        self.at_s = [one.at_s for one in messages]
        self.markets = np.array([one.market for one in messages])
        seen = Counter[int]()
        ranks = []
        for one in messages:
            seen[one.market] += 1
            ranks.append(seen[one.market])
        self._ranks = np.array(ranks)
        self._totals = np.array([seen[one.market] for one in messages])
        self._checksums = np.cumsum([0, *(one.checksum for one in messages)])
        self.frames = [frame(TEXT, frame_format.text(one)) for one in messages]
        self.number_places = {offset: self._places(pattern) for offset, pattern in frame_format.numbers.items()}
        self.time_places = self._places(frame_format.times)
        self.position = 0
        self.prepared = 0

    def numbers(self, cycle: int, indexes: Array) -> Array:
        """Return the ids or sequences of messages."""
        return FIRST_NUMBER + cycle * self._totals[indexes] + self._ranks[indexes]

    def truth(self) -> list[int]:
        """Return the count and the checksum of all that was sent."""
        cycles, index = divmod(self.position, len(self.messages))
        return [self.position, cycles * int(self._checksums[-1]) + int(self._checksums[index])]

    def _places(self, pattern: re.Pattern[bytes]) -> Array:
        return np.array([[match.start(1) for match in pattern.finditer(one)] for one in self.frames], np.int64)


class _Frames:
    """A connection's share of a track."""

    def __init__(self, track: _Track, markets: set[int]) -> None:
        self._track = track
        self._indexes = np.flatnonzero(np.isin(track.markets, list(markets)))
        frames = [track.frames[index] for index in self._indexes.tolist()]
        self._starts = np.cumsum([0, *map(len, frames)])
        self._bytes = bytearray().join([*frames, bytes(4)])
        # Four digits at any offset are one element of this view.
        self._words: Array = np.ndarray((len(self._bytes) - 3,), np.uint32, self._bytes, strides=(1,))
        self._view = memoryview(self._bytes)
        self._offsets = self._starts.tolist()
        self._ranks = np.searchsorted(self._indexes, np.arange(len(track.messages) + 1)).tolist()
        self._number_places = {
            offset: places[self._indexes] + self._starts[:-1, None] for offset, places in track.number_places.items()
        }
        self._time_places = track.time_places[self._indexes] + self._starts[:-1, None]

    def prepare(self, cycle: int, first: int, times_us: Array) -> None:
        """Number the frames among the track's messages from an index on, and give them these times."""
        start, end = np.searchsorted(self._indexes, (first, first + len(times_us)))
        indexes = self._indexes[start:end]
        numbers = self._track.numbers(cycle, indexes)
        for offset, places in self._number_places.items():
            self._patch(places[start:end], numbers + offset, 3)
        times = times_us[indexes - first] // self._track.format.time_unit_us
        self._patch(self._time_places[start:end], times, self._track.format.time_groups)

    def between(self, first: int, end: int) -> list[memoryview]:
        """Return the frames among a range of the track's messages, in the pieces in which they are written."""
        last = self._ranks[end]
        if self._ranks[first] == last:
            return []
        edges = [*self._offsets[self._ranks[first] : last : _WRITE_MAX], self._offsets[last]]
        return [self._view[start:stop] for start, stop in pairwise(edges)]

    def _patch(self, places: Array, numbers: Array, groups: int) -> None:
        if places.size:
            digits = DIGITS[numbers[:, None] // 10_000 ** np.arange(groups - 1, -1, -1) % 10_000]
            self._words[places[:, :, None] + 4 * np.arange(groups)] = digits[:, None, :]


class _Connection:
    """Only the sending thread writes to it, so that no answer lands inside a frame."""

    def __init__(self, tls_socket: TlsSocket, port: int) -> None:
        self.socket = tls_socket
        self.received: deque[tuple[int, bytes]] = deque()
        self.markets: dict[str, set[int]] = {}
        self.frames: dict[str, _Frames] = {}
        self.changed: set[str] = set()
        self.port = port
        self.is_cut = False

    def send(self, pieces: Iterable[bytes | memoryview]) -> None:
        """Write, unless the consumer has gone."""
        if self.is_cut:
            return
        with contextlib.suppress(OSError):
            self.socket.write(pieces)


class MixedServer(Server):
    """A subclass for another exchange overrides :meth:`reply` and :meth:`market_data`."""

    # Old orders in the recorded book are finer than the market's step, and such a delta is stored as a whole book.
    step_size = "0.000001"

    def __init__(self, tickers: int, folder: Path, spread_rate: int = 0, frame_format: FrameFormat = _BINANCE) -> None:
        super().__init__(tickers)
        # A client that trusts several stand-ins finds each one's certificate by its issuer's name.
        self._certificate = certificate(folder, folder.name)
        self._changing = threading.Lock()
        mix = real_mix(tickers, spread_rate)
        self._book = mix.book
        self._tracks = {
            kind: _Track([one for one in mix.messages if one.kind == kind], frame_format) for kind in STREAMS
        }
        self._cycle_s = mix.messages[-1].at_s + _PAUSE_S
        self._past = SentTrades(self._tracks["tick"].messages, self._cycle_s)
        self._kinds = list(STREAMS)
        self._connections: list[_Connection] = []
        self._behind_s = 0.0
        self._snapshots = 0
        threading.Thread(target=self._send_all, daemon=True).start()

    @cached_property
    def _tls_port(self) -> int:
        """It listens only when asked, because its first open port is taken for the sign that it is ready."""
        listener = socket.create_server(("127.0.0.1", 0))
        threading.Thread(target=self._accept_all, args=(listener,), daemon=True).start()
        return int(listener.getsockname()[1])

    async def rest(self, request: web.Request) -> web.Response:
        """Answer a request of the platform or of the benchmark."""
        name = request.match_info["name"]
        if name == "exchangeInfo":
            limit = {"rateLimitType": "REQUEST_WEIGHT", "interval": "MINUTE", "limit": 600_000}
            return web.json_response(json.loads((await super().rest(request)).text or "") | {"rateLimits": [limit]})
        if name.startswith("kinds/"):
            self._kinds = name.partition("/")[2].split(",")
        if name.startswith("cut/"):
            for connection in self._connections:
                connection.is_cut |= str(connection.port) in name.partition("/")[2].split(",")
        if name == "tls":
            return web.json_response({"port": self._tls_port, "certificate": str(self._certificate)})
        if name == "truth":
            streams = sum(len(markets) for one in self._connections for markets in one.markets.values())
            sent = {kind: track.truth() for kind, track in self._tracks.items()}
            status = {"streams": streams, "snapshots": self._snapshots, "behind_s": self._behind_s}
            return web.json_response({"sent": sent, **status})
        answer = self.market_data(name, request)
        return await super().rest(request) if answer is None else answer

    def reply(self, request: bytes) -> Reply:
        """Answer a socket's request. It runs in the sending thread, between two messages."""
        asked = json.loads(request)
        texts = [json.dumps({"result": None, "id": asked["id"]}).encode()]
        if asked["method"] != "SUBSCRIBE":
            return Reply(texts)
        names = asked["params"]
        return Reply(texts, _KINDS[names[0].partition("@")[2]], [int(name[1:5]) for name in names])

    def market_data(self, name: str, request: web.Request) -> web.Response | None:
        """Answer a REST request about markets; None for any other."""
        if name in ("aggTrades", "historicalTrades", "trades"):
            return web.json_response(self._past.answer(request.query, self._tracks["tick"].position))
        if name == "ticker/bookTicker":
            return self._best_prices(request.query.get("symbol"))
        if name == "fills":
            last_s = max(self._past.filled.values(), default=time.monotonic())
            return web.json_response({"markets": len(self._past.filled), "since_last_s": time.monotonic() - last_s})
        if name == "depth":
            return web.json_response(self.snapshot(int(request.query["symbol"][1:5])))
        return None

    def _best_prices(self, symbol: str | None) -> web.Response:
        best = {"bidPrice": BEST["b"], "bidQty": BEST["B"], "askPrice": BEST["a"], "askQty": BEST["A"]}
        if symbol is not None:
            return web.json_response({"symbol": symbol, **best})
        return web.json_response([{"symbol": f"C{market:04}USDT", **best} for market in range(self._tickers)])

    def _accept_all(self, listener: socket.socket) -> None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self._certificate)
        while True:
            peer, (_, port) = listener.accept()
            connection = _Connection(TlsSocket(peer, context), port)
            threading.Thread(target=self._serve, args=(peer, connection), daemon=True).start()

    def _serve(self, peer: socket.socket, connection: _Connection) -> None:
        with peer, contextlib.suppress(OSError):
            connection.socket.accept()
            with self._changing:
                self._connections = [*self._connections, connection]
            for message in connection.socket.messages():
                connection.received.append(message)
        with self._changing:
            self._connections = [one for one in self._connections if one is not connection]

    def last_number(self, kind: str, market: int) -> int:
        """Return the id or sequence of a market's last message of a kind."""
        track = self._tracks[kind]
        cycles, index = divmod(track.position, len(track.messages))
        own = np.flatnonzero(track.markets == market)
        return FIRST_NUMBER + cycles * len(own) + int(np.searchsorted(own, index))

    def snapshot(self, market: int) -> dict[str, Any]:
        """Return a market's present book, as Binance does."""
        self._snapshots += 1
        track = self._tracks["book"]
        cycles, index = divmod(track.position, len(track.messages))
        own = np.flatnonzero(track.markets == market)
        played = [track.messages[at].fields for at in own[own < index]]
        sides = []
        for name, levels in zip("ba", self._book, strict=True):
            side = dict([*levels, *(level for delta in played for level in delta[name])])
            sides.append(sorted((one for one in side.items() if float(one[1])), key=lambda one: float(one[0])))
        number = FIRST_NUMBER + cycles * len(own) + len(played)
        return {"lastUpdateId": number, "bids": sides[0][::-1], "asks": sides[1]}

    def _render(self) -> None:
        for connection in self._connections:
            while connection.changed:
                kind = connection.changed.pop()
                track = self._tracks[kind]
                connection.frames[kind] = _Frames(track, connection.markets[kind].copy())
                track.prepared = track.position

    def _send_all(self) -> None:
        while True:
            self._answer()
            self._render()
            if self._rate:
                self._play(self._rate)
            else:
                time.sleep(5 * _PAUSE_S)

    def _answer(self) -> None:
        for connection in self._connections:
            while connection.received:
                opcode, payload = connection.received.popleft()
                if opcode == PING:
                    connection.send([frame(PONG, payload)])
                elif opcode == TEXT:
                    self._subscribe(connection, self.reply(payload))

    def _subscribe(self, connection: _Connection, reply: Reply) -> None:
        connection.send([frame(TEXT, text) for text in reply.texts])
        if reply.markets:
            connection.markets.setdefault(reply.kind, set()).update(reply.markets)
            connection.changed.add(reply.kind)

    def _play(self, rate: int) -> None:
        """Play the recording so much faster that its kinds have this rate on average."""
        tracks = {kind: self._tracks[kind] for kind in self._kinds}
        speed = rate * self._cycle_s / sum(len(track.messages) for track in tracks.values())
        began = time.time()
        origins = {kind: began - self._next_s(track) / speed for kind, track in tracks.items()}
        for track in tracks.values():
            track.prepared = track.position
        if "tick" in tracks:
            self._past.on_schedule(tracks["tick"].position, origins["tick"], speed)
        while self._rate == rate:
            self._answer()
            self._render()
            now = time.time()
            due = {kind: origins[kind] + self._next_s(one) / speed + _HELD_S[kind] for kind, one in tracks.items()}
            first = min(due.values())
            self._behind_s = now - first
            until = min(now, first + _STEP_MAX / rate)
            for kind, track in tracks.items():
                if due[kind] <= until:
                    self._send_due(kind, track, origins[kind], speed, until)
            if until == now:
                time.sleep(_PAUSE_S)
        self._behind_s = 0.0

    def _next_s(self, track: _Track) -> float:
        cycle, index = divmod(track.position, len(track.messages))
        return cycle * self._cycle_s + track.at_s[index]

    def _send_due(self, kind: str, track: _Track, origin: float, speed: float, until: float) -> None:
        cycle, first = divmod(track.position, len(track.messages))
        start = origin + cycle * self._cycle_s / speed
        end = bisect_right(track.at_s, (until - start) * speed)
        if end <= first:
            return
        shares = [(one, frames) for one in self._connections if (frames := one.frames.get(kind))]
        if track.position + end - first > track.prepared:
            times_us = ((start + np.array(track.at_s[first : end + _STEP_MAX]) / speed) * 1e6).astype(np.int64)
            for _, frames in shares:
                frames.prepare(cycle, first, times_us)
            track.prepared = track.position + len(times_us)
        for connection, frames in shares:
            if pieces := frames.between(first, end):
                connection.send(pieces)
        track.position += end - first
        self._sent += end - first


if __name__ == "__main__":
    spread = int(sys.argv[4]) if sys.argv[4:] else 0
    asyncio.run(serve(int(sys.argv[1]), MixedServer(int(sys.argv[2]), Path(sys.argv[3]), spread)))
