"""Drops the late states that another ingestor has received on time (decision 0091)."""

from __future__ import annotations

from collections.abc import Callable, Mapping

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.kinds.matching import RECEIPT_LAG_NS
from relay.model.periods import MINUTE_NS
from relay.model.ranges import Range
from relay.tables.store.rules.overlapping_runs import DeduplicatedRows, interrupted_tickers

__all__ = ["without_timely_copies"]

_LATE_MAX_NS = 15 * MINUTE_NS
"""How late a state can arrive. Exchanges close a connection that has not answered their pings for ten minutes."""
_READ = ("ticker", "number", "time_ns", "sequence")


def without_timely_copies(
    late: pa.Table,
    timely: pa.Table,
    read_timely: Callable[[list[str], Range, pa.Schema], pa.Table],
    *,
    highest: Mapping[str, int],
    contested: Mapping[str, int],
) -> DeduplicatedRows:
    """Return the late rows whose sequence no timely row has. Rows that only continue their run cost no read.

    Args:
        timely: the rows of the same micro-batch.
        highest, contested: these attributes of the late rows' :class:`~relay.tables.store.table_version.TableVersion`.
    """
    if "sequence" not in late.column_names or late["sequence"].null_count == len(late):
        return DeduplicatedRows(late, {})
    times = late["time_ns"].to_numpy()
    within = Range(max(0, int(times.min()) - _LATE_MAX_NS), int(times.max()) + RECEIPT_LAG_NS)
    timely = timely.select(_READ)
    stored = read_timely(interrupted_tickers(late, "number", highest, contested), within, timely.schema)
    known = pa.concat_tables([timely, stored]).group_by("ticker").aggregate([("sequence", "list")])
    is_kept = np.ones(len(late), bool)
    ahead = {}
    for ticker, sequences in zip(known["ticker"].to_pylist(), known["sequence_list"], strict=True):
        is_own = pc.equal(late["ticker"], ticker).to_numpy()
        own = late["sequence"].filter(is_own)
        if own.null_count == len(own):
            continue
        is_kept[is_own] = ~pc.is_in(own, sequences.values, skip_nulls=True).to_numpy()
        if pc.greater(pc.max(sequences.values), pc.max(own)).as_py():
            ahead[ticker] = within.end_ns + _LATE_MAX_NS
    return DeduplicatedRows(late.filter(is_kept), ahead)
