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
from relay.files.messages import MessageRows, without_receipts
from relay.files.reader import MarketFile
from relay.model.books.journal import BookJournal
from relay.model.books.levels import UNBOUNDED, Bounds, PriceLevels, is_within, narrowed, widened
from relay.model.books.validity import CROSSED, STEP_NS
from relay.model.kinds.book.file import LEVELS_IN_A_ROW
from relay.model.kinds.registry import BOOK
from relay.model.tickers import Ticker
from relay.model.times import format_ns

__all__ = ["SILENCE_MAX_NS", "BookReader", "losses_in", "misdated_counts"]

_SIDES = ("bids", "asks")
_BESIDE_BAD = ("is_after_bad", "is_before_bad")
_LOST = "the file has"
_UPDATE_ROWS_MAX = 1_000_000
_CLOCK_STEP_MAX_NS = 10**9
_STEPS_BACK_MAX = 5
"""More updates in a row mean that the exchange's clock was set back."""
SILENCE_MAX_NS = 10 * 10**9
"""The longest silence allowed between whole books. Files do not mark disconnections; only a delta proves continuity."""
_WHOLE_BOOKS = ("deribit", "coinbase", "bitmex")
"""The venues whose snapshots contain every level."""
_CUT_LEVELS_MIN = 20
"""A file does not say whether its snapshot was cut short. No feed is cut to fewer levels than this."""
_WIDEN_NS = 10**9
"""The minimum interval between widenings of the known range, each of which stores a whole book."""
_ROUTINE = ("book snapshots", "book refreshed", "checksums that agree")


def misdated_counts(journal: BookJournal) -> Counter[str]:
    """Return, for a report, the updates that a journal has dropped for their timestamps since the last call."""
    counts = Counter({"updates with a timestamp that their neighbors contradict, stored as gaps": journal.misdated})
    journal.misdated = 0
    return +counts


def losses_in(counts: Counter[str]) -> Counter[str]:
    """Return a reader's counts without those of what went well."""
    return Counter({name: count for name, count in counts.items() if name not in _ROUTINE})


