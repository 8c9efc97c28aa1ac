"""The one rule by which trades are compared with the exchange's candles.

A caller that passes fewer neighboring periods gets fewer mismatches, never more.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from decimal import Decimal, localcontext
from typing import Any, NamedTuple

from relay.model.candles.conventions import CandleConventions

__all__ = ["DIGITS", "FLOAT_ERROR", "Bar", "BarPair", "ClosingTrade", "Mismatch", "TradeDetails", "find_mismatches"]

Bar = Mapping[str, Any]
"""A bar's values by column of ``market.ohlc``. A value that is absent or None is not compared."""
DIGITS = 80
"""The decimal precision at which sums and products of stored numbers are exact."""
FLOAT_ERROR = Decimal("1e-12")
_VALUE_STEP = Decimal("1e-8")
_ZERO = Decimal(0)
_PRICES = ("open", "high", "low", "close")
_VOLUMES = ("volume", "buy_volume", "quote_volume")


class BarPair(NamedTuple):
    """One period's bar made from trades, and the exchange's candle. None means that nothing was traded."""

    start_ns: int
    made: Bar | None
    candle: Bar | None


class ClosingTrade(NamedTuple):
    """A trade so close to its period's last one that the exchange's candle may close at its price instead."""

    time_ns: int
    price: Decimal
    amount: Decimal
    taker_buy: bool | None


@dataclass(frozen=True, slots=True)
class TradeDetails:
    """What the conventions need to know beyond the bars, by the start of the period.

    Attributes:
        closing: the last trades of each period, including the period before the first.
        without_blocks: of periods with block trades, the bar of the other trades.
    """

    closing: dict[int, list[ClosingTrade]] = field(default_factory=dict)
    without_blocks: dict[int, Bar | None] = field(default_factory=dict)


class Mismatch(NamedTuple):
    """A value whose difference no declared convention explains."""

    start_ns: int
    name: str
    made: Decimal
    stated: Decimal


def find_mismatches(
    pairs: Iterable[BarPair], period_ns: int, conventions: CandleConventions, details: TradeDetails
) -> list[Mismatch]:
    """Compare ascending periods of one market."""
    found: list[Mismatch] = []
    comparison = None
    with localcontext(prec=DIGITS):
        for pair in pairs:
            if comparison is None or comparison.next_ns != pair.start_ns:
                comparison = _Comparison(pair.start_ns, period_ns, conventions, details)
            found += comparison.add_period(pair)
    # Report the quote volume only if nothing else differs, because any other wrong value changes it too.
    reported = {one.start_ns for one in found if one.name != "quote_volume"}
    found = [one for one in found if one.name != "quote_volume" or one.start_ns not in reported]
    return sorted(found, key=lambda one: one.start_ns)


class _CarriedVolume:
    """Lower and upper bounds on the volume of a period's trades that is counted in the next candle.

    This happens when an aggregate trade has fills on both sides of the period's end.
    """

    def __init__(self, most: Decimal) -> None:
        self.least = _ZERO
        self.most = most
        self._uncancelled: list[Mismatch] = []

    def add_period(self, values: Mismatch, limit: Decimal, tolerance: Decimal) -> list[Mismatch]:
        """Add a period that can carry at most ``limit`` into the next. Return the differences that cannot cancel."""
        excess = values.made - values.stated
        if abs(excess) > tolerance:
            self._uncancelled.append(values)
        self.least = max(_ZERO, self.least + excess - tolerance)
        self.most = min(limit, self.most + excess + tolerance)
        found = []
        if self.least > self.most:
            found = self._uncancelled
            self.least = _ZERO
            self.most = limit
        if not self.least:
            self._uncancelled = []
        return found


