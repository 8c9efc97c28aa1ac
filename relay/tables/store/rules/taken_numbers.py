"""Moves a feed's rows to other local numbers if different rows have theirs (decision 0020).

Feeds, imports and fetches all take their numbers from the time, and none can see the rows that still wait for the sink.
A row with a taken number would be dropped as a repeat, and one with an adjacent number would join two runs into one.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.evidence import Run, find_consecutive_runs, joined
from relay.model.kinds.kind import Kind
from relay.model.kinds.matching import RECEIPT_LAG_NS
from relay.model.kinds.registry import BOOK
from relay.model.periods import MINUTE_NS
from relay.model.ranges import Range
from relay.model.times import TIME_NS_MAX
from relay.tables.read.exchange_clock import is_undated
from relay.tables.read.matching import content_keys
from relay.tables.read.series_snapshot import SeriesSnapshot
from relay.tables.store.rules.overlapping_runs import RUN_GAP, indices_by_ticker, interrupted_tickers
from relay.tables.store.table_version import TableVersion

__all__ = ["SOURCE_COLUMNS", "FreedRows", "with_feed_numbers", "with_untaken_numbers"]

SOURCE_COLUMNS = ("imported_from", "fetched_from")
"""A row with a value in one of these columns was not numbered by a feed."""

_MOVE = 2 * 10**14
"""As microseconds, this is six years. No run of the same time has such numbers, and a lower run hides no other."""
_RUN_ROWS_MAX = 10**9
_NEAR_NS = MINUTE_NS
"""How far from its start time a run's first number can lie."""
_PAGE_ROWS = 200_000


class FreedRows(NamedTuple):
    """A feed's rows, of which none has the number of a different row.

    Attributes:
        taken_until: by ticker, the number up to which the feed's next rows must be looked up too.
    """

    rows: pa.Table
    taken_until: Mapping[str, int]


def with_untaken_numbers(rows: pa.Table, kind: Kind, table: TableVersion, stored: pa.Table) -> FreedRows:
    """Move the rows whose numbers are taken. Rows that only continue their run cost nothing.

    Args:
        stored: the ticker, number, time and :data:`SOURCE_COLUMNS` of the stored rows near the rows' time.
    """
    name = kind.storage.number
    if not (tickers := interrupted_tickers(rows, name, table.highest, table.contested)):
        return FreedRows(rows, {})
    ours = _Keys.of(rows, name)
    theirs = _Keys.of(stored, name)
    stored_places = indices_by_ticker(stored)
    own_places = indices_by_ticker(rows)
    is_moved = np.zeros(len(rows), bool)
    taken_until = {}
    for ticker in tickers:
        # The rows of a stale batch may have been moved already.
        places = own_places[ticker][~ours.is_moved[own_places[ticker]]]
        if not len(places):
            continue
        own = ours.at(places)
        near = theirs.at(stored_places.get(ticker, places[:0]))
        is_taken = _has_other_feeds_number(rows, places, own, near, kind, table)
        is_taken |= _is_next_to_shared_number(own, near, is_taken)
        if _may_meet_imports(own, near, table.highest.get(ticker, 0)):
            for run in _imported_runs(table.snapshot(), kind, ticker, own):
                is_taken |= (own.numbers >= run.first - RUN_GAP) & (own.numbers <= run.last + RUN_GAP)
                taken_until[ticker] = run.last + RUN_GAP
        if is_taken.any():
            is_moved[places] = is_taken | (_shares_instant(own, is_taken) & ~np.isin(own.numbers, near.numbers))
    return FreedRows(
        _with_numbers(rows, name, ours.numbers - is_moved * _MOVE) if is_moved.any() else rows, taken_until
    )


def with_feed_numbers(rows: pa.Table, kind: Kind) -> pa.Table:
    """Return rows with the numbers that their feed has given them."""
    keys = _Keys.of(rows, kind.storage.number)
    return _with_numbers(rows, kind.storage.number, keys.numbers + keys.is_moved * _MOVE)


