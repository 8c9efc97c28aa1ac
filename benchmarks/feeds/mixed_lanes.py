"""The share of the real mix that lanes take in each exchange's format, and the CPU of a message.

One process runs the ingestor's live service, with its timers and heartbeats. Sockets, TLS, raw messages and the log's
client are left out. ``MIXED_EXCHANGES`` selects among the exchanges.
"""

from __future__ import annotations

import asyncio
import gc
import os
import sys
import time
from collections import Counter
from collections.abc import Sequence
from itertools import groupby, islice
from typing import Any, NamedTuple, cast

from structlog.testing import capture_logs

from benchmarks.feeds.declared_mix import DeclaredMix
from benchmarks.feeds.handwritten_mix import HandwrittenMix
from benchmarks.feeds.memory_ingestor import MemoryIngestor, MemorySocket, MovedLoop
from benchmarks.feeds.real_mix import BEST, FIRST_NUMBER, Message, Mix, real_mix
from benchmarks.report import Report
from relay.model.periods import MICROSECOND_NS, MILLISECOND_NS, SECOND_NS

__all__ = ["LaneCost", "lane_cost", "measure_lanes"]

_EXCHANGES = "BITGET GATE KUCOIN MEXC KRAKENFUTURES OKX BYBIT BITSTAMP KRAKEN COINBASE"
_RATE = 30_000
_MESSAGES = 150_000
_READ_MESSAGES_MAX = 4
_TRANSIT_NS = 20 * MILLISECOND_NS
_WARM_UP_ROUNDS = 10
"""A lane opens once its feed has had eight dated messages."""
_SUBSCRIBED_WITHIN_S = 600
_FAULTS = ("live.trades.bad", "live.book.invalidated", "live.quote.resynchronized", "live.turns.failed")
_Read = tuple[MemorySocket, list[bytes]]


class LaneCost(NamedTuple):
    """What one run has measured.

    Attributes:
        messages: that the ingestor has received. A book's update comes twice if quotes are read off it.
        rows: the trades, quotes and book messages that the feeds have made of them.
    """

    messages: int
    share_in_lanes: float
    cpu_us_a_message: float
    rows: int


def measure_lanes(report: Report, markets: int, *, quick: bool) -> None:
    """Add each exchange's cost with and without lanes."""
    mix = real_mix(markets)
    count = 5_000 if quick else _MESSAGES
    for exchange in os.environ.get("MIXED_EXCHANGES", _EXCHANGES).upper().split():
        native, python = (lane_cost(exchange, mix, markets, count, has_lanes=one) for one in (True, False))
        if native.rows != python.rows:
            raise RuntimeError(f"expected {python.rows} rows of {exchange} in lanes too, got {native.rows}")
        report.add(
            f"{exchange}, in one process",
            messages=native.messages,
            share_in_lanes=native.share_in_lanes,
            cpu_us_a_message=native.cpu_us_a_message,
            without_lanes_us=python.cpu_us_a_message,
        )
        sys.stderr.write(f"{report.rows[-1]}\n")
        report.ratio(f"share_in_lanes_{exchange.lower()}", native.share_in_lanes, goal_min=0.95)
        report.ratio(f"cpu_to_python_{exchange.lower()}", native.cpu_us_a_message / python.cpu_us_a_message)


def lane_cost(exchange: str, mix: Mix, markets: int, count: int, *, has_lanes: bool) -> LaneCost:
    """Play up to so many messages of the mix to a new ingestor."""
    loop = MovedLoop()
    rendered = HandwrittenMix(exchange) if exchange in HandwrittenMix.EXCHANGES else DeclaredMix(exchange)
    try:
        # Each feed would log its start and its end.
        with capture_logs():
            return loop.run_until_complete(_play(rendered, mix, markets, count, has_lanes=has_lanes))
    finally:
        loop.close()
        gc.unfreeze()


async def _play(declared: DeclaredMix, mix: Mix, markets: int, count: int, *, has_lanes: bool) -> LaneCost:
    ingestor = MemoryIngestor(declared, markets, mix.book, has_lanes=has_lanes)
    player = _Player(declared, ingestor)
    try:
        await _warm_up(player, ingestor, declared, markets)
        steps = player.rendered(list(islice(declared.played(mix.messages), count)))
        # A real ingestor has no rendered messages that its garbage collections would visit.
        gc.collect()
        gc.freeze()
        before = Counter(ingestor.counters.snapshot())
        rows = _rows(ingestor)
        began_s = time.process_time()
        await player.play(steps)
        await player.wait(SECOND_NS)
        used_s = time.process_time() - began_s
        counted = Counter(ingestor.counters.snapshot()) - before
        rows = _rows(ingestor) - rows
    finally:
        await _cancel_other_tasks(player)
    if faults := {name: counted[name] for name in _FAULTS if counted[name]}:
        raise RuntimeError(f"expected no fault in the feeds of {declared.exchange}, got {faults}")
    name = f"live.{declared.exchange.lower()}.messages"
    share = counted[f"{name}.native"] / counted[name]
    return LaneCost(counted[name], round(share, 4), round(used_s * 1e6 / counted[name], 2), rows)


