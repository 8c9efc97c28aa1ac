"""``relay job audit``: compares bars made from the stored ticks with the exchange's stored candles."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

import pyarrow as pa
from pyspark.sql import DataFrame
from pyspark.sql import functions as f

from relay.model.candles.comparison import BarPair
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range
from relay.model.scaled import plain_text
from relay.tables.filters import stored_time
from relay.tables.pinned import PinnedTables, open_pinned
from relay.tables.schema import COVERAGE_TABLE, OHLC_TABLE
from relay.tables.verify.bar_pairs import disputed_starts
from spark_jobs.bars.engine.gaps import ENDLESS_NS, GapTimeline
from spark_jobs.batch.selection import BarSelection
from spark_jobs.batch.tick_sums import RebuiltBars, bars_from_ticks

__all__ = ["DISAGREEMENTS", "VERDICTS", "AuditReport", "ComparedBars", "audit", "compare_bars"]

DISAGREEMENTS = ("different", "no_ticks", "no_candle")
VERDICTS = ("equal", *DISAGREEMENTS, "in_gap", "not_fetched")
_VERDICTS = """
WITH made AS (SELECT *, struct(open, high, low, close, volume, buy_volume, quote_volume, trades) AS bar FROM {buckets}),
recorded AS (SELECT ticker, min(start) AS first, max(start) AS last FROM made GROUP BY ticker),
candles AS (
  SELECT ticker, start, struct(open, high, low, close, volume, buy_volume, quote_volume, trades) AS bar
  FROM {ohlc} JOIN recorded USING (ticker)
  WHERE is_fetched IS NOT false AND is_provisional IS NOT true AND start BETWEEN first AND last
),
pairs AS (
  SELECT ticker, start, unix_micros(start) * 1000 AS start_ns, m.bar AS ticks, c.bar AS candle, m.incomplete
  FROM made m FULL JOIN candles c USING (ticker, start)
  WHERE m.skipped IS DISTINCT FROM 'unfinished' AND (m.bar IS NOT NULL OR c.bar.volume > 0)
),
covered AS (SELECT ticker, flatten(collect_list(covered)) AS ranges FROM {coverage} GROUP BY ticker),
gaps AS (SELECT ticker, collect_list(struct(from_ns, to_ns)) AS spans FROM {gaps} GROUP BY ticker)
SELECT /*+ BROADCAST(covered, gaps) */ ticker, string(date_from_unix_date(int(start_ns DIV 86400000000000))) AS day,
  start_ns, ticks, candle,
  CASE WHEN coalesce(incomplete, exists(spans, g -> g.from_ns < start_ns + :period_ns AND g.to_ns >= start_ns))
         THEN 'in_gap'
       WHEN ticks IS NULL THEN 'no_ticks'
       WHEN candle IS NOT NULL THEN 'different'
       WHEN exists(ranges, r -> r.start_ns <= start_ns AND start_ns < r.end_ns) THEN 'no_candle'
       ELSE 'not_fetched' END AS verdict
FROM pairs LEFT JOIN covered USING (ticker) LEFT JOIN gaps USING (ticker)
"""
"""Pairs bars with candles. Each verdict assumes that the two disagree; matching pairs become ``equal`` later."""
_SHOWN = ("open", "high", "low", "close", "volume")
_GAPS = pa.schema([("ticker", pa.string()), ("state", pa.string()), ("from_ns", pa.int64()), ("to_ns", pa.int64())])


class AuditReport(NamedTuple):
    """The result of an audit, as rows that can be printed as JSON or as tables.

    Attributes:
        days: for each ticker and UTC day, the number of bars with each of :data:`VERDICTS`.
        gaps: the gaps that the feeds have reported and that were not filled.
        disagreements: the first bars that disagree with their candles, with the values of both.
    """

    days: list[dict[str, Any]]
    gaps: list[dict[str, Any]]
    disagreements: list[dict[str, Any]]


class ComparedBars(NamedTuple):
    """Bars from ticks beside the exchange's candles.

    Attributes:
        verdicts: for each bar ``ticker``, ``day``, ``start_ns``, the structs ``ticks`` and ``candle``, and ``verdict``.
        gaps: the gaps that were not filled.
    """

    verdicts: DataFrame
    gaps: list[dict[str, Any]]


def compare_bars(selection: BarSelection, rebuilt: RebuiltBars, tables: PinnedTables) -> ComparedBars:
    """Compare bars with candles as ``relay verify`` does, from each ticker's first to its last selected tick."""
    session = selection.session
    gaps = list(_unfilled_gap_rows(rebuilt.gaps, selection.within))
    pairs = session.sql(
        _VERDICTS,
        {"period_ns": selection.period_seconds * SECOND_NS},
        # Read coverage before candles, so that every covered candle is visible.
        coverage=selection.rows(COVERAGE_TABLE).where(f.col("period_seconds") == selection.period_seconds),
        ohlc=selection.bars(OHLC_TABLE),
        buckets=rebuilt.buckets,
        gaps=session.createDataFrame(pa.Table.from_pylist(gaps, _GAPS)),
    )
    period_seconds = selection.period_seconds

    def compare(rows: pa.Table) -> pa.Table:
        return _mark_agreeing_bars(rows, tables, period_seconds)

    return ComparedBars(pairs.groupBy("ticker", "day").applyInArrow(compare, pairs.schema), gaps)


