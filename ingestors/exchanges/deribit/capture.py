"""Captured traffic of Deribit, at any interval. It may hold options, which the live feed does not list."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime

from ingestors.exchanges.capture import CapturedConnection
from ingestors.exchanges.deribit.derivatives import DeribitDerivatives
from ingestors.exchanges.deribit.socket import DeribitBooks, DeribitQuotes, DeribitTrades
from ingestors.exchanges.trade_parsing import head_text
from ingestors.feeds.engine.ordering import Latest, Merged
from ingestors.feeds.engine.values import FeedEvent

__all__ = ["CONNECTION"]

_CHANNELS = {
    "trades": ("tick", DeribitTrades),
    "book": ("book", DeribitBooks),
    "quote": ("quote", DeribitQuotes),
    "ticker": ("derivative", DeribitDerivatives),
}


class _DeribitCapturedConnection(CapturedConnection):
    sequencers = {"quote": Latest, "derivative": Merged}  # noqa: RUF012 - the base class declares it

    def ticker_of(self, symbol: str) -> str:
        pair, *terms = symbol.split("-")
        base, _, quote = pair.partition("_")
        if not terms:
            return f"{base}/{quote}.DERIBIT"
        dated = [] if terms == ["PERPETUAL"] else [f"{datetime.strptime(terms[0], '%d%b%y'):%y%m%d}", *terms[1:]]  # noqa: DTZ007
        return f"{base}/{quote or 'USD'}:{'-'.join([quote or base, *dated])}.DERIBIT"

    def on_message(self, text: bytes, received_ns: int) -> Iterable[tuple[str, FeedEvent]]:
        family, symbol, *_ = (*head_text(text, b"channel").split("."), "")
        return self.parsed(*_CHANNELS[family], [symbol], text, received_ns) if family in _CHANNELS else ()


CONNECTION = _DeribitCapturedConnection
