"""The reader's result: its columns, the checks of each row, and ordering without duplicates."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from decimal import Decimal
from functools import reduce
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import SettingsError
from relay.protocol.times import format_ns
from relay.recordings.numbers import NUMBER
from relay.recordings.source import BadCellError

__all__ = ["ROW_COLUMNS", "any_of", "check_rows", "distances", "made_up_ids", "unique_bars", "unique_trades"]

_PRICES = ("open", "high", "low", "close")
_VOLUMES = ("volume", "quote_volume", "buy_volume", "sell_volume", "buy_quote_volume")
_INT, _FLAG = pa.int64(), pa.bool_()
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
    ),
}
"""``time`` is in nanoseconds. ``order`` rises from the file's oldest row to its newest. Absent values are null."""
_ZERO = pa.scalar(Decimal(0), NUMBER)
_ID_ADVICE = "; if that column is not the exchange's trade id, pass --columns id=none"


def any_of(masks: Iterable[pa.Array]) -> pa.Array:
    """Return where any mask is true; null counts as false."""
    return reduce(pc.or_kleene, masks).fill_null(False)


def check_rows(kind: str, rows: dict[str, pa.Array]) -> None:
    """Raise for the first row whose values cannot be."""
    if kind == "bars":
        masks = [pc.less(rows[name], _ZERO) for name in _VOLUMES if name in rows]
        masks += [pc.less_equal(rows["low"], _ZERO), *([pc.less(rows["trades"], 0)] if "trades" in rows else [])]
        for name in ("open", "close"):
            masks += [pc.less(rows[name], rows["low"]), pc.greater(rows[name], rows["high"])]
        expected, shown = "0 < low <= open, close <= high and no negative volume", [*_PRICES, "volume"]
    else:
        masks = [pc.less_equal(rows["price"], _ZERO), pc.less(rows["amount"], _ZERO)]
        expected, shown = "a price above 0 and an amount from 0", ["price", "amount"]
    is_bad = any_of(masks)
    if pc.any(is_bad).as_py():
        index = pc.index(is_bad, True).as_py()
        found = ", ".join(f"{name} {(rows[name][index].as_py() or Decimal(0)).normalize():f}" for name in shown)
        raise BadCellError(index, f"expected {expected}, found {found}; correct the row, or check --columns")


def distances(times: pa.Array) -> Counter[int]:
    """Count the distances between neighboring times."""
    values, counts = np.unique(np.diff(np.unique(times.to_numpy())), return_counts=True)
    return Counter(dict(zip(values.tolist(), counts.tolist(), strict=True)))


def unique_bars(rows: pa.Table) -> pa.Table:
    """Return bars by time. Of a bar that was saved twice, once while it was running, the fuller row stays.

    Raises:
        SettingsError: two rows of one time are not states of the same bar.
    """
    rows = rows.sort_by(
        [("time", "ascending"), ("volume", "ascending"), ("is_unfinished", "descending"), ("order", "ascending")]
    )
    if len(rows) < 2:
        return rows
    early, late = rows.slice(0, len(rows) - 1), rows.slice(1)
    is_repeat = pc.equal(early["time"], late["time"])
    narrows = any_of([pc.greater(early["high"], late["high"]), pc.less(early["low"], late["low"])])
    differs = any_of([narrows, pc.not_equal(early["open"], late["open"])])
    # A running bar without a trade only repeats the previous close.
    is_firm = pc.and_not(pc.greater(early["volume"], _ZERO), early["is_unfinished"])
    clashes = early.filter(pc.and_(is_repeat, pc.and_(differs, is_firm)))
    if len(clashes):
        raise SettingsError(
            f"expected one bar at {format_ns(clashes['time'][0].as_py())}, found it twice with other prices; "
            "remove the duplicate, or name the column of markets with --columns symbol=NAME"
        )
    return rows.filter(pa.chunked_array([*pc.invert(is_repeat).chunks, [True]]))


def unique_trades(rows: pa.Table) -> pa.Table:
    """Return trades by id, each once.

    Raises:
        SettingsError: two different trades have one id.
    """
    if len(rows) < 2 or pc.all(pc.less(rows["id"][:-1], rows["id"][1:])).as_py():
        return rows
    rows = rows.sort_by("id")
    early, late = rows.slice(0, len(rows) - 1), rows.slice(1)
    is_repeat = pc.equal(early["id"], late["id"])
    differs = any_of(pc.not_equal(early[name], late[name]) for name in ("time", "price", "amount", "taker_buy"))
    clashes = early.filter(pc.and_(is_repeat, differs))
    if len(clashes):
        number, when = clashes["id"][0].as_py(), format_ns(clashes["time"][0].as_py())
        if number < 0:
            raise SettingsError(f"expected files without ids to agree, found other trades at {when}; join the files")
        raise SettingsError(f"expected one trade for the id {number}, found different ones (one at {when}){_ID_ADVICE}")
    return rows.filter(pa.chunked_array([[True], *pc.invert(is_repeat).chunks]))


def made_up_ids(rows: pa.Table) -> pa.Table:
    """Number trades that have no id by their time, so that the same file always gets the same numbers.

    The numbers are negative, which no exchange's are.
    """
    rows = rows.sort_by([("time", "ascending"), ("order", "ascending")])
    steps = np.arange(len(rows))
    numbers = np.maximum.accumulate(rows["time"].to_numpy() - steps) + steps - 2**62
    return rows.set_column(rows.schema.get_field_index("id"), "id", pa.array(numbers))
