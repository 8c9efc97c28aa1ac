"""Builds a long bar from short final bars that provably hold every trade, and from ticks elsewhere. Pure.

A minute without a bar may have had no trades, or its bar may not be built yet. Trade numbers decide: if they are
consecutive within each bar and from one bar to the next, no trade is missing.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import pyarrow as pa

from relay.model.periods import SECOND_NS
from relay.model.ranges import Range
from relay.model.scaled import STORED_DECIMALS
from spark_jobs.bars.engine.values import TradeBuiltBar
from spark_jobs.bars.stored_bar import QUOTE_DECIMALS, quote_units, stored_units

__all__ = ["CHILD_SECONDS", "split_into_bars_and_ranges", "summable_bars"]

CHILD_SECONDS = 60
"""The period of the bars from which long bars are built. By default, every live ticker has it."""


def summable_bars(rows: pa.Table) -> list[TradeBuiltBar]:
    """Convert stored final bars to engine bars, by start. Bars without a quote volume or trade ids are left out.

    Args:
        rows: the last revision of each bar of one ticker and period, from ``market.tick_bars``.
    """
    at = rows.schema.get_field_index("start")
    found = rows.set_column(at, "start", rows["start"].cast(pa.int64())).sort_by("start").to_pylist()
    exact = (row for row in found if row["quote_volume"] is not None)
    return [_row_to_bar(row) for row in exact if row["first_trade_id"] and row["last_trade_id"]]


def split_into_bars_and_ranges(children: Sequence[TradeBuiltBar], within: Range) -> Iterator[TradeBuiltBar | Range]:
    """Yield the pieces of a time range in order: provably complete bars, and ranges to read ticks for.

    Args:
        children: final bars that start in the range, ascending by start.
        within: the time range. Its first and last bar are never used, because their outer neighbors are unknown.
    """
    reached_ns = within.start_ns
    for before, bar, after in zip(children, children[1:], children[2:], strict=False):
        if not (_has_every_trade(bar) and _is_contiguous(before, bar) and _is_contiguous(bar, after)):
            continue
        if reached_ns < bar.start_ns:
            yield Range(reached_ns, bar.start_ns)
        yield bar
        # The next bar's first id follows this bar's last, so nothing was traded between the two. Continue at the next
        # bar's start, because that bar is not proven yet.
        reached_ns = after.start_ns
    if reached_ns < within.end_ns:
        yield Range(reached_ns, within.end_ns)


def _row_to_bar(row: Mapping[str, Any]) -> TradeBuiltBar:
    return TradeBuiltBar(
        ticker=row["ticker"],
        period_seconds=row["period_seconds"],
        start_ns=row["start"] * 1000,
        price_decimals=STORED_DECIMALS,
        open=stored_units(row["open"]),
        high=stored_units(row["high"]),
        low=stored_units(row["low"]),
        close=stored_units(row["close"]),
        amount_decimals=STORED_DECIMALS,
        buy=stored_units(row["buy_volume"]),
        sell=stored_units(row["sell_volume"]),
        quote_decimals=QUOTE_DECIMALS,
        quote=quote_units(row["quote_volume"]),
        trades=row["trades"],
        first_number=int(row["first_trade_id"]),
        last_number=int(row["last_trade_id"]),
        incomplete=row["incomplete"],
        is_final=True,
        revision=row["revision"],
    )


def _has_every_trade(bar: TradeBuiltBar) -> bool:
    return not bar.incomplete and bar.trades == bar.last_number - bar.first_number + 1


def _is_contiguous(before: TradeBuiltBar, bar: TradeBuiltBar) -> bool:
    is_later = before.start_ns + before.period_seconds * SECOND_NS <= bar.start_ns
    return is_later and before.last_number + 1 == bar.first_number
