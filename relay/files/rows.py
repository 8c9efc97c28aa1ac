"""The reader's result: its columns, the checks of each row, and ordering without duplicates."""

from __future__ import annotations

import calendar
import math
from collections import Counter
from collections.abc import Iterable, Sequence
from decimal import Decimal
from functools import reduce
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import SettingsError
from relay.files.bad_rows import LISTED_MAX, BadRowsError, listing
from relay.files.cells.numbers import NUMBER
from relay.files.source import BadCellError
from relay.model.kinds.tick.matching import generated_numbers
from relay.model.periods import DAY_NS, SECOND_NS, WEEK_SECONDS, format_period, origin_seconds
from relay.model.times import format_ns

__all__ = [
    "OFF_GRID",
    "OTHER_GRID",
    "ROW_COLUMNS",
    "UNFINISHED",
    "bar_starts",
    "check_rows",
    "clash_error",
    "clash_lines",
    "count_time_intervals",
    "distinct_identified_trades",
    "grid_offsets",
    "is_mostly_on_grid",
    "off_grid_error",
    "union_of_masks",
    "unique_bars",
    "unique_trades",
    "usual_period",
    "with_synthetic_ids",
]

_PRICES = ("open", "high", "low", "close")
_VOLUMES = ("volume", "quote_volume", "buy_volume", "sell_volume", "buy_quote_volume")
_INT = pa.int64()
_FLAG = pa.bool_()
ROW_COLUMNS: Final = {
    "bars": pa.schema(
        {"time": _INT}
        | dict.fromkeys((*_PRICES, *_VOLUMES, "vwap"), NUMBER)
        | {"trades": _INT, "is_unfinished": _FLAG, "order": _INT}
    ),
    "trades": pa.schema(
        {"time": _INT, "id": _INT}
        | dict.fromkeys(("price", "amount", "quote_amount"), NUMBER)
        | {"taker_buy": _FLAG, "order": _INT}
        | {"exchange_trade_id": pa.string(), "is_block": _FLAG}
        | {"received_ns": _INT, "backfill": _FLAG, "sequence": _INT}
    ),
}
"""``time`` is in nanoseconds. ``order`` rises from the file's oldest row to its newest. Absent values are null."""
OFF_GRID: Final = "bars off the grid"
UNFINISHED: Final = "bars that were unfinished or unsettled"
OTHER_GRID: Final = (
    "check --period and --timezone; months and days of other zones cannot be stored, but their shorter bars can"
)
_LONG_PERIOD_SECONDS = 3_600
"""From this period on, a time in the last minute of a bar marks its end, as 23:59 does for a day."""
_ZERO = pa.scalar(Decimal(0), NUMBER)
_ID_ADVICE = "; if that column is not the exchange's trade id, pass --columns id=none"


def union_of_masks(masks: Iterable[pa.Array]) -> pa.Array:
    """Return where any mask is true; null counts as false."""
    return reduce(pc.or_kleene, masks).fill_null(False)


def check_rows(kind: str, rows: dict[str, pa.Array]) -> None:
    """Raise for the rows with impossible values."""
    if kind == "bars":
        masks = [pc.less(rows[name], _ZERO) for name in _VOLUMES if name in rows]
        masks += [pc.less_equal(rows["low"], _ZERO), *([pc.less(rows["trades"], 0)] if "trades" in rows else [])]
        for name in ("open", "close"):
            masks += [pc.less(rows[name], rows["low"]), pc.greater(rows[name], rows["high"])]
        expected = "0 < low <= open, close <= high and no negative volume"
        shown = [*_PRICES, "volume"]
    else:
        masks = [pc.less_equal(rows["price"], _ZERO), pc.less(rows["amount"], _ZERO)]
        expected = "a price above 0 and an amount from 0"
        shown = ["price", "amount"]
    is_bad = union_of_masks(masks)

    def describe(index: int) -> str:
        values = ((name, rows[name][index].as_py()) for name in shown if name in rows)
        found = ", ".join(f"{name} {value.normalize():f}" for name, value in values if value is not None)
        return f"expected {expected}, found {found}"

    if pc.any(is_bad).as_py():
        raise BadCellError(pc.indices_nonzero(is_bad).to_pylist(), describe)


