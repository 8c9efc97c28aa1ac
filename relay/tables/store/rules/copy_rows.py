"""Fills trades, quotes and the other kinds whose rows do not depend on earlier rows."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.exchanges import EXCHANGES
from relay.model.id_series import SERIES_STEP, exchange_id, series_base, series_base_between
from relay.model.kinds.kind import Kind
from relay.model.kinds.matching import DISORDER_NS, SAME_RECORD_NS, TIME_STEP_NS
from relay.model.kinds.registry import TICK
from relay.model.kinds.tick.matching import (
    exchange_ids,
    generated_numbers,
    has_exchange_ids,
    is_local,
    is_second_of_id,
    time_steps_ns,
)
from relay.model.range_array import RangeArray
from relay.model.ranges import Range, subtract_all, union
from relay.model.times import format_ns
from relay.model.venues import has_local_numbers
from relay.tables.read.exchange_clock import is_undated
from relay.tables.read.matching import Matches, match_rows, range_indices
from relay.tables.store.batches import CopyBatch
from relay.tables.store.hole_fills import RunNumberAllocator, with_free_numbers
from relay.tables.store.instant_order import has_no_sequence, numbers_in_source_order, unordered_times
from relay.tables.store.pending import IncompatibleRowsError
from relay.tables.store.rules.hole_edges import aligned_at_edges
from relay.tables.store.rules.id_restarts import neighbor_trades

__all__ = ["RowFill"]

_PAGE_ROWS = 200_000
_OTHER_IDS = "as of aggregated trades, another listing or a wrong --timezone"


class RowFill:
    """Fills a series of independent rows, comparing source and tables one page at a time.

    Attributes:
        filled: the missing ranges that are complete once the rows of :meth:`tables` are stored.
        unordered_ns: the timestamps whose trades are then stored in a wrong or an unknown order.
    """

    def __init__(self, batch: CopyBatch, kind: Kind) -> None:
        self._batch = batch
        self._kind = kind
        self._ticker = batch.offered.ticker
        self._number = kind.storage.number
        self._source = batch.source.snapshot(kind)
        self._stored = batch.table.snapshot()
        self._free = RunNumberAllocator(self._stored, self._ticker, self._number, is_copy=True)
        self._bases: dict[int, int] = {}
        self._shared = batch.shared
        self._widened = union(Range(one.start_ns - DISORDER_NS, one.end_ns + DISORDER_NS) for one in batch.missing)
        self._agreed = 0
        self._has_disagreed = False
        self._unmended = RangeArray.of(batch.refuted)
        self.filled = batch.fillable_ranges
        self.unordered_ns: list[int] = []

    def tables(self) -> Iterator[pa.Table]:
        """Yield the rows to store.

        Raises:
            IncompatibleRowsError: the source does not fit the stored rows. Some rows may have been yielded already.
        """
        left = self._batch.within
        columns = self._kind.storage.number_columns
        while left:
            ends_ns = [one.page(self._ticker, left, _PAGE_ROWS, columns)[1] for one in (self._source, self._stored)]
            page = Range(left.start_ns, min(ends_ns))
            left = Range(page.end_ns, left.end_ns)
            yield self._rows_to_add(page)
        self.filled = subtract_all(self.filled, self._unmended)
        self.filled = subtract_all(self.filled, [Range(time_ns, time_ns + 1) for time_ns in self.unordered_ns])
        if self._kind is TICK and self._has_disagreed and not self._agreed:
            raise IncompatibleRowsError(
                f"expected some trades in common in the time that both claim, found none, {_OTHER_IDS}"
            )

    def _rows_to_add(self, page: Range) -> pa.Table:
        near = Range(max(0, page.start_ns - SAME_RECORD_NS), page.end_ns + SAME_RECORD_NS)
        offered = self._source.read(self._ticker, near)
        stored = self._stored.read(self._ticker, near)
        if self._kind is TICK and len(offered):
            offered = self._in_stored_numbering(offered)
        offered, is_new, unjoined = aligned_at_edges(self._batch, self._kind, page, offered, stored)
        if unjoined:
            self.filled = subtract_all(self.filled, union(unjoined))
        matches = match_rows(self._kind, offered, stored)
        times = offered["time_ns"].to_numpy()
        holes = range_indices(self._batch.missing, times)
        is_lacking = (range_indices([page], times) == 0) & (is_new | ~matches.is_stored)
        is_taken = is_lacking & (holes >= 0)
        if self._kind is TICK and len(offered):
            is_taken = self._trades_of_holes(offered, matches, is_lacking)
            offered = _with_unproving_numbers(offered, is_taken & (holes < 0))
            offered = self._with_unused_numbers(offered, stored, is_taken, holes)
        self._compare_with_refuted_time(times[is_taken], stored)
        self._count_disagreements(page, times, stored["time_ns"].to_numpy(), matches, is_taken)
        numbers, order = self._new_numbers(offered, holes, is_taken)
        if self._kind is TICK:
            is_new = is_taken & (holes >= 0) & ~has_exchange_ids(numbers)
            numbers = numbers_in_source_order(times, numbers, is_new, stored, matches.stored_index, self._free)
            is_changed = is_taken | ((range_indices([page], times) == 0) & (holes >= 0))
            unordered_ns = unordered_times(times, numbers, is_taken, stored, matches.stored_index)
            guessed_ns = self._times_of_unknown_order(times[is_taken & has_no_sequence(numbers)], stored, matches)
            doubted_ns = np.array([*unordered_ns, *guessed_ns], np.int64)
            self.unordered_ns += np.intersect1d(doubted_ns, times[is_changed]).tolist()
        return _with_column(offered, self._number, pa.array(numbers)).take(order)

    def _times_of_unknown_order(self, taken_ns: Any, stored: pa.Table, matches: Matches) -> list[int]:
        """Return the complete timestamps that get a trade, and have another which the source lacks."""
        shared_ns = np.intersect1d(taken_ns, stored["time_ns"].to_numpy()[~matches.is_offered])
        is_complete = (range_indices(self._batch.proved, shared_ns) >= 0) | (range_indices(self.filled, shared_ns) >= 0)
        return list(shared_ns[is_complete].tolist())

    def _compare_with_refuted_time(self, taken_ns: Any, stored: pa.Table) -> None:
        """Count a refuted range as mended once it gets a row that the recording lacked, unless its times may be wrong.

        States without an exchange time keep their late time of receipt, whatever the source has.
        """
        if not self._batch.refuted:
            return
        new_ns = taken_ns[range_indices(self._batch.refuted_rows, taken_ns) >= 0]
        self._unmended = self._unmended[~_contain_any(self._unmended, new_ns)]
        if self._kind.has_state:
            refuted = RangeArray.of(self._batch.refuted)
            undated_ns = stored["time_ns"].to_numpy()[is_undated(stored)]
            self.filled = subtract_all(self.filled, refuted[_contain_any(refuted, undated_ns)])

    def _trades_of_holes(self, offered: pa.Table, matches: Matches, is_lacking: Any) -> Any:
        """Return which of the lacking trades belong into a hole, although their times may lie just outside it.

        A source with coarse times says only in which second or minute a trade happened. If a part of that time was
        deleted, the trade may be a deleted one. It is then left out, and the rest of that time stays missing.
        """
        batch = self._batch
        times = offered["time_ns"].to_numpy()
        steps = time_steps_ns(offered)
        ends = times + np.where(steps > TIME_STEP_NS, steps, 1)
        may_be_in_hole = _overlaps(batch.missing, times, ends)
        is_doubtful = is_lacking & may_be_in_hole & _overlaps(batch.deleted, times, ends)
        doubted = map(Range, times[is_doubtful].tolist(), ends[is_doubtful].tolist(), strict=True)
        self.filled = subtract_all(self.filled, union(doubted))
        is_identified = has_exchange_ids(offered[self._number].to_numpy()) | matches.is_by_id
        is_near_hole = is_identified & (range_indices(self._widened, times) >= 0)
        is_allowed = (range_indices(batch.missing, times) >= 0) | (range_indices(batch.proved, times) >= 0)
        return is_lacking & (may_be_in_hole | is_near_hole) & is_allowed & ~_overlaps(batch.deleted, times, ends)

    def _with_unused_numbers(self, offered: pa.Table, stored: pa.Table, is_taken: Any, holes: Any) -> pa.Table:
        """Change the generated numbers that stored trades of the same moment have from another file."""
        numbers = offered[self._number].to_numpy()
        is_generated = is_taken & (numbers < 0) & ~is_second_of_id(numbers)
        before_holes_ns = offered["time_ns"].to_numpy()[is_generated & (holes < 0)].tolist()
        return with_free_numbers(offered, stored[self._number].to_numpy(), is_generated, before_holes_ns)

    def _count_disagreements(self, page: Range, times: Any, stored_times: Any, matches: Matches, is_taken: Any) -> None:
        def is_shared(some: Any) -> Any:
            return (range_indices([page], some) == 0) & (range_indices(self._shared, some) >= 0)

        found = {"rows with other values": times[matches.differs & (range_indices([page], times) == 0)]}
        # Two connections may receive different updates of a state, so a missing update is no disagreement.
        if not self._kind.has_state:
            found["rows that only the source has"] = times[is_shared(times) & ~matches.is_stored & ~is_taken]
            found["rows that only the tables have"] = stored_times[is_shared(stored_times) & ~matches.is_offered]
        for what, some in found.items():
            if len(some):
                self._has_disagreed = True
                self._batch.on_disagreement(len(some), int(some.min()), what)
        self._agreed += int((matches.is_stored & ~matches.differs).sum())

    def _new_numbers(self, offered: pa.Table, holes: Any, is_taken: Any) -> tuple[Any, Any]:
        """Give the taken rows new local numbers: one run for each run of the source in each hole.

        Returns:
            The numbers of all offered rows, and the indexes of the taken ones.
        """
        numbers = offered[self._number].to_numpy().copy()
        order = np.argsort(numbers, kind="stable")
        is_break = (np.diff(numbers[order], prepend=0) != 1) | (np.diff(holes[order], prepend=-2) != 0)
        is_own = is_taken & (is_local(numbers) if self._kind is TICK else numbers >= 0)
        runs = np.cumsum(is_break)[is_own[order]]
        parts = np.split(order[is_own[order]], np.flatnonzero(np.diff(runs)) + 1)
        keys = offered.select([self._number, "time_ns"])
        for part in filter(len, parts):
            numbers[part] = self._free.numbered(keys.take(part))[self._number].to_numpy()
        return numbers, np.concatenate([np.flatnonzero(is_taken & ~is_own), *parts])

    def _in_stored_numbering(self, trades: pa.Table) -> pa.Table:
        """Return a source's trades with numbers of the kind that the tables give this market."""
        if not has_local_numbers(self._ticker):
            return self._renumber_to_stored_series(trades)
        # Older releases have stored the ids of a file as trade numbers.
        is_id = has_exchange_ids(trades[self._number].to_numpy())
        if not is_id.any():
            return trades
        ids = pc.if_else(is_id, exchange_ids(trades), trades["exchange_trade_id"].cast(pa.string()))
        numbers = np.where(is_id, generated_numbers(trades["time_ns"].to_numpy()), trades[self._number].to_numpy())
        return _with_column(_with_column(trades, "exchange_trade_id", ids), self._number, pa.array(numbers))

    def _renumber_to_stored_series(self, trades: pa.Table) -> pa.Table:
        """Renumber trades into the stored id series. Each installation counts id restarts from its own first trade."""
        numbers = trades[self._number].to_numpy().copy()
        times = trades["time_ns"].to_numpy()
        is_numbered = has_exchange_ids(numbers)
        is_bare = ~is_numbered & ~is_second_of_id(numbers)
        if self._ticker.rpartition(".")[2] not in EXCHANGES:
            # The feeds of ccxt have local numbers, but an import takes a file's ids as numbers if they rise by one.
            is_bare &= trades["exchange_trade_id"].is_null().to_numpy()
        if is_bare.any() and self._has_ids_next_to(int(times[is_bare][0])):
            raise IncompatibleRowsError("expected trades with the exchange's ids, as the stored ones have, found none")
        bases = numbers - numbers % SERIES_STEP
        for base in np.unique(bases[is_numbered]).tolist():
            is_of_series = is_numbered & (bases == base)
            if base not in self._bases:
                self._bases[base] = self._stored_id_series_base(
                    int(numbers[is_of_series][0]), int(times[is_of_series][0])
                )
            numbers[is_of_series] += self._bases[base] - base
        return _with_column(trades, self._number, pa.array(numbers))

    def _stored_id_series_base(self, number: int, time_ns: int) -> int:
        before, after = neighbor_trades(self._stored, self._ticker, time_ns)
        base = series_base_between((exchange_id(number), time_ns), before, after)
        # Accept a restart of ids only if the source or the tables have seen it.
        seen = [series_base(one[0]) for one in (before, after) if one is not None]
        if base is None or (base > max(seen, default=0) and not series_base(number)):
            found = f"{exchange_id(number)} at {format_ns(time_ns)}"
            raise IncompatibleRowsError(f"expected ids that fit between the stored ones, found {found}, {_OTHER_IDS}")
        return max([base, *(one + SERIES_STEP for one in self._bases.values())])

    def _has_ids_next_to(self, time_ns: int) -> bool:
        nearest = self._stored.neighbors(self._ticker, Range(time_ns + 1, time_ns + 1))
        return bool(has_exchange_ids(nearest[self._number].to_numpy()).any())


