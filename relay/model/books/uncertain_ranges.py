"""Finds a file's uncertain ranges: times at which a book may be unknown although its row numbers are consecutive.

All time that :mod:`~relay.model.books.stored` leaves out of a run touches an uncertain range, so a report needs to
rebuild the book only there. A needless range costs time, but changes no result.

Ranges that the file alone determines are returned too, keyed by the ticker plus a suffix, so that an ordinary hole
needs no rebuilding.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from operator import itemgetter
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.books.journal import CHECKPOINT_NS
from relay.model.books.levels import UNBOUNDED, Bounds, LevelRows, PriceLevels, is_best_within_bounds
from relay.model.books.stored import level_rows, whole_book_start_indexes
from relay.model.books.validity import CROSSED_NS, is_crossed, shows_loss, shows_skipped_update
from relay.model.books.withdrawals import has_clamped_time, is_update
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range, union
from relay.model.row_bytes import RowBytes

__all__ = [
    "MAYBE_OUTSIDE",
    "OUTSIDE",
    "WHOLE",
    "WITHDRAWN",
    "find_uncertain_ranges",
    "may_begin_run",
    "without_withdrawn_duplicates",
]

WITHDRAWN = "|withdrawn"
"""Key suffix for the time between a run's last update and the row that ends the run because updates were lost.

The last update's own timestamp is unknown too. Readers add it, so that this also holds in the files of older releases.
The row that ends the run is also listed as an uncertain range, for readers of older releases.
"""
WHOLE = "|whole"
"""Key suffix for the row numbers (not times) of whole books that begin a run, if that cannot be inferred from their
number and time (see :func:`may_begin_run`).
"""
OUTSIDE = "|outside"
"""Key suffix for the time in which a best level lies outside the known price range.

By itself it is a key without ranges, which says that a file has been searched for such time.
"""
MAYBE_OUTSIDE = "|maybe-outside"
"""Key suffix for time at a file's ends in which only other files show if a best level is outside the known range."""
_FRESH_MICROSECONDS = 500_000
_HOLE_DELAY_MAX_NS = CROSSED_NS + 2 * SECOND_NS
"""Missing time begins at most this long after the row that shows its cause."""
_PAGE_ROWS = 32_768
_PAGE_BYTES = 8 << 20
_PLAYED_COLUMNS = [
    *("time_ns", "kind", "part", "price_decimals", "amount_decimals", "complete_from", "complete_to"),
    *("bid_prices", "bid_amounts", "ask_prices", "ask_amounts"),
]
_SecondSummary = tuple[int, int, int, bool, bool]
"""A summary of one second of a run's rows.

It holds the run, the first and last time, whether a row is a whole book, and whether the book ends up crossed.
"""


