"""Converts the inventory to and from the Arrow table that a reader sends (spec 0029), without an object per range."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict
from itertools import accumulate, islice, pairwise

import pyarrow as pa

from relay.model.range_array import RangeArray
from relay.model.ranges import Range
from relay.tables.values import StoredSeries, StoredSource

__all__ = ["inventory_table", "table_to_inventory"]

_PLAIN = ("ticker", "kind", "period_seconds", "rows", "size_bytes")
_RANGES = ("covered", "provisional", "from_ticks", "proved", "checked", "incomplete")


def inventory_table(found: Sequence[StoredSeries]) -> pa.Table:
    """Return a row for each series, with its fields as columns."""
    if not found:
        return pa.table({})
    columns = {name: pa.array([getattr(one, name) for one in found]) for name in _PLAIN}
    columns["span"] = pa.array([asdict(one.span) for one in found])
    columns |= {name: _ranges_to_list_array([getattr(one, name) for one in found]) for name in _RANGES}
    sources = [source for one in found for source in one.sources]
    names = pa.array([one.name for one in sources], pa.string())
    rows = pa.array([one.rows for one in sources], pa.int64())
    items = pa.StructArray.from_arrays(
        [names, rows, _ranges_to_list_array([one.ranges for one in sources])], ["name", "rows", "ranges"]
    )
    columns["sources"] = pa.ListArray.from_arrays([0, *accumulate(len(one.sources) for one in found)], items)
    return pa.table(columns).select(list(StoredSeries.__dataclass_fields__))


def table_to_inventory(table: pa.Table) -> list[StoredSeries]:
    """Reverse :func:`inventory_table`. An older reader's table may lack the sources and the later ranges."""
    found = []
    for rows in filter(len, table.to_batches()):
        columns = {name: rows[name].to_pylist() for name in _PLAIN}
        columns["span"] = [Range(**one) for one in rows["span"].to_pylist()]
        columns |= {name: _list_array_to_ranges(rows[name]) for name in _RANGES if name in rows.column_names}
        if "sources" in rows.column_names:
            columns["sources"] = _list_array_to_sources(rows["sources"])
        found += [StoredSeries(**{name: cells[at] for name, cells in columns.items()}) for at in range(len(rows))]
    return found


def _ranges_to_list_array(cells: Sequence[Sequence[Range]]) -> pa.ListArray:
    flat = RangeArray.of(*cells)
    items = pa.StructArray.from_arrays([flat.starts, flat.ends], ["start_ns", "end_ns"])
    return pa.ListArray.from_arrays([0, *accumulate(map(len, cells))], items)


def _list_array_to_ranges(lists: pa.ListArray) -> list[RangeArray]:
    items = lists.values
    # Older readers give a column of empty lists no type.
    flat = RangeArray(items.field("start_ns"), items.field("end_ns")) if len(items) else RangeArray()
    return [flat[start:end] for start, end in pairwise(lists.offsets.to_pylist())]


def _list_array_to_sources(lists: pa.ListArray) -> list[tuple[StoredSource, ...]]:
    items = lists.flatten()
    if not len(items):
        return [()] * len(lists)
    names, rows = (items.field(name).to_pylist() for name in ("name", "rows"))
    sources = map(StoredSource, names, rows, _list_array_to_ranges(items.field("ranges")), strict=False)
    return [tuple(islice(sources, count)) for count in lists.value_lengths().to_pylist()]
