"""Drops the rows that another ingestor has stored under other numbers (decision 0085).

An ingestor that is cut off from the manager keeps its feeds, while the manager gives them to another one. Their runs
then cover the same time. Trades with ids of the exchange need none of this, and a read of a book follows one run.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.kinds.kind import Kind
from relay.model.kinds.matching import RECEIPT_LAG_NS
from relay.model.kinds.registry import BOOK
from relay.model.kinds.tick.matching import is_local
from relay.model.periods import MINUTE_NS, SECOND_NS
from relay.model.ranges import Range
from relay.model.sources import file_source, is_raw_source
from relay.tables.read.matching import lacks_id, unambiguous_content_keys

__all__ = [
    "RUN_GAP",
    "DeduplicatedRows",
    "indices_by_ticker",
    "interrupted_tickers",
    "without_overlaps",
]

RUN_GAP = 2
"""Numbers that are this close belong to one attempt, which skips a single number where its times step back."""
_AHEAD_NS = 2 * SECOND_NS
"""How far the older attempt is usually ahead of the newer one in the log, at most."""
_ROWS_PER_CALL = 200
"""Computing content keys has a fixed cost of about this many rows."""
_LATE_NS = MINUTE_NS
"""A row that is older than this on receipt is a subscription's initial state, or was read after a pause."""


class DeduplicatedRows(NamedTuple):
    """The rows to store.

    Attributes:
        contested: by ticker, the time up to which stored rows of other runs may duplicate rows of its newest run.
        misplaced: the states without an exchange time that lie in another run's time or next to imported rows, but are
            no proved copies. They may be new, so they belong in the table of late states.
    """

    rows: pa.Table
    contested: dict[str, int]
    misplaced: pa.Table | None = None


def without_overlaps(
    rows: pa.Table,
    kind: Kind,
    read: Callable[[list[str], Range], pa.Table],
    *,
    highest: Mapping[str, int],
    contested: Mapping[str, int],
    met: Collection[str] = (),
) -> DeduplicatedRows:
    """Return a feed's rows without those that another run has. Rows that only continue their run cost no read.

    Args:
        read: returns the stored rows of some tickers.
        highest: the highest stored number of the tickers for which it is known.
        contested: by ticker, the time up to which other runs overlap its newest run, as earlier calls have returned it.
        met: the tickers in which a run of numbers may mix two attempts.
    """
    if kind is BOOK or kind.no_feed or not len(rows):
        return DeduplicatedRows(rows, {})
    if not (tickers := interrupted_tickers(rows, kind.storage.number, highest, contested)):
        return DeduplicatedRows(rows, {})
    places = np.flatnonzero(pc.is_in(rows["ticker"], pa.array(tickers)).to_numpy())
    offered = rows.take(places)
    stored = _read_possible_duplicates(offered, kind, read)
    stored_places = indices_by_ticker(stored)
    is_kept = np.ones(len(rows), bool)
    is_misplaced = np.zeros(len(rows), bool)
    reach = {}
    old = _Side(stored, kind)
    new = _Side(offered, kind)
    for ticker, own in indices_by_ticker(offered).items():
        runs = _TickerRuns(kind, old, stored_places.get(ticker, own[:0]), new, own, may_mix=ticker in met)
        is_kept[places[own]] = runs.resolve()
        is_misplaced[places[own]] = runs.misplaced()
        if contested_ns := runs.overlap_until_ns(highest.get(ticker, 0)):
            reach[ticker] = max(contested_ns, contested.get(ticker, 0))
    misplaced = rows.filter(is_misplaced) if kind.late is not None and is_misplaced.any() else None
    return DeduplicatedRows(rows if is_kept.all() else rows.filter(is_kept), reach, misplaced)


