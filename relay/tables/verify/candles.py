"""The exchange's candles of a minute as a witness of stored trades.

The trades are summed again. The bars job's bars are not used, because they were made before storage.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import replace
from types import MappingProxyType
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from relay.model.candles.cancelling import find_offsetting_differences
from relay.model.candles.comparison import Bar, BarPair, Mismatch, TradeDetails, find_mismatches
from relay.model.candles.shifted_trades import ShiftedTrades, find_shifted_trades
from relay.model.periods import MINUTE_NS, align_up_ns
from relay.model.ranges import Range, common, intersect, minute_of, subtract, union
from relay.model.scaled import plain_text
from relay.tables.check_results import CheckResult, Difference, MovedVolume
from relay.tables.port import TableReader
from relay.tables.rows.merge import fetched_mask
from relay.tables.rows.period_sums import PeriodSums
from relay.tables.verify.verdicts import CANDLES

__all__ = [
    "NO_CANDLES",
    "StoredCandles",
    "check_against_candles",
    "index_bars_by_start",
    "read_candles",
    "whole_minutes",
]

NO_CANDLES = "no settled candles of a minute are stored"


class StoredCandles(NamedTuple):
    """A market's bars of a minute, from whatever source.

    Attributes:
        covered: the time whose settled candles are stored. A minute of it without a candle had no trade.
    """

    rows: pa.Table
    covered: Sequence[Range]

    def fingerprint(self) -> str:
        """Return a text that changes when a candle is fetched or imported. It is empty if none has settled."""
        if not self.covered:
            return ""
        fetches = self.rows.filter(fetched_mask(self.rows))["fetched_at_ns"].to_pylist()
        covered = [(one.start_ns, one.end_ns) for one in self.covered]
        return hashlib.blake2b(repr((covered, fetches)).encode(), digest_size=8).hexdigest()


def read_candles(tables: TableReader, ticker: str, within: Range) -> StoredCandles:
    """Read a market's one-minute candles in a range, and their coverage."""
    # Coverage is read first. It is committed after the candles, so every covered candle is then visible.
    covered = intersect(within, tables.series_coverage(ticker, 60, within=within).covered)
    return StoredCandles(tables.read_bars(ticker, 60, within=within), covered)


def check_against_candles(
    trades: PeriodSums,
    candles: StoredCandles,
    proved: Sequence[Range],
    span: Range,
    *,
    provisional: Mapping[int, Bar | None] = MappingProxyType({}),
) -> CheckResult:
    """Compare each whole minute that has all its trades and a settled candle.

    Minutes outside the span only serve to explain volume that moved across its edges.

    Args:
        proved: the time whose trades are all stored.
        provisional: by their start, the candles of further minutes to compare, which have not settled.
    """
    rows = candles.rows
    is_settled = pc.and_not(fetched_mask(rows), rows["is_provisional"].fill_null(fill_value=False))
    theirs = index_bars_by_start(rows.filter(is_settled))
    others = [Range(at, at + MINUTE_NS) for at in index_bars_by_start(rows.filter(pc.invert(is_settled)))]
    # Skip the start of each proved range: a missing aggregate trade just before it may have fills inside it.
    known = [Range(one.start_ns + trades.conventions.aggregate_ns, one.end_ns) for one in proved]
    both = [part for one in common(known, candles.covered) for part in subtract(one, others)]
    both = union([*both, *common(known, map(minute_of, provisional))])
    theirs |= {at: bar for at, bar in provisional.items() if bar is not None}
    whole = union(filter(None, map(whole_minutes, both)))
    own = whole_minutes(span)
    if not (checked := intersect(own, whole)):
        return CheckResult.skipped(CANDLES, _skip_reason(candles.covered, proved))
    ours = trades.bars()
    details = trades.details()
    starts = (at for one in whole for at in range(one.start_ns, one.end_ns, MINUTE_NS))
    pairs = [BarPair(at, ours.get(at), theirs.get(at)) for at in starts]
    found = find_mismatches(pairs, MINUTE_NS, trades.conventions, details)
    shifted = _shifted_trades(trades, pairs, found, own) if found else None
    found = [one for one in found if own.start_ns <= one.start_ns < own.end_ns]
    differences = tuple(Difference(at, name, plain_text(made), plain_text(stated)) for at, name, made, stated in found)
    cancellation = find_offsetting_differences(pairs, found) or find_offsetting_differences(
        _without_block_trades(pairs, details), found
    )
    moved = MovedVolume(float(cancellation.share), cancellation.is_proved) if cancellation else None
    traded = {pair.start_ns for pair in pairs if pair.made and own.start_ns <= pair.start_ns < own.end_ns}
    agreed = len(traded - {one.start_ns for one in found})
    result = CheckResult(CANDLES, tuple(checked), differences, moved=moved, agreed_minutes=agreed, shifted=shifted)
    # Where every minute differs, a few lost trades would pass for volume that has moved.
    return replace(result, moved=None) if shifted and shifted.short and result.shifts_trades else result


def index_bars_by_start(candles: pa.Table) -> dict[int, Bar]:
    """Return stored bars by their start in nanoseconds."""
    starts = candles["start"].cast(pa.int64()).to_numpy() * 1_000
    return dict(zip(starts.tolist(), candles.to_pylist(), strict=True))


def whole_minutes(span: Range) -> Range:
    """Return the whole minutes of a range, which may be none."""
    start_ns = align_up_ns(span.start_ns, 60)
    return Range(start_ns, max(start_ns, span.end_ns // MINUTE_NS * MINUTE_NS))


def _shifted_trades(
    trades: PeriodSums, pairs: Sequence[BarPair], found: Sequence[Mismatch], own: Range
) -> ShiftedTrades | None:
    has_floats = trades.conventions.has_float_volumes
    if (shifted := find_shifted_trades(pairs, found, trades.edge_trades(), has_float_volumes=has_floats)) is None:
        return None
    ranges = (tuple(intersect(own, one)) for one in (shifted.unexplained, shifted.short, shifted.doubtful))
    return ShiftedTrades(shifted.excesses, *ranges)


def _without_block_trades(pairs: Sequence[BarPair], details: TradeDetails) -> list[BarPair]:
    return [pair._replace(made=details.without_blocks.get(pair.start_ns, pair.made)) for pair in pairs]


def _skip_reason(covered: Sequence[Range], proved: Sequence[Range]) -> str:
    """Return why no minute could be compared: for lack of candles, or of trades."""
    if not covered:
        return NO_CANDLES
    if any(map(whole_minutes, proved)):
        return "the minutes that have all their trades have no settled candles; a new candle settles after some minutes"
    return "no whole minute has all its trades"
