"""The funding rates and hourly mark candles from which freqtrade calculates a perpetual's funding fees."""

from __future__ import annotations

import pyarrow as pa
import pyarrow.compute as pc

from relay.model.kinds.registry import FUNDING, MARK
from relay.model.periods import DAY_NS, HOUR_SECONDS, align_down_ns
from relay.model.ranges import Range
from relay.protocol.topics import MarketTopic
from relay.tables.rows.decimal_columns import as_floats
from relay_client.client import Client

__all__ = ["FUTURES_KINDS", "funding_and_mark_ranges", "futures_rows"]

FUTURES_KINDS = (FUNDING.name, MARK.name)
_PART_NS = 90 * DAY_NS
"""The length of the range that is read at once, since hourly candles are built from stored one-minute candles."""
_PRICES = ("open", "high", "low", "close")


def funding_and_mark_ranges(topic: MarketTopic, span: Range) -> dict[MarketTopic, Range]:
    """Return the funding and mark topics, with ranges, that a backtest of a perpetual's bars needs; otherwise none."""
    is_perpetual = topic.ticker.settle and "-" not in str(topic.ticker).rpartition(":")[2]
    if topic.kind != "ohlc" or not is_perpetual:
        return {}
    hours = Range(align_down_ns(span.start_ns, HOUR_SECONDS), span.end_ns)
    return {MarketTopic(topic.ticker, kind): hours for kind in FUTURES_KINDS}


def futures_rows(client: Client, topic: MarketTopic, span: Range, timeout: int | None) -> pa.Table:
    """Return funding rates or mark candles in OHLCV columns, the layout that every release of freqtrade reads."""
    parts = []
    for start_ns in range(align_down_ns(span.start_ns, HOUR_SECONDS), span.end_ns, _PART_NS):
        end_ns = min(span.end_ns, start_ns + _PART_NS)
        ticker = str(topic.ticker)
        if topic.kind == MARK.name:
            marks = client.mark_candles(
                ticker, period=HOUR_SECONDS, start=start_ns, end=end_ns, unit="ns", fetch=False, timeout=timeout
            ).to_arrow()
            parts.append(_to_ohlcv_table(marks, {name: name for name in _PRICES}))
        else:
            rates = client.funding(ticker, start=start_ns, end=end_ns, unit="ns", fetch=False, timeout=timeout)
            parts.append(_to_ohlcv_table(rates.to_arrow(), {"open": "rate"}))
    return pa.concat_tables(parts)


def _to_ohlcv_table(rows: pa.Table, sources: dict[str, str]) -> pa.Table:
    """Return rows as OHLCV columns, with times rounded down to the minute.

    freqtrade joins funding rates and mark candles on equal times, and a settlement may be some milliseconds late.
    """
    dates = pc.floor_temporal(rows["time"], unit="minute").cast(pa.timestamp("ms", "UTC"))
    zeros = pa.repeat(0.0, len(rows))
    numbers = {name: as_floats(rows[sources[name]]) if name in sources else zeros for name in (*_PRICES, "volume")}
    return pa.table({"date": dates, **numbers})
