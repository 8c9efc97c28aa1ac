"""Selects the imported bars, trades and rows of kinds without a feed, which are matched with stored rows one by one."""

from __future__ import annotations

from collections import Counter
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import SettingsError
from relay.model.kinds.form import forms_of
from relay.model.kinds.kind import Kind
from relay.model.kinds.matching import SAME_RECORD_NS, every_row, matching_of
from relay.model.kinds.registry import TICK
from relay.model.kinds.tick.matching import exchange_ids, has_exchange_ids, is_second_of_id, shifted_pairs
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range
from relay.model.times import format_ns
from relay.tables.read.matching import (
    Matches,
    contradicting_row_mask,
    match_rows,
    possible_duplicate_mask,
    range_indices,
    without_edge_matches,
)
from relay.tables.rows.merge import differing_bars, fetched_mask
from relay.tables.store.batches import FileBatch
from relay.tables.store.hole_fills import with_free_numbers
from relay.tables.store.pending import ADDED, KEPT, REPLACED, UNCHANGED, MatchedRows, PendingWrite
from relay.tables.store.rules.contradictions import check_time_zone_shift, unexpected_rows_error
from relay.tables.store.rules.file_order import in_order_with_stored, with_stored_numbers_at_edges
from relay.tables.store.rules.shared_ids import split_off_shared_ids
from relay.tables.store.spans import bar_spans, bar_starts_ns

__all__ = ["match_file"]


def match_file(batch: FileBatch, *, replace: bool) -> MatchedRows:
    """Select the rows that the table lacks, and with ``replace`` also those that differ from the stored ones."""
    if batch.kind is None:
        return _match_bars(batch, replace=replace)
    if batch.kind is TICK:
        return _match_trades(batch, replace=replace)
    return _match_by_time(batch, batch.kind, replace=replace)


def _read_stored(batch: FileBatch, within: Range, *, or_numbers: tuple[int, int] | None = None) -> pa.Table:
    return batch.rows[:0] if batch.table is None else batch.table.read(within, or_numbers=or_numbers)


def _match_bars(batch: FileBatch, *, replace: bool) -> MatchedRows:
    """Match bars by their start.

    Stored bars stay, except incomplete bars made from ticks and, with ``replace``, provisional or differing bars.

    Raises:
        SettingsError: the bars contradict the stored ones, and ``replace`` is off.
    """
    new = batch.rows
    stored = _read_stored(batch, batch.span)
    new_ns, stored_ns, differing_ns = map(bar_starts_ns, (new, stored, differing_bars(new, stored)))
    stored_index = pc.index_in(new_ns, pa.array(stored_ns)).fill_null(-1).to_numpy()
    matches = Matches(stored_index, np.isin(new_ns, differing_ns), np.isin(stored_ns, new_ns))
    if not replace:
        check_time_zone_shift((new_ns, new["close"]), (stored_ns, stored["close"]))
        # Some sources have a bar without volume for each period without trades.
        is_traded = pc.greater(pc.sign(pc.coalesce(new["volume"], new["quote_volume"])), 0).fill_null(False).to_numpy()
        is_unexpected = is_traded & ~matches.is_stored & (range_indices(batch.proved, new_ns) >= 0)
        if is_unexpected.any():
            raise unexpected_rows_error("bars", new_ns[is_unexpected], stored_ns)
    is_provisional = stored["is_provisional"].fill_null(False).to_numpy()
    is_partial = pc.and_not(stored["incomplete"], fetched_mask(stored)).to_numpy()
    is_replaced = matches.is_offered & is_partial
    if replace:
        is_replaced |= matches.is_offered & (_stored_mask(matches, matches.differs) | is_provisional)
    selected = _select_rows_to_write(batch.span, new, stored, matches, is_replaced, order="start")
    unsettled_ns = stored_ns[(is_provisional | is_partial) & ~is_replaced]
    selected.pending.unsettled.extend(bar_spans(pa.chunked_array([unsettled_ns]), batch.period_seconds))
    return selected


