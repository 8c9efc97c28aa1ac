"""Arithmetic on half-open ranges in the columns ``start_ns`` and ``end_ns``, for each key, without Python objects."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

__all__ = ["contained_range_mask", "flat_ranges", "joined_ranges"]


def flat_ranges(rows: pa.Table, column: str, others: Sequence[str]) -> pa.Table:
    """Return a row for each range of a list column that is not empty, with other columns of its row."""
    lists = rows[column].combine_chunks() if len(rows) else pa.array([], rows[column].type)
    ranges = pc.list_flatten(lists)
    # Derive the parent rows from the list lengths, because a null list may still occupy values.
    owners = np.repeat(np.arange(len(rows)), pc.list_value_length(lists).fill_null(0).to_numpy())
    flat = rows.select(list(others)).take(owners)
    flat = flat.append_column("start_ns", ranges.field("start_ns")).append_column("end_ns", ranges.field("end_ns"))
    return flat.filter(pc.less(flat["start_ns"], flat["end_ns"]))


def joined_ranges(flat: pa.Table, key: Sequence[str], *, least: Sequence[str] = ()) -> pa.Table:
    """Return the ranges of each key ascending, with those that touch or overlap joined.

    Args:
        least: integer columns of which each joined range gets the lowest value.
    """
    names = [*key, "start_ns", "end_ns", *least]
    if not len(flat):
        return flat.select(names)
    ordered = flat.select(names).sort_by([(name, "ascending") for name in (*key, "start_ns")])
    starts, ends = _ranks_offset_by_key(ordered, key)
    firsts = np.append(0, np.flatnonzero(starts[1:] > np.maximum.accumulate(ends)[:-1]) + 1)
    joined = ordered.select([*key, "start_ns"]).take(firsts)
    joined = joined.append_column("end_ns", pa.array(np.maximum.reduceat(ordered["end_ns"].to_numpy(), firsts)))
    for name in least:
        joined = joined.append_column(name, pa.array(np.minimum.reduceat(ordered[name].to_numpy(), firsts)))
    return joined


def contained_range_mask(inner: pa.Table, outer: pa.Table, key: Sequence[str]) -> np.ndarray:
    """Return a mask of the inner ranges that lie within one outer range of the same key."""
    if not len(inner) or not len(outer):
        return np.zeros(len(inner), bool)
    names = [*key, "start_ns", "end_ns"]
    both = pa.concat_tables([outer.select(names).cast(inner.select(names).schema), inner.select(names)])
    # The sort is stable, so an outer range precedes the inner ones that start with it.
    order = pc.sort_indices(both, [(name, "ascending") for name in (*key, "start_ns")]).to_numpy()
    _, ends = _ranks_offset_by_key(both.take(order), key)
    is_inside = np.empty(len(both), bool)
    is_inside[order] = ends <= np.maximum.accumulate(np.where(order < len(outer), ends, -1))
    return is_inside[len(outer) :]


def _ranks_offset_by_key(ordered: pa.Table, key: Sequence[str]) -> tuple[np.ndarray, np.ndarray]:
    """Return starts and ends as ranks, shifted so that each key's ranks lie above those of the previous key."""
    count = len(ordered)
    _, ranks = np.unique(np.append(ordered["start_ns"].to_numpy(), ordered["end_ns"].to_numpy()), return_inverse=True)
    is_new = np.zeros(count, bool)
    for name in key:
        is_new[1:] |= pc.not_equal(ordered[name][1:], ordered[name][:-1]).to_numpy()
    shifts = np.cumsum(is_new) * 2 * count
    return ranks[:count] + shifts, ranks[count:] + shifts