def may_begin_run(number: Any, time_ns: Any) -> Any:
    """Return whether a row may be the first of its run.

    A run's first number is its start time in microseconds. Later numbers grow more slowly than the time.
    """
    return abs(number - time_ns // 1_000) <= _FRESH_MICROSECONDS


def find_uncertain_ranges(rows: pa.Table) -> dict[str, list[Range]]:
    """Return each ticker's uncertain ranges, and further ranges under keys with a suffix such as :data:`WITHDRAWN`.

    Raises:
        ValueError: the levels of a row are not those of a book.
    """
    tickers = rows["ticker"].combine_chunks().cast(pa.string()).dictionary_encode()
    codes = tickers.indices.to_numpy()
    numbers = rows["number"].to_numpy()
    if not ((np.diff(codes) > 0) | ((np.diff(codes) == 0) & (np.diff(numbers) > 0))).all():
        return find_uncertain_ranges(rows.take(_sorted_unique_indices(codes, numbers)))
    is_linked = (np.diff(codes) == 0) & (np.diff(numbers) == 1)
    times = rows["time_ns"].to_numpy()
    wholes = whole_book_start_indexes(rows)
    names = tickers.dictionary.to_pylist()
    runs = np.append(0, np.cumsum(~is_linked))
    losses = _time_invalidated_by_losses(rows, runs)
    found = defaultdict[str, list[Range]](list)
    for index in np.flatnonzero(_uncertain_row_mask(rows, is_linked, wholes)).tolist():
        if index not in losses:
            found[names[codes[index]]].append(_uncertain_range(int(times[index]), int(times[index])))
    last_wholes = np.full(len(rows), -1)
    last_wholes[wholes] = wholes
    last_wholes = np.maximum.accumulate(last_wholes)
    is_playable = (last_wholes >= 0) & (runs[last_wholes] == runs)
    run_codes = codes[np.append(True, ~is_linked)]
    is_outside = np.zeros(len(rows), bool)
    for run, uncertain in _crossed_book_ranges(_replay_by_second(rows, runs, is_playable, is_outside)):
        found[names[run_codes[run]]].append(uncertain)
    for index, span in _out_of_bounds_ranges(times, is_linked, is_outside):
        found[names[codes[index]] + OUTSIDE].append(span)
    is_outside &= ~rows["more"].to_numpy()
    for index, span in _possibly_out_of_bounds_ranges(rows, codes, runs, wholes, is_outside):
        found[names[codes[index]] + MAYBE_OUTSIDE].append(span)
    found.update({ticker: union(uncertain_ranges) for ticker, uncertain_ranges in found.items()})
    for index, withdrawn in losses.items():
        # This range is not merged with the others, so that `without_withdrawn_duplicates` can remove it again.
        found[names[codes[index]]].append(_uncertain_range(int(times[index]), int(times[index])))
        found[names[codes[index]] + WITHDRAWN].append(withdrawn)
    is_unexpected = np.append(True, ~is_linked) & ~may_begin_run(numbers, times)
    for index in wholes[is_unexpected[wholes]].tolist():
        found[names[codes[index]] + WHOLE].append(Range(int(numbers[index]), int(numbers[index]) + 1))
    return dict(found)


def without_withdrawn_duplicates[T](noted: Mapping[str, Sequence[T]]) -> Iterator[tuple[str, Sequence[T]]]:
    """Yield a file's ranges by key, without each ticker's last ones, which duplicate its :data:`WITHDRAWN` ranges."""
    for key, ranges in noted.items():
        yield key, ranges[: len(ranges) - len(noted.get(key + WITHDRAWN, ()))]


def _time_invalidated_by_losses(rows: pa.Table, runs: Any) -> dict[int, Range]:
    """Return, by row index, the time after the last update that each report of lost updates invalidates.

    A range is at least a nanosecond long, because an empty one would not be noted. Only rows that end a run whose
    last update is in this file are included.
    """
    is_end = pc.equal(rows["kind"], "INVALID").to_numpy()
    if not is_end.any():
        return {}
    times = rows["time_ns"].to_numpy()
    is_changed = is_update(rows)
    is_finished = is_changed & ~rows["more"].to_numpy()
    is_last = np.append(np.diff(runs) > 0, True)
    updates_and_ends = np.flatnonzero(is_changed | is_end)
    updates = updates_and_ends[:-1]
    ends = updates_and_ends[1:]
    is_settled = is_end[ends] & is_last[ends] & is_finished[updates] & (runs[updates] == runs[ends])
    is_settled &= times[ends] >= times[updates]
    found = {}
    for update, end in zip(updates[is_settled].tolist(), ends[is_settled].tolist(), strict=True):
        reason = rows["reason"][end].as_py() or ""
        if shows_loss(reason) or shows_skipped_update(reason):
            start_ns = int(times[update if shows_loss(reason) else end - 1]) + 1
            found[end] = Range(start_ns, max(int(times[end]), start_ns) + 1)
    return found


def _sorted_unique_indices(codes: Any, numbers: Any) -> Any:
    """Return the indices of the rows by ticker and number, each once."""
    order = np.lexsort((numbers, codes))
    return order[np.append(True, (np.diff(codes[order]) != 0) | (np.diff(numbers[order]) != 0))]


def _uncertain_range(first_ns: int, last_ns: int) -> Range:
    return Range(max(0, first_ns - 1), last_ns + _HOLE_DELAY_MAX_NS)


def _uncertain_row_mask(rows: pa.Table, is_linked: Any, wholes: Any) -> Any:
    """Return a mask of the rows at which the book may be unknown, judged without reading their levels."""
    times = rows["time_ns"].to_numpy()
    is_last = np.append(~is_linked, True)
    is_headless = np.append(True, ~is_linked)
    is_headless[wholes] = False
    # Flag a run without an initial whole book only if its number suggests no earlier row. Readers check the other runs.
    found = is_headless & may_begin_run(rows["number"].to_numpy(), times)
    found |= is_last & rows["more"].to_numpy()
    found |= has_clamped_time(rows, is_linked, is_update(rows))
    for index in np.flatnonzero(pc.equal(rows["kind"], "INVALID").to_numpy()).tolist():
        is_plain_end = is_last[index] and not is_headless[index] and times[index] == times[index - 1]
        reason = rows["reason"][index].as_py() or ""
        found[index] |= not is_plain_end or shows_loss(reason) or shows_skipped_update(reason)
    return found


def _out_of_bounds_ranges(times: Any, is_linked: Any, is_outside: Any) -> Iterator[tuple[int, Range]]:
    """Yield the first index and the time of each series of rows after which a best level is beyond the range."""
    continues = is_outside[:-1] & is_outside[1:] & is_linked
    firsts = np.flatnonzero(is_outside & ~np.append(False, continues))
    lasts = np.flatnonzero(is_outside & ~np.append(continues, False))
    for first, last in zip(firsts.tolist(), lasts.tolist(), strict=True):
        is_followed = last < len(is_linked) and is_linked[last]
        end_ns = times[last + 1] if is_followed else times[last] + 1
        if end_ns > times[first]:
            yield first, Range(int(times[first]), int(end_ns))


def _possibly_out_of_bounds_ranges(
    rows: pa.Table, codes: Any, runs: Any, wholes: Any, is_outside: Any
) -> Iterator[tuple[int, Range]]:
    """Yield the time before a run's first whole book and after its last row in which a best level may be unknown.

    That is assumed if the adjacent rows leave the known price range. It is also assumed before a snapshot within a run,
    because feeds and imports renew the range with a snapshot.
    """
    times = rows["time_ns"].to_numpy()
    numbers = rows["number"].to_numpy()
    is_bounded = pc.or_(rows["complete_from"].is_valid(), rows["complete_to"].is_valid()).to_numpy()
    for run, group in groupby(wholes[is_bounded[wholes]].tolist(), runs.__getitem__):
        own = list(group)
        first = own[0]
        start, end = runs.searchsorted([run, run + 1]).tolist()
        begins_ticker = first == 0 or codes[first - 1] != codes[first]
        may_continue = first > start or (begins_ticker and not may_begin_run(numbers[first], times[first]))
        second = own[1] if len(own) > 1 else end
        if may_continue and (rows["kind"][first].as_py() == "SNAPSHOT" or is_outside[first:second].any()):
            yield first, Range(max(0, int(times[first]) - CHECKPOINT_NS), int(times[first]))
        if is_outside[own[-1] : end].any() and rows["kind"][end - 1].as_py() != "INVALID":
            yield first, Range(int(times[end - 1]), int(times[own[-1]]) + CHECKPOINT_NS + 1)


def _apply_and_find_out_of_bounds(
    levels: PriceLevels, bounds: Bounds, rows: LevelRows, start: int, end: int
) -> list[int]:
    """Apply rows, and return those after which a best level is beyond the bounds."""
    if bounds == UNBOUNDED:
        levels.apply_rows(rows, start, end)
        return []
    found = []
    for index in range(start, end):
        levels.apply_rows(rows, index, index + 1)
        if not is_best_within_bounds(levels.best(), bounds):
            found.append(index)
    return found


def _replay_by_second(rows: pa.Table, runs: Any, is_playable: Any, is_outside: Any) -> Iterator[_SecondSummary]:
    """Apply each run's rows from its first whole book on, and yield a summary of each second.

    All runs are processed in shared pages, because a file of the sink has hundreds of runs.

    Args:
        is_outside: is set for the rows after which a best level is beyond the known range.
    """
    levels = PriceLevels(0, 0)
    bounds = UNBOUNDED
    for part in RowBytes(rows).slices(rows_max=_PAGE_ROWS, bytes_max=_PAGE_BYTES):
        mask = is_playable[part]
        if not mask.any():
            continue
        page = rows[part].select(_PLAYED_COLUMNS)
        page = (page if mask.all() else page.filter(mask)).combine_chunks()
        page_runs = runs[part][mask]
        times = page["time_ns"].to_numpy()
        starts = np.append(0, np.flatnonzero(np.diff(times // SECOND_NS) | np.diff(page_runs)) + 1)
        ends = np.append(starts[1:], len(page))
        wholes = whole_book_start_indexes(page)
        edges = (page[name].take(wholes).to_pylist() for name in ("complete_from", "complete_to"))
        waiting = deque(zip(wholes.tolist(), *edges, strict=True))
        outside: list[int] = []
        price_decimals, amount_decimals = (page[name].to_numpy() for name in ("price_decimals", "amount_decimals"))
        played = level_rows(page)
        columns = starts, ends, page_runs[starts], times[starts], times[ends - 1]
        for start, end, run, first_ns, last_ns in zip(*(one.tolist() for one in columns), strict=True):
            whole = -1
            while waiting and waiting[0][0] < end:
                if bounds != UNBOUNDED:
                    outside += _apply_and_find_out_of_bounds(levels, bounds, played, max(start, whole), waiting[0][0])
                whole, low, high = waiting.popleft()
                bounds = low, high
                levels = PriceLevels(int(price_decimals[whole]), int(amount_decimals[whole]))
            outside += _apply_and_find_out_of_bounds(levels, bounds, played, max(start, whole), end)
            yield run, first_ns, last_ns, whole >= start, is_crossed(levels.best())
        is_outside[part][np.flatnonzero(mask)[outside]] = True


def _crossed_book_ranges(seconds: Iterable[_SecondSummary]) -> Iterator[tuple[int, Range]]:
    """Yield the run and time range of each crossed book that lasts long, or may continue beyond the file.

    The rows before a file's first whole book cannot be applied. The journal stores a whole book during each long
    crossing, so a crossed whole book is always reported, however soon the crossing ends.
    """
    for run, own in groupby(seconds, itemgetter(0)):
        since_ns = crossed_ns = 0
        has_whole = False
        for _, first_ns, last_ns, is_whole, ends_crossed in own:
            if ends_crossed:
                since_ns = since_ns or first_ns
                crossed_ns = last_ns
                has_whole |= is_whole
            elif since_ns:
                if has_whole or last_ns >= since_ns + CROSSED_NS:
                    yield run, _uncertain_range(since_ns, crossed_ns)
                since_ns = 0
                has_whole = False
        if since_ns:
            yield run, _uncertain_range(since_ns, crossed_ns)
