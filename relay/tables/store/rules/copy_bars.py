"""Fills missing bars from the ranges that the source's coverage includes."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.periods import SECOND_NS
from relay.model.ranges import Range, subtract_all
from relay.tables.read.matching import range_indices
from relay.tables.rows.merge import differing_bars
from relay.tables.store.batches import CopyBatch
from relay.tables.store.spans import bar_spans, bar_starts_ns

__all__ = ["BarFill"]

_PAGE_BARS = 200_000


class BarFill:
    """Fills a series of bars. A stored bar stays even if provisional or incomplete, and its time stays uncovered.

    Attributes:
        filled: the missing time that is covered once :meth:`tables` are stored.
    """

    def __init__(self, batch: CopyBatch) -> None:
        self._batch = batch
        self._period = batch.offered.period_seconds
        self.filled = batch.fillable_ranges

    def tables(self) -> Iterator[pa.Table]:
        """Yield the rows to store."""
        step_ns = _PAGE_BARS * self._period * SECOND_NS
        within = self._batch.within
        for start_ns in range(within.start_ns, within.end_ns, step_ns):
            yield self._bars_to_add(Range(start_ns, min(within.end_ns, start_ns + step_ns)))

    def _bars_to_add(self, page: Range) -> pa.Table:
        batch = self._batch
        offered = batch.source.read_bars(batch.offered.ticker, self._period, within=page)
        offered = offered.filter(range_indices(batch.offered.covered, bar_starts_ns(offered)) >= 0)
        stored = batch.table.read(page)
        is_unsettled = pc.or_(stored["incomplete"], stored["is_provisional"].fill_null(False))
        settled = stored.filter(pc.invert(is_unsettled))
        is_new = ~np.isin(bar_starts_ns(offered), bar_starts_ns(stored))
        only_stored = bar_starts_ns(settled)[~np.isin(bar_starts_ns(settled), bar_starts_ns(offered))]
        only_offered = bar_starts_ns(offered)[is_new]
        found = {
            "bars with other values": bar_starts_ns(differing_bars(offered, settled)),
            "bars that only the source has": only_offered[range_indices(batch.proved, only_offered) >= 0],
            "bars that only the tables have": only_stored[range_indices(batch.offered.covered, only_stored) >= 0],
        }
        for what, starts_ns in found.items():
            if len(starts_ns):
                batch.on_disagreement(len(starts_ns), int(starts_ns.min()), what)
        unconfirmed = np.concatenate([bar_starts_ns(stored.filter(is_unsettled)), *found.values()])
        self.filled = subtract_all(self.filled, bar_spans(pa.chunked_array([np.unique(unconfirmed)]), self._period))
        return offered.filter(is_new & (range_indices(batch.missing, bar_starts_ns(offered)) >= 0))
