"""Builds one bucket's bar from stored ticks, for the bars job."""

from __future__ import annotations

from decimal import Context, Decimal, Inexact
from typing import Any

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from relay.model.periods import SECOND_NS
from relay.model.scaled import STORED_DECIMALS
from relay.tables.rows.trade_sums import QUOTE_DECIMALS, run_starts, trade_sums
from spark_jobs.bars.engine.gaps import GapTimeline
from spark_jobs.bars.engine.values import GapNotice, GapStatus, TradeBuiltBar

__all__ = [
    "QUOTE_DECIMALS",
    "bar_of_sums",
    "bar_of_ticks",
    "build_gap_timeline",
    "gap_timelines",
    "merge_partial_bars",
    "quote_units",
    "stored_units",
    "sums_by_ticker",
]

_EXACT = Context(prec=80, traps=[Inexact])


def bar_of_ticks(
    ticks: pa.Table, gaps: GapTimeline, *, ticker: str, period_seconds: int, start_ns: int
) -> TradeBuiltBar | None:
    """Return the final bar of a bucket with revision 0; None when nothing was traded in it.

    Args:
        ticks: the ticker's rows of ``market.ticks`` in this bucket, ascending by time and number.
        gaps: the ticker's currently known gaps.
        ticker, period_seconds, start_ns: the bucket.
    """
    if len(ticks) == 0:
        return None
    [sums] = _run_sums(ticks, np.zeros(1, np.int64))
    return bar_of_sums(sums, gaps, ticker=ticker, period_seconds=period_seconds, start_ns=start_ns)


def sums_by_ticker(ticks: pa.Table) -> dict[str, dict[str, Any]]:
    """Sum ticks that ascend by ticker, time and number, for :func:`bar_of_sums`."""
    if len(ticks) == 0:
        return {}
    tickers = ticks["ticker"].combine_chunks().dictionary_encode()
    sums = _run_sums(ticks, run_starts(tickers.indices.to_numpy()))
    return dict(zip(tickers.dictionary.to_pylist(), sums, strict=True))


def _run_sums(ticks: pa.Table, firsts: NDArray[np.int64]) -> list[dict[str, Any]]:
    sums = trade_sums(ticks, firsts)
    numbers = ticks["trade_number"].to_numpy()
    lowest = np.minimum.reduceat(numbers, firsts)
    lacks_ids = (lowest >= 0) & (np.maximum.reduceat(numbers, firsts) - lowest >= sums["trades"].to_numpy())
    # A live bar's volume is buy plus sell, so it lacks imported trades that have no side.
    lacks_sides = np.logical_or.reduceat(ticks["taker_buy"].is_null().to_numpy(), firsts)
    return list(sums.append_column("incomplete", pa.array(lacks_ids | lacks_sides)).to_pylist())


def bar_of_sums(
    sums: dict[str, Any], gaps: GapTimeline, *, ticker: str, period_seconds: int, start_ns: int
) -> TradeBuiltBar:
    """Like :func:`bar_of_ticks`, for ticks that are summed already."""
    return TradeBuiltBar(
        ticker,
        period_seconds,
        start_ns,
        STORED_DECIMALS,
        stored_units(sums["open"]),
        stored_units(sums["high"]),
        stored_units(sums["low"]),
        stored_units(sums["close"]),
        STORED_DECIMALS,
        stored_units(sums["buy_volume"]),
        stored_units(sums["sell_volume"]),
        QUOTE_DECIMALS,
        quote_units(sums["quote_volume"]),
        sums["trades"],
        sums["first_number"],
        sums["last_number"],
        incomplete=sums["incomplete"] or gaps.is_incomplete(start_ns, start_ns + period_seconds * SECOND_NS),
        is_final=True,
        revision=0,
    )


def merge_partial_bars(first: TradeBuiltBar | None, second: TradeBuiltBar | None) -> TradeBuiltBar | None:
    """Merge two partial bars of one bucket, the earlier first. None stands for a part without trades."""
    if first is None or second is None:
        return second if first is None else first
    return first._replace(
        high=max(first.high, second.high),
        low=min(first.low, second.low),
        close=second.close,
        buy=first.buy + second.buy,
        sell=first.sell + second.sell,
        quote=first.quote + second.quote,
        trades=first.trades + second.trades,
        last_number=second.last_number,
        incomplete=first.incomplete or second.incomplete,
    )


def build_gap_timeline(gaps: pa.Table) -> GapTimeline:
    """Build a ticker's gap timeline from its rows of ``market.gaps``, given in log order."""
    timeline = GapTimeline()
    for notice in _gap_notices(gaps):
        timeline.apply(notice)
    return timeline


def gap_timelines(gaps: pa.Table, tickers: list[str]) -> dict[str, GapTimeline]:
    """Like :func:`build_gap_timeline`, for the rows of several tickers."""
    timelines = {ticker: GapTimeline() for ticker in tickers}
    for ticker, notice in zip(gaps["ticker"].to_pylist(), _gap_notices(gaps), strict=True):
        if ticker in timelines:
            timelines[ticker].apply(notice)
    return timelines


def _gap_notices(gaps: pa.Table) -> list[GapNotice]:
    columns = gaps.select(["state", "first_number", "last_number", "from_ns", "to_ns"]).to_pydict()
    return [GapNotice(GapStatus(state), *rest) for state, *rest in zip(*columns.values(), strict=True)]


def stored_units(number: Decimal | None) -> int:
    """Return a stored number in units of 10^-18, or 0 for None."""
    # The column has exactly this scale, so nothing is rounded.
    return 0 if number is None else int(number.scaleb(STORED_DECIMALS, _EXACT))


def quote_units(number: Decimal | None) -> int:
    """Return a stored quote amount in units of :data:`QUOTE_DECIMALS`."""
    return 0 if number is None else int(number.scaleb(QUOTE_DECIMALS, _EXACT))
