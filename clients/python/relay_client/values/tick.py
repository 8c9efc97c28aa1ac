"""What a subscription yields: ticks that convert their numbers only when they are asked for."""

from __future__ import annotations

from datetime import datetime
from decimal import Decimal
from enum import StrEnum

from relay.model.scaled import from_scaled, plain_text
from relay.protocol.v1 import market_pb2
from relay_client.common.times import from_ns
from relay_client.values.bar import Bar

__all__ = ["Origin", "Tick", "bar_of"]


class Origin(StrEnum):
    """Where a tick came from: the live feed, a repair, or the history before the live ticks."""

    LIVE = "live"
    REPAIR = "repair"
    HISTORY = "history"


class Tick:
    """One trade of a ticker; immutable. Times are nanoseconds since the epoch (UTC).

    ``price``, ``amount`` and ``quote_amount`` are Decimals, or integers in units of ``10^-decimals`` for a subscription
    with ``numbers="scaled"``. They are converted when they are read.
    """

    __slots__ = ("_is_scaled", "_message", "origin")

    def __init__(self, message: market_pb2.Tick, origin: Origin = Origin.LIVE, is_scaled: bool = False) -> None:
        self._message = message
        self.origin = origin
        self._is_scaled = is_scaled

    @property
    def ticker(self) -> str:
        """``BASE/QUOTE.EXCHANGE``."""
        return self._message.ticker

    @property
    def trade_id(self) -> str:
        """The exchange's id, or a local number where its ids do not count up."""
        return self._message.trade_id

    @property
    def time_ns(self) -> int:
        """Exchange time."""
        return self._message.timestamp

    @property
    def time(self) -> datetime:
        """Exchange time, at microsecond resolution."""
        return from_ns(self._message.timestamp)

    @property
    def price(self) -> Decimal | int:
        """Price, exact."""
        message = self._message
        return message.price if self._is_scaled else from_scaled(message.price, message.price_decimals)

    @property
    def amount(self) -> Decimal | int:
        """Exact amount: of the base asset, or in a contract's unit."""
        message = self._message
        return message.amount if self._is_scaled else from_scaled(message.amount, message.amount_decimals)

    @property
    def quote_amount(self) -> Decimal | int | None:
        """The trade's value in the quote asset; None if it does not fit 64 bits."""
        message = self._message
        if not message.HasField("quote_amount"):
            return None
        return message.quote_amount if self._is_scaled else from_scaled(message.quote_amount, message.quote_decimals)

    @property
    def price_decimals(self) -> int:
        """Scale of the price as an integer."""
        return self._message.price_decimals

    @property
    def amount_decimals(self) -> int:
        """Scale of the amount as an integer."""
        return self._message.amount_decimals

    @property
    def taker_buy(self) -> bool:
        """Whether the taker bought."""
        return self._message.taker_buy

    @property
    def backfill(self) -> bool:
        """Whether the ingestor fetched it after a gap, so that it may arrive out of order."""
        return self._message.backfill

    @property
    def repaired(self) -> bool:
        """Whether it was lost and repaired from the log, so that it may arrive out of order."""
        return self.origin is Origin.REPAIR

    @property
    def received_ns(self) -> int:
        """When the ingestor received it."""
        return self._message.received_at

    @property
    def published_ns(self) -> int:
        """When the ingestor published it."""
        return self._message.stamp.published_at

    @property
    def sequence(self) -> int | None:
        """The exchange's own sequence, when it sends one."""
        return self._message.sequence if self._message.HasField("sequence") else None

    @property
    def message(self) -> market_pb2.Tick:
        """The protobuf message, with scaled integers. Do not modify it."""
        return self._message

    @property
    def price_text(self) -> str:
        """Price as plain decimal text."""
        return plain_text(from_scaled(self._message.price, self._message.price_decimals))

    @property
    def amount_text(self) -> str:
        """Amount as plain decimal text."""
        return plain_text(from_scaled(self._message.amount, self._message.amount_decimals))

    def __repr__(self) -> str:
        side = "buy" if self.taker_buy else "sell"
        trade = f"{side} {self.amount_text} at {self.price_text}"
        return f"Tick({self.ticker} {self.trade_id}: {trade}, {self.time}, {self.origin})"

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Tick):
            return NotImplemented
        return self._message == other._message and self.origin == other.origin and self._is_scaled == other._is_scaled

    def __hash__(self) -> int:
        return hash((self.ticker, self.trade_id))

    def __reduce__(self) -> tuple[object, ...]:
        return _unpickled, (self._message.SerializeToString(), str(self.origin), self._is_scaled)


def _unpickled(body: bytes, origin: str, is_scaled: bool) -> Tick:
    return Tick(market_pb2.Tick.FromString(body), Origin(origin), is_scaled)


def bar_of(message: market_pb2.OHLC) -> Bar:
    """Return the bar of a message."""
    scale = message.price_decimals
    open_, high, low, close = (
        from_scaled(units, scale) for units in (message.open, message.high, message.low, message.close)
    )
    return Bar(
        ticker=message.ticker,
        period_seconds=message.period_seconds,
        start=from_ns(message.timestamp),
        open=open_,
        high=high,
        low=low,
        close=close,
        volume=Decimal(message.volume or 0),
        quote_volume=_optional_decimal_field(message, "quote_volume"),
        buy_volume=_optional_decimal_field(message, "buy_volume"),
        sell_volume=_optional_decimal_field(message, "sell_volume"),
        trades=message.trades if message.HasField("trades") else None,
        first_trade_id=message.first_trade_id if message.HasField("first_trade_id") else None,
        last_trade_id=message.last_trade_id if message.HasField("last_trade_id") else None,
        source=market_pb2.OHLC.Source.Name(message.source),
        is_final=message.is_final,
        incomplete=message.incomplete,
        revision=message.revision,
    )


def _optional_decimal_field(message: market_pb2.OHLC, name: str) -> Decimal | None:
    return Decimal(getattr(message, name)) if message.HasField(name) else None