def interrupted_tickers(
    rows: pa.Table, number: str, highest: Mapping[str, int], contested: Mapping[str, int]
) -> list[str]:
    """Return the tickers with locally assigned numbers whose new rows may duplicate stored ones.

    A ticker is left out if its rows continue its highest stored number without a gap, and are later than its other
    runs.
    """
    if not is_local(rows[number].to_numpy()).any():
        return []
    totals = rows.group_by("ticker", use_threads=False).aggregate(
        [(number, "min"), (number, "max"), (number, "count"), ("time_ns", "min")]
    )
    tickers = totals["ticker"].to_numpy()
    firsts, lasts, counts = (totals[f"{number}_{name}"].to_numpy() for name in ("min", "max", "count"))
    is_next = np.array([highest.get(ticker, -1) for ticker in tickers], np.int64) == firsts - 1
    is_next &= lasts - firsts + 1 == counts
    is_next &= totals["time_ns_min"].to_numpy() > np.array([contested.get(ticker, 0) for ticker in tickers], np.int64)
    return list(tickers[is_local(firsts) & ~is_next])


def _read_possible_duplicates(offered: pa.Table, kind: Kind, read: Callable[[list[str], Range], pa.Table]) -> pa.Table:
    """Read the stored rows of the offered rows' time. An old initial state does not widen the lookup."""
    times = offered["time_ns"].to_numpy()
    prompt_from = pc.fill_null(offered["received_ns"], 0).to_numpy() - _LATE_NS
    start_ns = max(0, int(min(np.maximum(times, prompt_from).min(), times.max())) - RECEIPT_LAG_NS)
    stored = read(offered["ticker"].unique().to_pylist(), Range(start_ns, int(times.max()) + RECEIPT_LAG_NS))
    # A run's first number is its start time in microseconds, so these rows are not the first of theirs.
    is_delayed = (times < prompt_from) & (offered[kind.storage.number].to_numpy() < prompt_from // 1_000)
    earliest_ns = max(0, int(times[is_delayed].min(initial=times.max())) - RECEIPT_LAG_NS)
    if earliest_ns >= start_ns:
        return stored
    tickers = offered["ticker"].filter(is_delayed).unique().to_pylist()
    return pa.concat_tables([read(tickers, Range(earliest_ns, start_ns)), stored])


def indices_by_ticker(rows: pa.Table) -> dict[str, Any]:
    """Return the indexes of each ticker's rows."""
    if not len(rows):
        return {}
    names = rows["ticker"].combine_chunks().dictionary_encode()
    codes = names.indices.to_numpy()
    parts = np.split(np.argsort(codes, kind="stable"), np.cumsum(np.bincount(codes))[:-1])
    return dict(zip(names.dictionary.to_pylist(), parts, strict=True))


class _Side:
    """The stored or the offered rows. They are converted once, because a reconnect looks up thousands of tickers."""

    def __init__(self, rows: pa.Table, kind: Kind) -> None:
        self._rows = rows
        self._kind = kind
        self._calls = 0
        self._contents: pa.Array | None = None
        names = kind.storage.number, "time_ns", "received_ns", "log_offset"
        self.keys = {name: rows[name].fill_null(0).to_numpy() for name in names}
        has_sequences = kind.has_state and "sequence" in rows.column_names
        self.keys["sequence"] = rows["sequence"].fill_null(0).to_numpy() if has_sequences else np.zeros(len(rows), int)
        self.keys["lacks_id"] = lacks_id(kind, rows)
        files = pc.unique(rows["imported_from"]).drop_null()
        # This installation's raw messages have the feed's own times of receipt.
        foreign = files.filter(pa.array([not is_raw_source(file_source(one)) for one in files.to_pylist()], pa.bool_()))
        self.keys["is_foreign"] = pc.is_in(rows["imported_from"], foreign).to_numpy()

    def content_keys(self, places: Any) -> pa.Array:
        """Return some rows' content keys. All are computed once the calls so far have cost as much as that does."""
        self._calls += 1
        if self._calls * _ROWS_PER_CALL < len(self._rows):
            return unambiguous_content_keys(self._kind, self._rows.take(places))
        if self._contents is None:
            self._contents = unambiguous_content_keys(self._kind, self._rows)
        return self._contents.take(places)


class _TickerRuns:
    """One ticker's stored and offered rows, each number once, ascending. Stored rows always stay."""

    def __init__(self, kind: Kind, stored: _Side, old: Any, offered: _Side, new: Any, *, may_mix: bool) -> None:
        self._kind = kind
        self._may_mix = may_mix
        self._sides = (stored, old), (offered, new)
        numbers, self._firsts, self._inverse = np.unique(
            self._combined_column(kind.storage.number), return_index=True, return_inverse=True
        )
        self._numbers = numbers
        self._times = self._combined_column("time_ns")[self._firsts]
        self._received = self._combined_column("received_ns")[self._firsts]
        self._offsets = self._combined_column("log_offset")[self._firsts]
        self._is_undated = (self._times == self._received) & kind.has_state
        # ``alike_rows`` has counted the rows without an id, so a row with the same content does not make them copies.
        self._is_counted = self._combined_column("lacks_id")[self._firsts]
        self._is_stored = self._firsts < len(old)
        self._is_kept = self._is_stored.copy()
        self._is_copy = np.zeros(len(numbers), bool)
        starts = [0, *(np.flatnonzero(np.diff(numbers) > RUN_GAP) + 1).tolist()]
        self._runs = [slice(*ends) for ends in zip(starts, [*starts[1:], len(numbers)], strict=True)]

    def resolve(self) -> Any:
        """Return which offered rows to keep. The newest run is decided first, so that it gets no gaps."""
        is_near_import = self._is_near_import()
        for run in reversed(self._runs):
            if not self._is_stored[run].all():
                self._is_kept[run] = self._is_stored[run] | ~(self._is_in_other_run(run) | is_near_import[run])
        return self._of_offered(self._is_kept)

    def misplaced(self) -> Any:
        """Return which offered rows :meth:`resolve` has left out only because of their time of receipt."""
        return self._of_offered(~self._is_kept & ~self._is_copy & self._is_undated)

    def overlap_until_ns(self, highest: int) -> int:
        """Return the time up to which other runs may duplicate rows of the newest run; 0 if none overlaps it."""
        if self._numbers[-1] < highest:
            return int(self._times.max()) + RECEIPT_LAG_NS
        lower = slice(0, self._runs[-1].start)
        times = self._times[lower][self._is_kept[lower]]
        if not len(times) or times.max() < self._times[self._runs[-1]].min():
            return 0
        return int(times.max()) + RECEIPT_LAG_NS

    def _is_near_import(self) -> Any:
        """Return which states without an exchange time have another site's row as a close stored neighbor.

        A fill cannot see the rows that still wait for the sink, so it may have stored another site's copies of them.
        The two sites' times of receipt do not show which rows are copies, or in which order the others belong.
        """
        is_near = np.zeros(len(self._times), bool)
        if not self._kind.has_state or (self._offsets >= 0).all():
            return is_near
        stored = np.flatnonzero(self._is_stored)
        if not len(stored):
            return is_near
        is_foreign = self._combined_column("is_foreign")[self._firsts]
        stored = stored[np.argsort(self._times[stored], kind="stable")]
        following = self._times[stored].searchsorted(self._times, "right")
        for places in (following - 1, following):
            neighbors = stored.take(places, mode="clip")
            is_near |= is_foreign[neighbors] & (abs(self._times[neighbors] - self._times) < RECEIPT_LAG_NS)
        return is_near & self._is_undated

    def _is_in_other_run(self, run: slice) -> Any:
        times = self._times[run]
        is_in_other_run = np.zeros(len(times), bool)
        for other in self._runs:
            theirs = np.flatnonzero(self._is_kept[other]) + other.start
            if other == run or not len(theirs):
                continue
            first_ns = self._times[theirs].min()
            last_ns = self._times[theirs].max()
            has_duplicates = self._has_duplicates(run, theirs, is_later=other.start < run.start)
            self._is_copy[run] |= has_duplicates & ~self._is_counted[run]
            if other.start > run.start:
                is_covered = (times > first_ns) & (times < last_ns) & ~self._may_lack(theirs, run)
                if self._may_mix or (self._offsets[theirs] < 0).all():
                    # An import or a mix of two attempts may lack rows unnoticed, so only the content shows copies.
                    is_covered &= self._is_undated[run]
                is_in_other_run |= is_covered
                if self._kind.has_state and first_ns < last_ns < times.max() <= last_ns + _AHEAD_NS:
                    is_in_other_run |= self._is_unmatchable(run, from_ns=last_ns)
        return is_in_other_run | self._is_copy[run]

    def _may_lack(self, theirs: Any, run: slice) -> Any:
        """Return which rows of a run the rows of another may lack, although they span their time.

        An exchange may leave any trade or liquidation out of one connection. A state may be lacking where the other run
        has lost a row, and where a step of the clock has given it an earlier quote's time of receipt. Only rows that
        can be recognized by their content are returned.
        """
        times = self._times[run]
        may_lack = np.full(len(times), not self._kind.has_state)
        for index in np.flatnonzero(np.diff(self._numbers[theirs]) > 1).tolist():
            may_lack |= (times > self._times[theirs[index]]) & (times < self._times[theirs[index + 1]])
        sequences = self._combined_column("sequence")[self._firsts]
        known = sequences[theirs][sequences[theirs] > 0]
        if len(known):
            # A run's numbers begin at its start time in microseconds.
            is_earlier = (times // 1_000 < self._numbers[theirs[0]]) | self._is_logged_before(run, theirs)
            may_lack |= self._is_undated[run] & (sequences[run] > 0) & (sequences[run] < known.min()) & is_earlier
        if may_lack.any():
            keys = self._content_keys(np.flatnonzero(may_lack) + run.start)
            may_lack[may_lack] = keys.is_valid().to_numpy(zero_copy_only=False)
        return may_lack

    def _is_logged_before(self, run: slice, theirs: Any) -> Any:
        """Return which rows of a run a smaller micro-batch would have stored before any row of another."""
        return (self._offsets[run] < self._offsets[theirs].min()) & ~self._is_stored[theirs].any()

    def _is_unmatchable(self, run: slice, *, from_ns: int) -> Any:
        """Return which states from a time on have neither an exchange time nor a sequence.

        The newer run's copies of them could not be recognized, so each micro-batch would store some twice. Other rows
        past the newer run's end are kept, because that run may never bring them.
        """
        is_unmatchable = self._times[run] >= from_ns
        keys = self._content_keys(np.flatnonzero(is_unmatchable) + run.start)
        is_unmatchable[is_unmatchable] = keys.is_null().to_numpy(zero_copy_only=False)
        return is_unmatchable

    def _has_duplicates(self, run: slice, theirs: Any, *, is_later: bool) -> Any:
        has_duplicates = np.zeros(run.stop - run.start, bool)
        ours = self._indexes_near_in_time(np.arange(run.start, run.stop), theirs)
        if not len(ours):
            return has_duplicates
        their_contents = self._content_keys(self._indexes_near_in_time(theirs, ours))
        our_contents = self._content_keys(ours)
        has_duplicates[ours - run.start] = pc.is_in(our_contents, their_contents, skip_nulls=True)
        # A run's first number is its start time in microseconds. Later numbers fall behind the clock.
        is_first = is_later and ours[0] == run.start and self._numbers[run.start] >= self._received[run.start] // 1_000
        if self._kind.has_state and is_first and our_contents[0] == their_contents[-1]:
            # Keep the run's first row: a new subscription may begin with the previous subscription's last state.
            has_duplicates[0] = False
        return has_duplicates

    def _indexes_near_in_time(self, places: Any, others: Any) -> Any:
        times = self._times[places]
        is_near = (times >= self._times[others].min() - RECEIPT_LAG_NS) & (
            times <= self._times[others].max() + RECEIPT_LAG_NS
        )
        return places[is_near]

    def _content_keys(self, places: Any) -> pa.Array:
        (stored, old), (offered, new) = self._sides
        wanted = self._firsts[places]
        is_old = wanted < len(old)
        parts = stored.content_keys(old[wanted[is_old]]), offered.content_keys(new[wanted[~is_old] - len(old)])
        contents = pa.concat_arrays(parts)
        return contents.take(np.argsort(np.argsort(~is_old, kind="stable")))

    def _of_offered(self, by_number: Any) -> Any:
        return by_number[self._inverse[len(self._sides[0][1]) :]]

    def _combined_column(self, name: str) -> Any:
        return np.concatenate([side.keys[name][places] for side, places in self._sides])