def _overlaps(ranges: Sequence[Range], starts_ns: Any, ends_ns: Any) -> Any:
    """Return which of some intervals share time with one of the ascending ranges."""
    begun = np.searchsorted([one.start_ns for one in ranges], ends_ns, "left")
    ended = np.searchsorted([one.end_ns for one in ranges], starts_ns, "right")
    return begun > ended


def _contain_any(ranges: RangeArray, times_ns: Any) -> Any:
    """Return which ranges contain one of some times."""
    ascending = np.sort(times_ns)
    return ascending.searchsorted(ranges.ends) > ascending.searchsorted(ranges.starts)


def _with_unproving_numbers(trades: pa.Table, is_outside: Any) -> pa.Table:
    """Give generated numbers to the trades outside the holes. Local ones would refute the run around them."""
    numbers = trades["trade_number"].to_numpy()
    is_changed = is_outside & is_local(numbers)
    if not is_changed.any():
        return trades
    generated = generated_numbers(trades["time_ns"].to_numpy())
    return _with_column(trades, "trade_number", pa.array(np.where(is_changed, generated, numbers)))


def _with_column(rows: pa.Table, name: str, values: pa.Array) -> pa.Table:
    field = rows.schema.field(name)
    return rows.set_column(rows.schema.get_field_index(name), field, values.cast(field.type))