class _Comparison:
    """Compares consecutive periods."""

    def __init__(self, start_ns: int, period_ns: int, conventions: CandleConventions, details: TradeDetails) -> None:
        self.next_ns = start_ns
        self._period_ns = period_ns
        self._conventions = conventions
        self._details = details
        self._closes = set[Decimal]()
        self._carries: dict[str, _CarriedVolume] = {}
        for name in _VOLUMES:
            self._carries[name] = _CarriedVolume(self._carry_limit(name, start_ns))

    def add_period(self, pair: BarPair) -> list[Mismatch]:
        self.next_ns += self._period_ns
        bars = [pair.made]
        if pair.start_ns in self._details.without_blocks:
            bars.append(self._details.without_blocks[pair.start_ns])
        found = [
            *self._price_mismatches(pair, [bar for bar in bars if bar is not None]),
            *self._volume_mismatches(pair, bars),
        ]
        if closes := {bar["close"] for bar in (*bars, pair.candle) if bar is not None}:
            # Without a candle, keep the earlier closes as candidates too, because a period with only block trades may
            # not change the exchange's last price.
            self._closes = closes if pair.candle is not None else self._closes | closes
        return found

    def _price_mismatches(self, pair: BarPair, bars: Sequence[Bar]) -> Iterator[Mismatch]:
        candle = pair.candle
        # Some exchanges give a period without trades a candle at the last price.
        if candle is None or not bars or candle["volume"] == 0:
            return
        carried = {one.price for one in self._trades_across_edge(pair.start_ns)}
        allowed = {name: {bar[name] for bar in bars} for name in _PRICES}
        allowed["open"] |= carried | self._closes
        if self._conventions.opens_at == "unknown" or not self._closes:
            allowed["open"].add(candle["open"])
        for price in carried | {candle["open"]}:
            allowed["high"].update(max(bar["high"], price) for bar in bars)
            allowed["low"].update(min(bar["low"], price) for bar in bars)
        # Accept other closing prices too, because the period's last fill may belong to an aggregate trade that began
        # before the last one.
        allowed["close"] |= carried | {one.price for one in self._details.closing.get(pair.start_ns, ())}
        for name in _PRICES:
            if candle[name] not in allowed[name]:
                yield Mismatch(pair.start_ns, name, bars[0][name], candle[name])

    def _volume_mismatches(self, pair: BarPair, bars: Sequence[Bar | None]) -> Iterator[Mismatch]:
        is_one_sided = pair.made is None or pair.candle is None
        for name in _VOLUMES:
            limit = self._carry_limit(name, self.next_ns)
            made, *others = (_ZERO if bar is None else bar.get(name) for bar in bars)
            stated = _ZERO if pair.candle is None else pair.candle.get(name)
            is_estimate = name == "quote_volume" and not self._conventions.has_exact_quote_volume
            if made is None or stated is None or is_estimate or (is_one_sided and name != "volume"):
                self._carries[name] = _CarriedVolume(limit)
                continue
            tolerance = self._tolerance(name, pair, stated)
            if any(one is not None and abs(one - stated) <= tolerance for one in others):
                made = stated
            yield from self._carries[name].add_period(Mismatch(pair.start_ns, name, made, stated), limit, tolerance)

    def _trades_across_edge(self, edge_ns: int) -> list[ClosingTrade]:
        """Return the aggregates that may have fills on both sides of a period's end."""
        closing = self._details.closing.get(edge_ns - self._period_ns, ())
        return [one for one in closing if one.time_ns >= edge_ns - self._conventions.aggregate_ns]

    def _carry_limit(self, name: str, edge_ns: int) -> Decimal:
        """Return how much of a volume can cross a period's end. Update the carry of ``volume`` before the others."""
        trades = self._trades_across_edge(edge_ns)
        if name == "volume" or not trades:
            return sum((one.amount for one in trades), _ZERO)
        volume = self._carries["volume"].most
        if name == "buy_volume":
            return min(volume, sum((one.amount for one in trades if one.taker_buy is not False), _ZERO))
        return volume * max(one.price for one in trades)

    def _tolerance(self, name: str, pair: BarPair, stated: Decimal) -> Decimal:
        if name != "quote_volume":
            return stated * FLOAT_ERROR if self._conventions.has_float_volumes else _ZERO
        # Allow for the rounding of each trade's value, and of the candle's total to its last digit.
        last_digit = Decimal(1).scaleb(min(0, int(stated.normalize().as_tuple().exponent)))
        trades: int = (pair.made or {}).get("trades") or 0
        return last_digit + trades * _VALUE_STEP + stated * FLOAT_ERROR
