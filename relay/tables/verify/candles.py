"""The exchange's candles of a minute as a witness of stored trades."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from decimal import Decimal
from functools import cached_property
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from relay.protocol.periods import align_up_ns
from relay.protocol.ranges import Range, intersect, subtract, union
from relay.protocol.scaled import plain_text
from relay.tables.rows.merge import fetched_mask
from relay.tables.rows.trade_sums import joined_sums, run_starts, stored_bars, trade_sums
from relay.tables.verify.testimony import MINUTE_NS, Difference, Testimony

__all__ = ["NO_CANDLES", "Bar", "TradeMinutes", "by_start", "whole_minutes"]

Bar = Mapping[str, Any]
NO_CANDLES = "no settled candles of a minute are stored"
_VALUE_STEP = Decimal("1e-8")
_FLOAT_ERROR = Decimal("1e-12")
_VOLUMES = ("volume", "buy_volume")


class TradeMinutes:
    """Sums stored trades by the minute. The bars job's bars are not used, because they were made before storage."""

    def __init__(self) -> None:
        self._sums: list[pa.Table] = []

    def add(self, trades: pa.Table) -> None:
        """Add a page of trades, which is not empty and follows the one before."""
        self._sums.append(trade_sums(trades, run_starts(trades["time_ns"].to_numpy() // MINUTE_NS)))

    def against(
        self, candles: pa.Table, *, covered: Sequence[Range], proved: Sequence[Range], has_exact_values: bool
    ) -> Testimony:
        """Compare each whole minute that both sides know.

        Args:
            candles: stored bars of a minute, from whatever source.
            covered: the time whose settled candles are stored. A minute of it without a candle had no trade.
            proved: the time whose trades are all stored.
            has_exact_values: the quote volume is compared too, which shows a wrong price between the extremes.
        """
        is_settled = pc.and_not(fetched_mask(candles), candles["is_provisional"].fill_null(fill_value=False))
        theirs = by_start(candles.filter(is_settled))
        others = [Range(at, at + MINUTE_NS) for at in by_start(candles.filter(pc.invert(is_settled)))]
        both = [part for one in proved for known in intersect(one, covered) for part in subtract(known, others)]
        whole = union(filter(None, map(whole_minutes, both)))
        ours = self.bars
        starts = [at for one in whole for at in range(one.start_ns, one.end_ns, MINUTE_NS)]
        differences = [one for at in starts for one in _differences(at, ours.get(at), theirs.get(at))]
        if has_exact_values:
            # A wrong volume has said it already.
            told = {one.time_ns for one in differences}
            pairs = ((at, ours[at], theirs[at]) for at in starts if at in ours and at in theirs and at not in told)
            differences += (one for pair in pairs for one in _value_differences(*pair))
            differences.sort(key=lambda one: one.time_ns)
        return Testimony("candles", tuple(whole), tuple(differences), "" if whole else _silence(covered, proved))

    @cached_property
    def bars(self) -> dict[int, Bar]:
        """By their start, ascending. Ask after the last page."""
        if not self._sums:
            return {}
        sums = pa.concat_tables(self._sums)
        sums = joined_sums(sums, run_starts(sums["first_ns"].to_numpy() // MINUTE_NS))
        starts = sums["first_ns"].to_numpy() // MINUTE_NS * MINUTE_NS
        return dict(zip(starts.tolist(), pa.table(stored_bars(sums)).to_pylist(), strict=True))


def by_start(candles: pa.Table) -> dict[int, Bar]:
    """Return stored bars by their start in nanoseconds."""
    starts = candles["start"].cast(pa.int64()).to_numpy() * 1_000
    return dict(zip(starts.tolist(), candles.to_pylist(), strict=True))


def whole_minutes(span: Range) -> Range:
    """Return the whole minutes of a range, which may be none."""
    start_ns = align_up_ns(span.start_ns, 60)
    return Range(start_ns, max(start_ns, span.end_ns // MINUTE_NS * MINUTE_NS))


def _silence(covered: Sequence[Range], proved: Sequence[Range]) -> str:
    """Say which side is lacking, when no minute could be compared."""
    if not covered:
        return NO_CANDLES
    if any(map(whole_minutes, proved)):
        return "the minutes that have all their trades have no settled candles; a new candle settles after some minutes"
    return "no whole minute has all its trades"


def _differences(start_ns: int, ours: Bar | None, theirs: Bar | None) -> Iterator[Difference]:
    if ours is None or theirs is None:
        # Some exchanges give a minute without trades a candle at the last price.
        volumes = [Decimal(0) if one is None else one["volume"] for one in (ours, theirs)]
        if any(volumes):
            yield _difference(start_ns, "volume", *(one or Decimal(0) for one in volumes))
        return
    # Some exchanges open a candle at the last close, which may then be its high or its low.
    expected = {
        "high": max(ours["high"], theirs["open"]),
        "low": min(ours["low"], theirs["open"]),
        **{name: ours[name] for name in ("close", *_VOLUMES)},
    }
    for name, value in expected.items():
        if None not in (value, theirs[name]) and theirs[name] not in (value, ours[name]):
            yield _difference(start_ns, name, ours[name], theirs[name])


def _value_differences(start_ns: int, ours: Bar, theirs: Bar) -> Iterator[Difference]:
    """Allow for the rounding of each trade's value, and of the sum to the digits that it has."""
    summed = ours["quote_volume"]
    stated = theirs["quote_volume"]
    if summed is None or stated is None:
        return
    last_digit = Decimal(1).scaleb(min(0, stated.normalize().as_tuple().exponent))
    if abs(summed - stated) > last_digit + ours["trades"] * _VALUE_STEP + stated * _FLOAT_ERROR:
        yield _difference(start_ns, "quote_volume", summed, stated)


def _difference(start_ns: int, name: str, ours: Decimal, theirs: Decimal) -> Difference:
    return Difference(start_ns, name, plain_text(ours), plain_text(theirs))
