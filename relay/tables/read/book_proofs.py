"""The proved time of a book with thousands of runs, by the rule of :mod:`~relay.tables.read.missing`.

A run that begins with a whole book, overlaps no other and has no uncertain range is complete, except for the time that
lost updates have invalidated. Only the other runs are rebuilt, once per process.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Hashable, Sequence
from functools import partial

import numpy as np
import numpy.typing as npt
from cachetools import LRUCache

from relay.model.books.journal import CHECKPOINT_NS
from relay.model.books.overlaps import repeated_numbers
from relay.model.books.uncertain_ranges import may_begin_run
from relay.model.evidence import Run
from relay.model.kinds.registry import BOOK
from relay.model.range_array import RangeArray
from relay.model.ranges import Range, intersect
from relay.model.scaled import INT64_MAX
from relay.tables.read.missing import Evidence, proved_time
from relay.tables.read.series_snapshot import SeriesSnapshot
from relay.tables.read.uncertain_ranges import UncertainRanges

__all__ = ["RUN_COLUMNS", "Runs", "cached_rebuild", "complete_book_ranges", "duplicate_row_numbers"]

RUN_COLUMNS = (*Run._fields, "size_bytes")
Runs = npt.NDArray[np.int64]
"""A row for each of the :data:`RUN_COLUMNS`, and a column for each run."""
_REBUILD_CACHE = LRUCache[Hashable, list[Range]](50_000, lambda proved: len(proved) + 1)
"""Cached results of rebuilding books. Any change of the rows changes the key: their numbers, times, ranges or size."""
_REBUILT_LOCK = threading.Lock()


def complete_book_ranges(
    snapshot: SeriesSnapshot,
    ticker: str,
    runs: Runs,
    uncertain_ranges: UncertainRanges,
    *,
    others: Sequence[Range],
    within: Range,
) -> RangeArray:
    """Return the time in which a book is complete, like :func:`~relay.tables.read.missing.proved_time`.

    Args:
        others: uncertain ranges in addition to those recorded in the manifests.
    """
    runs = _merge_runs(runs)
    firsts, _, first_ns, last_ns, _ = runs
    parts = RangeArray(first_ns, last_ns + 1).united()
    bounds = np.append(first_ns.searchsorted(parts.starts), len(firsts))
    wholes = np.sort(uncertain_ranges.whole_book_row_numbers(ticker))
    has_head = may_begin_run(firsts, first_ns) | (wholes.searchsorted(firsts, "right") > wholes.searchsorted(firsts))
    unsettled = RangeArray.of(uncertain_ranges.unsettled(ticker, others))
    is_uncertain = parts.overlap(unsettled)
    is_plain = (np.diff(bounds) == 1) & has_head[bounds[:-1]] & ~is_uncertain
    withdrawn = uncertain_ranges.withdrawn(ticker)
    suspects = RangeArray.of(unsettled, withdrawn).united()
    rebuilt: list[Range] = []
    for place in np.flatnonzero(~is_plain).tolist():
        part = parts[place]
        own = runs[:, bounds[place] : bounds[place + 1]]
        near = tuple(suspects.inside(part))
        key = snapshot.table_id, ticker, own.tobytes(), near, *intersect(within, [part])
        evidence = Evidence(list(map(Run, *own[:-1].tolist(), strict=True)), (), snapshot.pages_of(ticker), near)
        rebuilt += cached_rebuild(key, partial(proved_time, BOOK, evidence, within))
    return RangeArray.of(parts[is_plain].without(withdrawn), rebuilt).united()


def duplicate_row_numbers(snapshot: SeriesSnapshot, ticker: str | None, within: Range) -> dict[str, list[Range]]:
    """Return the numbers of the rows that another run repeats, of one ticker or of each. Only overlaps are read."""
    around = Range(max(0, within.start_ns - CHECKPOINT_NS), min(within.end_ns + CHECKPOINT_NS, INT64_MAX))
    runs = snapshot.summarized_runs(ticker, around)
    return {name: repeated_numbers(snapshot.pages_of(name), own, within) for name, own in runs.items()}


def cached_rebuild(key: Hashable, rebuild: Callable[[], list[Range]]) -> list[Range]:
    """Return the cached result of ``rebuild``. The key must change whenever the rows that it reads change."""
    with _REBUILT_LOCK:
        proved = _REBUILD_CACHE.get(key)
    if proved is None:
        proved = rebuild()
        if len(proved) < _REBUILD_CACHE.maxsize:
            with _REBUILT_LOCK:
                _REBUILD_CACHE[key] = proved
    return proved


def _merge_runs(runs: Runs) -> Runs:
    """Merge runs whose numbers touch or overlap, sort them by time, and drop those that end before they begin."""
    if not runs.size:
        return runs
    firsts, lasts, first_ns, last_ns, _ = runs
    if (firsts[1:] - 1 > lasts[:-1]).all() and (np.diff(first_ns) >= 0).all() and (first_ns <= last_ns).all():
        return runs
    firsts, lasts, first_ns, last_ns, sizes = runs[:, firsts.argsort(kind="stable")]
    reach = np.maximum.accumulate(lasts)
    starts = np.append(0, np.flatnonzero(firsts[1:] - 1 > reach[:-1]) + 1)
    ends = reach.searchsorted(np.maximum.reduceat(lasts, starts))
    found = np.stack([firsts[starts], lasts[ends], first_ns[starts], last_ns[ends], np.add.reduceat(sizes, starts)])
    order = first_ns[starts].argsort(kind="stable")
    is_rising = first_ns[starts] <= last_ns[ends]
    return found[:, order[is_rising[order]]]
