"""Finds the time in which a stored book has all its rows, but no known best level. All reports use this.

Fills and fetches do not treat this time as missing, so they never replace its rows. The ranges recorded in the
manifests usually suffice to find it. A book is rebuilt, once per process, only where those ranges are uncertain, where
runs overlap, or where quotes may confirm its best levels.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

import numpy as np

from relay.model.books.confirmation import QUOTE_REACH_NS, StoredQuotes
from relay.model.books.journal import CHECKPOINT_NS
from relay.model.books.overlaps import overlapping_run_pairs
from relay.model.books.stored import incomplete_book_ranges
from relay.model.evidence import Run, joined
from relay.model.range_array import RangeArray
from relay.model.ranges import Range, intersect, union
from relay.tables.read.book_proofs import cached_rebuild
from relay.tables.read.series_snapshot import SeriesSnapshot
from relay.tables.read.uncertain_ranges import UncertainRanges

__all__ = ["incomplete_time"]

_MERGE_DISTANCE_NS = 60 * 10**9
"""Ranges this close are joined, because applying the rows between them is cheaper than restarting at a whole book."""


def incomplete_time(
    books: SeriesSnapshot,
    open_quotes: Callable[[], SeriesSnapshot],
    ticker: str,
    uncertain_ranges: UncertainRanges,
    *,
    others: Sequence[Range],
    list_runs: Callable[[], Sequence[Run]],
) -> list[Range]:
    """Return the time in which a best level lies outside the known price range and no quote confirms it.

    Args:
        others: ranges to rebuild in addition to those recorded in the manifests.
        list_runs: returns the ticker's runs in and around the range.
    """
    outside = uncertain_ranges.outside(ticker)
    maybe = uncertain_ranges.possibly_out_of_bounds(ticker)
    if not RangeArray.of(outside, maybe, others).inside(uncertain_ranges.within):
        return []
    quotes = open_quotes()
    runs = joined(list_runs())
    # Drop the ranges just before a run's start. One file alone does not show whether its first snapshot begins a run.
    maybe = maybe[~np.isin(maybe.ends, [run.first_ns for run in runs])]
    suspects = RangeArray.of(outside, maybe, others).inside(uncertain_ranges.within)
    shared = [Range(max(one.first_ns, kept.first_ns), one.last_ns + 1) for one, kept in overlapping_run_pairs(runs)]
    unsure = RangeArray.of(maybe, others, shared).united()
    found: list[Range] = []
    for padded in RangeArray(suspects.starts, suspects.ends + _MERGE_DISTANCE_NS).united():
        window = Range(padded.start_ns, padded.end_ns - _MERGE_DISTANCE_NS)
        quote_files = quotes.locations(ticker, _pad_range(window, QUOTE_REACH_NS))
        if not quote_files and not unsure.inside(window):
            found += outside.inside(window)
            continue
        files = quote_files | books.locations(ticker, _pad_range(window, CHECKPOINT_NS))
        key = books.table_id, ticker, window, hash(frozenset(files))
        rebuild = partial(incomplete_book_ranges, books.pages_of(ticker), window, StoredQuotes(quotes.pages_of(ticker)))
        found += cached_rebuild(key, rebuild)
    return intersect(uncertain_ranges.within, union(found))


def _pad_range(span: Range, by_ns: int) -> Range:
    return Range(max(0, span.start_ns - by_ns), span.end_ns + by_ns)
