"""Captured traffic of Kraken. Messages of WebSocket version 1 are converted to version 2."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from functools import cache, partial
from typing import Any

import msgspec

from ingestors.exchanges.capture import CapturedConnection
from ingestors.exchanges.kraken.books import DEPTHS, KrakenBookProtocol, KrakenQuoteProtocol
from ingestors.exchanges.kraken.socket import KrakenProtocol
from ingestors.exchanges.trade_parsing import BAD, UNREADABLE, excerpt, head_text
from ingestors.feeds.engine.connections.commands import LiveProtocol
from ingestors.feeds.engine.ordering import InOrder
from ingestors.feeds.engine.values import BadMessage, FeedEvent
from relay.files.captures import CaptureOptions
from relay.model.scaled import parse_number
from relay.model.tickers import ASSET_ALIASES
from relay.model.times import format_ns

__all__ = ["CONNECTION"]

_SYMBOLS = re.compile(rb'"symbol"\s*:\s*"([^"/]+/[^"/]+)"')


@cache
def _book_protocol(depth: int) -> Callable[[], LiveProtocol]:
    return partial(KrakenBookProtocol, depth)


class _KrakenCapturedConnection(CapturedConnection):
    sequencers = {"quote": InOrder}  # noqa: RUF012 - the base class declares it

    def __init__(self, url: str, options: CaptureOptions, names: dict[str, str]) -> None:
        super().__init__(url, options, names)
        self._depths: dict[str, int] = {}

    def ticker_of(self, symbol: str) -> str:
        return "/".join(ASSET_ALIASES.get(asset, asset) for asset in symbol.split("/")) + ".KRAKEN"

    def on_message(self, text: bytes, received_ns: int) -> Iterable[tuple[str, FeedEvent]]:
        try:
            if text.startswith(b"["):
                text = self._convert_version_1(msgspec.json.decode(text))
            symbols = [name.decode() for name in _SYMBOLS.findall(text)]
            channel = head_text(text, b"channel")
            if head_text(text, b"method"):
                depth = msgspec.json.decode(text).get("result", {}).get("depth")
                self._depths |= dict.fromkeys(symbols, int(depth)) if depth else {}
                return ()
            if channel == "book" and symbols:
                return self.parsed("book", _book_protocol(self._depth_of(symbols[0], text)), symbols, text, received_ns)
        except (*UNREADABLE, *BAD, LookupError, TypeError, AttributeError) as error:
            return [("book", BadMessage("", f"unreadable message: {error}; {excerpt(text)}"))]
        if channel == "ticker":
            return self.parsed("quote", KrakenQuoteProtocol, symbols, text, received_ns)
        return self.parsed("tick", KrakenProtocol, symbols, text, received_ns) if channel == "trade" else ()

    def _depth_of(self, symbol: str, text: bytes) -> int:
        """Return a book's depth: the configured or acknowledged one, else the smallest that holds its snapshot."""
        if not self.options.depth and symbol not in self._depths and head_text(text, b"type") == "snapshot":
            book = msgspec.json.decode(text)["data"][0]
            longest = max(len(book["bids"]), len(book["asks"]))
            self._depths[symbol] = next((depth for depth in DEPTHS if depth >= longest), longest)
        return self.options.depth or self._depths.get(symbol, DEPTHS[0])

    def _convert_version_1(self, message: list[Any]) -> bytes:
        _, *parts, channel, symbol = message
        name, _, depth = channel.partition("-")
        kind = "update"
        rows = list[dict[str, Any]]()
        if name == "book":
            self._depths[symbol] = int(depth)
            kind = "snapshot" if {"as", "bs"} & parts[0].keys() else kind
            rows = [_convert_v1_book(parts)]
        elif name == "trade":
            self.has_trade_ids = False
            rows = [
                {
                    "side": "buy" if side == "b" else "sell",
                    "price": _to_raw_json_number(price),
                    "qty": _to_raw_json_number(amount),
                    "trade_id": 0,
                }
                | {"timestamp": _latest_time_as_iso([time])}
                for price, amount, time, side, *_ in parts[0]
            ]
        elif name == "spread":
            bid, ask, time, bid_qty, ask_qty = parts[0]
            name = "ticker"
            rows = [
                {
                    "bid": bid,
                    "ask": ask,
                    "bid_qty": bid_qty,
                    "ask_qty": ask_qty,
                    "timestamp": _latest_time_as_iso([time]),
                }
            ]
        return msgspec.json.encode({"channel": name, "type": kind, "data": [{"symbol": symbol, **row} for row in rows]})


def _convert_v1_book(parts: list[dict[str, Any]]) -> dict[str, Any]:
    """Convert a book of version 1. The message's time is that of its newest level. A snapshot has no checksum."""
    bids, asks = (
        [level for part in parts for key in (side, f"{side}s") for level in part.get(key, ())] for side in "ba"
    )
    checksum = next((int(part["c"]) for part in parts if "c" in part), None)
    return {
        "bids": bids,
        "asks": asks,
        "checksum": checksum,
        "timestamp": _latest_time_as_iso([level[2] for level in bids + asks]),
    }


def _to_raw_json_number(number: str) -> msgspec.Raw:
    return msgspec.Raw(format(parse_number(number), "f").encode())


def _latest_time_as_iso(times: list[str]) -> str:
    return format_ns(int(max(map(parse_number, times)).scaleb(9))) if times else ""


CONNECTION = _KrakenCapturedConnection
