"""Captured traffic of Bybit. The URL's last part is the category."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from datetime import datetime
from urllib.parse import parse_qs, urlsplit

from ingestors.exchanges.bybit.derivatives import BybitDerivatives, BybitLiquidations
from ingestors.exchanges.bybit.socket import BybitBooks, BybitProtocol, BybitQuotes, BybitTrades
from ingestors.exchanges.capture import CapturedConnection
from ingestors.exchanges.trade_parsing import head_text
from ingestors.feeds.engine.ordering import DistinctEvents, Merged, Rising
from ingestors.feeds.engine.values import FeedEvent
from relay.files.captures import CaptureOptions
from relay.files.collector_lines import CaptureUrls

__all__ = ["CONNECTION"]

_SYMBOL = re.compile(r"(\w+?)(USDT|USDC|USDE|USD|EUR|BTC|ETH|DAI|BRL|PERP)(?:-(\d\d[A-Z]{3}\d\d))?")
_BOOK_DEPTH = "book-depth"
"""The parameter in a connection's URL query that selects, by depth, which book channel is stored."""
_TOPICS: dict[str, tuple[str, Callable[[], BybitProtocol]]] = {
    "publicTrade": ("tick", BybitTrades),
    "orderbook.1": ("quote", BybitQuotes),
    "tickers": ("derivative", BybitDerivatives),
    "allLiquidation": ("liquidation", BybitLiquidations),
}


class _BybitCapturedConnection(CapturedConnection):
    sequencers = {"quote": Rising, "derivative": Merged, "liquidation": DistinctEvents}  # noqa: RUF012 - the base class declares it

    def __init__(self, url: str, options: CaptureOptions, names: dict[str, str]) -> None:
        super().__init__(url, options, names)
        depth = int(parse_qs(urlsplit(url).query).get(_BOOK_DEPTH, [BybitBooks.depth])[0])
        self._topics = dict(_TOPICS)
        self._topics[f"orderbook.{depth}"] = "book", _book_protocol(depth)

    @classmethod
    def reads(cls, url: str) -> bool:
        return _category(url) in ("spot", "linear", "inverse")

    @classmethod
    def infer_source_urls(cls, head: bytes) -> CaptureUrls | None:
        if not re.search(rb'"topic": ?"(orderbook|publicTrade)\.', head):
            return None
        depth = max(map(int, re.findall(rb'"orderbook\.(\d{2,4})\.', head)), default=BybitBooks.depth)
        return CaptureUrls(f"wss://stream.bybit.com/v5/public/linear?{_BOOK_DEPTH}={depth}")

    def ticker_of(self, symbol: str) -> str:
        if (found := _SYMBOL.fullmatch(symbol)) is None:
            raise ValueError(f"expected a symbol that ends with a known quote asset, got {symbol[:40]!r}")
        base = found[1]
        quote = found[2].replace("PERP", "USDC")
        category = _category(self.url)
        expiry = f"-{datetime.strptime(found[3], '%d%b%y'):%y%m%d}" if found[3] else ""  # noqa: DTZ007
        suffix = "" if category == "spot" else f":{base if category == 'inverse' else quote}{expiry}"
        return f"{base}/{quote}{suffix}.BYBIT"

    def on_message(self, text: bytes, received_ns: int) -> Iterable[tuple[str, FeedEvent]]:
        topic, _, symbol = head_text(text, b"topic").rpartition(".")
        return self.parsed(*self._topics[topic], [symbol], text, received_ns) if topic in self._topics else ()


def _book_protocol(levels: int) -> type[BybitBooks]:
    class Books(BybitBooks):
        topic = f"orderbook.{levels}"
        depth = levels

    return Books


def _category(url: str) -> str:
    return urlsplit(url).path.rpartition("/")[2]


CONNECTION = _BybitCapturedConnection
