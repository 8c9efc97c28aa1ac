"""The best levels of a stored book on a time grid, in the columns of Tardis's ``book_snapshot`` files."""

from __future__ import annotations

from array import array
from itertools import chain

import numpy as np
import pyarrow as pa

from relay.protocol.books.levels import UNBOUNDED, known_counts, narrowed
from relay.protocol.books.stored import ReadPage, sampled, stretches_of
from relay.protocol.kinds.storage import STORED_TIME, stored_numbers
from relay.protocol.ranges import Range

__all__ = ["grid_of", "sample_table"]


def grid_of(span: Range, every_ns: int) -> range:
    """Return the multiples of an interval in a range."""
    return range(-(-span.start_ns // every_ns) * every_ns, span.end_ns, every_ns)


def sample_table(read: ReadPage, ticker: str, grid: range, depth: int) -> pa.Table:
    """Return a row for each time. Its levels are null unless ``is_valid``: the book is known and complete.

    Levels beyond the book's known range are null too. ``complete_from`` and ``complete_to`` are the prices up to which
    a row lacks no level, or null if it has the whole side.
    """
    edges: list[int | None] = []
    units, scales, sequences, empty = array("q"), array("q"), list[int | None](), array("q", bytes(16 * depth))
    for cursor in sampled(stretches_of(read, Range(grid[0], grid[-1] + 1)) if grid else (), grid):
        known = cursor if cursor is not None and cursor.is_complete else None
        bounds = narrowed(known.levels, known.bounds, depth) if known else UNBOUNDED
        counts = known_counts(known.levels.copy(depth), bounds) if known else (0, 0)
        edges += bounds
        for is_ask in (True, False):
            levels = known.levels.side(is_ask, 0, counts[is_ask]) if known else []
            units.extend(chain.from_iterable(levels))
            units.extend(empty[2 * len(levels) :])
        scales.extend((*known.levels.decimals, 1) if known else (0, 0, 0))
        sequences.append(known.value("sequence") if known else None)
    cells, of_rows = (
        np.array(units, np.int64).reshape(len(grid), 2, depth, 2),
        np.array(scales, np.int64).reshape(-1, 3),
    )
    columns = {
        "ticker": pa.repeat(pa.scalar(ticker), len(grid)),
        "time": pa.array(np.array(grid, np.int64) // 1000, STORED_TIME),
        "is_valid": pa.array(of_rows[:, 2] == 1),
        "sequence": pa.array(sequences, pa.int64()),
    }
    for level in range(depth):
        for side, name in enumerate(("asks", "bids")):
            is_null = cells[:, side, level, 1] == 0
            for at, what in enumerate(("price", "amount")):
                columns[f"{name}[{level}].{what}"] = stored_numbers(cells[:, side, level, at], of_rows[:, at], is_null)
    for side, name in enumerate(("complete_from", "complete_to")):
        prices = np.array([edge or 0 for edge in edges[side::2]], np.int64)
        is_null = np.array([edge is None for edge in edges[side::2]], bool)
        columns[name] = stored_numbers(prices, of_rows[:, 0], is_null)
    return pa.table(columns)
