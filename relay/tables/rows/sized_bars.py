"""Bars that close at a count, an amount or a value of trades. The SDK and the Spark jobs share this.

A bar takes whole trades and closes with the one that reaches its size; nothing is carried over. So each bar depends on
all earlier trades, and a hole ends the bar before it and starts the series again.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from decimal import ROUND_CEILING, Context, Decimal
from itertools import accumulate
from typing import Any, Literal

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from relay.model.kinds.storage import STORED_NUMBER, STORED_TIME
from relay.model.ranges import Range
from relay.model.tickers import parse_ticker
from relay.model.venues import is_inverse_future
from relay.tables.rows.decimal_columns import as_scaled
from relay.tables.rows.trade_sums import merge_trade_sums, sums_to_bar_columns, trade_quote_amounts, trade_sums

__all__ = ["SIZED_BAR_COLUMNS", "BarMeasure", "sized_bars"]

BarMeasure = Literal["count", "amount", "value"]
SIZED_BAR_COLUMNS = pa.schema(
    [
        ("ticker", pa.string()),
        ("start", STORED_TIME),
        ("end", STORED_TIME),
        *((name, STORED_NUMBER) for name in ("open", "high", "low", "close")),
        ("vwap", pa.float64()),
        *((name, STORED_NUMBER) for name in ("volume", "quote_volume", "buy_volume", "sell_volume")),
        ("trades", pa.int64()),
        ("closed_by", pa.string()),
        ("incomplete", pa.bool_()),
        ("start_ns", pa.int64()),
        ("end_ns", pa.int64()),
        ("first_trade_id", pa.int64()),
        ("last_trade_id", pa.int64()),
    ]
)
_Ints = npt.NDArray[np.int64]
_EXACT = Context(prec=130)
_SIZE = "size"
_HOLE = "hole"
_END = "end"
_WEIGHTS = ("weighted", "weight")


def sized_bars(
    ticker: str, pages: Iterable[pa.Table], *, by: BarMeasure, size: Decimal, missing: Sequence[Range]
) -> Iterator[pa.Table]:
    """Yield the bars of a ticker's trades, as one table for the bars that close in each page.

    Args:
        pages: not empty, ascending, with :data:`~relay.tables.rows.trade_sums.TRADE_COLUMNS`.
        missing: the time that is not proved to be stored in full, ascending and apart.
    """
    holes = _Holes(missing)
    is_inverse = is_inverse_future(parse_ticker(ticker))
    open_bar: pa.Table | None = None
    needed = size
    for page in pages:
        trades = page.combine_chunks()
        cuts = holes.cuts(trades["time_ns"].to_numpy(), trades["trade_number"].to_numpy(), open_bar)
        if open_bar is not None and cuts[:1] == [0]:
            yield _to_bar_table(ticker, open_bar, [_HOLE], holes)
            open_bar = None
            needed = size
        ends, reasons, needed = _bar_ends(_running_totals(trades, by), [cut for cut in cuts if cut], size, needed)
        firsts = np.array([0, *(end for end in ends if end < len(trades))], np.int64)
        sums = _sums_with_vwap_weights(trades, firsts, is_inverse=is_inverse)
        if open_bar is not None:
            sums = _merge_open_bar(open_bar, sums)
        if ends:
            yield _to_bar_table(ticker, sums.slice(0, len(ends)), reasons, holes)
        open_bar = sums.slice(len(ends)) if len(sums) > len(ends) else None
    if open_bar is not None:
        is_before_hole = holes.has_hole_after(open_bar["last_ns"][0].as_py())
        yield _to_bar_table(ticker, open_bar, [_HOLE if is_before_hole else _END], holes)


class _Holes:
    """The holes of a series. A hole includes the instants of its edge trades, which a missing trade may share."""

    def __init__(self, missing: Sequence[Range]) -> None:
        self._starts = np.array([one.start_ns for one in missing], np.int64)
        self._bar_ends = np.array([one.end_ns for one in missing], np.int64)
        self._restarts = np.unique(np.concatenate([self._starts + 1, self._bar_ends - 1]))
        self._edges = np.unique(np.concatenate([self._starts, self._bar_ends - 1]))

    def cuts(self, times: _Ints, numbers: _Ints, open_bar: pa.Table | None) -> list[int]:
        """Return the indices of the first trades in and after each hole."""
        after_ns = times[0] if open_bar is None else open_bar["last_ns"][0].as_py()
        first, end = self._restarts.searchsorted([after_ns, times[-1]], "right")
        edges = self._edges[slice(*self._edges.searchsorted([times[0], times[-1] + 1]))]
        # Only the ids tell where the missing trades lie among those of one timestamp.
        at_edges = map(np.arange, times.searchsorted(edges) + 1, times.searchsorted(edges, "right"), strict=False)
        places = np.unique(np.concatenate([times.searchsorted(self._restarts[first:end]), *at_edges]))
        number_before = -1 if open_bar is None else open_bar["last_number"][0].as_py()
        before = np.where(places > 0, numbers[places - 1], number_before)
        is_next = (before >= 0) & (numbers[places] == before + 1)
        is_same_time = (places > 0) & (times[places] == times[places - 1])
        return [int(place) for place in places[~is_next & ~(is_same_time & (before < 0))]]

    def has_hole_after(self, time_ns: int) -> bool:
        return bool(len(self._bar_ends) and self._bar_ends[-1] > time_ns + 1)

    def overlap(self, first_ns: _Ints, last_ns: _Ints) -> npt.NDArray[np.bool_]:
        """Return which bars have trades inside a hole, not only at its edge."""
        if not len(self._starts):
            return np.zeros(len(first_ns), np.bool_)
        index = np.minimum(self._bar_ends.searchsorted(first_ns + 1, "right"), len(self._bar_ends) - 1)
        return np.asarray((self._bar_ends[index] > first_ns + 1) & (self._starts[index] < last_ns))


class _RunningTotals:
    """The running total of a page's trades, in whole units of ``10^-decimals``."""

    def __init__(self, totals: Sequence[int] | _Ints, decimals: int) -> None:
        # A memoryview gives Python's integers, which cannot overflow, at the speed of a list.
        self.values: Any = totals.data if isinstance(totals, np.ndarray) else totals
        self.decimals = decimals

    def units(self, number: Decimal) -> int:
        return int(number.scaleb(self.decimals, _EXACT).to_integral_value(ROUND_CEILING))

    def number(self, units: int) -> Decimal:
        return Decimal(units).scaleb(-self.decimals, _EXACT)