class _Player:
    """Numbers the messages, and delivers those of each millisecond in reads of a few."""

    def __init__(self, declared: DeclaredMix, ingestor: MemoryIngestor) -> None:
        self._declared = declared
        self._sockets = ingestor.sockets
        self._loop = cast("MovedLoop", asyncio.get_running_loop())
        self._counts = Counter[tuple[str, int]]()
        self._times_ns = Counter[tuple[str, int]]()

    def rendered(self, messages: Sequence[Message]) -> list[list[_Read]]:
        """Return the reads of each millisecond from now on. The messages keep their bursts, at the usual rate."""
        start_ns = self._loop.wall_ns() - _TRANSIT_NS
        first_s = messages[0].at_s
        ns_per_s = len(messages) * SECOND_NS / _RATE / max(1e-9, messages[-1].at_s - first_s)
        timed = [(int((message.at_s - first_s) * ns_per_s), message) for message in messages]
        steps: list[list[_Read]] = [[] for _ in range(timed[-1][0] // MILLISECOND_NS + 1)]
        for step, group in groupby(timed, key=lambda pair: pair[0] // MILLISECOND_NS):
            by_socket: dict[MemorySocket, list[bytes]] = {}
            for offset_ns, message in group:
                feed = message.kind, message.market
                self._counts[feed] += 1
                self._times_ns[feed] = max(start_ns + offset_ns, self._times_ns[feed] + MICROSECOND_NS)
                text = self._declared.text(message, FIRST_NUMBER + self._counts[feed], self._times_ns[feed])
                for socket in self._sockets[feed]:
                    by_socket.setdefault(socket, []).append(text)
            for socket, texts in by_socket.items():
                starts = range(0, len(texts), _READ_MESSAGES_MAX)
                steps[step] += [(socket, texts[at : at + _READ_MESSAGES_MAX]) for at in starts]
        return steps

    async def play(self, steps: Sequence[Sequence[_Read]]) -> None:
        for reads in steps:
            for socket, texts in reads:
                socket.deliver(texts)
            self._loop.now_ns += MILLISECOND_NS
            await asyncio.sleep(0)

    async def wait(self, duration_ns: int) -> None:
        for _ in range(duration_ns // _TRANSIT_NS):
            self._loop.now_ns += _TRANSIT_NS
            for _ in range(3):
                await asyncio.sleep(0)


async def _warm_up(player: _Player, ingestor: MemoryIngestor, declared: DeclaredMix, markets: int) -> None:
    """Subscribe, and give each feed its first messages, which a lane never takes."""
    ingestor.start()
    for _ in range(_SUBSCRIBED_WITHIN_S):
        await player.wait(SECOND_NS)
        if sum(map(len, ingestor.sockets.values())) == 3 * markets:
            break
    await player.wait(5 * SECOND_NS)
    ingestor.leave_unused()
    for index in range(_WARM_UP_ROUNDS):
        amount = f"{_WARM_UP_ROUNDS - index}.00000000"
        fields: dict[str, dict[str, Any]] = {
            "tick": {"p": BEST["a"], "q": amount, "m": False},
            "quote": BEST | {"B": amount},
            "book": {"b": [[BEST["b"], amount]], "a": []},
        }
        first = [Message(kind, market, market, fields[kind], 0) for market in range(markets) for kind in fields]
        await player.play(player.rendered(list(declared.played(first))))
        await player.wait(SECOND_NS // 2)
    if failing := {name: one["reason"] for name, one in ingestor.service.tickers().items() if one["state"] != "UP"}:
        raise RuntimeError(f"expected every feed to work, got {next(iter(failing.items()))}")


def _rows(ingestor: MemoryIngestor) -> int:
    feeds = [attempt.feed for attempt in ingestor.service.attempts.values()]
    for feed in feeds:
        feed.flush()
    return sum(feed.output.emitted for feed in feeds)


async def _cancel_other_tasks(player: _Player) -> None:
    while others := asyncio.all_tasks() - {asyncio.current_task()}:
        for task in others:
            task.cancel()
        await player.wait(SECOND_NS)
