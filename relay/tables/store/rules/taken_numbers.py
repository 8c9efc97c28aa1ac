"""Moves a feed's rows to other local numbers if different rows have theirs (decision 0020).

Feeds, imports and fetches all take their numbers from the time, and none can see the rows that still wait for the sink.
A row with a taken number would be dropped as a repeat, and one with an adjacent number would join two runs into one.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.evidence import Run
from relay.model.kinds.kind import Kind
from relay.model.kinds.matching import RECEIPT_LAG_NS
from relay.model.kinds.registry import BOOK, TICK
from relay.model.periods import MINUTE_NS
from relay.model.ranges import Range
from relay.model.scaled import INT64_MAX
from relay.model.times import TIME_NS_MAX
from relay.tables.read.matching import content_keys
from relay.tables.read.series_snapshot import SeriesSnapshot
from relay.tables.store.pending import TAKEN_FROM_PREFIX
from relay.tables.store.rules.met_copies import MOVE, copy_mask, instant_groups
from relay.tables.store.rules.overlapping_runs import RUN_GAP, indices_by_ticker, interrupted_tickers
from relay.tables.store.table_version import TableVersion

__all__ = ["FreedRows", "compared_columns", "with_feed_numbers", "with_untaken_numbers"]

_FILE = "imported_from"
"""``fetched_from`` does not tell who has numbered a row, because a feed also numbers the trades of its own pages."""
_ID = "exchange_trade_id"
_REACH = 10**8
"""A run is followed up to the stored runs that are this many numbers above it."""
_NEAR_NS = MINUTE_NS
"""How far from its start time a run's first number can lie."""


class FreedRows(NamedTuple):
    """A feed's rows, of which none has the number of a different row. Some copies of other rows are left out.

    Attributes:
        taken_from: see :class:`~relay.tables.store.pending.PendingWrite`.
        taken_until: by ticker, the number up to which the feed's next rows must be looked up too.
        met: the tickers whose copies were left out, because a run of numbers may mix two attempts.
    """

    rows: pa.Table
    taken_from: dict[str, int | None]
    taken_until: dict[str, int]
    met: set[str]


def compared_columns(kind: Kind) -> Sequence[str]:
    """Return the columns that :func:`with_untaken_numbers` needs besides ticker, number and time."""
    return (_FILE, _ID) if kind is TICK else (_FILE,)


def with_untaken_numbers(rows: pa.Table, kind: Kind, table: TableVersion, stored: pa.Table) -> FreedRows:
    """Move the rows whose numbers are taken. Rows that only continue the highest run cost no read.

    Args:
        stored: the stored rows near the time of those rows that are not above their ticker's highest number.
    """
    found = FreedRows(rows, {}, {}, set())
    if not (tickers := interrupted_tickers(rows, kind.storage.number, table.highest, table.contested)):
        return found
    ours = _Keys.of(rows, kind)
    theirs = _Keys.of(stored, kind)
    stored_places = indices_by_ticker(stored)
    own_places = indices_by_ticker(rows)
    snapshot = table.with_cached_keys().snapshot()
    numbers = ours.numbers.copy()
    is_kept = np.ones(len(rows), bool)
    for ticker in tickers:
        # The rows of a stale batch may have been moved already.
        places = own_places[ticker][~ours.is_moved[own_places[ticker]]]
        near = theirs.at(stored_places.get(ticker, places[:0]))
        feed = _FeedRows(kind, snapshot, ticker, rows, ours.at(places), near)
        runs: Sequence[Run] = ()
        if feed.may_reach_stored_runs(table):
            runs = feed.stored_runs_ahead()
            found.taken_from[ticker] = feed.next_taken_number(runs)
        is_taken = feed.taken(runs)
        is_copy = np.zeros(len(places), bool)
        if feed.has_met(is_taken):
            found.met.add(ticker)
            is_copy = feed.copies(is_taken)
        is_kept[places] = ~is_copy
        if runs or is_taken.any() or is_copy.any():
            last = int(ours.numbers[places[is_taken | is_copy]].max(initial=0))
            found.taken_until[ticker] = max([last + RUN_GAP, *(run.last for run in runs)])
        moved = places[is_taken & ~is_copy]
        if len(moved):
            numbers[moved] -= MOVE
            # Two attempts may both have to move a number.
            lowered = _with_numbers(rows.take(moved), kind, numbers[moved])
            is_taken_too = _FeedRows(kind, snapshot, ticker, lowered, _Keys.of(lowered, kind), near).has_other_twin
            numbers[moved[is_taken_too]] -= MOVE
    return found._replace(rows=_with_numbers(rows, kind, numbers).filter(is_kept)) if found.taken_until else found


