"""Passes a file's levels through a book's journal, which makes them rows of ``market.books``."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import pairwise
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import SettingsError
from relay.files.messages import MessageRows, clear_receipt_times
from relay.files.raw.extract import StoredBook
from relay.files.reader import MarketFile
from relay.files.silences import UNUSUAL, RecentSilences
from relay.files.snapshot_range import TRUNCATED_LEVELS_MIN, range_before_marks, range_of_fetched, scaled_bounds
from relay.files.source import PriceRange
from relay.model.books.journal import CHECKPOINT_NS, BookJournal
from relay.model.books.levels import (
    UNBOUNDED,
    PriceLevels,
    is_best_within_bounds,
    widen_bounds_to_best,
)
from relay.model.books.validity import CROSSED, STEP_NS
from relay.model.exchanges import facts_of
from relay.model.kinds.book.file import LEVELS_IN_A_ROW
from relay.model.kinds.registry import BOOK
from relay.model.tickers import Ticker
from relay.model.times import format_ns
from relay.model.venues import exchange_of_venue

__all__ = [
    "CONTINUED_BOOKS",
    "INTERRUPTED_BOOKS",
    "SILENCE_MAX_NS",
    "BookReader",
    "book_of",
    "is_adjacent",
    "misdated_counts",
    "problem_counts",
]

_SIDES = ("bids", "asks")
_BAD_NEIGHBOR_FLAGS = ("is_after_bad", "is_before_bad")
_LOSS_REASON_PREFIX = "the file has"
_UPDATE_ROWS_MAX = 1_000_000
_CLOCK_STEP_MAX_NS = 10**9
_STEPS_BACK_MAX = 5
"""If more consecutive updates than this step back in time, the exchange's clock was set back."""
SILENCE_MAX_NS = 10 * 10**9
"""A longer time between two snapshots counts as a gap.

Files do not mark disconnections, and only a delta would prove that the feed continued.
"""
_JUDGED_UPDATES_MIN = 5
_JUMPS_SHARE_MAX = 0.1
"""Ids that jump more often are shared with other markets, so a jump is no loss."""
_WIDEN_NS = 10**9
"""The minimum interval between extensions of the book's known price range, since each stores a snapshot."""
CONTINUED_BOOKS = "books that continue an earlier file"
INTERRUPTED_BOOKS = "books whose ids do not continue the last file, unknown until a snapshot"
_ROUTINE_COUNTS = (CONTINUED_BOOKS, "book snapshots", "book refreshed", "checksums that agree")


def book_of(journal: BookJournal, sequence: int | None) -> StoredBook | None:
    """Return a journal's book after its last update; None unless it is valid and all its rows are stored."""
    if journal.levels is None or not journal.is_settled:
        return None
    return StoredBook(journal.time_ns, journal.received_ns, sequence, journal.levels, journal.bounds, journal.depth)


def is_adjacent(book: StoredBook, time_ns: int) -> bool:
    """Return whether an update is soon enough to continue a book. Later, a fitting id may be one after a restart."""
    return 0 <= time_ns - book.time_ns <= CHECKPOINT_NS


def misdated_counts(journal: BookJournal) -> Counter[str]:
    """Return, for a report, the updates that a journal has dropped for their timestamps since the last call."""
    counts = Counter({"updates with a timestamp that their neighbors contradict, stored as gaps": journal.misdated})
    journal.misdated = 0
    return +counts


def problem_counts(counts: Counter[str]) -> Counter[str]:
    """Return the report counts that indicate a problem, without routine ones such as the number of snapshots."""
    return Counter({name: count for name, count in counts.items() if name not in _ROUTINE_COUNTS})


