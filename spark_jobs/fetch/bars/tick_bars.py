"""Bars made from ticks, one log record each → rows of ``market.ohlc`` and of ``market.tick_bars``."""

from __future__ import annotations

from collections.abc import Sequence

import pyarrow as pa

from relay.errors import PeerError
from relay.protocol.v1 import market_pb2
from relay.tables.schema import OHLC_COLUMNS, STORED_TIME, TICK_BARS_COLUMNS
from spark_jobs.fetch.bars.bar_columns import bars_table
from spark_jobs.runtime.records import RawRecord

__all__ = ["INVALID_VALUE_ERRORS", "decode_tick_bars", "tick_bars_table"]

INVALID_VALUE_ERRORS = (ValueError, ArithmeticError, TypeError, PeerError, pa.ArrowException)
"""The exceptions raised for a record with a value that is invalid or does not fit its column."""

_LoggedBars = Sequence[tuple[market_pb2.OHLC, RawRecord]]


def decode_tick_bars(found: _LoggedBars) -> tuple[pa.Table, list[tuple[RawRecord, Exception]]]:
    """Return the records' bars in the columns of ``market.ohlc``, and the invalid records with their errors.

    Args:
        found: bars that have passed ``check_tick_bar``, and their records.

    All are converted at once; after an error the list is bisected to isolate the invalid ones.
    """
    if not found:
        return OHLC_COLUMNS.empty_table(), []
    try:
        return _bars(found), []
    except INVALID_VALUE_ERRORS as error:
        if len(found) == 1:
            return OHLC_COLUMNS.empty_table(), [(found[0][1], error)]
    halves = [decode_tick_bars(half) for half in (found[: len(found) // 2], found[len(found) // 2 :])]
    return pa.concat_tables([bars for bars, _ in halves]), [one for _, wrong in halves for one in wrong]


def tick_bars_table(bars: pa.Table) -> pa.Table:
    """Return bars made from ticks in the columns of ``market.tick_bars``."""
    named = bars.rename_columns(["made_at_ns" if name == "fetched_at_ns" else name for name in bars.column_names])
    return named.select(TICK_BARS_COLUMNS.names).cast(TICK_BARS_COLUMNS)


def _bars(found: _LoggedBars) -> pa.Table:
    rows = [bar for bar, _ in found]
    return bars_table(
        rows,
        ticker=[bar.ticker for bar in rows],
        period_seconds=[bar.period_seconds for bar in rows],
        start=pa.array([bar.timestamp // 1000 for bar in rows], pa.int64()).cast(STORED_TIME),
        fetched_at_ns=[bar.stamp.published_at for bar in rows],
        log_partition=[record.partition for _, record in found],
        log_offset=[record.offset for _, record in found],
        is_fetched=[False] * len(rows),
        is_provisional=[False] * len(rows),
    )
