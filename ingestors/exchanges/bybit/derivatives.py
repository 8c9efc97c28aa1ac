"""Bybit's topics ``tickers`` and ``allLiquidation``."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from ingestors.exchanges.bybit.socket import BybitMessage, BybitProtocol
from ingestors.exchanges.channels import side_of
from ingestors.exchanges.derivatives import make_derivative, make_liquidation
from ingestors.exchanges.trade_parsing import Scale, ticks_ns
from ingestors.feeds.engine.values import FeedEvent, Messages

__all__ = ["BybitDerivatives", "BybitLiquidations"]


class _Ticker(msgspec.Struct, gc=False, rename="camel"):
    mark_price: str | None = None
    index_price: str | None = None
    funding_rate: str | None = None
    funding_interval_hour: str | None = None
    next_funding_time: str | None = None
    single_open_interest: str | None = None


class _Liquidation(msgspec.Struct, gc=False):
    time: int = msgspec.field(name="T")
    side: str = msgspec.field(name="S")
    v: str
    p: str


_TICKERS = msgspec.json.Decoder(_Ticker)
_LIQUIDATIONS = msgspec.json.Decoder(list[_Liquidation])
_UNCHANGED = _Ticker()


class BybitDerivatives(BybitProtocol):
    """Reads ``tickers``, which sends a snapshot and then only changed fields.

    ``openInterest`` is the sum of both sides, so ``singleOpenInterest`` is read.
    """

    topic = "tickers"

    def _parse_events(self, scale: Scale, message: BybitMessage, received_ns: int) -> Sequence[FeedEvent]:
        if (row := _TICKERS.decode(message.data)) == _UNCHANGED:
            return ()
        hours = row.funding_interval_hour
        coming_ms = row.next_funding_time
        change = make_derivative(
            scale.ticker,
            time_ns=ticks_ns(message.ts),
            received_ns=received_ns,
            mark_price=row.mark_price,
            index_price=row.index_price,
            funding_rate=row.funding_rate,
            funding_interval_seconds=None if hours is None else int(hours or 0) * 3_600,
            funding_time_ns=None if coming_ms is None else int(coming_ms or 0) * 1_000_000,
            open_interest=row.single_open_interest,
        )
        return (Messages(scale.ticker, (change,)),)


class BybitLiquidations(BybitProtocol):
    """All liquidations, at the bankruptcy price. ``S`` is the position's side, not the order's."""

    topic = "allLiquidation"

    def _parse_events(self, scale: Scale, message: BybitMessage, received_ns: int) -> Sequence[FeedEvent]:
        liquidations = [
            make_liquidation(
                scale.ticker,
                time_ns=ticks_ns(row.time),
                received_ns=received_ns,
                price=row.p,
                amount=row.v,
                is_long=side_of(row.side, "Buy", "Sell"),
                is_sample=False,
            )
            for row in _LIQUIDATIONS.decode(message.data)
        ]
        return (Messages(scale.ticker, liquidations),)
