"""Builds one bucket's bar from stored ticks, for the bars job."""

from __future__ import annotations

from decimal import Context, Decimal, Inexact

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.periods import SECOND_NS
from relay.model.scaled import STORED_DECIMALS
from relay.tables.rows.trade_sums import QUOTE_DECIMALS, trade_sums
from spark_jobs.bars.engine.gaps import GapTimeline
from spark_jobs.bars.engine.values import GapNotice, GapStatus, TradeBuiltBar

__all__ = ["QUOTE_DECIMALS", "bar_of_ticks", "build_gap_timeline", "merge_partial_bars", "quote_units", "stored_units"]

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
    [sums] = trade_sums(ticks, np.zeros(1, np.int64)).to_pylist()
    ids = pc.min_max(ticks["trade_number"]).as_py()
    lacks_ids = ids["min"] >= 0 and ids["max"] - ids["min"] >= len(ticks)
    # A live bar's volume is buy plus sell, so it lacks imported trades that have no side.
    lacks_sides = bool(ticks["taker_buy"].null_count)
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
        incomplete=lacks_ids or lacks_sides or gaps.is_incomplete(start_ns, start_ns + period_seconds * SECOND_NS),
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
    for row in gaps.select(["state", "first_number", "last_number", "from_ns", "to_ns"]).to_pylist():
        timeline.apply(
            GapNotice(GapStatus(row["state"]), row["first_number"], row["last_number"], row["from_ns"], row["to_ns"])
        )
    return timeline


def stored_units(number: Decimal | None) -> int:
    """Return a stored number in units of 10^-18, or 0 for None."""
    # The column has exactly this scale, so nothing is rounded.
    return 0 if number is None else int(number.scaleb(STORED_DECIMALS, _EXACT))


def quote_units(number: Decimal | None) -> int:
    """Return a stored quote amount in units of :data:`QUOTE_DECIMALS`."""
    return 0 if number is None else int(number.scaleb(QUOTE_DECIMALS, _EXACT))
