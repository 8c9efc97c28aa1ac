"""Consumers of the rendered exchange, each a process: ``tick_consumers.py KIND ADDRESS SYMBOL...``.

For each line of input, one prints the ticks that it has received and their latency since the last line, counted from
the time at which each was scheduled. It imports nothing of this folder, because it also runs on the last release.
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
import threading
import time
from collections.abc import Callable, Sequence

__all__: list[str] = []


class _Tally:
    def __init__(self) -> None:
        self.ticks = 0
        self.ages_ns: list[int] = []
        self.is_ready: Callable[[], bool] = lambda: False
        self.reported: Callable[[], dict[str, int]] = dict

    def add(self, scheduled_ns: int, count: int = 1) -> None:
        self.ages_ns.append(time.time_ns() - scheduled_ns)
        self.ticks += count

    def answer(self) -> None:
        for _ in sys.stdin:
            ages, self.ages_ns = self.ages_ns or [0], []
            ages = sorted(ages[:: len(ages) // 20_000 + 1])
            latency = {f"p{p}_us": ages[len(ages) * p // 100] // 1000 for p in (50, 99)}
            sys.stdout.write(
                json.dumps({"ticks": self.ticks, "is_ready": self.is_ready(), **latency, **self.reported()}) + "\n"
            )
            sys.stdout.flush()
        os._exit(0)


def _sdk(tally: _Tally, address: str, symbols: Sequence[str], *, transport: str, in_batches: bool) -> None:
    from relay_client import Client, ClientSettings, Tick

    ports = dict(zip(("request_port", "subscribe_port"), address.split(","), strict=True))
    with Client(settings=ClientSettings.model_validate(ports | {"transport": transport})) as client:
        feed = client.subscribe([f"{symbol}.BINANCE" for symbol in symbols], timeout=300, numbers="scaled")
        tally.is_ready = lambda: feed.transport == transport and {*map(str.upper, feed.states.values())} == {"UP"}
        tally.reported = lambda: {
            k: count for k, count in feed.counters().items() if k in ("lost", "overrun", "repaired", "lapped")
        }
        for batch in feed.batches(max_seconds=0.1) if in_batches else ():
            tally.add(batch["time"][-1].value, len(batch))
        for tick in feed:
            if isinstance(tick, Tick):
                tally.add(tick.time_ns)


def _count_books(tally: _Tally, count: int) -> Callable[[str, int], None]:
    """Return what takes a book's sequence. Books are conflated, so its growth counts their updates."""
    import psutil

    sequences, before = dict[str, int](), psutil.Process().memory_info().rss
    tally.is_ready = lambda: len(sequences) == count
    tally.reported = lambda: {"added_kib": (psutil.Process().memory_info().rss - before) // 1024}

    def take(name: str, sequence: int) -> None:
        tally.ticks += sequence - sequences.get(name, sequence)
        sequences[name] = sequence

    return take


def _books(tally: _Tally, address: str, symbols: Sequence[str]) -> None:
    from relay_client import Book, Client, ClientSettings

    ports = dict(zip(("request_port", "subscribe_port"), address.split(","), strict=True))
    with Client(settings=ClientSettings.model_validate(ports)) as client:
        take = _count_books(tally, len(symbols))
        for book in client.books([f"{symbol}.BINANCE" for symbol in symbols], depth=10, timeout=300):
            if isinstance(book, Book):
                take(book.ticker, book.sequence or 0)


def _plain(tally: _Tally, address: str) -> None:
    import zmq

    socket = zmq.Context().socket(zmq.SUB)
    socket.rcvhwm = 1_000_000
    socket.subscribe(b"")
    socket.connect(address)
    tally.is_ready = lambda: True
    while True:
        tally.add(int.from_bytes(socket.recv_multipart()[1]))


async def _ccxt(tally: _Tally, address: str, symbols: Sequence[str], *, of_books: bool) -> None:
    import ccxt.pro

    exchange = ccxt.pro.binance({"enableRateLimit": False, "options": {"streamLimits": {"spot": 1}}})
    # With these as its only addresses and markets, it contacts nothing else.
    exchange.urls["api"] = {"ws": {"spot": address}, "public": f"http{address[2:-3]}/api/v3"}
    exchange.streaming = exchange.streaming | {"keepAlive": 10**9}
    kind = {
        "type": "spot",
        "spot": True,
        "quote": "USDT",
        **dict.fromkeys(("contract", "option", "inverse", "linear", "swap", "future", "margin"), False),
    }
    ids = {symbol: symbol.replace("/", "") for symbol in symbols}
    exchange.set_markets(
        [{"id": i, "lowercaseId": i.lower(), "symbol": s, "base": s[:5], **kind} for s, i in ids.items()]
    )

    async def watch(symbol: str) -> None:
        while True:
            if trades := await exchange.watch_trades(symbol):
                tally.add(trades[-1]["timestamp"] * 1000, len(trades))

    tally.is_ready = lambda: any(len(one.subscriptions) >= len(symbols) for one in [*exchange.clients.values()])
    take = _count_books(tally, len(symbols)) if of_books else None

    async def watch_book(symbol: str) -> None:
        while take:
            take(symbol, (await exchange.watch_order_book(symbol))["nonce"])

    await asyncio.gather(*map(watch_book if of_books else watch, symbols))


def _main(kind: str, address: str, *symbols: str) -> None:
    tally = _Tally()
    threading.Thread(target=tally.answer, daemon=True).start()
    if kind == "plain":
        _plain(tally, address)
    elif kind.startswith("ccxt"):
        asyncio.run(_ccxt(tally, address, symbols, of_books=kind.endswith("books")))
    elif kind == "books":
        _books(tally, address, symbols)
    else:
        _sdk(tally, address, symbols, transport=kind[:3], in_batches=kind.endswith("batches"))


if __name__ == "__main__":
    _main(*sys.argv[1:])
