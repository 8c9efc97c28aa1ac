"""Finds amounts in a wrong unit, and a wrong contract size, by the volumes that the exchange states.

Such a fault scales every amount alike, so even provisional candles show it, minutes after a recording has begun.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from decimal import Decimal
from typing import Any

import pyarrow as pa

from relay.model.candles.comparison import Bar
from relay.model.contracts import AmountUnit
from relay.model.periods import DAY_NS, MINUTE_NS
from relay.model.ranges import Range, union
from relay.model.scaled import plain_text
from relay.model.tickers import parse_ticker
from relay.tables.check_results import CheckResult, Difference
from relay.tables.rows.merge import fetched_mask
from relay.tables.verify.candles import index_bars_by_start, whole_minutes

__all__ = ["DayVolume", "check_units_against_24h_volume", "check_units_against_candles"]

_FAR = Decimal("1.2")
_MINUTES_AT_ONCE = 3
"""One provisional candle may be incomplete, but this many in a row are not all off by the same factor."""
_FAR_OF_A_DAY = Decimal("1.5")
_COVERED_MIN_NS = 23 * 60 * MINUTE_NS
_EDGE_NS = 60 * MINUTE_NS
"""Exchanges round the start of their 24 hours, and refresh the sum at intervals."""


@dataclass(frozen=True, slots=True)
class DayVolume:
    """An exchange's 24 h volume in the base and the quote asset, and its fetched candles of that time."""

    end_ns: int
    volume: Decimal | None
    quote_volume: Decimal | None
    candles: pa.Table


def check_units_against_candles(ours: Mapping[int, Bar], candles: pa.Table, proved: Sequence[Range]) -> CheckResult:
    """Compare the volumes of the whole minutes that have both trades and a fetched candle."""
    theirs = index_bars_by_start(candles.filter(fetched_mask(candles)))
    whole = (at for one in map(whole_minutes, proved) for at in range(one.start_ns, one.end_ns, MINUTE_NS))
    starts = [at for at in whole if at in ours and at in theirs and theirs[at]["volume"]]
    groups = [starts[at : at + _MINUTES_AT_ONCE] for at in range(len(starts) - _MINUTES_AT_ONCE + 1)]
    found: dict[tuple[int, str], Difference] = {}
    for group in groups:
        for name in ("volume", "quote_volume"):
            pairs = [(ours[at][name], theirs[at][name]) for at in group]
            if _differ_by_constant_factor(pairs):
                for at, pair in zip(group, pairs, strict=True):
                    found[at, name] = Difference(at, name, *map(plain_text, pair))
    checked = tuple(union(Range(at, at + MINUTE_NS) for at in starts)) if groups else ()
    skip_reason = "" if checked else f"fewer than {_MINUTES_AT_ONCE} whole minutes have trades and a fetched candle"
    return CheckResult("units", checked, tuple(found[key] for key in sorted(found)), skip_reason)


def check_units_against_24h_volume(ticker: str, ours: Mapping[int, Bar], day: DayVolume, span: Range) -> CheckResult:
    """Value a day's candles with the contract size of the stored trades, and expect the exchange's 24 h volume.

    This detects a wrong contract size that a comparison with the candles misses, and a wrong unit that the candles and
    the trades share.
    """
    traded = [(at, bar) for at, bar in ours.items() if bar["volume"] and bar["quote_volume"] and bar["close"]]
    candles = {at: bar for at, bar in index_bars_by_start(day.candles).items() if at < day.end_ns and bar["close"]}
    if not traded or not candles or day.end_ns - min(candles) < _COVERED_MIN_NS or not (day.volume or day.quote_volume):
        return CheckResult.skipped("24h", "it needs trades, the exchange's 24 h volume, and candles of that time")
    start_ns, bar = traded[-1]
    parsed = parse_ticker(ticker)
    is_inverse = parsed.settle_asset == parsed.base
    size = bar["quote_volume"] / bar["volume"] / (1 if is_inverse else (bar["high"] + bar["low"]) / 2)
    differences = tuple(_day_differences(start_ns, AmountUnit(size, is_inverse), candles, day))
    # This check concerns the unit of all rows, so it cannot confirm any single row.
    return CheckResult("24h", (span,), differences, is_independent=False, disputed=(span,) if differences else ())


def _day_differences(
    time_ns: int, unit: AmountUnit, candles: Mapping[int, Bar], day: DayVolume
) -> Iterator[Difference]:
    start_ns = day.end_ns - DAY_NS
    surely = [bar for at, bar in candles.items() if start_ns + _EDGE_NS <= at < day.end_ns - _EDGE_NS]
    maybe = [bar for at, bar in candles.items() if at >= start_ns - _EDGE_NS]
    for name, stated, convert in (
        ("24 h volume", day.volume, unit.base_amount),
        ("24 h quote volume", day.quote_volume, unit.quote_amount),
    ):
        least, most = (_total_converted_volume(bars, convert) for bars in (surely, maybe))
        # The minutes after the newest candle are unknown, and in a quiet market may hold most of the volume.
        is_busy = sum(bool(bar["volume"]) for bar in surely) >= len(surely) / 2 > 0
        if stated and is_busy and not least / _FAR_OF_A_DAY <= stated <= most * _FAR_OF_A_DAY:
            yield Difference(time_ns, name, f"about {most:.3g}", plain_text(stated))


def _total_converted_volume(candles: Sequence[Bar], convert: Callable[[Decimal, Decimal], Decimal]) -> Decimal:
    return sum((convert(bar["volume"] or Decimal(0), bar["close"]) for bar in candles), Decimal(0))


def _differ_by_constant_factor(pairs: Sequence[tuple[Any, Any]]) -> bool:
    if not all(ours and theirs for ours, theirs in pairs):
        return False
    factors = [ours / theirs for ours, theirs in pairs]
    is_far = min(factors) > _FAR or max(factors) * _FAR < 1
    return bool(is_far and max(factors) < min(factors) * _FAR)
