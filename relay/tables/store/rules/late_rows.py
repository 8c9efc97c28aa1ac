"""Drops a feed's late rows if the table has meanwhile got them from a file or a fetch, under other numbers.

Rows may wait for hours in the event log or in an ingestor's spill, where a fetch or a fill cannot see them. Books need
none of this, because a read follows one run. ``overlapping_runs`` compares the other states.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import TICK
from relay.model.kinds.tick.matching import is_local
from relay.tables.read.matching import match_rows, read_nearby_stored_rows
from relay.tables.read.series_snapshot import SeriesSnapshot

__all__ = ["without_file_copies"]


def without_file_copies(
    rows: pa.Table, kind: Kind, snapshot: Callable[[], SeriesSnapshot], *, before_ns: int, contested: Mapping[str, int]
) -> pa.Table:
    """Drop the rows that are stored from a file or a fetch. To save reads, only those before a time are checked.

    Args:
        contested: by ticker, a later time up to which a feed's page may have brought its trades.
    """
    if kind.has_state or kind.no_feed or not len(rows):
        return rows
    is_late = rows["time_ns"].to_numpy() < before_ns
    if kind is TICK and (later := {ticker: ns for ticker, ns in contested.items() if ns > before_ns}):
        places = pc.index_in(rows["ticker"], pa.array(list(later)))
        until_ns = pa.array(later.values(), pa.int64()).take(places).fill_null(0)
        is_late |= rows["time_ns"].to_numpy() < until_ns.to_numpy()
    if kind is TICK and is_late.any():
        is_late &= is_local(rows[kind.storage.number].to_numpy())
    places = np.flatnonzero(is_late)
    if not len(places):
        return rows
    stored = snapshot()
    tickers = rows["ticker"].take(places)
    is_kept = np.ones(len(rows), bool)
    for ticker in pc.unique(tickers).to_pylist():
        own = places[pc.equal(tickers, ticker).to_numpy()]
        is_kept[own] = ~_is_stored_from_file(rows.take(own), kind, stored)
    return rows if is_kept.all() else rows.filter(is_kept)


def _is_stored_from_file(rows: pa.Table, kind: Kind, stored: SeriesSnapshot) -> np.ndarray:
    is_copy = pc.field("imported_from").is_valid() | pc.field("fetched_from").is_valid()
    of_files = read_nearby_stored_rows(stored, kind, rows).filter(is_copy)
    # The log may hold a record twice, and rows without ids are matched one for one.
    _, firsts, places = np.unique(rows[kind.storage.number].to_numpy(), return_index=True, return_inverse=True)
    return np.asarray(match_rows(kind, rows.take(firsts), of_files).is_stored[places])
