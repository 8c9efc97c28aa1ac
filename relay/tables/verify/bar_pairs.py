"""Compares finished bars with candles, for the report, the audit and the history job's warning.

Trades are read only around the bars that differ, and only where a convention depends on single trades.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import pyarrow as pa

from relay.model.candles.comparison import Bar, BarPair, TradeDetails, find_mismatches
from relay.model.candles.conventions import conventions_of
from relay.model.kinds.registry import TICK
from relay.model.periods import MINUTE_NS, SECOND_NS
from relay.model.ranges import Range, union
from relay.tables.port import TableReader
from relay.tables.rows.merge import BAR_NUMBERS
from relay.tables.rows.period_sums import SUMMED_COLUMNS, PeriodSums
from relay.tables.verify.reads import MarketReads

__all__ = ["disputed_pairs", "disputed_starts"]

_JOINED_WITHIN_NS = 15 * MINUTE_NS
"""Ranges so close together lie in the same row groups, so one read costs less than two."""
_PAIRS_AT_ONCE = 20_000


def disputed_pairs(tables: TableReader | None, pairs: pa.Table) -> pa.Table:
    """Return those rows of ``paired_bars`` that disagree, sorted by key."""
    pairs = pairs.sort_by([(name, "ascending") for name in ("ticker", "period_seconds", "start")])
    places: list[int] = []
    for first in range(0, len(pairs), _PAIRS_AT_ONCE):
        some = pairs.slice(first, _PAIRS_AT_ONCE)
        starts_ns = (some["start"].cast(pa.int64()).to_numpy() * 1_000).tolist()
        series = defaultdict[tuple[str, int], dict[int, BarPair]](dict)
        for place, (start_ns, row) in enumerate(zip(starts_ns, some.to_pylist(), strict=True), first):
            pair = BarPair(start_ns, _bar_from_pair_side(row, "made"), _bar_from_pair_side(row, "fetched"))
            series[row["ticker"], row["period_seconds"]][place] = pair
        for (ticker, period_seconds), own in series.items():
            disputed = disputed_starts(tables, ticker, period_seconds, list(own.values()))
            places += (place for place, pair in own.items() if pair.start_ns in disputed)
    return pairs.take(pa.array(places, pa.int64()))


def disputed_starts(tables: TableReader | None, ticker: str, period_seconds: int, pairs: Sequence[BarPair]) -> set[int]:
    """Return the starts of the ascending pairs that disagree.

    Without ``tables``, conventions that depend on single trades are not applied.
    """
    period_ns = period_seconds * SECOND_NS
    conventions = conventions_of(ticker)
    suspects = {one.start_ns for one in find_mismatches(pairs, period_ns, conventions, TradeDetails())}
    wanted: list[Range] = []
    if conventions.omits_blocks:
        wanted += (Range(at, at + period_ns) for at in suspects)
    if conventions.aggregate_ns:
        # Read the neighbors too: a bar can equal its candle because as much volume moved in as moved out.
        edges = {at + step * period_ns for at in suspects for step in (-1, 0, 1, 2)}
        wanted += (Range(max(0, at - MINUTE_NS), at) for at in edges)
    if tables is None or not wanted:
        return suspects
    reads = MarketReads(tables, ticker)
    sums = PeriodSums(period_seconds, conventions)
    for span in _merge_nearby_ranges(wanted):
        for page in reads.pages(TICK, span, SUMMED_COLUMNS):
            sums.add(page)
    return {one.start_ns for one in find_mismatches(pairs, period_ns, conventions, sums.details())}


def _merge_nearby_ranges(ranges: Iterable[Range]) -> list[Range]:
    longer = union(Range(one.start_ns, one.end_ns + _JOINED_WITHIN_NS) for one in ranges)
    return [Range(one.start_ns, one.end_ns - _JOINED_WITHIN_NS) for one in longer]


def _bar_from_pair_side(row: Mapping[str, Any], side: str) -> Bar:
    return {name: row[f"{side}_{name}"] for name in BAR_NUMBERS}