def _match_trades(batch: FileBatch, *, replace: bool) -> MatchedRows:
    """Match trades with the stored ones of the chunk's time, and with those of any time that have their numbers.

    Raises:
        SettingsError: the trades would double stored ones or contradict them.
    """
    new = batch.rows
    if not len(new):
        return MatchedRows(new, PendingWrite())
    numbers = new["trade_number"].to_numpy()
    ids = np.where(is_second_of_id(numbers), -numbers, numbers)
    stored = _read_stored(batch, batch.span, or_numbers=(int(ids.min()), int(ids.max())))
    new, shared = split_off_shared_ids(new, stored)
    if not len(new):
        return shared
    selected = _match_numbered_trades(batch, new, stored, replace=replace)
    if not shared.pending.counts.total():
        return selected
    selected.pending.add(shared.pending)
    return MatchedRows(pa.concat_tables([shared.rows, selected.rows]), selected.pending)


def _match_numbered_trades(batch: FileBatch, new: pa.Table, stored: pa.Table, *, replace: bool) -> MatchedRows:
    numbers = new["trade_number"].to_numpy()
    stored_numbers = stored["trade_number"].to_numpy()
    # Match only trades with the same kind of id. Trades with and without exchange ids must not share a period, because
    # a later fetch would duplicate those without.
    is_alike = has_exchange_ids(stored_numbers) == has_exchange_ids(numbers[0])
    if not has_exchange_ids(numbers[0]) and not new["exchange_trade_id"].null_count:
        # Older releases have stored the ids of such a file as trade numbers.
        is_alike |= pc.and_(stored["imported_from"].is_valid(), stored["exchange_trade_id"].is_null()).to_numpy()
    matches = match_rows(TICK, new, stored, among=is_alike)
    is_beyond = np.zeros(len(stored), bool)
    if not has_exchange_ids(numbers[0]):
        matches, is_beyond = without_edge_matches(new, stored, matches)
    _check_times(new, stored, matches)
    disorder_ns = SAME_RECORD_NS if matches.is_stored.any() else 0
    is_inside = range_indices([batch.span], stored["time_ns"]) == 0
    is_doubled = is_inside & ~is_beyond & possible_duplicate_mask(new, stored, matches, disorder_ns=disorder_ns)
    is_replaced = np.zeros(len(stored), bool)
    if replace:
        new = with_stored_numbers_at_edges(new, stored, matches, is_inside & ~is_doubled & ~matches.is_offered)
        copy_numbers = np.append(stored_numbers, 0)[matches.stored_index]
        is_renumbered = _stored_mask(matches, new["trade_number"].to_numpy() != copy_numbers)
        is_replaced = is_inside & (is_doubled | is_renumbered | _stored_mask(matches, matches.differs))
    elif is_doubled.any():
        first_ns = int(stored["time_ns"].to_numpy()[is_doubled].min())
        raise SettingsError(
            f"expected the file's trade ids to match the stored ones, found trades with other ids from "
            f"{format_ns(first_ns)} on, which the import would double; pass --replace to store the file's instead, "
            "or --fill for only the missing time"
        )
    elif (is_unexpected := contradicting_row_mask(TICK, new, matches, batch.proved)).any():
        raise unexpected_rows_error("trades", new["time_ns"].to_numpy()[is_unexpected], stored["time_ns"].to_numpy())
    is_written = _rows_to_write_mask(matches, is_replaced)
    new = with_free_numbers(new, stored_numbers[~is_replaced], is_written, batch.starts_ns)
    new, marks = in_order_with_stored(batch, new, stored, matches, is_written)
    selected = _select_rows_to_write(batch.span, new, stored, matches, is_replaced, is_inside, order="trade_number")
    selected.pending.spans.extend(marks)
    return selected


def _check_times(new: pa.Table, stored: pa.Table, matches: Matches) -> None:
    paired = np.flatnonzero(matches.is_stored)
    times_ns = new["time_ns"].to_numpy()
    stored_ns = stored["time_ns"].to_numpy()
    theirs = paired[np.abs(times_ns[paired] - stored_ns[matches.stored_index[paired]]) > SAME_RECORD_NS]
    ours = matches.stored_index[theirs]
    if not len(paired) and len(stored):
        theirs, ours = shifted_pairs(new, stored)
    if len(theirs):
        trade_id = exchange_ids(new.slice(theirs[0], 1))[0].as_py()
        raise SettingsError(
            f"expected the id {trade_id} to be the stored trade of {format_ns(int(stored_ns[ours[0]]))}, found it at "
            "another time; check --timezone, or pass --columns id=none if the file has ids of another kind"
        )


