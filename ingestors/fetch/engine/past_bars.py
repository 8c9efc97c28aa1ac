"""Makes the bars of a range from a source's records of candles or of trades. No I/O."""

from __future__ import annotations

from array import array
from collections.abc import Iterator
from dataclasses import replace
from decimal import Decimal

from ingestors.engine.values import FetchedBar, Trade
from ingestors.fetch.engine.rollup import BarAggregator
from ingestors.fetch.engine.trade_bars import TradeBarBuilder
from ingestors.fetch.engine.values import ReadCounts, Settled
from relay.model.contracts import AmountUnit
from relay.model.periods import SECOND_NS, align_down_ns, align_up_ns
from relay.model.ranges import Range, subtract, union
from relay.model.scaled import from_scaled
from relay.protocol.past_rows import covered_ranges
from relay.protocol.v1.market_pb2 import OHLC, PastRows

__all__ = ["PastBars"]


class PastBars:
    """The bars of whole periods. Records may come in any order, but each row only once.

    Args:
        candle_seconds: the period of the source's candles, which divides the wanted one; 0 if it has trades.
    """

    def __init__(self, span: Range, *, period_seconds: int, candle_seconds: int, unit: AmountUnit) -> None:
        self._span = span
        self._period_seconds = period_seconds
        self._candle_seconds = candle_seconds
        self._candles: list[FetchedBar] = []
        self._trades = TradeBarBuilder(span, period_seconds=period_seconds, counts=ReadCounts(), unit=unit)
        self._has_ids = True
        self._proved: list[Range] = []

    def add(self, record: PastRows) -> None:
        """Add a record's candles or trades."""
        self._proved += covered_ranges(record)
        self._candles += (_message_to_bar(OHLC.FromString(body)) for body in record.messages)
        self._has_ids &= not record.is_unnumbered
        for trade in _record_to_trades(record):
            self._trades.add(trade)

    def settled(self) -> Settled:
        """Return the bars of the periods that the records cover completely."""
        if self._candle_seconds:
            bars = tuple(sorted(self._candles, key=lambda bar: bar.start_ns))
            candles = Settled(self._span, bars, {}, tuple(union(self._proved)))
            if self._candle_seconds == self._period_seconds:
                return candles
            return BarAggregator(self._period_seconds, start_ns=self._span.start_ns).add(candles) or candles
        made = self._trades.settle(self._span.end_ns)
        assert made is not None  # noqa: S101 - nothing was settled before
        period = self._period_seconds
        holes = [*subtract(self._span, self._proved), *subtract(self._span, made.covered)]
        widened = (Range(align_down_ns(one.start_ns, period), align_up_ns(one.end_ns, period)) for one in holes)
        covered = subtract(self._span, widened)
        starts = {start for one in covered for start in range(one.start_ns, one.end_ns, period * SECOND_NS)}
        kept = [bar for bar in made.bars if bar.start_ns in starts]
        if not self._has_ids:
            kept = [replace(bar, first_trade_id=None, last_trade_id=None) for bar in kept]
        return replace(made, bars=tuple(kept), covered=tuple(covered))


def _message_to_bar(message: OHLC) -> FetchedBar:
    units = message.open, message.high, message.low, message.close
    first, high, low, close = (from_scaled(one, message.price_decimals) for one in units)
    volume, value, bought, sold = map(
        Decimal, (message.volume, message.quote_volume, message.buy_volume, message.sell_volume)
    )
    return FetchedBar(message.timestamp, first, high, low, close, volume, value, bought, sold, message.trades)


def _record_to_trades(record: PastRows) -> Iterator[Trade]:
    """Yield a record's trades. Those without ids are numbered in order; trades of one time share a record."""
    columns = (array("q", column) for column in (record.times, record.prices, record.amounts))
    for number, row in enumerate(zip(*columns, record.taker_buys, strict=True), record.first_number):
        time_ns, price_units, amount_units, is_buy = row
        price = from_scaled(price_units, record.price_decimals)
        yield Trade(str(number), time_ns, price, from_scaled(amount_units, record.amount_decimals), bool(is_buy))
