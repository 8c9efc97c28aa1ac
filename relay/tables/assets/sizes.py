"""Checks the contract sizes of a market list against the exchange's own candles, and for jumps of open interest.

Recorded trades cannot do that, because their quote amounts are computed from the list.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.kinds.registry import DERIVATIVE
from relay.model.periods import DAY_NS, MINUTE_NS, SECOND_NS
from relay.model.ranges import Range, intersect
from relay.model.times import TIME_NS_MAX, format_ns
from relay.model.venues import is_inverse_future, usual_unit
from relay.tables.assets.markets import AssetMarket, Floats
from relay.tables.assets.states import Readings, StateSampler, float_column
from relay.tables.port import TableReader
from relay.tables.read.rows_before import Times
from relay.tables.values import StoredSeries

__all__ = ["jump_notice", "with_checked_sizes", "with_earlier_jump", "with_size_checked_by"]

_CANDLES_MAX = 100
_CANDLE_VALUES = ("low", "high", "volume", "quote_volume")
_TOLERANCE = 1.1
"""Some exchanges round or estimate the quote volume."""
_JUMP_FACTOR = 5
_SUDDEN_JUMP_FACTOR = 1.8
_SUDDEN_NS = 5 * MINUTE_NS
_DAILY_FACTOR = 1.4
"""A day in which the open interest has changed less is not searched for a jump."""


def with_checked_sizes(tables: TableReader, market: AssetMarket) -> AssetMarket:
    """Compare each listed size with the first fetched candles of its time, whatever the call's range."""
    if market.market_type == "spot" or not (market.bars and market.sizes):
        return market
    changes_ns = [from_ns for from_ns, _ in market.sizes[1:]]
    # The list is read once a day, so the day before a change may have either size.
    starts_ns = [max(0, market.sizes[0][0] - DAY_NS), *changes_ns]
    ends_ns = [*(from_ns - DAY_NS for from_ns in changes_ns), TIME_NS_MAX]
    verdicts = {}
    for (_, size), start_ns, end_ns in zip(market.sizes, starts_ns, ends_ns, strict=True):
        candles = _first_candles(tables, market.bars, Range(start_ns, max(start_ns, end_ns)))
        if candles is not None:
            verdicts[size] = _is_confirmed(market, size, {name: float_column(candles, name) for name in _CANDLE_VALUES})
    return replace(market, size_verdicts=verdicts)


def with_size_checked_by(market: AssetMarket, candles: Readings) -> AssetMarket:
    """Compare the newest listed size with the candles of the last day, unless it has changed since they began."""
    is_usable = (candles["volume"] > 0) & (candles["quote_volume"] > 0) & (candles["is_stated"] > 0)
    if market.market_type == "spot" or not (market.sizes and is_usable.any()):
        return market
    from_ns, size = market.sizes[-1]
    if len(market.sizes) > 1 and from_ns > candles["start_ns"][0]:
        return market
    usable = {name: candles[name][is_usable] for name in _CANDLE_VALUES}
    return replace(market, size_verdicts={size: _is_confirmed(market, size, usable)})


def with_earlier_jump(sampler: StateSampler, market: AssetMarket, start_ns: int) -> AssetMarket:
    """Search the day before a range for a jump of open interest. The market list may not show its new size yet."""
    series = market.series.get(DERIVATIVE.name)
    is_listed = any(abs(from_ns - start_ns) <= DAY_NS for from_ns, _ in market.sizes[1:])
    if series is None or is_listed or usual_unit(market.name) is not None:
        return market
    # After a further day of recording, the list has been read again.
    if series.span.end_ns > start_ns + DAY_NS:
        return market
    first_ns = max(series.span.start_ns, start_ns - DAY_NS)
    # The time of the last row itself may not be proved complete.
    last_ns = min(series.span.end_ns - 2, start_ns)
    if first_ns >= last_ns:
        return market
    first, last = _interests(sampler, np.array([first_ns, last_ns]))
    if first / _DAILY_FACTOR < last < first * _DAILY_FACTOR:
        return market
    times = np.append(np.arange(first_ns, last_ns, MINUTE_NS), last_ns)
    return replace(market, earlier_jump=jump_notice(times, _interests(sampler, times)))


def jump_notice(times: Times, interest: Floats) -> str:
    """Return the doubt of one market's open interest if it jumps, also across missing time; else an empty text."""
    known = np.flatnonzero(interest > 0)
    factors = interest[known[1:]] / interest[known[:-1]]
    limits = np.where(np.diff(times[known]) <= _SUDDEN_NS, _SUDDEN_JUMP_FACTOR, _JUMP_FACTOR)
    jumps = np.flatnonzero(np.maximum(factors, 1 / factors) >= limits)
    if not len(jumps):
        return ""
    at = format_ns(int(times[known[jumps[0] + 1]]))
    return f"has {factors[jumps[0]]:.3g} times its previous open interest at {at}; check its contract size"


def _interests(sampler: StateSampler, times: Times) -> Floats:
    return sampler.last_rows(DERIVATIVE, ["open_interest"], times)["open_interest"]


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


def _is_confirmed(market: AssetMarket, size: float, candles: Readings) -> bool:
    """Return whether the size gives most candles a mean price between their low and their high."""
    prices = candles["quote_volume"] / candles["volume"] / size
    low = 1 if is_inverse_future(market.name) else candles["low"]
    high = 1 if is_inverse_future(market.name) else candles["high"]
    return bool(((prices > low / _TOLERANCE) & (prices < high * _TOLERANCE)).mean() >= 0.5)
