"""Turns the rows that only the tables have, and those that only a witness has, into differences."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from decimal import Decimal
from typing import Any

import numpy as np
import pyarrow as pa

from relay.model.kinds.form import own_columns
from relay.model.kinds.kind import Kind
from relay.model.kinds.matching import TIME_STEP_NS
from relay.model.kinds.registry import TICK
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range
from relay.model.scaled import plain_text
from relay.tables.check_results import Difference, DifferenceCollector
from relay.tables.read.matching import range_indices

__all__ = ["record_unmatched_rows", "rows_in_ranges", "trim_edge_milliseconds"]

_TEXT_LENGTH_MAX = 200


def rows_in_ranges(rows: pa.Table, ranges: Sequence[Range]) -> pa.Table:
    """Return the rows of ascending ranges."""
    return rows.filter(range_indices(ranges, rows["time_ns"]) >= 0)


def trim_edge_milliseconds(ranges: Iterable[Range]) -> list[Range]:
    """Return ranges without their first and last millisecond, of whose trades a source may have only some."""
    steps = ((one.start_ns // TIME_STEP_NS + 1, (one.end_ns - 1) // TIME_STEP_NS) for one in ranges)
    return [Range(start * TIME_STEP_NS, end * TIME_STEP_NS) for start, end in steps if start < end]


def record_unmatched_rows(findings: DifferenceCollector, kind: Kind, *, stored: pa.Table, witnessed: pa.Table) -> None:
    """Add one difference for each second that has unmatched rows. It shows the first such row of each side."""
    ours = _first_index_by_second(stored)
    theirs = _first_index_by_second(witnessed)
    for second in sorted(ours.keys() | theirs.keys()):
        if findings.admits(second * SECOND_NS):
            own = _row_as_dict(stored, ours.get(second))
            other = _row_as_dict(witnessed, theirs.get(second))
            texts = _format_row(kind, own, other), _format_row(kind, other, own)
            findings.add(Difference((own or other)["time_ns"], "trade" if kind is TICK else "row", *texts))


def _first_index_by_second(rows: pa.Table) -> dict[int, int]:
    seconds, places = np.unique(rows["time_ns"].to_numpy() // SECOND_NS, return_index=True)
    return dict(zip(seconds.tolist(), places.tolist(), strict=True))


def _row_as_dict(rows: pa.Table, place: int | None) -> Mapping[str, Any]:
    return {} if place is None else dict(rows.slice(place, 1).to_pylist()[0])


def _format_row(kind: Kind, row: Mapping[str, Any], other: Mapping[str, Any]) -> str:
    if not row:
        return "none"
    if kind is TICK:
        side = {True: "a buy", False: "a sell", None: "a trade"}[row["taker_buy"]]
        return f"{side} of {plain_text(row['amount'])} at {plain_text(row['price'])}"
    names = [one.name for one in own_columns(kind) if row[one.name] != other.get(one.name)]
    names = names or ["time_ns" if row["time_ns"] != other.get("time_ns") else "received_ns"]
    return ", ".join(f"{name} {_format_differing_value(row[name], other.get(name))}" for name in names)[
        :_TEXT_LENGTH_MAX
    ]


def _format_differing_value(value: object, other: object) -> str:
    if isinstance(value, list) and isinstance(other, list):
        return str([one for at, one in enumerate(value) if [one] != other[at : at + 1]])
    return plain_text(value) if isinstance(value, Decimal) else str(value)
