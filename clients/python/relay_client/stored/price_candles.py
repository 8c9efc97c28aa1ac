"""Reads candles of the mark or index price in any period, from the stored ones."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from relay.errors import SettingsError
from relay.model.kinds.candles.value import FETCHED_SECONDS, PriceCandle, candle_number
from relay.model.periods import SECOND_NS, align_down_ns, align_up_ns, parse_period
from relay.model.ranges import Range, subtract, union
from relay.protocol.codes import ErrorCode
from relay_client.common.arguments import whole
from relay_client.common.flow import Flow
from relay_client.connection.context import ClientContext
from relay_client.stored.lives import records_in_life
from relay_client.stored.stored_records import StoredRecords
from relay_client.ticker_lists import accept_multiple_tickers

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = ["read_price_candles", "rolled_up"]


@accept_multiple_tickers
def read_price_candles(
    context: ClientContext,
    ticker: str,
    kind: str,
    span: Range,
    *,
    period: str | int,
    limit: int | None,
    fetch: bool,
    timeout_s: float | None,
) -> Flow[StoredRecords[PriceCandle]]:
    """Return the complete candles that start in a range. Closed but incomplete ones are reported as missing."""
    seconds = parse_period(period)
    if seconds % FETCHED_SECONDS:
        raise SettingsError(f"expected a period of whole minutes, got {period!r}", code=ErrorCode.INVALID_PERIOD)
    if limit is not None:
        limit = whole("limit", limit, low=1, high=2**40, code=ErrorCode.INVALID_LIMIT)
    start_ns = align_up_ns(span.start_ns, seconds)
    aligned = Range(start_ns, align_up_ns(span.end_ns, seconds))
    if not aligned:
        raise SettingsError(f"no candle of {seconds} s starts in the range; widen it", code=ErrorCode.INVALID_RANGE)
    found = yield from records_in_life(context, ticker, kind, aligned, limit=None, fetch=fetch, timeout_s=timeout_s)
    rows = rolled_up(found.to_arrow(), start_ns, seconds)
    ended = Range(start_ns, max(start_ns, align_down_ns(found.completeness.span.end_ns, seconds)))
    held = union(Range(time_ns, time_ns + seconds * SECOND_NS) for time_ns in rows["time_ns"].to_pylist())
    missing = tuple(subtract(ended, held))
    report = replace(
        found.completeness,
        span=ended,
        expected=len(rows),
        stored=len(rows),
        covered_ns=sum(one.end_ns - one.start_ns for one in held),
        missing_ranges=missing,
        lost_ranges=missing,
    )
    return replace(found, completeness=report, _rows=rows.slice(0, limit))


def rolled_up(rows: pa.Table, start_ns: int, seconds: int) -> pa.Table:
    """Return each candle from ``start_ns`` on of which all parts are stored, from the finest period that has them."""
    import pyarrow as pa
    import pyarrow.compute as pc

    found = rows.slice(0, 0)
    for period in sorted(pc.unique(rows["period_seconds"]).to_pylist()):
        if seconds % period == 0:
            made = _merge_candles(
                rows.filter(pc.field("period_seconds") == period), start_ns, seconds, seconds // period
            )
            is_new = pc.invert(pc.is_in(made["time_ns"], found["time_ns"].combine_chunks()))
            found = pa.concat_tables([found, made.filter(is_new)])
    return found.sort_by("time_ns")


def _merge_candles(parts: pa.Table, start_ns: int, seconds: int, count: int) -> pa.Table:
    """Merge each ``count`` shorter candles into one, with the open and source of the first. Drop partial groups."""
    import numpy as np
    import pyarrow as pa

    if count == 1:
        return parts
    places = pa.table(
        {
            "candle": (parts["time_ns"].to_numpy() - start_ns) // (seconds * SECOND_NS),
            "row": np.arange(len(parts)),
            "high": parts["high"],
            "low": parts["low"],
        }
    )
    sums = places.group_by("candle").aggregate(
        [("row", "count"), ("row", "min"), ("row", "max"), ("high", "max"), ("low", "min")]
    )
    sums = sums.filter(sums["row_count"].to_numpy() == count)
    firsts = parts.take(sums["row_min"])
    own = {
        "number": [candle_number(time_ns, seconds) for time_ns in firsts["time_ns"].to_pylist()],
        "period_seconds": [seconds] * len(firsts),
        "high": sums["high_max"],
        "low": sums["low_min"],
        "close": parts["close"].take(sums["row_max"]),
    }
    return pa.table({name: own.get(name, firsts[name]) for name in parts.column_names}, schema=parts.schema)
