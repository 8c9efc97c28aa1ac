"""Deribit's channel ``ticker``, and the liquidations among its trades."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from ingestors.exchanges.channels import side_of
from ingestors.exchanges.deribit.socket import DeribitProtocol
from ingestors.exchanges.derivatives import make_derivative, make_liquidation
from ingestors.exchanges.trade_parsing import Scale, ticks_ns
from ingestors.feeds.engine.values import FeedEvent, Messages

__all__ = ["DeribitDerivatives", "DeribitLiquidations"]

_NULL = msgspec.Raw(b"null")
_RATE_SECONDS = 8 * 3_600


class _Ticker(msgspec.Struct, gc=False):
    timestamp: int
    mark_price: msgspec.Raw = _NULL
    index_price: msgspec.Raw = _NULL
    open_interest: msgspec.Raw = _NULL
    current_funding: msgspec.Raw = _NULL


class _Trade(msgspec.Struct, gc=False):
    timestamp: int
    price: msgspec.Raw
    amount: msgspec.Raw
    direction: str
    liquidation: str = ""


_TICKERS = msgspec.json.Decoder(_Ticker)
_TRADES = msgspec.json.Decoder(list[_Trade])


def _raw_number_to_text(number: msgspec.Raw) -> str:
    return "" if number == _NULL else str(number, "ascii")


class DeribitDerivatives(DeribitProtocol):
    """Reads ``ticker``. Funding accrues continuously, so it has no settlement time; its rate is per eight hours."""

    channel = "ticker"

    def _events(self, scale: Scale, data: msgspec.Raw, received_ns: int) -> Sequence[FeedEvent]:
        row = _TICKERS.decode(data)
        rate = _raw_number_to_text(row.current_funding)
        change = make_derivative(
            scale.ticker,
            time_ns=ticks_ns(row.timestamp),
            received_ns=received_ns,
            mark_price=_raw_number_to_text(row.mark_price),
            index_price=_raw_number_to_text(row.index_price),
            open_interest=_raw_number_to_text(row.open_interest),
            funding_rate=rate,
            funding_interval_seconds=_RATE_SECONDS if rate else 0,
        )
        return (Messages(scale.ticker, (change,)),)


class DeribitLiquidations(DeribitProtocol):
    """Reads liquidations from trades, which flag the maker (``M``), the taker (``T``) or both as liquidated.

    A liquidated seller held a long position.
    """

    channel = "trades"

    def _events(self, scale: Scale, data: msgspec.Raw, received_ns: int) -> Sequence[FeedEvent]:
        liquidations = [
            make_liquidation(
                scale.ticker,
                time_ns=ticks_ns(row.timestamp),
                received_ns=received_ns,
                price=_raw_number_to_text(row.price),
                amount=_raw_number_to_text(row.amount),
                is_long=side_of(row.direction, "buy", "sell") == (role == "M"),
                is_sample=False,
            )
            for row in _TRADES.decode(data)
            for role in "MT"
            if role in row.liquidation
        ]
        return (Messages(scale.ticker, liquidations),) if liquidations else ()
