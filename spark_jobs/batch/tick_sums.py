"""Bars of any period from ``market.ticks``: Spark SQL adds up, and executors finish each bar as the bars job would.

Spark rounds a product of two decimal(38,18) to six places, so SQL multiplies nothing. Trades without a quote amount
are added up by price, and Python's integers multiply those sums.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping
from decimal import Decimal
from typing import Any, NamedTuple

import pyarrow as pa
from pyspark.sql import DataFrame
from pyspark.sql import functions as f
from pyspark.sql.pandas.types import from_arrow_schema

from relay.model.evidence import Span
from relay.model.intervals import IntervalSet
from relay.model.periods import SECOND_NS, origin_seconds
from relay.model.scaled import from_scaled, is_storable, plain_text
from relay.tables.schema import GAPS_TABLE, TICK_BARS_COLUMNS, TICK_BARS_TABLE, TICKS_TABLE
from spark_jobs.bars.engine.gaps import GapTimeline
from spark_jobs.bars.stored_bar import QUOTE_DECIMALS, build_gap_timeline, quote_units, stored_units
from spark_jobs.batch.proved_times import proved_times
from spark_jobs.batch.selection import BarSelection

__all__ = ["BAR_COLUMNS", "RebuiltBars", "bars_from_ticks", "bucket_sums", "quote_volume"]

BAR_COLUMNS = TICK_BARS_COLUMNS.names[: TICK_BARS_COLUMNS.get_field_index("incomplete") + 1]
_FINISHED_BAR_COLUMNS = pa.schema(
    [*(TICK_BARS_COLUMNS.field(name).with_nullable(True) for name in BAR_COLUMNS), ("skipped", pa.string())]
)
_SUMS = """
WITH by_price AS (
  SELECT ticker, time_ns - pmod(time_ns - :origin_ns, :period_ns) AS start_ns,
         if(quote_amount IS NULL, price, NULL) AS unquoted_price,
         min(struct(time_ns, trade_number, price)) AS first, max(struct(time_ns, trade_number, price)) AS last,
         max(price) AS high, min(price) AS low, count(*) AS trades, count(taker_buy) AS sided,
         try_sum(amount) AS volume, try_sum(coalesce(quote_amount, 0)) AS quoted,
         try_sum(if(taker_buy, amount, 0)) AS buy_volume, try_sum(if(taker_buy, 0, amount)) AS sell_volume
  FROM {ticks} GROUP BY 1, 2, 3
)
SELECT ticker, start_ns, int(:period_ns DIV 1000000000) AS period_seconds, timestamp_micros(start_ns DIV 1000) AS start,
       min(first).price AS open, max(high) AS high, min(low) AS low, max(last).price AS close, sum(trades) AS trades,
       string(min(first).trade_number) AS first_trade_id, string(max(last).trade_number) AS last_trade_id,
       -- try_sum gives null for an overflow, and a further sum would ignore that null.
       if(count(volume) = count(*), try_sum(volume), NULL) AS volume,
       if(count(quoted) = count(*), try_sum(quoted), NULL) AS quoted,
       if(sum(sided) = sum(trades), try_sum(buy_volume), NULL) AS buy_volume,
       if(sum(sided) = sum(trades), try_sum(sell_volume), NULL) AS sell_volume, 'TICKS' AS source,
       collect_list(array(unquoted_price, volume)) FILTER (WHERE unquoted_price IS NOT NULL) AS unquoted
FROM by_price GROUP BY ticker, start_ns
"""
# A bucket is finished if a later trade is stored, or a complete final bar reaches its end and its trades are stored.
_WATERMARKS = """
WITH newest AS (SELECT ticker, max(time_ns) AS time_ns, max(trade_number) AS trade_number FROM {ticks} GROUP BY ticker)
SELECT n.ticker, n.trade_number,
       greatest(n.time_ns, max((unix_seconds(b.start) + b.period_seconds) * 1000000000)) AS finished_ns
FROM newest n LEFT JOIN {bars} b
  ON b.ticker = n.ticker AND NOT b.incomplete AND try_cast(b.last_trade_id AS bigint) = n.trade_number
