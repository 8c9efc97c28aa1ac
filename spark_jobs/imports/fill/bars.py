"""Fills bars with those that the source has covered."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.periods import SECOND_NS
from relay.model.ranges import Range
from relay.tables.read.matching import places_in
from relay.tables.rows.merge import differing_bars
from spark_jobs.imports.fill.task import FillTask, without
from spark_jobs.imports.resolve import bar_spans

__all__ = ["BarFill"]

_PAGE_BARS = 200_000


class BarFill:
    """Fills a series of bars. A stored bar stays even if provisional or incomplete, and its time stays uncovered.

    Attributes:
        filled: the missing time that is covered once :meth:`tables` are stored.
    """

    def __init__(self, task: FillTask) -> None:
        self._task = task
        self._period = task.offered.period_seconds
        self.filled = task.fillable

    def tables(self) -> Iterator[pa.Table]:
        """Yield the rows to store."""
        step_ns = _PAGE_BARS * self._period * SECOND_NS
        within = self._task.within
        for start_ns in range(within.start_ns, within.end_ns, step_ns):
            yield self._lacking(Range(start_ns, min(within.end_ns, start_ns + step_ns)))

    def _lacking(self, page: Range) -> pa.Table:
        task = self._task
        offered = task.source.read_bars(task.offered.ticker, self._period, within=page)
        offered = offered.filter(places_in(task.offered.covered, _starts_ns(offered)) >= 0)
        stored = task.view.read(page)
        is_unsettled = pc.or_(stored["incomplete"], stored["is_provisional"].fill_null(False))
        settled = stored.filter(pc.invert(is_unsettled))
        is_new = ~np.isin(_starts_ns(offered), _starts_ns(stored))
        only_stored = _starts_ns(settled)[~np.isin(_starts_ns(settled), _starts_ns(offered))]
        only_offered = _starts_ns(offered)[is_new]
        found = {
            "bars with other values": _starts_ns(differing_bars(offered, settled)),
            "bars that only the source has": only_offered[places_in(task.proved, only_offered) >= 0],
            "bars that only the tables have": only_stored[places_in(task.offered.covered, only_stored) >= 0],
        }
        for what, starts_ns in found.items():
            if len(starts_ns):
                task.report.disagree(len(starts_ns), int(starts_ns.min()), what)
        doubtful = np.concatenate([_starts_ns(stored.filter(is_unsettled)), *found.values()])
        self.filled = without(self.filled, bar_spans(pa.chunked_array([np.unique(doubtful)]), self._period))
        return offered.filter(is_new & (places_in(task.missing, _starts_ns(offered)) >= 0))


def _starts_ns(bars: pa.Table) -> Any:
    return bars["start"].cast(pa.int64()).to_numpy() * 1_000
