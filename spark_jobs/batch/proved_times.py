"""Finds the time with complete ticks for a batch job. Executors find runs of consecutive ids; the driver joins them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import replace

import pyarrow as pa
import pyarrow.compute as pc
from pyspark.sql import DataFrame
from pyspark.sql import functions as f

from relay.model.evidence import REACH_NS, Run, Span, find_consecutive_runs, joined, unrefuted_spans
from relay.model.intervals import IntervalSet
from relay.model.kinds.registry import TICK
from relay.model.periods import HOUR_NS
from relay.model.ranges import Range
from relay.model.times import TIME_NS_MAX
from relay.tables.read.missing import Evidence, proved_time
from relay.tables.schema import SPANS_TABLE
from spark_jobs.batch.selection import BarSelection

__all__ = ["proved_times"]

_NEAR_NS = HOUR_NS


def proved_times(
    selection: BarSelection, ticks: DataFrame, gaps: pa.Table, finished: Mapping[str, Span]
) -> dict[str, IntervalSet]:
    """Return, for each ticker of ``finished``, the time ranges in which every trade is stored.

    Args:
        finished: by ticker, the time after its newest trade that a complete final bar proves empty.
    """
    within = selection.within
    spans = selection.rows(SPANS_TABLE).where("kind = 'tick'").toArrow()
    runs = _runs_by_ticker(selection, ticks, _NEAR_NS)
    # Scan further only for tickers without a trade in the hour before or the hour after the range.
    without_neighbor = [
        t for t, of in runs.items() if of[0].first_ns >= within.start_ns or of[-1].last_ns < within.end_ns
    ]
    if without_neighbor and (within.start_ns > 0 or within.end_ns < TIME_NS_MAX):
        runs |= _runs_by_ticker(selection, ticks.where(f.col("ticker").isin(*without_neighbor)), REACH_NS)
    found = {}
    for ticker, last in finished.items():
        own = pc.field("ticker") == ticker
        evidence = Evidence(runs.get(ticker, []), [*unrefuted_spans(spans.filter(own), gaps.filter(own)), last])
        ranges = proved_time(TICK, evidence, within)
        found[ticker] = IntervalSet((part.start_ns, part.end_ns - 1) for part in ranges)
    return found


def _runs_by_ticker(selection: BarSelection, ticks: DataFrame, reach_ns: int) -> dict[str, list[Run]]:
    wider = Range(max(0, selection.within.start_ns - reach_ns), min(TIME_NS_MAX, selection.within.end_ns + reach_ns))
    rows = replace(selection, within=wider).filter_to_range(ticks, "time").select("ticker", "trade_number", "time_ns")
    found = defaultdict(list)
    columns = ", ".join(["ticker string", *(f"{name} long" for name in Run._fields)])
    for ticker, *run in rows.mapInArrow(_runs_of_batches, columns).collect():
        found[ticker].append(Run(*run))
    return {ticker: joined(of_ticker) for ticker, of_ticker in found.items()}


def _runs_of_batches(batches: Iterator[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
    found = defaultdict[str, list[Run]](list)
    for batch in batches:
        for ticker in pc.unique(batch["ticker"]).to_pylist():
            found[ticker] += find_consecutive_runs(batch.filter(pc.equal(batch["ticker"], ticker)))
    if rows := [{"ticker": ticker, **run._asdict()} for ticker, runs in found.items() for run in joined(runs)]:
        yield pa.RecordBatch.from_pylist(rows)
