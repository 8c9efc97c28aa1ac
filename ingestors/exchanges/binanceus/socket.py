"""Binance.US's streams. They are Binance's, with times in milliseconds."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import msgspec

from ingestors.engine.values import Listing
from ingestors.exchanges.binance.books import BinanceBookProtocol, BinanceQuoteProtocol
from ingestors.exchanges.binance.socket import LIMITS, BinanceProtocol
from ingestors.feeds.engine.skipped_ids import SkippedIdDetector
from ingestors.feeds.engine.values import FeedEvent, LiveLimits, LiveTrade, Trades
from relay.model.periods import SECOND_NS

__all__ = ["BinanceUsBooks", "BinanceUsQuotes", "BinanceUsTrades", "unnumbered"]

_LIMITS = replace(LIMITS, silence_ns=200 * SECOND_NS, polls_per_minute=20)
"""The exchange may ping only every three minutes, and a poll fetches a whole page of trades."""


def unnumbered(trade: LiveTrade, *, is_single: bool = True) -> LiveTrade:
    """Return a trade for local numbering. An aggregate's id is not stored, because it could pass as a single trade's.

    Folders that have recorded through ccxt hold local numbers. Those are far above the exchange's ids, so a feed
    that continued by id would drop every trade as old.
    """
    native_id = str(trade.number)
    stored_id = native_id if is_single else ""
    return msgspec.structs.replace(trade, number=trade.time_ns // 1_000, native_id=native_id, exchange_id=stored_id)


class _UsProtocol(BinanceProtocol):
    @property
    def limits(self) -> LiveLimits:
        return _LIMITS

    def endpoint(self, listings: Sequence[Listing]) -> str:  # noqa: ARG002 - the port's signature
        return "/stream"


class BinanceUsBooks(_UsProtocol, BinanceBookProtocol):
    """Book deltas."""


class BinanceUsQuotes(_UsProtocol, BinanceQuoteProtocol):
    """Quotes, which have no time."""


class BinanceUsTrades(_UsProtocol):
    """Trades. A skipped id interrupts the feed, which then fetches the missing trades."""

    def __init__(self, *, stream: str = "trade") -> None:
        super().__init__(stream=stream)
        self._skips = SkippedIdDetector()

    def unsubscribe(self, listings: Sequence[Listing]) -> list[bytes]:
        for listing in listings:
            self._skips.forget(str(listing.ticker))
        return super().unsubscribe(listings)

    def on_message(self, data: bytes, received_ns: int) -> Sequence[FeedEvent]:
        events = super().on_message(data, received_ns)
        if not events or not isinstance(events[0], Trades):
            return events
        ticker = events[0].ticker
        [trade] = events[0].trades
        trades = Trades(ticker, (unnumbered(trade, is_single=self._is_single),))
        return self._skips.checked(trades, (trade.number,))