def _match_by_time(batch: FileBatch, kind: Kind, *, replace: bool) -> MatchedRows:
    """Match the rows of a kind without a feed, which are identified by their time.

    Raises:
        SettingsError: the rows contradict the stored ones, and ``replace`` is off.
    """
    new = batch.rows
    near_ns = matching_of(kind).near_ns
    stored = _read_stored(batch, Range(batch.span.start_ns - near_ns, batch.span.end_ns + near_ns))
    matches = match_rows(kind, new, stored)
    is_inside = range_indices([batch.span], stored["time_ns"]) == 0
    is_unexpected = contradicting_row_mask(kind, new, matches, batch.proved)
    is_replaced = np.zeros(len(stored), bool)
    if replace:
        is_replaced = _stored_mask(matches, matches.differs)
        if is_unexpected.any():
            is_replaced |= _replaced_stored_mask(kind, new, stored, matches)
    elif is_unexpected.any():
        times_ns = new["time_ns"].to_numpy()[is_unexpected]
        raise unexpected_rows_error(forms_of(kind)[0].noun, times_ns, stored["time_ns"].to_numpy())
    elif matches.differs.any():
        check_time_zone_shift(*(_times_and_values(kind, rows) for rows in (new, stored)))
    return _select_rows_to_write(batch.span, new, stored, matches, is_replaced & is_inside, is_inside, order="number")


def _replaced_stored_mask(kind: Kind, new: pa.Table, stored: pa.Table, matches: Matches) -> Any:
    """Return a mask of the unmatched stored rows to replace: those that lie alone between two unmatched new rows.

    Any other stored row is kept. The file just lacks it, and its time would still count as complete if it were deleted.
    """
    times_ns = new["time_ns"].to_numpy()
    order = np.argsort(times_ns)
    is_new = np.concatenate(([False], ~matches.is_stored[order], [False]))
    places = times_ns[order].searchsorted(stored["time_ns"].to_numpy())
    is_unmatched = (matching_of(kind).is_exhaustive or every_row)(stored) & ~matches.is_offered
    is_alone = np.bincount(places[is_unmatched], minlength=len(is_new))[places] == 1
    return is_unmatched & is_alone & is_new[places] & is_new[places + 1]


def _times_and_values(kind: Kind, rows: pa.Table) -> tuple[Any, pa.ChunkedArray]:
    """Return the rows' times in whole seconds, on which all sources agree, and their first value column."""
    return rows["time_ns"].to_numpy() // SECOND_NS * SECOND_NS, rows[matching_of(kind).values[0]]


def _select_rows_to_write(
    span: Range,
    new: pa.Table,
    stored: pa.Table,
    matches: Matches,
    is_replaced: Any,
    is_inside: Any = True,
    *,
    order: str,
) -> MatchedRows:
    """Select the new rows that match no stored row, or whose match is replaced."""
    is_taken = _rows_to_write_mask(matches, is_replaced)
    masks = {
        ADDED: ~matches.is_stored,
        UNCHANGED: ~is_taken & ~matches.differs,
        REPLACED: is_replaced,
        KEPT: ~is_taken & matches.differs,
    }
    taken = new if is_taken.all() else new.filter(is_taken)
    pending = PendingWrite(counts=Counter({name: int(mask.sum()) for name, mask in masks.items()}))
    if is_replaced.any():
        # The commit deletes all stored rows of the chunk's range, so those that stay are written again.
        pending.replaced = [span]
        taken = pa.concat_tables([stored.filter(~is_replaced & is_inside), taken]).sort_by(order)
    return MatchedRows(taken, pending)


def _rows_to_write_mask(matches: Matches, is_replaced: Any) -> Any:
    # The index -1, of a row without a match, selects the appended value.
    return np.append(is_replaced, True)[matches.stored_index]


def _stored_mask(matches: Matches, mask: Any) -> Any:
    """Return a mask of the stored rows that match the new rows in ``mask``."""
    found = np.zeros(len(matches.is_offered), bool)
    found[matches.stored_index[mask & matches.is_stored]] = True
    return found