def _running_totals(trades: pa.Table, by: BarMeasure) -> _RunningTotals:
    if by == "count":
        return _RunningTotals(np.arange(1, len(trades) + 1), 0)
    column = trades["amount" if by == "amount" else "quote_amount"].chunk(0)
    if column.null_count:
        column = trade_quote_amounts(trades)
        try:
            column = column.cast(STORED_NUMBER)
        except pa.ArrowInvalid:
            return _big_int_running_totals(column)
    scaled = as_scaled(column)
    if scaled is None:
        return _big_int_running_totals(column)
    # Use absolute values, because a trade at a negative price also adds to the traded value.
    units = np.abs(scaled[0])
    if units.sum(dtype=np.float64) >= 2.0**62:
        return _RunningTotals(list(accumulate(units.tolist())), scaled[1])
    return _RunningTotals(units.cumsum(), scaled[1])


def _big_int_running_totals(column: pa.Array) -> _RunningTotals:
    decimals = column.type.scale
    return _RunningTotals(
        list(accumulate(abs(int(one.scaleb(decimals, _EXACT))) for one in column.to_pylist())), decimals
    )


def _bar_ends(
    totals: _RunningTotals, cuts: Sequence[int], size: Decimal, needed: Decimal
) -> tuple[list[int], list[str], Decimal]:
    """Return each bar's end index, each bar's reason for closing, and the size that the open bar still needs."""
    values = totals.values
    size_units = totals.units(size)
    ends: list[int] = []
    reasons: list[str] = []
    base = 0
    target = totals.units(needed)
    start = 0
    for stop in (*cuts, len(values)):
        while (index := bisect_left(values, target, start, stop)) < stop:
            start = index + 1
            ends.append(start)
            reasons.append(_SIZE)
            base = values[index]
            target = base + size_units
        if stop < len(values) and start < stop:
            start = stop
            ends.append(stop)
            reasons.append(_HOLE)
            base = values[stop - 1]
            target = base + size_units
    return ends, reasons, _EXACT.subtract(size if ends else needed, totals.number(values[-1] - base))


def _sums_with_vwap_weights(trades: pa.Table, firsts: _Ints, *, is_inverse: bool) -> pa.Table:
    """Return the trade sums with VWAP weights. Those are in the base asset, so inverse amounts are converted."""
    prices = _approximate_floats(trades["price"].chunk(0))
    weights = _approximate_floats(trades["amount"].chunk(0))
    if is_inverse:
        weights = np.divide(weights, prices, out=np.zeros_like(weights), where=prices != 0)
    sums = trade_sums(trades, firsts).append_column("weighted", pa.array(np.add.reduceat(prices * weights, firsts)))
    return sums.append_column("weight", pa.array(np.add.reduceat(weights, firsts)))


def _approximate_floats(numbers: pa.Array) -> npt.NDArray[np.float64]:
    """Return decimals as floats. The last bit may be wrong, as it is after any sum of floats."""
    words = np.frombuffer(numbers.buffers()[1], np.int64, 2 * len(numbers), 16 * numbers.offset)
    low = words[0::2]
    return np.asarray(((words[1::2] + (low < 0)) * 2.0**64 + low) / 10.0**STORED_NUMBER.scale)


def _merge_open_bar(open_bar: pa.Table, sums: pa.Table) -> pa.Table:
    parts = pa.concat_tables([open_bar, sums.slice(0, 1)])
    first = merge_trade_sums(parts.drop_columns(list(_WEIGHTS)), np.zeros(1, np.int64))
    for name in _WEIGHTS:
        first = first.append_column(name, pa.array([parts[name].to_numpy().sum()]))
    return pa.concat_tables([first, sums.slice(1)])


def _to_bar_table(ticker: str, sums: pa.Table, reasons: Sequence[str], holes: _Holes) -> pa.Table:
    first_ns = sums["first_ns"].to_numpy()
    last_ns = sums["last_ns"].to_numpy()
    weight = sums["weight"].to_numpy()
    columns = sums_to_bar_columns(sums) | {
        "ticker": pa.repeat(ticker, len(sums)),
        "start": pa.array(first_ns // 1_000, STORED_TIME),
        "end": pa.array(last_ns // 1_000, STORED_TIME),
        "vwap": pa.array(sums["weighted"].to_numpy() / np.where(weight, weight, 1), mask=weight == 0),
        "closed_by": pa.array(reasons, pa.string()),
        "incomplete": pa.array(holes.overlap(first_ns, last_ns)),
        "start_ns": first_ns,
        "end_ns": last_ns,
    }
    return pa.table({name: columns[name] for name in SIZED_BAR_COLUMNS.names}, SIZED_BAR_COLUMNS)