def count_time_intervals(times: pa.Array) -> Counter[int]:
    """Count the distances between neighboring times."""
    values, counts = np.unique(np.diff(np.unique(times.to_numpy())), return_counts=True)
    return Counter(dict(zip(values.tolist(), counts.tolist(), strict=True)))


def usual_period(counted: Counter[int]) -> int | None:
    """Return the period in seconds of bars with these distances."""
    if not counted:
        return None
    usual = min(counted, key=lambda ns: (-counted[ns], ns))
    shortest = min(counted)
    # Prefer the shortest distance if it divides all others, since a quiet market has few adjacent bars.
    return max(1, (usual if any(ns % shortest for ns in counted) else shortest) // SECOND_NS)


def bar_starts(ends_ns: pa.Array, period_seconds: int) -> pa.Array:
    """Return the starts of bars that are marked by their end, or by their last minute, second or fraction of one."""
    ends = -(-ends_ns.to_numpy() // SECOND_NS)
    if period_seconds > 1:
        ends += (ends + 1) % math.gcd(period_seconds, 86_400) == 0
    if period_seconds >= _LONG_PERIOD_SECONDS:
        ends += 60 * ((ends + 60) % math.gcd(period_seconds, 86_400) == 0)
    return pa.array((ends - period_seconds) * SECOND_NS)


def grid_offsets(times: pa.ChunkedArray, period_seconds: int) -> Any:
    """Return how far each time lies after the start of its period."""
    return (times.to_numpy() - origin_seconds(period_seconds) * SECOND_NS) % (period_seconds * SECOND_NS)


def is_mostly_on_grid(off_grid: int, count: int) -> bool:
    """Return whether most bars start on the period's grid."""
    return 2 * off_grid < count


def off_grid_error(rows: pa.Table, period_seconds: int) -> SettingsError:
    """Return the error for bars that do not start on the period's UTC grid, with advice on the likely cause."""
    offsets = grid_offsets(rows["time"], period_seconds)
    off_grid = np.flatnonzero(offsets)
    first = rows.slice(off_grid[0], 1).to_pylist()[0]
    weekday, rest_ns = divmod(int(offsets[0]) % (WEEK_SECONDS * SECOND_NS), DAY_NS)
    last_seconds = 60 if period_seconds >= _LONG_PERIOD_SECONDS else 1
    if (offsets >= (period_seconds - last_seconds) * SECOND_NS).all():
        advice = "the times seem to mark the bars' ends, so pass --bar-time end"
    elif period_seconds % WEEK_SECONDS == 0 and weekday and not rest_ns and (offsets == offsets[0]).all():
        advice = (
            f"these weeks begin on a {calendar.day_name[weekday]}, and stored ones on a Monday, so import daily bars, "
            "from which history makes weeks"
        )
    elif is_mostly_on_grid(len(off_grid), len(rows)):
        advice = "check --period and --timezone, or pass --skip-off-grid"
    else:
        advice = OTHER_GRID
    return SettingsError(
        f"{first['imported_from']}, row {abs(first['order'])}: expected bars that start on the UTC grid of "
        f"{format_period(period_seconds)}, found {len(off_grid)} of {len(rows)} that do not, the first at "
        f"{format_ns(first['time'])}; {advice}"
    )


def unique_bars(rows: pa.Table) -> tuple[pa.Table, pa.Table]:
    """Return the unique bars by time and, separately, the rows that contradict each other.

    If a bar was saved twice, once while it was still running, the row with more volume is kept.
    """
    fullness = [("volume", "ascending"), ("quote_volume", "ascending"), ("is_unfinished", "descending")]
    rows = rows.sort_by([("time", "ascending"), *fullness, ("order", "ascending")])
    if len(rows) < 2:
        return rows, rows[:0]
    early = rows.slice(0, len(rows) - 1)
    late = rows.slice(1)
    is_repeat = pc.equal(early["time"], late["time"])
    narrows = union_of_masks([pc.greater(early["high"], late["high"]), pc.less(early["low"], late["low"])])
    differs = union_of_masks([narrows, pc.not_equal(early["open"], late["open"])])
    # An unfinished or zero-volume row is no conflict: a running bar without a trade repeats the previous close.
    is_firm = pc.and_not(pc.greater(early["volume"], _ZERO).fill_null(True), early["is_unfinished"])
    clashes = early.filter(pc.and_(is_repeat, pc.and_(differs, is_firm)))
    return _split_off_clashes(rows, pa.chunked_array([*pc.invert(is_repeat).chunks, [True]]), clashes, "time")


def unique_trades(rows: pa.Table) -> tuple[pa.Table, pa.Table]:
    """Return the unique trades by id and, separately, the rows whose id belongs to several different trades.

    Raises:
        SettingsError: files without ids disagree.
    """
    if len(rows) < 2 or pc.all(pc.less(rows["id"][:-1], rows["id"][1:])).as_py():
        return rows, rows[:0]
    rows = rows.sort_by("id")
    early = rows.slice(0, len(rows) - 1)
    late = rows.slice(1)
    is_repeat = pc.equal(early["id"], late["id"])
    differs = union_of_masks(pc.not_equal(early[name], late[name]) for name in ("time", "price", "amount", "taker_buy"))
    clashes = early.filter(pc.and_(is_repeat, differs))
    if len(clashes) and clashes["id"][0].as_py() < 0:
        when = format_ns(clashes["time"][0].as_py())
        raise SettingsError(f"expected files without ids to agree, found other trades at {when}; join the files")
    return _split_off_clashes(rows, pa.chunked_array([[True], *pc.invert(is_repeat).chunks]), clashes, "id")


def clash_lines(clashes: pa.Table) -> list[str]:
    """Describe the first rows that contradict each other."""
    lines = []
    for row in clashes[:LISTED_MAX].to_pylist():
        place = f"{row['imported_from']}, " if "imported_from" in row else ""
        when = format_ns(row["time"])
        fault = (
            f"expected one trade for the id {row['id']}, found different ones (this one at {when})"
            if "id" in row
            else f"expected one bar at {when}, found it twice with other prices"
        )
        lines.append(f"{place}row {abs(row['order'])}: {fault}")
    return lines


def clash_error(clashes: pa.Table, good: int) -> BadRowsError:
    """Return the error for rows that contradict each other. ``good`` is the number of other rows."""
    advice = _ID_ADVICE if "id" in clashes.column_names else "; if they are of two markets, pass --columns symbol=NAME"
    return BadRowsError(listing(clash_lines(clashes), len(clashes), good) + advice)


def _split_off_clashes(
    rows: pa.Table, is_kept: pa.ChunkedArray, clashes: pa.Table, key: str
) -> tuple[pa.Table, pa.Table]:
    is_clash = pc.is_in(rows[key], clashes[key].combine_chunks())
    return rows.filter(pc.and_not(is_kept, is_clash)), rows.filter(is_clash)


def with_synthetic_ids(rows: pa.Table) -> pa.Table:
    """Number trades that have no id by their time, so that the same file always gets the same numbers.

    The numbers are negative, which no exchange's are.
    """
    rows = rows.sort_by([("time", "ascending"), ("order", "ascending")])
    numbers = generated_numbers(rows["time"].to_numpy())
    return rows.set_column(rows.schema.get_field_index("id"), "id", pa.array(numbers))


def distinct_identified_trades(files: Sequence[pa.Table]) -> pa.Table:
    """Join files whose trades have only an ``exchange_trade_id``, given the oldest file first, and number the trades.

    A row is a repeat only if its id, time and values all are. Files may be cut amid the trades of one timestamp.
    """
    rows = pa.concat_tables(one.sort_by([("time", "ascending"), ("order", "ascending")]) for one in files)
    names = ["exchange_trade_id", "time", "price", "amount", "taker_buy"]
    places = rows.select(names).append_column("place", pa.array(np.arange(len(rows))))
    firsts = places.group_by(names, use_threads=False).aggregate([("place", "min")])["place_min"]
    rows = rows.take(np.sort(firsts.to_numpy())).sort_by("time")
    numbers = generated_numbers(rows["time"].to_numpy())
    return rows.set_column(rows.schema.get_field_index("id"), "id", pa.array(numbers))
