"""Turns the lines of hftbacktest's collector into those of a capture.

Each is a time of receipt, a space and a message: ``1723075200008000000 {"stream":"btcusdt@trade","data":{…}}``.
A file has one market and names no connection, so its first messages must show the exchange.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from itertools import chain, islice
from typing import Final

from relay.errors import SettingsError
from relay.files.capture_lines import ANSWER, CONNECTED, line_of

__all__ = ["BOOK_DEPTH", "SINGLE_TRADES", "as_capture", "is_collected"]

SINGLE_TRADES: Final = "single-trades"
"""In a connection's query: it has no aggregates, so a contract's single trades are stored."""
BOOK_DEPTH: Final = "book-depth"
"""In a connection's query: which of its channels of books is stored."""
_LINE = re.compile(rb"(\d{16}|\d{19}) (?=\{)")
_HEAD_LINES = 2_000


def is_collected(head: bytes) -> bool:
    """Return whether a file that begins so is the collector's."""
    return _LINE.match(head) is not None


def as_capture(lines: Iterator[bytes]) -> Iterable[bytes]:
    """Yield a connection and its messages. A line of another form stays as it is.

    Raises:
        SettingsError: no adapter reads such messages.
    """
    head = list(islice(lines, _HEAD_LINES))
    url, snapshot_url = _urls(b"\n".join(line[:512] for line in head))
    yield line_of(url, CONNECTED, 0)
    for line in chain(head, lines):
        if (found := _LINE.match(line)) is None:
            yield line
            continue
        time_ns = int(found[1].ljust(19, b"0"))
        text = line[found.end() :]
        yield line_of(snapshot_url, ANSWER if b'"lastUpdateId"' in text[:20] else b"", time_ns, text)


def _urls(head: bytes) -> tuple[str, str]:
    """Return the addresses that a capture would have for the connection, and for the snapshots of its book."""
    if symbols := set(re.findall(rb'"stream": ?"([^"@]+)@', head)):
        return _binance_urls(head, sorted(one.decode().upper() for one in symbols))
    if re.search(rb'"topic": ?"(orderbook|publicTrade)\.', head):
        depth = max(map(int, re.findall(rb'"orderbook\.(\d{2,4})\.', head)), default=200)
        return f"wss://stream.bybit.com/v5/public/linear?{BOOK_DEPTH}={depth}", ""
    if re.search(rb'"channel": ?"(l2Book|trades|bbo)"', head):
        return "wss://api.hyperliquid.xyz/ws", ""
    raise SettingsError(
        "expected messages of Binance, Bybit or Hyperliquid in this file of hftbacktest's collector, found "
        f"{head[:80]!r}; convert it to a table"
    )


def _binance_urls(head: bytes, symbols: list[str]) -> tuple[str, str]:
    if len(symbols) > 1:
        raise SettingsError(
            f"expected one market in a file of hftbacktest's collector, found {', '.join(symbols):.80}; split the file"
        )
    if "USD_" in symbols[0]:
        raise SettingsError(
            f"expected a spot or USD-M market in this file of hftbacktest's collector, found {symbols[0]:.40} of "
            "COIN-M, which no adapter reads; convert it to a table"
        )
    # Spot's depth, trades and quotes lack these fields.
    if re.search(rb'"pu":|"X":|"e": ?"(bookTicker|markPriceUpdate)"', head):
        query = "" if b"@aggTrade" in head else SINGLE_TRADES
        return f"wss://fstream.binance.com/stream?{query}", f"https://fapi.binance.com/depth?symbol={symbols[0]}"
    query = "" if b"@aggTrade" in head and b"@trade" not in head else "streams=@trade"
    return f"wss://stream.binance.com/stream?{query}", f"https://api.binance.com/depth?symbol={symbols[0]}"
