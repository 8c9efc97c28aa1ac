"""Makes bars of trades, in memory bounded by the buckets that are still open."""

from __future__ import annotations

from dataclasses import dataclass
from decimal import Decimal

from ingestors.engine.values import EXACT, BarOrigin, FetchedBar, Trade
from ingestors.fetch.engine.rows import bar_problem, is_sane_time
from ingestors.fetch.engine.values import ReadCounts, Settled
from relay.model.contracts import BASE_UNIT, AmountUnit
from relay.model.periods import SECOND_NS, align_down_ns
from relay.model.ranges import Range, intersect, subtract
from relay.model.scaled import is_storable

__all__ = ["TradeBarBuilder"]


@dataclass(slots=True)
class _Bucket:
    start_ns: int
    first: tuple[int, int, str]
    last: tuple[int, int, str]
    open: Decimal
    close: Decimal
    high: Decimal
    low: Decimal
    buy: Decimal = Decimal(0)
    sell: Decimal = Decimal(0)
    quote: Decimal = Decimal(0)
    trades: int = 0


class TradeBarBuilder:
    """Open buckets of one segment.

    Open and close follow (time, trade id), whatever the order of arrival.

    Args:
        span: what is wanted; trades outside are counted and dropped.
        unit: the unit of the trades' amounts.
    """

    def __init__(self, span: Range, *, period_seconds: int, counts: ReadCounts, unit: AmountUnit = BASE_UNIT) -> None:
        self._unit = unit
        self._period_seconds = period_seconds
        self._period_ns = period_seconds * SECOND_NS
        self._span = span
        self._counts = counts
        self._buckets: dict[int, _Bucket] = {}
        self._bad: dict[int, str] = {}
        self._unplaced: list[str] = []
        self._gaps: list[Range] = []
        self.settled_ns = span.start_ns
        """The time before which all bars have been returned."""

    def skip_to(self, time_ns: int) -> None:
        """Skip the time before a bucket start."""
        self.settled_ns = max(self.settled_ns, min(time_ns, self._span.end_ns))

    def add(self, trade: Trade) -> None:
        """Add a trade to its bucket. The caller must drop duplicates."""
        if not is_sane_time(trade.time_ns):
            self.record_invalid_trade(None, f"trade {trade.trade_id}: time out of range")
            return
        start_ns = align_down_ns(trade.time_ns, self._period_seconds)
        if not self.settled_ns <= start_ns < self._span.end_ns:
            self._counts.outside += start_ns >= self._span.end_ns
            return
        if trade.price <= 0 or trade.amount <= 0:
            self.record_invalid_trade(
                trade.time_ns, f"trade {trade.trade_id}: price {trade.price}, amount {trade.amount}"
            )
            return
        key = (trade.time_ns, *_trade_id_sort_key(trade.trade_id))
        bucket = self._buckets.get(start_ns)
        if bucket is None:
            price = trade.price
            bucket = self._buckets[start_ns] = _Bucket(start_ns, key, key, price, price, price, price)
        _add_trade_to_bucket(bucket, trade, key)
        bucket.quote = EXACT.add(bucket.quote, self._unit.quote_amount(trade.amount, trade.price))

    def record_invalid_trade(self, time_ns: int | None, reason: str) -> None:
        """Record an invalid trade. Its bucket stays missing, or all buckets do if its time is unknown."""
        self._counts.quarantined += 1
        if time_ns is None or not is_sane_time(time_ns):
            self._unplaced.append(reason)
        else:
            self._bad[align_down_ns(time_ns, self._period_seconds)] = reason

    def record_missing_trades(self, first_ns: int, last_ns: int, reason: str) -> None:
        """Record missing trades between two times. Every bucket that they may belong to stays missing."""
        start_ns = align_down_ns(first_ns, self._period_seconds)
        gap = Range(max(start_ns, self.settled_ns), align_down_ns(last_ns, self._period_seconds) + self._period_ns)
        for part in intersect(self._span, [gap]):
            self._gaps.append(part)
            self._bad.setdefault(part.start_ns, reason)

    def settle(self, until_ns: int) -> Settled | None:
        """Return the settled stretch before a bucket start, or None if there is nothing new."""
        until_ns = min(until_ns, self._span.end_ns)
        if until_ns <= self.settled_ns:
            return None
        span = Range(self.settled_ns, until_ns)
        ready = sorted(start_ns for start_ns in self._buckets if start_ns < until_ns)
        bad = {b: reason for b, reason in self._bad.items() if span.start_ns <= b < span.end_ns}
        made = [_bucket_to_bar(self._buckets.pop(start_ns)) for start_ns in ready]
        for bar in made:
            problem = bar_problem(bar)
            if problem is not None and bar.start_ns not in bad:
                bad[bar.start_ns] = problem
                self._counts.quarantined += 1
        unproven = [*self._gaps, *(Range(b, b + self._period_ns) for b in bad)]
        covered = subtract(span, unproven)
        # A bar with a trade left out would be a wrong bar: the whole bucket waits for a better answer.
        bars = tuple(bar for bar in made if any(r.start_ns <= bar.start_ns < r.end_ns for r in covered))
        unplaced = tuple(self._unplaced)
        self._unplaced = []
        self._gaps = [gap for gap in self._gaps if gap.end_ns > until_ns]
        self.settled_ns = until_ns
        return Settled(span, () if unplaced else bars, bad, () if unplaced else tuple(covered), unplaced)


def _trade_id_sort_key(trade_id: str) -> tuple[int, str]:
    """Return a key that orders numeric ids by number and others by text."""
    return (int(trade_id), "") if trade_id.isascii() and trade_id.isdigit() else (0, trade_id)


def _add_trade_to_bucket(bucket: _Bucket, trade: Trade, key: tuple[int, int, str]) -> None:
    if key <= bucket.first:
        bucket.first = key
        bucket.open = trade.price
    if key >= bucket.last:
        bucket.last = key
        bucket.close = trade.price
    bucket.high = max(bucket.high, trade.price)
    bucket.low = min(bucket.low, trade.price)
    if trade.taker_buy:
        bucket.buy = EXACT.add(bucket.buy, trade.amount)
    else:
        bucket.sell = EXACT.add(bucket.sell, trade.amount)
    bucket.trades += 1


def _bucket_to_bar(bucket: _Bucket) -> FetchedBar:
    return FetchedBar(
        start_ns=bucket.start_ns,
        open=bucket.open,
        high=bucket.high,
        low=bucket.low,
        close=bucket.close,
        volume=EXACT.add(bucket.buy, bucket.sell),
        quote_volume=bucket.quote if is_storable(bucket.quote) else None,
        buy_volume=bucket.buy,
        sell_volume=bucket.sell,
        trades=bucket.trades,
        source=BarOrigin.TICKS,
        first_trade_id=_id_text(bucket.first),
        last_trade_id=_id_text(bucket.last),
    )


def _id_text(key: tuple[int, int, str]) -> str:
    return key[2] or str(key[1])
