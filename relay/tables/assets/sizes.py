"""Checks the contract sizes of a market list against the exchange's own candles.

Recorded trades cannot do that, because their quote amounts are computed from the list.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import pyarrow as pa
import pyarrow.compute as pc

from relay.model.periods import DAY_NS, SECOND_NS
from relay.model.ranges import Range, intersect
from relay.model.times import TIME_NS_MAX
from relay.model.venues import is_inverse_future
from relay.tables.assets.markets import AssetMarket
from relay.tables.assets.states import float_column
from relay.tables.port import TableReader
from relay.tables.values import StoredSeries

__all__ = ["with_checked_sizes"]

_CANDLES_MAX = 100
_TOLERANCE = 1.1
"""Some exchanges round or estimate the quote volume."""


def with_checked_sizes(tables: TableReader, market: AssetMarket, stored: Sequence[StoredSeries]) -> AssetMarket:
    """Compare each listed size with the first fetched candles of its time, whatever the call's range."""
    bars = [series for series in stored if series.ticker == market.ticker and series.period_seconds]
    if market.market_type == "spot" or not (bars and market.sizes):
        return market
    changes_ns = [from_ns for from_ns, _ in market.sizes[1:]]
    # The list is read once a day, so the day before a change may have either size.
    starts_ns = [max(0, market.sizes[0][0] - DAY_NS), *changes_ns]
    ends_ns = [*(from_ns - DAY_NS for from_ns in changes_ns), TIME_NS_MAX]
    verdicts = {}
    for (_, size), start_ns, end_ns in zip(market.sizes, starts_ns, ends_ns, strict=True):
        candles = _first_candles(tables, bars, Range(start_ns, max(start_ns, end_ns)))
        if candles is not None:
            verdicts[size] = _is_confirmed(size, candles, is_inverse=is_inverse_future(market.name))
    return replace(market, size_verdicts=verdicts)


def _first_candles(tables: TableReader, bars: Sequence[StoredSeries], within: Range) -> pa.Table | None:
    """Return some candles whose amount and value the exchange has stated. A file may count coins instead."""
    is_stated = (pc.field("source") == "EXCHANGE") & pc.field("imported_from").is_null()
    for series in bars:
        if fetched := intersect(within, [*series.covered, *series.provisional]):
            start_ns = fetched[0].start_ns
            span = Range(start_ns, min(within.end_ns, start_ns + _CANDLES_MAX * series.period_seconds * SECOND_NS))
            rows, _, _ = tables.read_bars_since(series.ticker, series.period_seconds, within=span)
            has_volumes = (float_column(rows, "volume") > 0) & (float_column(rows, "quote_volume") > 0)
            candles = rows.filter(has_volumes).filter(is_stated)
            if len(candles):
                return candles
    return None


def _is_confirmed(size: float, candles: pa.Table, *, is_inverse: bool) -> bool:
    """Return whether the size gives most candles a mean price between their low and their high."""
    prices = float_column(candles, "quote_volume") / float_column(candles, "volume") / size
    low = 1 if is_inverse else float_column(candles, "low")
    high = 1 if is_inverse else float_column(candles, "high")
    return bool(((prices > low / _TOLERANCE) & (prices < high * _TOLERANCE)).mean() >= 0.5)