class BookReader:
    """Reads one file, oldest row first. Nothing is known about the time before or after it.

    Args:
        counts: takes what the report should say.

    Attributes:
        lost_until_ns: the time of the file's last row, if the book is unknown there.
    """

    def __init__(self, file: MarketFile, ticker: Ticker, counts: Counter[str]) -> None:
        self._file = file
        self._counts = counts
        self._rows = MessageRows(BOOK)
        self._journal = BookJournal(str(ticker), store=self._rows.add)
        self._venue = ticker.exchange.lower()
        self._follows_delta = False
        self._sequence: int | None = None
        self._swept = UNBOUNDED
        self._swept_from = UNBOUNDED
        self._widened_ns = 0
        self._steps_back = 0
        self.lost_until_ns = 0

    def tables(self, batches: Iterable[pa.Table]) -> Iterator[pa.Table]:
        """Yield the table's rows, given the file's.

        Raises:
            SettingsError: they are out of order, or fit no book.
        """
        read = self._increments if "side" in self._file.columns else self._snapshots
        received_ns = 0
        try:
            for rows in self._whole_updates(batches):
                if "exchange" in rows.column_names:
                    self._venue = (rows["exchange"][0].as_py() or self._venue).lower()
                for received_ns in read(rows):  # noqa: B007 - for the end and for the error
                    if self._rows.is_full:
                        yield self._taken()
            self.lost_until_ns = received_ns if self._journal.levels is None else 0
            self._journal.invalidate("the file ends", received_ns)
            self._counts += misdated_counts(self._journal)
            if len(self._rows):
                yield self._taken()
        except ValueError as error:
            where = f", after {format_ns(received_ns)}" if received_ns else ""
            raise SettingsError(f"{self._file.path}{where}: {error!s:.300}; nothing was stored") from error

    def _taken(self) -> pa.Table:
        rows = self._rows.take()
        return rows if "received" in self._file.columns else without_receipts(rows)

    def _whole_updates(self, batches: Iterable[pa.Table]) -> Iterator[pa.Table]:
        """Yield rows with the column ``clock``. Those of one moment stay together."""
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
                # The update before a bad row may have lost that row.
                yield _with_neighbors(rows).slice(0, end).combine_chunks()
        if waiting is not None:
            yield _with_neighbors(waiting, is_last_bad=self._file.ends_with_bad_row).combine_chunks()

    def _increments(self, rows: pa.Table) -> Iterator[int]:
        times, received, is_whole = (rows[name].to_numpy() for name in ("time", "clock", "is_snapshot"))
        is_cut = (np.diff(received) != 0) | np.diff(is_whole)
        sequences, previous = (_numbers(rows, name) for name in ("sequence", "previous"))
        starts = [0, *(np.flatnonzero(is_cut | (np.diff(sequences) != 0)) + 1).tolist()]
        sides = pc.if_else(rows["side"], ',["bid","', ',["ask","')
        texts = pc.binary_join_element_wise(sides, rows["price"], '","', rows["amount"], '"]', "")
        _, offsets, data = texts.chunk(0).buffers()
        places = np.frombuffer(offsets, np.int32)[[*starts, len(rows)]].tolist()
        text = data.to_pybytes()
        after_bad, before_bad = (np.logical_or.reduceat(rows[name].to_numpy(), starts) for name in _BESIDE_BAD)
        heads = np.maximum.reduceat(times, starts), received[starts], is_whole[starts], after_bad, before_bad
        updates = zip(*(one.tolist() for one in (*heads, sequences[starts], previous[starts])), strict=True)
        for (start, end), update in zip(pairwise(places), updates, strict=True):
            time_ns, received_ns, is_snapshot, is_after_bad, is_before_bad, sequence, before = update
            changes = b"[%b]" % text[start + 1 : end]
            is_damaged = (is_after_bad or is_before_bad) and self._may_lack_a_row(time_ns)
            if is_after_bad or is_damaged:
                self._lose("a bad row", received_ns)
            if self._follows_delta and not is_snapshot and before >= 0 and self._sequence not in (-1, before):
                self._lose("a missing update", received_ns)
            if not is_snapshot:
                self._delta(changes, time_ns, received_ns)
            elif not is_damaged:
                if self._follows_delta and self._journal.levels is not None:
                    self._counts["snapshots after updates, with a gap before them"] += 1
                    # The files do not mark disconnections, and a snapshot usually follows one.
                    self._journal.invalidate("a new snapshot follows in the file", received_ns)
                self._replace(changes, None, time_ns, received_ns)
            self._follows_delta = not is_snapshot
            self._sequence = sequence
            yield received_ns

    def _delta(self, changes: bytes, time_ns: int, received_ns: int) -> None:
        journal = self._journal
        levels = journal.levels
        if levels is None:
            state = "of a crossed book" if journal.reason == CROSSED else "before the first snapshot"
            if journal.reason.startswith(_LOST):
                state = "of a lost book"
            self._counts[f"updates {state}, skipped"] += 1
            return
        time_ns = self._ordered_ns(time_ns, received_ns)
        journal.advance(time_ns, received_ns)
        levels.apply_json(changes, None, 0)
        journal.delta(levels, time_ns, received_ns, None)
        self._widen()
        self._count_faults(was_valid=True)

    def _ordered_ns(self, time_ns: int, received_ns: int) -> int:
        """Date an update whose time steps back by its receipt, with the delay of the update before it."""
        journal = self._journal
        # While the journal doubts the time before, it is that one which is wrong.
        steps_back = journal.is_settled and time_ns < journal.time_ns - STEP_NS
        self._steps_back = self._steps_back + 1 if steps_back else 0
        if not 0 < self._steps_back <= _STEPS_BACK_MAX:
            return time_ns
        self._counts["updates whose time steps back, dated by their receipt"] += 1
        return journal.time_ns + max(0, received_ns - journal.received_ns)

    def _snapshots(self, rows: pa.Table) -> Iterator[int]:
        names = set(rows.column_names)
        depth = 0
        while depth < LEVELS_IN_A_ROW and names.issuperset(_level(side, depth)[at] for side in _SIDES for at in (0, 1)):
            depth += 1
        sides = (_arrays(rows, [_level(side, at) for at in range(depth)]) for side in _SIDES)
        heads = (rows[name].to_pylist() for name in ("time", "clock", "is_after_bad"))
        for bids, asks, time_ns, received_ns, is_after_bad in zip(*sides, *heads, strict=True):
            if is_after_bad:
                self._lose("a bad row", received_ns)
            self._replace(bids, asks, time_ns, received_ns, depth=depth)
            yield received_ns

    def _may_lack_a_row(self, time_ns: int) -> bool:
        bad = self._file.bad_rows
        return len(bad.times_ns) < bad.count or time_ns in bad.times_ns

    def _lose(self, cause: str, received_ns: int) -> None:
        if self._journal.levels is not None:
            self._counts[f"books lost to {cause}, unavailable until the next snapshot"] += 1
            self._journal.invalidate(f"{_LOST} {cause}", received_ns)

    def _replace(self, bids: bytes, asks: bytes | None, time_ns: int, received_ns: int, *, depth: int = 0) -> None:
        levels = PriceLevels(0, 0)
        levels.apply_json(bids, asks, 0)
        if self._journal.levels is not None and self._is_gap(received_ns - self._journal.received_ns):
            self._journal.invalidate("the file is silent", received_ns)
        was_valid = self._journal.levels is not None
        bounds, depth = (UNBOUNDED, depth) if depth else self._limits(levels)
        self._journal.snapshot(levels, time_ns, received_ns, None, bounds, depth=depth)
        self._swept = bounds
        self._counts["book snapshots"] += 1
        self._count_faults(was_valid=was_valid)

    def _limits(self, levels: PriceLevels) -> tuple[Bounds, int]:
        """Return the bounds and the depth of an incremental file's snapshot."""
        if self._venue.startswith(_WHOLE_BOOKS) or max(levels.counts) < _CUT_LEVELS_MIN:
            return UNBOUNDED, 0
        bids, asks = (max(count, _CUT_LEVELS_MIN) for count in levels.counts)
        if self._venue.startswith("binance"):
            # Its deltas cover all prices, but a level outside the snapshot is unknown until it changes.
            return (narrowed(levels, UNBOUNDED, bids)[0], narrowed(levels, UNBOUNDED, asks)[1]), 0
        # A feed cuts both sides at the same depth, so a shorter side is whole.
        return UNBOUNDED, max(bids, asks)

    def _widen(self) -> None:
        """Add the prices that the market has passed through to the known range, once it has turned back from them.

        A file has about one snapshot a day, and the price often leaves its range within minutes.
        """
        journal = self._journal
        levels = journal.levels
        if levels is None or journal.bounds == UNBOUNDED:
            return
        if journal.bounds != self._swept_from:
            # Also after a change of the prices' decimals.
            self._swept = journal.bounds
            self._swept_from = journal.bounds
        best = levels.best()
        self._swept = widened(best, self._swept)
        is_due = self._swept != journal.bounds and journal.time_ns - self._widened_ns >= _WIDEN_NS
        if is_due and is_within(best, self._swept):
            self._widened_ns = journal.time_ns
            journal.snapshot(levels, journal.time_ns, journal.received_ns, None, self._swept)

    def _count_faults(self, *, was_valid: bool) -> None:
        levels = self._journal.levels
        if levels is None:
            if was_valid:
                self._counts["books that stayed crossed for 5 s, unavailable until the next snapshot"] += 1
        elif self._journal.bounds != UNBOUNDED and not is_within(levels.best(), self._journal.bounds):
            self._counts["updates with a best price outside the known range, where the book is incomplete"] += 1

    def _is_gap(self, silence_ns: int) -> bool:
        if silence_ns > SILENCE_MAX_NS:
            self._counts["silences of over 10 s, stored as gaps"] += 1
        return silence_ns > SILENCE_MAX_NS


def _level(side: str, at: int) -> tuple[str, str]:
    return f"{side}[{at}].price", f"{side}[{at}].amount"


def _numbers(rows: pa.Table, name: str) -> Any:
    return rows[name].fill_null(-1).to_numpy() if name in rows.column_names else np.full(len(rows), -1)


def _with_neighbors(rows: pa.Table, *, is_last_bad: bool = False) -> pa.Table:
    return rows.append_column("is_before_bad", pa.array(np.append(rows["is_after_bad"].to_numpy()[1:], is_last_bad)))


def _arrays(rows: pa.Table, columns: list[tuple[str, str]]) -> Any:
    """Return each row's levels as a JSON array. An empty price is no level."""
    levels = [
        pc.binary_join_element_wise(',["', rows[price], '","', rows[amount], '"]', "").fill_null("")
        for price, amount in columns
    ]
    joined = pc.utf8_slice_codeunits(pc.binary_join_element_wise(*levels, ""), 1)
    return pc.binary_join_element_wise("[", joined, "]", "").cast(pa.binary()).to_pylist()
