"""Hyperliquid's subscription ``activeAssetCtx``. It has no public channel for liquidations."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from ingestors.exchanges.derivatives import make_derivative
from ingestors.exchanges.hyperliquid.socket import HyperliquidProtocol
from ingestors.feeds.engine.values import FeedEvent, Messages
from relay.model.periods import HOUR_NS, HOUR_SECONDS
from relay.model.scaled import plain_text, stored_number

__all__ = ["HyperliquidDerivatives"]


class _Context(msgspec.Struct, gc=False, rename="camel"):
    mark_px: str
    oracle_px: str
    funding: str
    open_interest: str


class _Message(msgspec.Struct, gc=False):
    coin: str
    ctx: _Context


_MESSAGES = msgspec.json.Decoder(_Message)


class HyperliquidDerivatives(HyperliquidProtocol):
    """Reads ``activeAssetCtx``, whose messages have no time and so get their time of receipt.

    Funding is hourly. Hyperliquid's open interest is the sum of both sides, so it is halved.
    """

    channel = "activeAssetCtx"

    def _events(self, data: msgspec.Raw, received_ns: int) -> Sequence[FeedEvent]:
        row = _MESSAGES.decode(data)
        if (scale := self._scales.get(row.coin)) is None:
            return ()
        change = make_derivative(
            scale.ticker,
            time_ns=0,
            received_ns=received_ns,
            mark_price=row.ctx.mark_px,
            index_price=row.ctx.oracle_px,
            open_interest=plain_text(stored_number(row.ctx.open_interest) / 2),
            funding_rate=row.ctx.funding,
            funding_interval_seconds=HOUR_SECONDS,
            funding_time_ns=(received_ns // HOUR_NS + 1) * HOUR_NS,
        )
        return (Messages(scale.ticker, (change,)),)
