"""Rolls bars up to a longer period with any origin, but only where every shorter bar is known."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import timedelta
from typing import TYPE_CHECKING

from relay.errors import PeerError, SettingsError
from relay.model.periods import SECOND_NS, format_period, origin_seconds, parse_period
from relay.model.ranges import Range, union
from relay.protocol.codes import ErrorCode

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = ["Origin", "Rollup", "has_trades_mask", "starts_in_ranges_mask"]

Origin = str | int | timedelta


class Rollup:
    """Combines bars into those of a longer period.

    Args:
        child_seconds: period of the bars to combine.
        period: a multiple of it.
        origin: offset from the usual grid; less than the period and a multiple of ``child_seconds``.

    Raises:
        SettingsError: INVALID_PERIOD: the period or the origin is not allowed.
    """

    def __init__(self, child_seconds: int, period: str | int, origin: Origin | None) -> None:
        self.period_seconds = seconds = _parse_period(period)
        if seconds % child_seconds or seconds == child_seconds:
            raise SettingsError(
                f"expected a period that is a multiple of {format_period(child_seconds)}, got {period!r}; "
                "fetch bars of a period that divides it",
                code=ErrorCode.INVALID_PERIOD,
            )
        self._grid_ns = (origin_seconds(seconds) + _origin_offset_seconds(origin, seconds, child_seconds)) * SECOND_NS

    def buckets(self, ranges: Iterable[Range]) -> list[Range]:
        """Return the whole buckets inside the ranges."""
        period_ns = self.period_seconds * SECOND_NS
        return union(_align_to_grid(span.start_ns, span.end_ns, self._grid_ns, period_ns) for span in union(ranges))

    def bars(self, children: pa.Table, *, buckets: Sequence[Range], provisional: Sequence[Range]) -> pa.Table:
        """Return the combined bars of the buckets."""
        return _aggregate_bars(children, buckets, provisional, self._grid_ns, self.period_seconds)


def has_trades_mask(bars: pa.Table) -> pa.ChunkedArray:
    """Return which bars had trades. Exchanges fill the other buckets with the previous close.

    A bar is treated as traded if ``trades`` or ``volume`` is positive, or if its volume is null.
    """
    import pyarrow.compute as pc

    counted = pc.fill_null(pc.greater(bars["trades"], 0), False)
    return pc.or_(counted, pc.fill_null(pc.greater(bars["volume"], 0), True))


def _parse_period(period: str | int) -> int:
    try:
        return parse_period(period)
    except PeerError as error:
        raise SettingsError(str(error), code=error.code) from error


def _origin_offset_seconds(origin: Origin | None, period_seconds: int, child_seconds: int) -> int:
    """Return the origin in seconds."""
    if origin is None or origin == 0:
        return 0
    offset: float = origin.total_seconds() if isinstance(origin, timedelta) else _parse_period(origin)
    if not (0 <= offset < period_seconds) or offset % child_seconds:
        raise SettingsError(
            f"expected an origin below {format_period(period_seconds)} and a multiple of "
            f"{format_period(child_seconds)}, got {origin!r}",
            code=ErrorCode.INVALID_PERIOD,
        )
    return int(offset)


def _align_to_grid(start_ns: int, end_ns: int, grid_ns: int, period_ns: int) -> Range:
    """Return the whole buckets inside a range; an empty range for none."""
    first = -((grid_ns - start_ns) // period_ns) * period_ns + grid_ns
    last = (end_ns - grid_ns) // period_ns * period_ns + grid_ns
    return Range(first, max(first, last))


def _aggregate_bars(
    bars: pa.Table, whole: Sequence[Range], provisional: Sequence[Range], grid_ns: int, period_seconds: int
) -> pa.Table:
    import pyarrow as pa
    import pyarrow.compute as pc

    schema = bars.schema
    starts_us = bars["start"].cast(pa.int64())
    inside = starts_in_ranges_mask(starts_us, whole)
    bars = bars.filter(inside)
    starts_us = starts_us.filter(inside)
    period_us = period_seconds * 1_000_000
    grid_us = grid_ns // 1_000
    # No bar starts before the grid's origin in 1970, so the truncating division rounds down.
    bucket = pc.add(pc.multiply(pc.divide(pc.subtract(starts_us, grid_us), period_us), period_us), grid_us)
    sources = _price_source_mask(bars, bucket)
    prices = {
        "row": pa.array(range(bars.num_rows), pa.int64()),
        "traded_high": bars["high"],
        "traded_low": bars["low"],
    }
    for name, values in prices.items():
        bars = bars.append_column(name, pc.if_else(sources, values, None))
    strict = pc.ScalarAggregateOptions(skip_nulls=False, min_count=0)
    grouped = (
        bars.append_column("bucket", bucket)
        .group_by("bucket", use_threads=False)
        .aggregate(
            [
                ("row", "min"),
                ("row", "max"),
                ("traded_high", "max"),
                ("traded_low", "min"),
                *((name, "sum", strict) for name in ("volume", "quote_volume", "buy_volume", "sell_volume", "trades")),
                ("incomplete", "any"),
            ]
        )
    )
    first = bars.take(grouped["row_min"])
    last = bars.take(grouped["row_max"])
    found = {name.rpartition("_")[0]: grouped[name] for name in grouped.column_names if "_" in name}
    count = grouped.num_rows
    columns = {
        **found,
        "open": first["open"],
        "high": grouped["traded_high_max"],
        "low": grouped["traded_low_min"],
        "close": last["close"],
        "first_trade_id": first["first_trade_id"],
        "last_trade_id": last["last_trade_id"],
        "ticker": pa.repeat(bars["ticker"][0] if count else "", count),
        "period_seconds": pa.repeat(period_seconds, count),
        "start": grouped["bucket"],
        "source": pa.repeat("ROLLUP", count),
        "is_final": pa.repeat(pa.scalar(True), count),
        "is_provisional": starts_in_ranges_mask(grouped["bucket"], provisional),
        "revision": pa.repeat(0, count),
    }
    return pa.table({field.name: columns[field.name] for field in schema}).cast(schema)


def _price_source_mask(bars: pa.Table, bucket: pa.ChunkedArray) -> pa.ChunkedArray:
    """Return which bars make the prices of their bucket: those with trades, or all where none has any."""
    import pyarrow.compute as pc

    traded = has_trades_mask(bars)
    return pc.or_(traded, pc.invert(pc.is_in(bucket, value_set=bucket.filter(traded))))


def starts_in_ranges_mask(starts_us: pa.ChunkedArray, whole: Iterable[Range]) -> pa.ChunkedArray:
    """Return which bar starts, in microseconds, are in one of the ranges."""
    import pyarrow as pa
    import pyarrow.compute as pc

    found = pa.chunked_array([pa.repeat(pa.scalar(False), len(starts_us))])
    for part in whole:
        within = pc.and_(pc.greater_equal(starts_us, part.start_ns // 1_000), pc.less(starts_us, part.end_ns // 1_000))
        found = pc.or_(found, within)
    return found
