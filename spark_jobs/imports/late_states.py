"""Recognizes the states of a capture that the live feed has already stored as late (decision 0091).

A capture has no pings, so by itself it would take them for timely, and its numbers would prove their time.
"""

from __future__ import annotations

from collections import Counter
from contextlib import closing

import numpy as np
import pyarrow as pa

from relay.model.kinds.form import own_columns
from relay.model.kinds.kind import Kind
from relay.model.ranges import Range
from relay.tables import TableSettings
from relay.tables.reader import open_tables

__all__ = ["without_late_copies"]


def without_late_copies(rows: pa.Table, kind: Kind, tables: TableSettings) -> pa.Table:
    """Return one ticker's rows without those in the kind's table of late states. That leaves a hole in their numbers.

    A copy has the same values and the same time of receipt. Another host may have received that state on time.
    """
    times = rows["time_ns"].to_numpy()
    is_undated = times == rows["received_ns"].to_numpy()
    if kind.late is None or not is_undated.any():
        return rows
    within = Range(int(times.min()), int(times.max()) + 1)
    with closing(open_tables(tables)) as lake:
        late = lake.snapshot(kind.late).read(rows["ticker"][0].as_py(), within)
    names = ["time_ns", *(column.name for column in own_columns(kind))]
    # Match one for one, because the newest state of a socket read is not late, and may equal an earlier one.
    unmatched = Counter(tuple(row.values()) for row in late.select(names).to_pylist())
    places = np.flatnonzero(is_undated & np.isin(times, late["time_ns"].to_numpy()))
    is_kept = np.ones(len(rows), bool)
    for place, row in zip(places.tolist(), rows.select(names).take(places).to_pylist(), strict=True):
        values = tuple(row.values())
        if unmatched[values]:
            unmatched[values] -= 1
            is_kept[place] = False
    return rows.filter(is_kept)
