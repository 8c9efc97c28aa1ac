"""Captured traffic of Binance spot."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from functools import partial
from urllib.parse import parse_qs, urlsplit

import msgspec

from ingestors.engine.feeds.ordering import Rising
from ingestors.engine.feeds.values import FeedEvent
from ingestors.exchanges.binance.books import BinanceBookProtocol, BinanceQuoteProtocol, read_snapshot
from ingestors.exchanges.binance.socket import BinanceProtocol
from ingestors.exchanges.capture import CapturedConnection
from ingestors.exchanges.trade_parsing import head_text
from relay.errors import SettingsError

__all__ = ["CONNECTION", "unified"]

_QUOTES = ("USDT", "USDC", "FDUSD", "TUSD", "BUSD", "BTC", "ETH", "BNB", "EUR", "USD", "GBP", "TRY")
_LIMITS = (5_000, 1_000, 500, 100)
_PROTOCOLS: dict[str, tuple[str, Callable[[], BinanceProtocol], str]] = {
    "depthUpdate": ("book", BinanceBookProtocol, "depth@100ms"),
    "bookTicker": ("quote", BinanceQuoteProtocol, "bookTicker"),
    "trade": ("tick", BinanceProtocol, "trade"),
    "aggTrade": ("tick", partial(BinanceProtocol, stream="aggTrade"), "aggTrade"),
}


def unified(name: str) -> str:
    """Return ``BASE/QUOTE`` of a symbol that no market list explains."""
    for quote in _QUOTES:
        if name.endswith(quote) and len(name) > len(quote):
            return f"{name[: -len(quote)]}/{quote}"
    raise SettingsError(f"expected a symbol that ends in one of {', '.join(_QUOTES)}, got {name}")


class _Spot(CapturedConnection):
    is_fetched = True
    sequencers = {"quote": Rising}  # noqa: RUF012 - the base class declares it

    @classmethod
    def reads(cls, url: str) -> bool:
        return re.search(r"//[fd]stream|binancefuture|binance\.us", url) is None

    def ticker_of(self, symbol: str) -> str:
        return f"{unified(symbol)}.BINANCE"

    def on_message(self, text: bytes, received_ns: int) -> Iterable[tuple[str, FeedEvent]]:
        symbol, event = head_text(text, b"s"), head_text(text, b"e") or "bookTicker" * (b'"B":' in text)
        # Aggregates have ids of their own, which must not be mixed with those of single trades.
        if not symbol or event not in _PROTOCOLS or (event == "aggTrade" and "@trade" in self.url):
            return ()
        kind, protocol, stream = _PROTOCOLS[event]
        if not head_text(text, b"stream"):
            text = b'{"stream":"%b@%b","data":%b}' % (symbol.lower().encode(), stream.encode(), text)
        return self.parsed(kind, protocol, [symbol], text, received_ns)

    def on_answer(self, url: str, text: bytes, received_ns: int) -> Iterable[tuple[str, FeedEvent]]:
        parts = urlsplit(url)
        if parts.path.endswith("/exchangeInfo"):
            markets = msgspec.json.decode(text).get("symbols", ())
            self.names |= {one["symbol"]: f"{one['baseAsset']}/{one['quoteAsset']}.BINANCE" for one in markets}
        if not parts.path.endswith("/depth") or b"lastUpdateId" not in text[:64]:
            return ()
        query, answer = parse_qs(parts.query), msgspec.json.decode(text)
        symbol, longest = query["symbol"][0].upper(), max(len(answer["bids"]), len(answer["asks"]))
        # Without a stated limit, a side is whole only if the other shows that it could have been longer.
        limit = self.options.depth or int(query.get("limit", [longest if longest in _LIMITS else 100])[0])
        return [("book", read_snapshot(self.names.get(symbol) or self.ticker_of(symbol), answer, received_ns, limit))]


CONNECTION = _Spot
