"""Makes exact bars from stored trades, a page at a time, so that memory grows with the bars alone."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING

from relay.protocol.kinds.registry import TICK
from relay.protocol.periods import NANOSECONDS, align_down_ns, align_up_ns, origin_seconds
from relay.protocol.ranges import Range, subtract, union
from relay_client.common.flow import Flow, call
from relay_client.engine.stored.plan import HistoryQuery
from relay_client.history.record_pages import PAGE_ROWS, RecordPages
from relay_client.history.rollup import starts_inside
from relay_client.history.tick_flows import read_reports

if TYPE_CHECKING:
    import pyarrow as pa

    from relay_client.connection.context import ClientContext
    from relay_client.values.completeness import Completeness

__all__ = ["bars_of_trades", "proved_buckets", "whole_buckets"]

_SUMS = ("volume", "quote_volume", "buy_volume", "sell_volume", "trades")


def bars_of_trades(
    context: ClientContext, query: HistoryQuery, wanted: Sequence[Range], schema: pa.Schema
) -> Flow[tuple[pa.Table, list[Range]]]:
    """Return the bars of some whole buckets, and those buckets of which every trade is stored.

    The bars of the other buckets are ``incomplete``.
    """
    import pyarrow as pa

    ticker, period, hull = query.ticker, query.period_seconds, Range(wanted[0].start_ns, wanted[-1].end_ns)
    report = (yield from read_reports(context, TICK, [ticker], hull, timeout_s=None))[ticker]
    covered = proved_buckets(report, wanted, period)
    pages, parts = RecordPages(context, (yield from context.located(timeout_s=None)), TICK), list["pa.Table"]()
    for span in wanted if report.stored else ():
        start_ns = span.start_ns
        while start_ns < span.end_ns:
            rest = Range(start_ns, span.end_ns)
            trades, start_ns = yield from call(partial(pages.read, ticker, rest, rows=PAGE_ROWS, columns=None))
            parts += [(yield from call(partial(_of_page, trades, period)))] if len(trades) else []
    if not parts:
        return schema.empty_table(), covered
    return _bars(_summed(pa.concat_tables(parts)), query, covered, schema), covered


def proved_buckets(report: Completeness, wanted: Sequence[Range], period_seconds: int) -> list[Range]:
    """Return those of the wanted buckets of which every trade is stored."""
    unproved = [*report.missing_ranges, Range(report.span.end_ns, max(report.span.end_ns, wanted[-1].end_ns))]
    return whole_buckets((part for span in wanted for part in subtract(span, unproved)), period_seconds)


def whole_buckets(ranges: Iterable[Range], period_seconds: int) -> list[Range]:
    """Return the buckets that lie inside one of the ranges."""
    bounds = ((align_up_ns(r.start_ns, period_seconds), align_down_ns(r.end_ns, period_seconds)) for r in ranges)
    return union(Range(start_ns, end_ns) for start_ns, end_ns in bounds if start_ns < end_ns)


def _of_page(trades: pa.Table, period_seconds: int) -> pa.Table:
    import pyarrow as pa
    import pyarrow.compute as pc

    times, origin_ns = trades["time_ns"].to_numpy(), origin_seconds(period_seconds) * NANOSECONDS
    price, amount, buys, quote = (trades[name] for name in ("price", "amount", "taker_buy", "quote_amount"))
    if quote.null_count:
        # Exact for a price and an amount of nine decimals each, which is what the column can hold.
        try:
            narrow = [column.cast(pa.decimal256(29, 9)) for column in (price, amount)]
            quote = pc.coalesce(quote, pc.multiply(*narrow).cast(price.type))
        except pa.ArrowInvalid:
            quote = trades["quote_amount"]
    zero, numbers = pa.scalar(0, amount.type), trades["trade_number"]
    columns = {
        "start": (times - (times - origin_ns) % (period_seconds * NANOSECONDS)) // 1_000,
        **dict.fromkeys(("open", "high", "low", "close"), price),
        **dict.fromkeys(("first_trade_id", "last_trade_id"), numbers),
        "volume": amount,
        "quote_volume": quote,
        "buy_volume": pc.if_else(buys, amount, zero),
        "sell_volume": pc.if_else(buys, zero, amount),
        "trades": pa.repeat(1, len(trades)),
    }
    return _summed(pa.table(columns))


def _summed(parts: pa.Table) -> pa.Table:
    """Combine the ascending rows of each start. A sum with an unknown part is unknown."""
    import numpy as np
    import pyarrow as pa
    import pyarrow.compute as pc

    starts, strict = parts["start"].to_numpy(), pc.ScalarAggregateOptions(skip_nulls=False)
    firsts = np.flatnonzero(np.diff(starts, prepend=starts[0] - 1))
    first, last = parts.take(firsts), parts.take(np.append(firsts[1:], len(starts)) - 1)
    sums = [("high", "max"), ("low", "min"), *((name, "sum", strict) for name in _SUMS)]
    grouped = parts.group_by("start", use_threads=False).aggregate(sums).sort_by("start")
    return pa.table(
        {name: first[name] for name in ("start", "open", "first_trade_id")}
        | {name: last[name] for name in ("close", "last_trade_id")}
        | {name: grouped[f"{name}_{how}"] for name, how, *_ in sums}
    )


def _bars(sums: pa.Table, query: HistoryQuery, covered: Sequence[Range], schema: pa.Schema) -> pa.Table:
    import pyarrow as pa
    import pyarrow.compute as pc

    same = {"ticker": query.ticker, "period_seconds": query.period_seconds, "source": "TICKS", "revision": 0}
    columns = {name: sums[name] for name in sums.column_names}
    columns |= {
        name: pa.repeat(value, len(sums))
        for name, value in (same | {"is_final": True, "is_provisional": False}).items()
    }
    # Trades that were imported without ids have negative numbers.
    columns |= {
        name: pc.if_else(pc.less(sums[name], 0), None, sums[name]) for name in ("first_trade_id", "last_trade_id")
    }
    columns["incomplete"] = pc.invert(starts_inside(sums["start"], covered))
    return pa.table({name: columns[name] for name in schema.names}).cast(schema)