class _Keys(NamedTuple):
    numbers: Any
    times: Any
    is_imported: Any
    is_moved: Any

    @classmethod
    def of(cls, rows: pa.Table, number: str) -> _Keys:
        numbers = rows[number].to_numpy()
        times = rows["time_ns"].to_numpy()
        is_imported = _is_imported(rows).to_numpy()
        # A run's numbers fall behind the time by its age, which is far less than the move.
        is_moved = ~is_imported & (times // 1_000 - numbers > _MOVE * 0.9)
        return cls(numbers, times, is_imported, is_moved)

    def at(self, places: Any) -> _Keys:
        return _Keys(*(column[places] for column in self))


def _is_imported(rows: pa.Table) -> pa.ChunkedArray:
    return pc.or_(*(rows[name].is_valid() for name in SOURCE_COLUMNS))


def _may_meet_imports(own: _Keys, near: _Keys, highest: int) -> bool:
    """Return whether an imported run may reach the rows' numbers. It need not lie near their time any more."""
    first = int(own.numbers.min())
    ahead = near.numbers[near.is_imported] + RUN_GAP
    if highest not in near.numbers:
        ahead = np.append(ahead, highest)
    return bool(near.is_moved.any() or ((ahead >= first) & (ahead < first + _RUN_ROWS_MAX)).any())


def _imported_runs(stored: SeriesSnapshot, kind: Kind, ticker: str, own: _Keys) -> list[Run]:
    """Return the imported runs around the rows' numbers. They are found at the time that those numbers stand for."""
    storage = kind.storage
    columns = pa.schema([*storage.number_columns, *map(storage.columns.field, SOURCE_COLUMNS)])
    first = int(own.numbers.min())
    end_ns = int(own.numbers.max()) * 1_000 + _NEAR_NS
    left = Range(first * 1_000 - _NEAR_NS, TIME_NS_MAX)
    runs: list[Run] = []
    while left:
        page, page_end_ns = stored.page(ticker, left, _PAGE_ROWS, columns)
        imported = page.filter(_is_imported(page))
        imported = imported.filter(pc.less(imported[storage.number], end_ns // 1_000))
        if not len(imported) and page_end_ns >= end_ns:
            break
        runs += find_consecutive_runs(imported, storage.number)
        left = Range(page_end_ns, left.end_ns)
    return [run for run in joined(runs) if run.last + RUN_GAP >= first]


def _has_other_feeds_number(
    rows: pa.Table, places: Any, own: _Keys, near: _Keys, kind: Kind, table: TableVersion
) -> Any:
    """Return which rows have the number of an earlier row of another attempt, and are no repeats of it."""
    numbers = np.concatenate([near.numbers, own.numbers])
    _, firsts, inverse = np.unique(numbers, return_index=True, return_inverse=True)
    twins = firsts[inverse[len(near.numbers) :]]
    twin_times = np.concatenate([near.times, own.times])[twins]
    is_other = abs(twin_times - own.times) > RECEIPT_LAG_NS
    if not is_other.any() or not kind.has_state or kind is BOOK:
        return is_other
    # A standby repeats a state under its number. If its time is that of receipt, it can differ with the hosts' clocks.
    offered = rows.take(places)
    doubted = np.flatnonzero(is_other & is_undated(offered))
    if len(doubted):
        within = Range(int(twin_times[doubted].min()), int(twin_times[doubted].max()) + 1)
        stored = table.snapshot().read(offered["ticker"][0].as_py(), within)
        known = pa.concat_tables([stored, offered.take(firsts[firsts >= len(near.numbers)] - len(near.numbers))])
        is_repeat = pc.is_in(_numbered_contents(kind, offered.take(doubted)), _numbered_contents(kind, known))
        is_other[doubted] = ~is_repeat.to_numpy(zero_copy_only=False)
    return is_other


def _is_next_to_shared_number(own: _Keys, near: _Keys, is_taken: Any) -> Any:
    """Return which rows lie just before or after those of their attempt whose numbers another attempt has."""
    is_shared = near.is_moved & np.isin(near.numbers + _MOVE, near.numbers) if near.is_moved.any() else near.is_moved
    numbers = np.concatenate([near.numbers[is_shared] + _MOVE, own.numbers[is_taken]])
    times = np.concatenate([near.times[is_shared], own.times[is_taken]])
    is_next = np.zeros(len(own.numbers), bool)
    if len(numbers):
        order = np.argsort(numbers)
        following = numbers[order].searchsorted(own.numbers)
        for places in (following - 1, following):
            nearest = order.take(places, mode="clip")
            is_close = abs(numbers[nearest] - own.numbers) <= RUN_GAP
            is_next |= is_close & (abs(times[nearest] - own.times) <= RECEIPT_LAG_NS)
    return is_next


def _shares_instant(own: _Keys, is_taken: Any) -> Any:
    """Return which rows have the timestamp of a taken row of their run. They move too, which keeps their order."""
    order = np.lexsort((own.numbers, own.times))
    is_first = (np.diff(own.times[order], prepend=0) != 0) | (np.diff(own.numbers[order], prepend=0) > 1)
    instants = np.empty(len(order), int)
    instants[order] = np.cumsum(is_first)
    return np.isin(instants, instants[is_taken])


def _numbered_contents(kind: Kind, rows: pa.Table) -> pa.Array:
    numbers = rows[kind.storage.number].combine_chunks().cast(pa.string())
    return pc.binary_join_element_wise(numbers, content_keys(kind, rows), " ")


def _with_numbers(rows: pa.Table, name: str, numbers: Any) -> pa.Table:
    return rows.set_column(rows.schema.get_field_index(name), rows.schema.field(name), pa.array(numbers))
