"""One bucket's trades, added up exactly; the order in which they come does not matter."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import NamedTuple

import msgspec

from spark_jobs.bars.engine.values import BarTrade, TradeBuiltBar

__all__ = ["Accumulator", "SummedTrades"]

_Key = tuple[int, int, int]


class Accumulator(msgspec.Struct):
    """The prices and exact sums of one bucket's trades.

    Open and close are chosen by (time, trade number, log offset). Values are rescaled to the most decimals seen.
    """

    price_decimals: int
    amount_decimals: int
    quote_decimals: int
    first: _Key
    last: _Key
    open: int
    high: int
    low: int
    close: int
    buy: int = 0
    sell: int = 0
    quote: int = 0
    trades: int = 0

    @classmethod
    def of(cls, trade: BarTrade) -> Accumulator:
        """Return an accumulator that holds one trade."""
        key = (trade.time_ns, trade.number, trade.offset)
        price = trade.price
        quote = trade.quote
        quote_decimals = trade.quote_decimals
        if quote is None:
            quote = price * trade.amount
            quote_decimals = trade.price_decimals + trade.amount_decimals
        buy = trade.amount if trade.taker_buy else 0
        decimals = trade.price_decimals, trade.amount_decimals, quote_decimals
        return cls(*decimals, key, key, price, price, price, price, buy, trade.amount - buy, quote, 1)

    def add(self, trade: BarTrade) -> None:
        """Add a trade that was not added before."""
        self.merge(Accumulator.of(trade))

    def merge(self, other: Accumulator) -> None:
        """Add trades that were not added before."""
        decimals = other.price_decimals, other.amount_decimals, other.quote_decimals
        if decimals != (self.price_decimals, self.amount_decimals, self.quote_decimals):
            self._rescale(*decimals)
            other = msgspec.structs.replace(other)
            Accumulator._rescale(other, self.price_decimals, self.amount_decimals, self.quote_decimals)
        if other.last > self.last:
            self.last = other.last
            self.close = other.close
        if other.first < self.first:
            self.first = other.first
            self.open = other.open
        self.high = max(self.high, other.high)
        self.low = min(self.low, other.low)
        self.buy += other.buy
        self.sell += other.sell
        self.quote += other.quote
        self.trades += other.trades

    def bar(
        self, ticker: str, period_seconds: int, start_ns: int, *, incomplete: bool, is_final: bool, revision: int
    ) -> TradeBuiltBar:
        """Return the bar as it is now."""
        return TradeBuiltBar(
            ticker,
            period_seconds,
            start_ns,
            self.price_decimals,
            self.open,
            self.high,
            self.low,
            self.close,
            self.amount_decimals,
            self.buy,
            self.sell,
            self.quote_decimals,
            self.quote,
            self.trades,
            self.first[1],
            self.last[1],
            incomplete,
            is_final,
            revision,
        )

    def _rescale(self, price_decimals: int, amount_decimals: int, quote_decimals: int) -> None:
        """Rescale the stored numbers to at least these numbers of decimals."""
        if price_decimals > self.price_decimals:
            factor = 10 ** (price_decimals - self.price_decimals)
            self.open, self.high, self.low, self.close = (
                n * factor for n in (self.open, self.high, self.low, self.close)
            )
            self.price_decimals = price_decimals
        if amount_decimals > self.amount_decimals:
            factor = 10 ** (amount_decimals - self.amount_decimals)
            self.buy = self.buy * factor
            self.sell = self.sell * factor
            self.amount_decimals = amount_decimals
        if quote_decimals > self.quote_decimals:
            self.quote *= 10 ** (quote_decimals - self.quote_decimals)
            self.quote_decimals = quote_decimals


class SummedTrades(NamedTuple):
    """Trades of one second with consecutive ids and ascending times: their sums, and a way to get them one by one."""

    sums: Accumulator
    trades: Callable[[], Iterable[BarTrade]]
