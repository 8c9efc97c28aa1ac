"""Captured traffic of Hyperliquid."""

from __future__ import annotations

from collections.abc import Iterable

from ingestors.exchanges.capture import CapturedConnection
from ingestors.exchanges.hyperliquid.derivatives import HyperliquidDerivatives
from ingestors.exchanges.hyperliquid.socket import HyperliquidBooks, HyperliquidQuotes, HyperliquidTrades
from ingestors.exchanges.trade_parsing import head_text
from ingestors.feeds.engine.ordering import Latest, Merged
from ingestors.feeds.engine.values import FeedEvent
from relay.files.collector_lines import CaptureUrls

__all__ = ["CONNECTION"]

_CHANNELS = {
    "trades": ("tick", HyperliquidTrades),
    "l2Book": ("book", HyperliquidBooks),
    "bbo": ("quote", HyperliquidQuotes),
    "activeAssetCtx": ("derivative", HyperliquidDerivatives),
}


class _HyperliquidCapturedConnection(CapturedConnection):
    sequencers = {"quote": Latest, "derivative": Merged}  # noqa: RUF012 - the base class declares it

    @classmethod
    def infer_source_urls(cls, head: bytes) -> CaptureUrls | None:
        is_own = head_text(head, b"channel") in (*_CHANNELS, "subscriptionResponse") and b'"coin"' in head
        return CaptureUrls("wss://api.hyperliquid.xyz/ws") if is_own else None

    def ticker_of(self, symbol: str) -> str:
        if symbol.startswith("@") or ":" in symbol:
            raise ValueError(f"expected a coin that names its market, got {symbol[:40]!r}")
        return f"{symbol.upper()}{'' if '/' in symbol else '/USDC:USDC'}.HYPERLIQUID"

    def on_message(self, text: bytes, received_ns: int) -> Iterable[tuple[str, FeedEvent]]:
        channel = head_text(text, b"channel")
        # The trade protocol also needs the subscription's acknowledgement, the only sign that the next message repeats
        # recent trades.
        is_of_trades = channel == "subscriptionResponse" and head_text(text, b"type") == "trades"
        found = _CHANNELS.get("trades" if is_of_trades else channel)
        return self.parsed(*found, [head_text(text, b"coin")], text, received_ns) if found else ()


CONNECTION = _HyperliquidCapturedConnection
