"""Stores fetched rows that have no numbers of their own, books and trades, only where the table lacks them."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import pyarrow as pa

from relay.model.books.fill import reader_of
from relay.model.kinds.matching import DISORDER_NS
from relay.model.kinds.registry import TICK
from relay.model.ranges import Range, subtract
from relay.tables.read.matching import is_well_inside, match_rows
from relay.tables.read.series_snapshot import SeriesSnapshot
from relay.tables.store.hole_fills import FreeNumbers, book_holes, filled_books

__all__ = ["lacking_books", "lacking_trades"]


def lacking_books(
    rows: pa.Table, claimed: Sequence[Range], stored: SeriesSnapshot, numbers: FreeNumbers
) -> tuple[pa.Table, list[Range]]:
    """Return the rows for the holes in the claimed time, and the time that stays missing although it was claimed."""
    if not len(rows):
        return rows, list(claimed)
    # A record ends with the whole book with which the next one begins.
    _, firsts = np.unique(rows["number"].to_numpy(), return_index=True)
    order = firsts[np.argsort(rows["time_ns"].to_numpy()[firsts], kind="stable")]
    holes = book_holes(stored, rows["ticker"][0].as_py(), claimed)
    # Slices spare a copy of every level.
    parts = np.split(order, np.flatnonzero(np.diff(order) != 1) + 1)
    ordered = pa.concat_tables(rows.slice(part[0], len(part)) for part in parts)
    runs = list(filled_books(reader_of(ordered), holes, numbers))
    filled = [Range(run["time_ns"][0].as_py(), run["time_ns"][-1].as_py() + 1) for run in runs]
    return pa.concat_tables([rows[:0], *runs]), [part for hole in holes for part in subtract(hole, filled)]


def lacking_trades(
    rows: pa.Table, claimed: Sequence[Range], stored: SeriesSnapshot, numbers: FreeNumbers
) -> pa.Table | None:
    """Return the trades of the claimed time that are not stored, as one run for each range.

    Returns:
        None if a stored trade in that time matches no fetched trade. Storing them could then duplicate it.
    """
    if not len(rows):
        return rows
    rows = rows.sort_by("time_ns")
    times = rows["time_ns"].to_numpy()
    runs = []
    for within in claimed:
        start, end = times.searchsorted([within.start_ns, within.end_ns]).tolist()
        if start == end:
            continue
        own = rows.slice(start, end - start)
        ticker = own["ticker"][0].as_py()
        near = stored.read(ticker, Range(within.start_ns - DISORDER_NS, within.end_ns + DISORDER_NS))
        matches = match_rows(TICK, own, near)
        if (~matches.is_offered & is_well_inside([within], near["time_ns"])).any():
            return None
        new = own.filter(~matches.is_stored)
        if len(new):
            runs.append(numbers.numbered(new))
    return pa.concat_tables([rows[:0], *runs])
