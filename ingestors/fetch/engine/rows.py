"""Judging rows: which bucket a row belongs to, whether it is in the asked range, and whether it can be stored."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from decimal import Context, Decimal
from operator import le
from typing import Any

from ingestors.engine.values import BarsPage, FetchedBar
from ingestors.fetch.engine.columns import PRICES, VOLUMES, column, max_written_decimals
from relay.errors import PeerError
from relay.model.periods import SECOND_NS, align_down_ns
from relay.model.ranges import Range
from relay.model.scaled import INT64_MAX, STORED_DECIMALS, decimals_needed, to_scaled
from relay.model.times import TIME_NS_MAX, TIME_NS_MIN

__all__ = ["BucketedRows", "assign_rows_to_buckets", "bar_problem", "is_sane_time", "zone_offset_ns"]

_ZONE_STEP_NS = 900 * SECOND_NS
_ROUNDING = Context(prec=38, traps=[])
_STORED_INTEGER_DIGITS = 38 - STORED_DECIMALS


@dataclass(slots=True)
class BucketedRows:
    """A page sorted out against the asked window.

    Attributes:
        bars: by bucket start, one each.
        bad: reason by bucket start.
        unplaced: reasons of rows whose bucket is unknown.
        before, after: rows older and newer than the window.
        doubled, off_grid: how many rows shared a bucket, or did not start on the grid.
        rounded: rows that had more decimals than can be stored.
        raw: rows in the answer.
        seen: bucket starts of all rows, inside the window or not.
    """

    bars: dict[int, FetchedBar] = field(default_factory=dict)
    bad: dict[int, str] = field(default_factory=dict)
    unplaced: list[str] = field(default_factory=list)
    before: int = 0
    after: int = 0
    doubled: int = 0
    off_grid: int = 0
    rounded: int = 0
    raw: int = 0
    seen: list[int] = field(default_factory=list)

    @property
    def buckets(self) -> list[int]:
        """Bucket starts for which the exchange sent something, ascending."""
        return sorted({*self.bars, *self.bad})


def assign_rows_to_buckets(page: BarsPage, window: Range, period_seconds: int) -> BucketedRows:
    """Put each row into its bucket: floor to the grid, inside the window only, never two in one bucket.

    Of two rows in one bucket the one on the grid wins; of equals the one sent last.
    """
    placed = BucketedRows(raw=len(page.rows) + len(page.bad))
    starts_ns = [row.start_ns for row in page.rows]
    if (
        starts_ns
        and not page.bad
        and _are_distinct_bucket_starts(starts_ns, window, period_seconds)
        and _are_valid(page.rows)
    ):
        placed.bars = dict(zip(starts_ns, page.rows, strict=True))
        placed.seen = starts_ns
        return placed
    on_grid: set[int] = set()
    for sent in page.rows:
        bucket_ns = _bucket_start_or_reject(placed, sent.start_ns, window, period_seconds, reason="time out of range")
        if bucket_ns is None:
            continue
        row = sent
        problem = bar_problem(sent)
        if problem is not None and (row := _round_excess_decimals(sent)) != sent and bar_problem(row) is None:
            problem = None
            placed.rounded += 1
        if problem is not None:
            placed.bad[bucket_ns] = problem
            continue
        is_on_grid = row.start_ns == bucket_ns
        placed.off_grid += not is_on_grid
        if bucket_ns in placed.bars:
            placed.doubled += 1
            if bucket_ns in on_grid and not is_on_grid:
                continue
        if is_on_grid:
            on_grid.add(bucket_ns)
        placed.bars[bucket_ns] = row if is_on_grid else replace(row, start_ns=bucket_ns, incomplete=True)
    for bad in page.bad:
        bucket_ns = _bucket_start_or_reject(placed, bad.start_ns, window, period_seconds, reason=bad.reason)
        if bucket_ns is not None:
            placed.bad[bucket_ns] = bad.reason
    for bucket_ns in placed.bad.keys() & placed.bars.keys():
        # The exchange also sent a valid row for this bucket, so keep that one.
        del placed.bad[bucket_ns]
    return placed


def zone_offset_ns(page: BarsPage, period_seconds: int) -> int:
    """Return how far a page's bars start after the UTC grid when a time zone explains it, else 0.

    Zones differ by quarters of an hour. Any other offset is a glitch, such as after an outage of the exchange.
    """
    if period_seconds * SECOND_NS <= _ZONE_STEP_NS:
        return 0
    offsets = (
        row.start_ns - align_down_ns(row.start_ns, period_seconds) for row in page.rows if is_sane_time(row.start_ns)
    )
    return next((offset for offset in offsets if offset and offset % _ZONE_STEP_NS == 0), 0)


def is_sane_time(time_ns: int) -> bool:
    """Return whether a time lies between 1985 and 2100."""
    return TIME_NS_MIN <= time_ns <= TIME_NS_MAX


def bar_problem(bar: FetchedBar) -> str | None:
    """Return why a bar cannot be stored exactly, or None."""
    prices = (bar.open, bar.high, bar.low, bar.close)
    if any(price <= 0 for price in prices):
        return f"price {min(prices)} is not above zero"
    if bar.high < bar.low:
        return f"high {bar.high} is below low {bar.low}"
    if bar.low > min(bar.open, bar.close) or bar.high < max(bar.open, bar.close):
        return f"open {bar.open} or close {bar.close} lies outside of low {bar.low} to high {bar.high}"
    volumes = [v for v in (bar.volume, bar.quote_volume, bar.buy_volume, bar.sell_volume) if v is not None]
    if any(volume < 0 for volume in volumes):
        return f"volume {min(volumes)} is negative"
    return _scale_problem(prices) or _volume_storage_problem(volumes)


def _are_distinct_bucket_starts(starts_ns: Sequence[int], window: Range, period_seconds: int) -> bool:
    """Return whether each time is the start of a bucket of its own in the window."""
    first_ns = min(starts_ns)
    last_ns = max(starts_ns)
    period_ns = period_seconds * SECOND_NS
    return (
        max(window.start_ns, TIME_NS_MIN) <= first_ns
        and last_ns <= min(window.end_ns - 1, TIME_NS_MAX)
        and {start_ns % period_ns for start_ns in starts_ns} == {align_down_ns(first_ns, period_seconds) % period_ns}
        and len(set(starts_ns)) == len(starts_ns)
    )


def _are_valid(bars: Sequence[FetchedBar]) -> bool:
    """Return True only if :func:`bar_problem` would find nothing in any bar, at a fifth of its cost."""
    opens, highs, lows, closes = (column(bars, name) for name in PRICES)
    volumes = [volume for name in VOLUMES for volume in column(bars, name)]
    decimals = max_written_decimals([*opens, *highs, *lows, *closes])
    ordered = (lows, opens), (lows, closes), (opens, highs), (closes, highs)
    return (
        min(lows) > 0
        and all(all(map(le, lower, higher, strict=False)) for lower, higher in ordered)
        and max(decimals, max_written_decimals(volumes)) <= STORED_DECIMALS
        and (int(max(highs)) + 1) * 10**decimals <= INT64_MAX
        and min(volumes) >= 0
        and max(volumes) < 10**_STORED_INTEGER_DIGITS
    )


def _round_excess_decimals(bar: FetchedBar) -> FetchedBar:
    """Round numbers of more than 18 decimals half to even: volumes to 18 decimals, prices to at most 18 digits."""
    if bar.high.adjusted() >= STORED_DECIMALS:
        return bar
    changes: dict[str, Any] = {}
    prices = {name: getattr(bar, name) for name in ("open", "high", "low", "close")}
    if decimals_needed(prices.values()) > STORED_DECIMALS:
        step = Decimal(1).scaleb(max(0, bar.high.adjusted() + 1) - STORED_DECIMALS)
        changes = {name: _ROUNDING.quantize(price, step) for name, price in prices.items()}
    for name in ("volume", "quote_volume", "buy_volume", "sell_volume"):
        volume = getattr(bar, name)
        if volume is not None and volume > 0 and decimals_needed([volume]) > STORED_DECIMALS:
            changes[name] = _ROUNDING.quantize(volume, Decimal(1).scaleb(-STORED_DECIMALS))
    return bar if any(value.is_nan() for value in changes.values()) else replace(bar, **changes)


def _scale_problem(prices: tuple[Decimal, ...]) -> str | None:
    decimals = decimals_needed(prices)
    if decimals > STORED_DECIMALS:
        return f"price needs {decimals} decimals, at most {STORED_DECIMALS} can be stored"
    try:
        to_scaled(max(prices), decimals)
    except PeerError as error:
        return str(error)
    return None


def _volume_storage_problem(volumes: list[Decimal]) -> str | None:
    decimals = decimals_needed(volumes)
    if decimals > STORED_DECIMALS:
        return f"volume needs {decimals} decimals, at most {STORED_DECIMALS} can be stored"
    if any(volume.adjusted() >= _STORED_INTEGER_DIGITS for volume in volumes):
        return f"volume {max(volumes)} has more than {_STORED_INTEGER_DIGITS} digits before the point"
    return None


def _bucket_start_or_reject(
    placed: BucketedRows, start_ns: int | None, window: Range, period_seconds: int, *, reason: str
) -> int | None:
    if start_ns is None or not is_sane_time(start_ns):
        placed.unplaced.append(reason)
        return None
    bucket_ns = align_down_ns(start_ns, period_seconds)
    placed.seen.append(bucket_ns)
    if bucket_ns < window.start_ns:
        placed.before += 1
    elif bucket_ns >= window.end_ns:
        placed.after += 1
    else:
        return bucket_ns
    return None
