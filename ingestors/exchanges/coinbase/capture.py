"""Captured traffic of both Coinbase APIs."""

from __future__ import annotations

import re
from collections.abc import Iterable

from ingestors.exchanges.capture import CapturedConnection
from ingestors.exchanges.coinbase.advanced.books import CoinbaseAdvancedBookProtocol
from ingestors.exchanges.coinbase.advanced.socket import CoinbaseAdvancedProtocol
from ingestors.exchanges.coinbase.books import CoinbaseBookProtocol
from ingestors.exchanges.coinbase.socket import CoinbaseProtocol
from ingestors.exchanges.trade_parsing import head_text
from ingestors.feeds.engine.values import FeedEvent

__all__ = ["CONNECTION"]

_PRODUCTS = re.compile(rb'"product_id"\s*:\s*"([\w.]+-[\w.]+)"')
_TYPES = re.compile(rb'"type"\s*:\s*"(\w+)"')


class _CoinbaseCapturedConnection(CapturedConnection):
    has_quotes_from_books = True

    def ticker_of(self, symbol: str) -> str:
        return f"{symbol.replace('-', '/')}.COINBASE"

    def on_message(self, text: bytes, received_ns: int) -> Iterable[tuple[str, FeedEvent]]:
        products = [name.decode() for name in _PRODUCTS.findall(text)]
        channel = head_text(text, b"channel")
        if channel:
            # The book protocol gets every message, because all channels share one sequence number.
            events = list(self.parsed("book", CoinbaseAdvancedBookProtocol, products, text, received_ns))
            if channel == "market_trades":
                events += self.parsed("tick", CoinbaseAdvancedProtocol, products, text, received_ns)
            return events
        kind = found[1] if (found := _TYPES.search(text)) else b"snapshot"
        if kind in (b"match", b"last_match"):
            return self.parsed("tick", CoinbaseProtocol, products, text, received_ns)
        if kind in (b"snapshot", b"l2update"):
            return self.parsed("book", CoinbaseBookProtocol, products, text, received_ns)
        return ()


CONNECTION = _CoinbaseCapturedConnection