class BookReader:
    """Rebuilds the book from one file's rows, oldest first.

    Args:
        previous: the book at the end of the previous file. A file without a snapshot may continue it.
        counts: the report's counters, to which snapshots, skipped updates and losses are added.

    Attributes:
        lost_until_ns: the time of the file's last row, if the book is unknown there.
        last_book: the book after that row, if it is known.
    """

    def __init__(
        self, file: MarketFile, ticker: Ticker, counts: Counter[str], previous: StoredBook | None = None
    ) -> None:
        self._file = file
        self._previous = previous
        self.last_book: StoredBook | None = None
        self._counts = counts
        self._silences = RecentSilences()
        self._rows = MessageRows(BOOK)
        self._journal = BookJournal(str(ticker), store=self._rows.add)
        self._facts = facts_of(ticker.exchange)
        self._follows_delta = False
        self._sequence: int | None = None
        self._has_consecutive_ids: bool | None = None
        self._swept = UNBOUNDED
        self._swept_from = UNBOUNDED
        self._widened_ns = 0
        self._steps_back = 0
        self.lost_until_ns = 0

    def tables(self, batches: Iterable[pa.Table]) -> Iterator[pa.Table]:
        """Convert batches of the file's rows to rows of ``market.books``.

        Raises:
            SettingsError: the rows are out of order, or do not form a valid book.
        """
        read = self._apply_level_rows if "side" in self._file.columns else self._apply_snapshot_rows
        received_ns = 0
        try:
            for rows in self._regroup_by_update(batches):
                if "exchange" in rows.column_names and (venue := rows["exchange"][0].as_py()):
                    self._facts = facts_of(exchange_of_venue(venue.lower()))
                for received_ns in read(rows):  # noqa: B007 - for the end and for the error
                    if self._rows.is_full:
                        yield self._flush_rows()
            self.lost_until_ns = received_ns if self._journal.levels is None else 0
            self.last_book = book_of(self._journal, self._sequence)
            self._journal.invalidate("the file ends", received_ns)
            self._counts += misdated_counts(self._journal)
            if len(self._rows):
                yield self._flush_rows()
        except ValueError as error:
            where = f", after {format_ns(received_ns)}" if received_ns else ""
            raise SettingsError(f"{self._file.path}{where}: {error!s:.300}; nothing was stored") from error

    def _flush_rows(self) -> pa.Table:
        rows = self._rows.take()
        return rows if "received" in self._file.columns else clear_receipt_times(rows)

    def _regroup_by_update(self, batches: Iterable[pa.Table]) -> Iterator[pa.Table]:
        """Regroup the batches so that rows with the same time are in the same batch.

        That time is added as the column ``clock``: the time of receipt, or else the exchange's time.
        """
        name = self._file.columns.get("received", self._file.columns["time"])
        waiting = None
        for batch in batches:
            clock = pc.coalesce(batch["received"], batch["time"]) if "received" in batch.column_names else batch["time"]
            rows = batch.append_column("clock", clock)
            rows = rows if waiting is None else pa.concat_tables([waiting, rows])
            times = rows["clock"].to_numpy()
            back = np.flatnonzero(np.diff(times) < -_CLOCK_STEP_MAX_NS)
            if len(back):
                before, after = map(format_ns, times[back[0] : back[0] + 2].tolist())
                raise ValueError(f"expected rows in the order of {name}, found {after} after {before}")
            end = int(np.flatnonzero(np.diff(times, prepend=-1))[-1])
            waiting = rows.slice(end)
            if len(waiting) > _UPDATE_ROWS_MAX:
                raise ValueError(f"expected at most {_UPDATE_ROWS_MAX} rows with one {name}")
            if end:
                # Flag the rows that precede a bad row, because the bad row may have been part of their update.
                yield _flag_before_bad_rows(rows).slice(0, end).combine_chunks()
        if waiting is not None:
            yield _flag_before_bad_rows(waiting, is_last_bad=self._file.ends_with_bad_row).combine_chunks()

    def _apply_level_rows(self, rows: pa.Table) -> Iterator[int]:
        times, received, is_whole = (rows[name].to_numpy() for name in ("time", "clock", "is_snapshot"))
        is_cut = (np.diff(received) != 0) | np.diff(is_whole)
        sequences, previous = self._ids(rows, is_whole)
        starts = [0, *(np.flatnonzero(is_cut | (np.diff(sequences) != 0)) + 1).tolist()]
        sides = pc.if_else(rows["side"], ',["bid","', ',["ask","')
        texts = pc.binary_join_element_wise(sides, rows["price"], '","', rows["amount"], '"]', "")
        _, offsets, data = texts.chunk(0).buffers()
        edges = [*starts, len(rows)]
        places = np.frombuffer(offsets, np.int32)[edges].tolist()
        text = data.to_pybytes()
        after_bad, before_bad = (np.logical_or.reduceat(rows[name].to_numpy(), starts) for name in _BAD_NEIGHBOR_FLAGS)
        heads = np.maximum.reduceat(times, starts), received[starts], is_whole[starts], after_bad, before_bad
        updates = zip(*(one.tolist() for one in (*heads, sequences[starts], previous[starts])), strict=True)
        for at, ((start, end), update) in enumerate(zip(pairwise(places), updates, strict=True)):
            time_ns, received_ns, is_snapshot, is_after_bad, is_before_bad, sequence, before = update
            changes = b"[%b]" % text[start + 1 : end]
            if self._sequence is None and not is_snapshot and not is_after_bad:
                self._continue_previous_book(before, time_ns, received_ns)
            is_damaged = (is_after_bad or is_before_bad) and self._may_lack_a_row(time_ns)
            if is_after_bad or is_damaged:
                self._invalidate_book("a bad row", received_ns)
            # Rows of one update may have several times of receipt.
            if not is_snapshot and (sequence < 0 or sequence != self._sequence) and self._skips_an_update(before):
                self._invalidate_book("a missing update", received_ns)
            if not is_snapshot:
                self._apply_delta(changes, time_ns, received_ns)
            elif not is_damaged:
                if self._follows_delta and self._journal.levels is not None:
                    self._counts["snapshots after updates, with a gap before them"] += 1
                    # Assume a gap before this snapshot. Files do not mark disconnections, and a new snapshot usually
                    # means that there was one.
                    self._journal.invalidate("a new snapshot follows in the file", received_ns)
                first_row, next_row = edges[at : at + 2]
                has_update = next_row < len(rows) and received[next_row] == received_ns and not is_whole[next_row]
                same_instant = rows[next_row : edges[at + 2]] if has_update else None
                known = self._known_range(rows[first_row:next_row], same_instant, received_ns)
                self._apply_snapshot(changes, None, time_ns, received_ns, known=known)
            self._follows_delta = not is_snapshot
            self._sequence = sequence
            yield received_ns

    def _continue_previous_book(self, previous_id: int, time_ns: int, received_ns: int) -> None:
        book = self._previous
        if book is None or not is_adjacent(book, time_ns):
            return
        if previous_id < 0 or previous_id != book.sequence:
            self._counts[INTERRUPTED_BOOKS] += 1
            return
        self._journal.snapshot(book.levels, book.time_ns, received_ns, None, book.bounds, depth=book.depth)
        self._counts[CONTINUED_BOOKS] += 1

    def _ids(self, rows: pa.Table, is_snapshot: Any) -> tuple[Any, Any]:
        """Return the last id of each row's update, and the id that must precede the update; -1 if there is none.

        A file without previous ids shows a loss only if its ids are consecutive, which its first updates decide.
        """
        sequences, lasts, firsts, previous = (
            _column_to_numpy(rows, name) for name in ("sequence", "last", "first", "previous")
        )
        sequences = np.where(lasts >= 0, lasts, sequences)
        firsts = np.where(firsts >= 0, firsts, sequences)
        if self._has_consecutive_ids is None:
            starts = np.flatnonzero((np.diff(sequences, prepend=-1) != 0) & ~is_snapshot)
            if len(starts) >= _JUDGED_UPDATES_MIN:
                jumps = int((firsts[starts[1:]] != sequences[starts[:-1]] + 1).sum())
                self._has_consecutive_ids = jumps <= max(1, _JUMPS_SHARE_MAX * len(starts))
        if self._has_consecutive_ids:
            previous = np.where(previous >= 0, previous, firsts - 1)
        return sequences, previous

    def _skips_an_update(self, previous: int) -> bool:
        if previous < 0 or self._sequence is None or self._sequence < 0:
            return False
        # A snapshot's id may lie inside the update that follows it.
        return previous != self._sequence if self._follows_delta else previous > self._sequence

    def _apply_delta(self, changes: bytes, time_ns: int, received_ns: int) -> None:
        journal = self._journal
        levels = journal.levels
        if levels is None:
            state = "of a crossed book" if journal.reason == CROSSED else "before the first snapshot"
            if journal.reason.startswith(_LOSS_REASON_PREFIX):
                state = "of a lost book"
            self._counts[f"updates {state}, skipped"] += 1
            return
        time_ns = self._ordered_update_time_ns(time_ns, received_ns)
        journal.advance(time_ns, received_ns)
        levels.apply_json(changes, None, 0)
        journal.delta(levels, time_ns, received_ns, None)
        self._widen_known_range()
        self._count_faults(was_valid=True)

    def _ordered_update_time_ns(self, time_ns: int, received_ns: int) -> int:
        """Return an update's time. If it steps back, use its time of receipt minus the previous update's delay."""
        journal = self._journal
        # If the journal has not confirmed the previous time, a step back means that the previous time is wrong.
        steps_back = journal.is_settled and time_ns < journal.time_ns - STEP_NS
        self._steps_back = self._steps_back + 1 if steps_back else 0
        if not 0 < self._steps_back <= _STEPS_BACK_MAX:
            return time_ns
        self._counts["updates whose time steps back, dated by their receipt"] += 1
        return journal.time_ns + max(0, received_ns - journal.received_ns)

    def _apply_snapshot_rows(self, rows: pa.Table) -> Iterator[int]:
        names = set(rows.column_names)
        depth = 0
        while depth < LEVELS_IN_A_ROW and names.issuperset(
            _level_columns(side, depth)[at] for side in _SIDES for at in (0, 1)
        ):
            depth += 1
        sides = (_levels_as_json(rows, [_level_columns(side, at) for at in range(depth)]) for side in _SIDES)
        heads = (rows[name].to_pylist() for name in ("time", "clock", "is_after_bad"))
        for bids, asks, time_ns, received_ns, is_after_bad in zip(*sides, *heads, strict=True):
            if is_after_bad:
                self._invalidate_book("a bad row", received_ns)
            self._apply_snapshot(bids, asks, time_ns, received_ns, depth=depth)
            yield received_ns

    def _may_lack_a_row(self, time_ns: int) -> bool:
        bad = self._file.bad_rows
        return len(bad.times_ns) < bad.count or time_ns in bad.times_ns

    def _invalidate_book(self, cause: str, received_ns: int) -> None:
        if self._journal.levels is not None:
            self._counts[f"books lost to {cause}, unavailable until the next snapshot"] += 1
            self._journal.invalidate(f"{_LOSS_REASON_PREFIX} {cause}", received_ns)

    def _apply_snapshot(
        self,
        bids: bytes,
        asks: bytes | None,
        time_ns: int,
        received_ns: int,
        *,
        depth: int = 0,
        known: PriceRange | None = None,
    ) -> None:
        levels = PriceLevels(0, 0)
        levels.apply_json(bids, asks, 0)
        if self._journal.levels is not None and self._is_gap(received_ns - self._journal.received_ns):
            self._journal.invalidate("the file is silent", received_ns)
        was_valid = self._journal.levels is not None
        bounds = UNBOUNDED
        if known is not None:
            bounds = scaled_bounds(known, levels.decimals[0])
        elif not depth:
            depth = self._truncated_depth(levels)
        self._journal.snapshot(levels, time_ns, received_ns, None, bounds, depth=depth)
        self._swept = bounds
        self._counts["book snapshots"] += 1
        self._count_faults(was_valid=was_valid)

    def _known_range(self, snapshot: pa.Table, same_instant: pa.Table | None, received_ns: int) -> PriceRange | None:
        """Return the prices within which an incremental file's snapshot lacks no level; None if no price limits it.

        Args:
            same_instant: the update that follows with the snapshot's own time of receipt, if there is one.
        """
        if stated := self._file.source.known_ranges.get(received_ns):
            return stated
        if self._facts.has_whole_snapshots:
            return None
        if same_instant is not None and (marked := range_before_marks(snapshot, same_instant)):
            return marked
        # A level outside the snapshot is unknown until it changes.
        return range_of_fetched(snapshot) if self._facts.has_unbounded_deltas else None

    def _truncated_depth(self, levels: PriceLevels) -> int:
        """Return the depth to which an incremental file's feed is cut; 0 if it has the whole book."""
        # A feed truncates both sides at the same depth, so the side with fewer levels is complete.
        depth = max(levels.counts)
        return 0 if self._facts.has_whole_snapshots or depth < TRUNCATED_LEVELS_MIN else depth

    def _widen_known_range(self) -> None:
        """Extend the book's known price range by the prices that the market has moved through and left again.

        A file has about one snapshot a day, and the price often leaves its range within minutes.
        """
        journal = self._journal
        levels = journal.levels
        if levels is None or journal.bounds == UNBOUNDED:
            return
        if journal.bounds != self._swept_from:
            # Restart from the journal's new bounds. They also change when the prices' decimals do.
            self._swept = journal.bounds
            self._swept_from = journal.bounds
        best = levels.best()
        self._swept = widen_bounds_to_best(best, self._swept)
        is_due = self._swept != journal.bounds and journal.time_ns - self._widened_ns >= _WIDEN_NS
        if is_due and is_best_within_bounds(best, self._swept):
            self._widened_ns = journal.time_ns
            journal.snapshot(levels, journal.time_ns, journal.received_ns, None, self._swept)

    def _count_faults(self, *, was_valid: bool) -> None:
        levels = self._journal.levels
        if levels is None:
            if was_valid:
                self._counts["books that stayed crossed for 5 s, unavailable until the next snapshot"] += 1
        elif self._journal.bounds != UNBOUNDED and not is_best_within_bounds(levels.best(), self._journal.bounds):
            self._counts["updates with a best price outside the known range, where the book is incomplete"] += 1

    def _is_gap(self, silence_ns: int) -> bool:
        if silence_ns > SILENCE_MAX_NS:
            self._counts["silences of over 10 s, stored as gaps"] += 1
            return True
        is_unusual = self._silences.is_unusual(silence_ns)
        if is_unusual:
            self._counts[UNUSUAL] += 1
        return is_unusual


def _level_columns(side: str, at: int) -> tuple[str, str]:
    return f"{side}[{at}].price", f"{side}[{at}].amount"


def _column_to_numpy(rows: pa.Table, name: str) -> Any:
    return rows[name].fill_null(-1).to_numpy() if name in rows.column_names else np.full(len(rows), -1)


def _flag_before_bad_rows(rows: pa.Table, *, is_last_bad: bool = False) -> pa.Table:
    return rows.append_column("is_before_bad", pa.array(np.append(rows["is_after_bad"].to_numpy()[1:], is_last_bad)))


def _levels_as_json(rows: pa.Table, columns: list[tuple[str, str]]) -> Any:
    """Return each row's levels as a JSON array. An empty price is no level."""
    levels = [
        pc.binary_join_element_wise(',["', rows[price], '","', rows[amount], '"]', "").fill_null("")
        for price, amount in columns
    ]
    joined = pc.utf8_slice_codeunits(pc.binary_join_element_wise(*levels, ""), 1)
    return pc.binary_join_element_wise("[", joined, "]", "").cast(pa.binary()).to_pylist()
