"""CPU for a book update of a declared exchange: ours and ccxt.pro's, on the recorded frames of one busy market.

Ours also checks the sequence, and encodes the update for subscribers and the log. No lane takes part.
"""

from __future__ import annotations

import gzip
import time
from collections.abc import Callable
from importlib import import_module
from types import SimpleNamespace
from typing import Any, NamedTuple

from benchmarks.feeds.book_exchange import RECORDING
from benchmarks.report import Report
from ingestors.engine.values import Listing
from ingestors.exchanges.declared.forms import forms_of
from ingestors.exchanges.declared.protocol import DeclaredProtocol
from ingestors.exchanges.registry import definition_of, segment_of
from ingestors.feeds.engine.books.engine import BookEngine
from ingestors.feeds.engine.values import BookChange
from relay.files.capture_lines import parse_line
from relay.model.books.journal import BookJournal
from relay.model.scaled import from_scaled
from relay.model.tickers import parse_ticker

__all__ = ["measure_declared_books"]

_Work = Callable[[], float]
"""Applies the updates, and returns the best bid."""
_Frames = list[tuple[bytes, int]]


class _Market(NamedTuple):
    file: str
    ticker: str
    symbol: str
    channel: str


_MARKETS = (
    _Market("books/bybit-linear-2026.gz", "BTC/USDT:USDT.BYBIT", "BTCUSDT", "orderbook.200"),
    _Market("width/kraken-futures-2021.gz", "ETH/USD:ETH.KRAKENFUTURES", "PI_ETHUSD", "book"),
    _Market("width/gate-usdt-2023.gz", "OMG/USDT:USDT.GATE", "OMG_USDT", "futures.order_book_update"),
    _Market("width/kucoin-spot-2021.gz", "BSV/USDT.KUCOIN", "BCHSV-USDT", "level2"),
)


def measure_declared_books(report: Report, *, quick: bool) -> None:
    """Add a row for each recording, with the best of some rounds."""
    for market in _MARKETS:
        path = RECORDING.parents[1] / market.file
        name = parse_ticker(market.ticker).exchange
        if not path.is_file():
            report.notes[f"{name} books"] = "skipped, because MARKET_RELAY_RECORDED_DATA lacks the recording"
            continue
        protocol = _protocol(market)
        lines = [line for line in map(parse_line, gzip.decompress(path.read_bytes()).splitlines()) if line]
        frames = [(line.text, line.time_ns) for line in lines if not line.arrow and _changes(protocol, line.text)]
        rounds = [_round(market, frames) for _ in range(1 if quick else 30)]
        ours_us, ccxt_us = (min(seconds) / (len(frames) - 1) * 1e6 for seconds in zip(*rounds, strict=True))
        report.add(f"{name}, CPU a book update, µs", updates=len(frames) - 1, ours=ours_us, ccxt=ccxt_us)
        report.ratio(f"book_cpu_to_ccxt_{name.lower()}", ours_us / ccxt_us, goal_max=0.5)


def _protocol(market: _Market) -> DeclaredProtocol:
    ticker = parse_ticker(market.ticker)
    segment = definition_of(ticker.exchange).declarations[segment_of(market.ticker)]
    feed = next(one for one in (*segment.feeds, *segment.captured) if one.channel.name.endswith(market.channel))
    protocol = DeclaredProtocol(forms_of(feed, segment))
    protocol.subscribe([Listing(ticker, market.symbol, socket_symbol=market.symbol)])
    return protocol


def _changes(protocol: DeclaredProtocol, text: bytes, received_ns: int = 1) -> list[BookChange]:
    return [event for event in protocol.on_message(text, received_ns) if isinstance(event, BookChange)]


def _round(market: _Market, frames: _Frames) -> list[float]:
    """Both begin with the first frame as their book."""
    [first] = _changes(_protocol(market), *frames[0])
    first.is_snapshot = True
    journal = BookJournal(market.ticker, store=lambda _: None)
    engine = BookEngine(journal, (0, 0))
    engine.on_change(first)
    seconds = []
    bids = set()
    for work in (_by_ccxt(market, journal, frames[1:]), _by_relay(market, engine, frames[1:])):
        began = time.process_time()
        bids.add(work())
        seconds.append(time.process_time() - began)
    if len(bids) != 1:
        raise RuntimeError(f"expected equal books of {market.ticker}, got the best bids {bids}")
    return seconds[::-1]


def _by_relay(market: _Market, engine: BookEngine, frames: _Frames) -> _Work:
    protocol: Any = _protocol(market)

    def work() -> float:
        for text, received_ns in frames:
            for change in protocol.on_message(text, received_ns):
                engine.on_change(change)
        return _side(engine.journal, is_ask=False, depth=1)[0][0]

    return work


def _side(journal: BookJournal, *, is_ask: bool, depth: int = 10**6) -> list[list[float]]:
    if (levels := journal.levels) is None:
        raise RuntimeError(journal.reason)
    return [
        list(map(float, map(from_scaled, level, levels.decimals, strict=False)))
        for level in levels.side(is_ask, 0, depth)
    ]


def _by_ccxt(market: _Market, journal: BookJournal, frames: _Frames) -> _Work:
    ticker = parse_ticker(market.ticker)
    symbol = market.ticker.rpartition(".")[0]
    peer = getattr(import_module("ccxt.pro"), ticker.exchange.lower())()
    is_spot = not ticker.settle
    kinds = {"type": "spot" if is_spot else "swap", "spot": is_spot, "swap": not is_spot, "contract": not is_spot}
    peer.set_markets([{"id": market.symbol, "symbol": symbol, "base": ticker.base, "quote": ticker.quote, **kinds}])
    first = {"bids": _side(journal, is_ask=False), "asks": _side(journal, is_ask=True), "nonce": journal.sequence}
    book = peer.orderbooks[symbol] = peer.order_book(first)
    loads = import_module("ccxt.async_support.base.ws.client").json_parser.loads
    socket = SimpleNamespace(url="", subscriptions={}, resolve=lambda *_: None)

    def work() -> float:
        for text, _ in frames:
            peer.handle_message(socket, loads(text))
        return float(book["bids"][0][0])

    return work
