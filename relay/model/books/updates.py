"""Stored rows as a subscription would have given them: a snapshot first and after each gap, then deltas."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.books.levels import LEVELS_MAX, UNBOUNDED, Bounds
from relay.model.books.stored import BookCursor, ReadPage, Stretch, read_stretch_pages
from relay.model.kinds.book.storage import LEVEL_COLUMNS
from relay.model.kinds.registry import BOOK
from relay.model.kinds.storage import stored_numbers
from relay.model.ranges import Range

__all__ = ["level_table", "snapshot_row", "update_pages"]

_COLUMNS = BOOK.storage.columns


def update_pages(read: ReadPage, span: Range) -> Iterator[tuple[pa.Table, list[Range], int]]:
    """Yield for each page its updates, the ranges in which the book is known, and the time up to which it was read.

    Each update is one row, with the bounds and the depth that are in force. Checkpoints and empty deltas are left out.
    """
    cursor = BookCursor()
    has_begun = False
    proved_ns = 0
    limits = UNBOUNDED, 0
    for stretches, end_ns in read_stretch_pages(read, span):
        tables = [_COLUMNS.empty_table()]
        proved = []
        for stretch in stretches:
            proved.append(Range(proved_ns if stretch.is_continued else stretch.first_ns, stretch.until_ns + 1))
            proved_ns = stretch.until_ns + 1
            start = stretch.index_at(span.start_ns)
            if not has_begun:
                cursor.play(stretch.page, stretch.start, start)
                has_begun = stretch.until_ns >= span.start_ns or start < stretch.end
                if has_begun and (start > stretch.start or stretch.is_continued):
                    tables.append(snapshot_row(cursor, span.start_ns))
            rows, limits = _with_limits(stretch, limits)
            tables += _update_rows(stretch, rows, start, stretch.index_at(span.end_ns))
        # Report no progress until the first snapshot is yielded, because it may be dated before this page's end.
        yield pa.concat_tables(tables), proved, end_ns if has_begun else min(end_ns, span.start_ns)


def level_table(updates: pa.Table) -> pa.Table:
    """Return one row for each level of the updates, with exact numbers. An empty snapshot has one row of nulls.

    A level beyond ``complete_from`` or ``complete_to`` is right, but others around it may be missing. With a ``depth``,
    only so many levels of a side are known.
    """
    updates = updates.combine_chunks()
    parts = []
    decimals = [updates[name].to_numpy().astype(np.int64) for name in ("price_decimals", "amount_decimals")]
    for side in ("bid", "ask"):
        rows = pc.list_parent_indices(updates[f"{side}_prices"]).to_numpy()
        prices, amounts = (
            stored_numbers(pc.list_flatten(updates[f"{side}_{what}"]).to_numpy(), scale[rows], None)
            for what, scale in zip(("prices", "amounts"), decimals, strict=True)
        )
        parts.append(pa.table({"row": rows, "side": pa.repeat(side, len(rows)), "price": prices, "amount": amounts}))
    parts.append(pa.table({"row": np.flatnonzero(_level_counts(updates) == 0)}))
    levels = pa.concat_tables(parts, promote_options="default").sort_by("row")
    heads = updates.select(["ticker", "time", "time_ns", "received_ns", "number", "sequence"])
    heads = heads.append_column("is_snapshot", pc.equal(updates["kind"], "SNAPSHOT")).take(levels["row"])
    table = pa.table([*heads.columns, *levels.columns[1:]], names=heads.column_names + levels.column_names[1:])
    for name in ("complete_from", "complete_to"):
        is_null = updates[name].is_null().to_numpy().astype(bool)
        prices = stored_numbers(updates[name].fill_null(0).to_numpy(), decimals[0], is_null)
        table = table.append_column(name, prices.take(levels["row"]))
    return table.append_column("depth", updates["depth"].take(levels["row"]))


def _level_counts(rows: pa.Table) -> Any:
    return pc.add(pc.list_value_length(rows["bid_prices"]), pc.list_value_length(rows["ask_prices"])).to_numpy()


def snapshot_row(cursor: BookCursor, time_ns: int) -> pa.Table:
    """Return the cursor's book as one row with a time."""
    row = {name: cursor.value(name) for name in _COLUMNS.names if name not in LEVEL_COLUMNS}
    row |= {"kind": "SNAPSHOT", "time": time_ns // 1000, "time_ns": time_ns, "part": 0}
    bounds, row["depth"] = cursor.limits
    row["complete_from"], row["complete_to"] = bounds
    for side in ("bid", "ask"):
        levels = cursor.levels.side(side == "ask", 0, LEVELS_MAX)
        row[f"{side}_prices"] = [one[0] for one in levels]
        row[f"{side}_amounts"] = [one[1] for one in levels]
    return pa.Table.from_pylist([row], _COLUMNS)


def _with_limits(stretch: Stretch, before: tuple[Bounds, int]) -> tuple[pa.Table, tuple[Bounds, int]]:
    """Return a stretch's rows, each with the limits of the whole book before it, and the last of these limits."""
    page = stretch.page
    wholes = page.starts[(page.starts >= stretch.start) & (page.starts < stretch.end)]
    limits = [before, *map(page.limits, wholes.tolist())]
    positions = wholes.searchsorted(np.arange(stretch.start, stretch.end), "right")
    rows = page.rows.slice(stretch.start, stretch.end - stretch.start)
    columns = zip(*((low, high, depth) for (low, high), depth in limits), strict=True)
    for name, cells in zip(("complete_from", "complete_to", "depth"), columns, strict=True):
        field = _COLUMNS.field(name)
        rows = rows.set_column(rows.schema.get_field_index(name), field, pa.array(cells, field.type).take(positions))
    return rows, limits[-1]


def _update_rows(stretch: Stretch, rows: pa.Table, start: int, end: int) -> list[pa.Table]:
    if start >= end:
        return []
    rows = _merge_parts(rows.slice(start - stretch.start, end - start))
    kinds = rows["kind"]
    is_kept = pc.equal(kinds, "SNAPSHOT").to_numpy() | (pc.equal(kinds, "DELTA").to_numpy() & (_level_counts(rows) > 0))
    if start > stretch.start or stretch.is_continued:
        return [rows.filter(is_kept)]
    first = rows.slice(0, 1).set_column(_COLUMNS.get_field_index("kind"), _COLUMNS.field("kind"), [["SNAPSHOT"]])
    return [first, rows.slice(1).filter(is_kept[1:])]


def _merge_parts(rows: pa.Table) -> pa.Table:
    """Merge the rows of each multi-part update into one row."""
    is_first = rows["part"].to_numpy() == 0
    if is_first.all():
        return rows
    heads = rows.filter(is_first)
    bounds = np.append(np.flatnonzero(is_first), len(rows))
    columns = {name: heads[name] for name in _COLUMNS.names} | {"more": pa.repeat(pa.scalar(value=False), len(heads))}
    for name in LEVEL_COLUMNS:
        lists = rows[name].chunk(0)
        columns[name] = pa.ListArray.from_arrays(lists.offsets.take(bounds), lists.values, lists.type)
    return pa.table(columns, schema=_COLUMNS)