def with_feed_numbers(rows: pa.Table, kind: Kind) -> pa.Table:
    """Return rows with the numbers that their feed has given them."""
    keys = _Keys.of(rows, kind)
    moves = np.rint((keys.times // 1_000 - keys.numbers) / MOVE).astype(np.int64) * keys.is_moved
    return _with_numbers(rows, kind, keys.numbers + moves * MOVE)


class _Keys(NamedTuple):
    """What tells rows apart, and the index of each in its table."""

    places: Any
    numbers: Any
    times: Any
    is_imported: Any
    is_moved: Any
    ids: pa.Array | None

    @classmethod
    def of(cls, rows: pa.Table, kind: Kind) -> _Keys:
        numbers = rows[kind.storage.number].to_numpy()
        times = rows["time_ns"].to_numpy()
        is_imported = rows[_FILE].is_valid().to_numpy()
        # Other numbers lie behind the time only by the age of their run.
        is_moved = ~is_imported & (times // 1_000 - numbers > MOVE * 0.9)
        ids = rows[_ID].cast(pa.string()).combine_chunks() if kind is TICK else None
        return cls(np.arange(len(rows)), numbers, times, is_imported, is_moved, ids)

    def at(self, places: Any) -> _Keys:
        ids = None if self.ids is None else self.ids.take(places)
        return _Keys._make([*(column[places] for column in self[:-1]), ids])


class _FeedRows:
    """One ticker's rows in a micro-batch, which may be of several attempts, and the stored rows near their time."""

    def __init__(
        self, kind: Kind, stored: SeriesSnapshot, ticker: str, rows: pa.Table, own: _Keys, near: _Keys
    ) -> None:
        self._kind = kind
        self._stored = stored
        self._ticker = ticker
        self._rows = rows
        self._own = own
        self._near = near
        self._has_twin = np.isin(own.numbers, near.numbers)
        self._is_stored = self._stored_mask()
        self._was_moved = _is_among(own.numbers - MOVE, own.times, near.at(np.flatnonzero(near.is_moved)))
        self.has_other_twin = self._other_twin_mask() & ~self._is_stored
        self._new_numbers = own.numbers[(self.has_other_twin | ~self._has_twin) & ~self._was_moved]

    def may_reach_stored_runs(self, table: TableVersion) -> bool:
        """Return whether the stored runs must be looked up by number. Their rows need not be near in time any more."""
        new = self._new_numbers
        if not len(new):
            return False
        highest = table.highest.get(self._ticker)
        taken_from = int(table.metadata.properties.get(TAKEN_FROM_PREFIX + self._ticker, 0))
        if taken_from and (highest is None or ((new >= taken_from - RUN_GAP) & (new <= highest)).any()):
            return True
        first = int(new.min())
        ahead = np.append(self._near.numbers + RUN_GAP * self._near.is_imported, highest or 0)
        return bool(((ahead >= first) & (ahead < min(taken_from or INT64_MAX, first + _REACH))).any())

    def stored_runs_ahead(self) -> list[Run]:
        """Return the stored runs that the rows may reach. They begin near the time that their numbers stand for."""
        first = int(self._new_numbers.min())
        runs, _ = self._stored.runs(self._ticker, Range(first * 1_000 - _NEAR_NS, TIME_NS_MAX))
        return [run for run in runs if run.last + RUN_GAP >= first and run.first < first + _REACH]

    def next_taken_number(self, runs: Sequence[Run]) -> int | None:
        """Return the first number of the lowest run that an attempt has not passed yet, or None."""
        behind = self._new_numbers[self._new_numbers <= max((run.last for run in runs), default=0)]
        return min((run.first for run in runs if len(behind) and run.last > behind.max()), default=None)

    def taken(self, runs: Sequence[Run]) -> Any:
        """Return which rows must move."""
        own = self._own
        is_taken = self.has_other_twin.copy()
        imported = self._near.numbers[self._near.is_imported]
        for run in runs:
            is_inside = (own.numbers >= run.first) & (own.numbers <= run.last)
            is_before = (own.numbers >= run.first - RUN_GAP) & (own.numbers < run.first)
            is_after = (own.numbers > run.last) & (own.numbers <= run.last + RUN_GAP)
            is_taken |= is_inside & ~self._has_twin
            # A later part of the rows' own run would not begin long before them.
            is_taken |= is_before & ((own.times > run.first_ns + RECEIPT_LAG_NS) | (run.first in imported))
            is_taken |= is_after & (run.last in imported)
        if not (is_taken.any() or self._near.is_moved.any()):
            return is_taken
        is_taken = (is_taken & ~self._is_stored) | self._was_moved
        is_taken |= self._is_next_to_taken_number(is_taken, runs)
        return (is_taken | self._shares_instant(is_taken)) & ~self._is_stored

    def _stored_mask(self) -> Any:
        """Return which rows repeat a stored row of a feed: a state with its number and time, or a trade with its id."""
        own = self._own
        if not self._has_twin.any() or not (self._kind.has_state or self._kind is TICK):
            return np.zeros(len(own.numbers), bool)
        feed = self._near.at(np.flatnonzero(~self._near.is_imported))
        if own.ids is None or feed.ids is None:
            return _is_among(own.numbers, own.times, feed)
        return np.asarray(pc.is_in(_numbered(own.numbers, own.ids), _numbered(feed.numbers, feed.ids), skip_nulls=True))

    def _other_twin_mask(self) -> Any:
        """Return which rows have the number of a stored or an earlier row, and are no repeats of it."""
        own = self._own
        near = self._near
        _, firsts, inverse = np.unique(np.append(near.numbers, own.numbers), return_index=True, return_inverse=True)
        twins = firsts[inverse[len(near.numbers) :]]
        twin_times = np.append(near.times, own.times)[twins]
        is_other = twin_times != own.times
        has_twin = twins != np.arange(len(twins)) + len(near.numbers)
        is_doubted = is_other & (self._kind is not BOOK) if self._kind.has_state else has_twin
        if own.ids is not None and near.ids is not None:
            # Many trades share a time, and a page may have a coarser time than the stream.
            has_other_id = pc.not_equal(pa.concat_arrays([near.ids, own.ids]).take(twins), own.ids)
            is_other = np.asarray(has_other_id.fill_null(False))
            is_doubted = np.asarray(has_other_id.is_null()) & has_twin
        if (is_doubted := is_doubted & ~self._is_stored).any():
            earlier = firsts[firsts >= len(near.numbers)] - len(near.numbers)
            within = Range(int(twin_times[is_doubted].min()), int(twin_times[is_doubted].max()) + 1)
            is_other = np.where(is_doubted, ~self._has_same_content(within, earlier), is_other)
        return is_other | np.append(near.is_imported, own.is_imported)[twins]

    def has_met(self, is_taken: Any) -> bool:
        """Return whether a run of consecutive numbers may mix the rows of two attempts."""
        return bool(is_taken.any() or self._near.is_moved.any() or self._has_shifted_id() or self._steps_back())

    def copies(self, is_taken: Any) -> Any:
        """Return which rows were delivered before, whatever their numbers."""
        own = self._own
        if self._kind is BOOK or not len(own.numbers):
            return np.zeros(len(own.numbers), bool)
        within = Range(int(own.times.min()) - RECEIPT_LAG_NS, int(own.times.max()) + RECEIPT_LAG_NS)
        offered = _with_numbers(self._rows.take(own.places), self._kind, own.numbers - is_taken * MOVE)
        return copy_mask(self._kind, self._stored.read(self._ticker, within), offered)

    def _steps_back(self) -> bool:
        """Return whether the time steps back within a run, as it does where one attempt's numbers touch another's."""
        numbers = np.append(self._near.numbers, self._own.numbers[~self._has_twin])
        times = np.append(self._near.times, self._own.times[~self._has_twin])
        order = np.argsort(numbers, kind="stable")
        return bool(((np.diff(numbers[order]) <= RUN_GAP) & (np.diff(times[order]) < 0)).any())

    def _has_shifted_id(self) -> bool:
        """Return whether a trade is stored under a close number, as when two attempts begin in one millisecond."""
        if self._own.ids is None or self._near.ids is None or not len(self._near.ids):
            return False
        places = np.asarray(pc.index_in(self._own.ids, self._near.ids, skip_nulls=True).fill_null(-1))
        shifts = abs(self._near.numbers[places] - self._own.numbers)[(places >= 0) & ~self._is_stored]
        return bool(((shifts > 0) & (shifts < 1_000)).any())

    def _has_same_content(self, within: Range, earlier: Any) -> Any:
        """Return which rows a standby repeats. If they have no exchange time, they have its own times of receipt."""
        offered = self._rows.take(self._own.places)
        known = pa.concat_tables([self._stored.read(self._ticker, within), offered.take(earlier)])
        return np.asarray(pc.is_in(*(_numbered_contents(self._kind, rows) for rows in (offered, known))))

    def _is_next_to_taken_number(self, is_taken: Any, runs: Sequence[Run]) -> Any:
        """Return which rows lie just before or after those of their attempt whose numbers another run has."""
        own = self._own
        near = self._near
        moved = _times_by_number(near.numbers[near.is_moved] + MOVE, near.times[near.is_moved])
        moved |= _times_by_number(own.numbers[is_taken], own.times[is_taken])
        others = _times_by_number(own.numbers[~is_taken], own.times[~is_taken])
        others |= _times_by_number(near.numbers, near.times)
        shared = [one for one in moved if one in others or any(run.first <= one <= run.last for run in runs)]
        is_outside = ~np.isin(own.numbers, own.numbers[is_taken])
        is_next = np.zeros(len(own.numbers), bool)
        for step in (*range(-RUN_GAP, 0), *range(1, RUN_GAP + 1)):
            for index in np.flatnonzero(np.isin(own.numbers + step, shared) & is_outside):
                number = int(own.numbers[index]) + step
                time_ns = int(own.times[index])
                # A row belongs to the run whose row is nearer in time. One that was not read is far back.
                is_next[index] |= abs(time_ns - moved[number]) < abs(time_ns - others.get(number, 0))
        return is_next

    def _shares_instant(self, is_taken: Any) -> Any:
        """Return which rows have the timestamp of a taken row of their run. They move too, which keeps their order."""
        instants = instant_groups(self._own.numbers, self._own.times)
        return np.isin(instants, instants[is_taken])


def _is_among(numbers: Any, times: Any, others: _Keys) -> Any:
    """Return which pairs of a number and a time other rows have."""
    if not len(others.numbers):
        return np.zeros(len(numbers), bool)
    known = set(zip(others.numbers.tolist(), others.times.tolist(), strict=True))
    return np.array([pair in known for pair in zip(numbers.tolist(), times.tolist(), strict=True)], bool)


def _times_by_number(numbers: Any, times: Any) -> dict[int, int]:
    return dict(zip(numbers.tolist(), times.tolist(), strict=True))


def _numbered_contents(kind: Kind, rows: pa.Table) -> pa.Array:
    return _numbered(rows[kind.storage.number].to_numpy(), content_keys(kind, rows))


def _numbered(numbers: Any, texts: pa.Array) -> pa.Array:
    return pc.binary_join_element_wise(pa.array(numbers).cast(pa.string()), texts, " ")


def _with_numbers(rows: pa.Table, kind: Kind, numbers: Any) -> pa.Table:
    name = kind.storage.number
    return rows.set_column(rows.schema.get_field_index(name), rows.schema.field(name), pa.array(numbers))