def audit(selection: BarSelection, tables: PinnedTables, *, limit: int) -> AuditReport:
    """Count the verdicts of :func:`compare_bars`.

    Args:
        limit: how many disagreements are listed; all are counted.
    """
    rebuilt = bars_from_ticks(selection)
    buckets = rebuilt.buckets.persist()
    verdicts, gaps = compare_bars(selection, rebuilt, tables)
    verdicts.persist()
    try:
        counts = [f.count_if(f.col("verdict") == verdict).alias(verdict) for verdict in VERDICTS]
        days = sorted(verdicts.groupBy("ticker", "day").agg(*counts).collect())
        listed = verdicts.where(f.col("verdict").isin(*DISAGREEMENTS)).sort("ticker", "start_ns").take(limit)
    finally:
        verdicts.unpersist()
        buckets.unpersist()
    return AuditReport(
        [day.asDict() for day in days],
        [
            {
                "ticker": g["ticker"],
                "state": g["state"],
                "from": _format_time(g["from_ns"]),
                "to": _format_time(g["to_ns"]),
            }
            for g in gaps
        ],
        [
            {
                "ticker": row.ticker,
                "start": _format_time(row.start_ns),
                "verdict": row.verdict,
                "ticks": _format_bar_values(row.ticks),
                "candle": _format_bar_values(row.candle),
            }
            for row in listed
        ],
    )


def _mark_agreeing_bars(rows: pa.Table, tables: PinnedTables, period_seconds: int) -> pa.Table:
    """Give the verdict ``equal`` to those of one market's bars that agree with their candles."""
    rows = rows.sort_by("start_ns")
    bars = rows.to_pylist()
    pairs = [BarPair(row["start_ns"], row["ticks"], row["candle"]) for row in bars if row["verdict"] in DISAGREEMENTS]
    disputed = disputed_starts(open_pinned(tables), bars[0]["ticker"], period_seconds, pairs)
    agreeing = {pair.start_ns for pair in pairs} - disputed
    # A bar that overlaps a gap can still equal its candle, if none of its trades fell into the gap.
    for row in bars:
        if row["verdict"] == "in_gap":
            pair = BarPair(row["start_ns"], row["ticks"], row["candle"])
            agreeing |= {pair.start_ns} - disputed_starts(None, row["ticker"], period_seconds, [pair])
    verdicts = ["equal" if row["start_ns"] in agreeing else row["verdict"] for row in bars]
    place = rows.schema.get_field_index("verdict")
    return rows.set_column(place, rows.field(place), pa.array(verdicts, rows.field(place).type))


def _unfilled_gap_rows(timelines: Mapping[str, GapTimeline], within: Range) -> Iterator[dict[str, Any]]:
    for ticker, timeline in sorted(timelines.items()):
        spans = [(*span, "UNFILLABLE") for span in timeline.lost] + [
            (g.from_ns, g.to_ns, "OPEN") for g in timeline.open
        ]
        for from_ns, to_ns, state in sorted(spans):
            if from_ns < within.end_ns and to_ns >= within.start_ns:
                yield {"ticker": ticker, "state": state, "from_ns": from_ns, "to_ns": to_ns}


def _format_time(time_ns: int) -> str | None:
    return None if time_ns == ENDLESS_NS else stored_time(time_ns).isoformat().replace("+00:00", "Z")


def _format_bar_values(bar: Any) -> dict[str, str | None] | None:
    if bar is None:
        return None
    return {name: None if bar[name] is None else plain_text(bar[name]) for name in _SHOWN}
