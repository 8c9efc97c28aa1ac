"""Makes exact bars from stored trades, a page at a time, so that memory grows with the bars alone."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING

from relay.model.kinds.registry import TICK
from relay.model.periods import SECOND_NS, align_down_ns, align_up_ns, origin_seconds
from relay.model.ranges import Range, subtract, union
from relay_client.common.flow import Flow, call
from relay_client.engine.stored.plan import HistoryQuery
from relay_client.stored.record_pages import RecordPages
from relay_client.stored.rollup import starts_in_ranges_mask
from relay_client.stored.tick_flows import read_reports

if TYPE_CHECKING:
    import numpy as np
    import numpy.typing as npt
    import pyarrow as pa

    from relay_client.connection.context import ClientContext
    from relay_client.values.completeness import Completeness

__all__ = ["build_bars_from_trades", "complete_buckets", "whole_buckets"]


def build_bars_from_trades(
    context: ClientContext, query: HistoryQuery, wanted: Sequence[Range], schema: pa.Schema
) -> Flow[tuple[pa.Table, list[Range]]]:
    """Build bars from stored trades in bar-aligned ranges. Also return the ranges that have every trade stored.

    The bars of the other buckets are ``incomplete``.
    """
    import pyarrow as pa

    from relay.tables.rows.trade_sums import TRADE_COLUMNS

    ticker = query.ticker
    period = query.period_seconds
    hull = Range(wanted[0].start_ns, wanted[-1].end_ns)
    report = (yield from read_reports(context, TICK, [ticker], hull, timeout_s=None))[ticker]
    covered = complete_buckets(report, wanted, period)
    pages = RecordPages(context, (yield from context.fetch_probe_reply(timeout_s=None)), TICK)
    parts = list["pa.Table"]()
    if report.stored:
        sums = (_bucket_sums(page, period) for span in wanted for page in pages.each(ticker, span, TRADE_COLUMNS))
        while (part := (yield from call(partial(next, sums, None)))) is not None:
            parts.append(part)
    if not parts:
        return schema.empty_table(), covered
    return _trade_sums_to_bars(pa.concat_tables(parts), query, covered, schema), covered


def complete_buckets(report: Completeness, wanted: Sequence[Range], period_seconds: int) -> list[Range]:
    """Return those of the wanted buckets of which every trade is stored."""
    unproved = [*report.missing_ranges, Range(report.span.end_ns, max(report.span.end_ns, wanted[-1].end_ns))]
    return whole_buckets((part for span in wanted for part in subtract(span, unproved)), period_seconds)


def whole_buckets(ranges: Iterable[Range], period_seconds: int) -> list[Range]:
    """Return the buckets that lie inside one of the ranges."""
    bounds = ((align_up_ns(r.start_ns, period_seconds), align_down_ns(r.end_ns, period_seconds)) for r in ranges)
    return union(Range(start_ns, end_ns) for start_ns, end_ns in bounds if start_ns < end_ns)


def _bucket_starts_ns(times: npt.NDArray[np.int64], period_seconds: int) -> npt.NDArray[np.int64]:
    origin_ns = origin_seconds(period_seconds) * SECOND_NS
    period_ns = period_seconds * SECOND_NS
    # NumPy divides by a constant several times as fast as it takes the remainder.
    return (times - origin_ns) // period_ns * period_ns + origin_ns


def _bucket_sums(trades: pa.Table, period_seconds: int) -> pa.Table:
    from relay.tables.rows.trade_sums import run_starts, trade_sums

    trades = trades.combine_chunks()
    return trade_sums(trades, run_starts(_bucket_starts_ns(trades["time_ns"].to_numpy(), period_seconds)))


def _trade_sums_to_bars(parts: pa.Table, query: HistoryQuery, covered: Sequence[Range], schema: pa.Schema) -> pa.Table:
    import pyarrow as pa
    import pyarrow.compute as pc

    from relay.tables.rows.trade_sums import merge_trade_sums, run_starts, sums_to_bar_columns

    starts_ns = _bucket_starts_ns(parts["first_ns"].to_numpy(), query.period_seconds)
    firsts = run_starts(starts_ns)
    columns = sums_to_bar_columns(merge_trade_sums(parts, firsts))
    columns["start"] = pa.chunked_array([starts_ns[firsts] // 1_000])
    columns["incomplete"] = pc.invert(starts_in_ranges_mask(columns["start"], covered))
    same = {"ticker": query.ticker, "period_seconds": query.period_seconds, "source": "TICKS", "revision": 0}
    for name, value in (same | {"is_final": True, "is_provisional": False}).items():
        columns[name] = pa.repeat(value, len(firsts))
    return pa.table({name: columns[name] for name in schema.names}).cast(schema)