GROUP BY n.ticker, n.time_ns, n.trade_number
"""


class RebuiltBars(NamedTuple):
    """The bars and gaps derived from the stored ticks.

    Attributes:
        buckets: :data:`BAR_COLUMNS`, and ``skipped``: null, "unfinished", "open gap" or "overflow".
        gaps: each ticker's gap timeline.
    """

    buckets: DataFrame
    gaps: Mapping[str, GapTimeline]


def bars_from_ticks(selection: BarSelection) -> RebuiltBars:
    """Return one row for every selected bucket that has trades."""
    session = selection.session
    period_ns = selection.period_seconds * SECOND_NS
    # Read ticks before gaps. The sink commits gaps first, so all gaps that concern these ticks are then visible.
    all_ticks = selection.rows(TICKS_TABLE)
    ticks = all_ticks.where(f.col("time_ns") >= selection.within.start_ns)
    gap_rows = selection.rows(GAPS_TABLE).toArrow()
    gaps = _gap_timelines_by_ticker(gap_rows)
    watermarks = session.sql(_WATERMARKS, ticks=ticks, bars=selection.rows(TICK_BARS_TABLE)).collect()
    finished = {ticker: Span(0, finished_ns, last=number) for ticker, number, finished_ns in watermarks}
    sums = bucket_sums(selection.filter_to_range(ticks, "time"), selection.period_seconds)
    covered = proved_times(selection, all_ticks, gap_rows, finished)

    def finish(batches: Iterator[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
        return (_finish_bars(batch, gaps, finished, covered, period_ns) for batch in batches)

    return RebuiltBars(sums.mapInArrow(finish, from_arrow_schema(_FINISHED_BAR_COLUMNS)), gaps)


def bucket_sums(ticks: DataFrame, period_seconds: int) -> DataFrame:
    """Return each bucket's bar, with the parts of its :func:`quote_volume` in ``quoted`` and ``unquoted``."""
    grid = {"period_ns": period_seconds * SECOND_NS, "origin_ns": origin_seconds(period_seconds) * SECOND_NS}
    return ticks.sparkSession.sql(_SUMS, grid, ticks=ticks)


def _gap_timelines_by_ticker(gaps: pa.Table) -> dict[str, GapTimeline]:
    gaps = gaps.sort_by([("log_partition", "ascending"), ("log_offset", "ascending")])
    rows = defaultdict(list)
    for index, ticker in enumerate(gaps["ticker"].to_pylist()):
        rows[ticker].append(index)
    return {ticker: build_gap_timeline(gaps.take(indices)) for ticker, indices in rows.items()}


def _finish_bars(
    sums: pa.RecordBatch,
    gaps: Mapping[str, GapTimeline],
    finished: Mapping[str, Span],
    covered: Mapping[str, IntervalSet],
    period_ns: int,
) -> pa.RecordBatch:
    added: dict[str, list[Any]] = {"skipped": [], "incomplete": [], "quote_volume": []}
    no_gaps = GapTimeline()
    for row in sums.select(["ticker", "start_ns", "volume", "quoted", "unquoted"]).to_pylist():
        timeline = gaps.get(row["ticker"], no_gaps)
        start_ns = row["start_ns"]
        end_ns = row["start_ns"] + period_ns
        reasons = {
            "overflow": row["volume"] is None,
            "unfinished": end_ns > finished[row["ticker"]].end_ns,
            "open gap": timeline.is_open(start_ns, end_ns),
        }
        added["skipped"].append(next((reason for reason, holds in reasons.items() if holds), None))
        added["incomplete"].append(bool(covered[row["ticker"]].absent(start_ns, end_ns - 1)))
        added["quote_volume"].append(quote_volume(row["quoted"], row["unquoted"]))
    columns = {name: added[name] if name in added else sums[name] for name in _FINISHED_BAR_COLUMNS.names}
    return pa.RecordBatch.from_pydict(columns, schema=_FINISHED_BAR_COLUMNS)


def quote_volume(quoted: Decimal | None, unquoted: list[list[Decimal]]) -> Decimal | None:
    """Return ``quoted`` plus price times amount of the ``unquoted`` pairs, or None if the sum cannot be stored."""
    if quoted is None or not unquoted:
        return quoted
    units = quote_units(quoted) + sum(stored_units(price) * stored_units(amount) for price, amount in unquoted)
    total = from_scaled(units, QUOTE_DECIMALS)
    return Decimal(plain_text(total)) if is_storable(total) else None
