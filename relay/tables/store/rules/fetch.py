"""Selects the fetched rows that the table lacks, and the spans that they prove."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import cast

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import SettingsError
from relay.model.books.fill import in_memory_page_reader
from relay.model.evidence import SpanSource
from relay.model.kinds.kind import Kind
from relay.model.kinds.matching import DISORDER_NS, RECEIPT_LAG_NS, matching_of
from relay.model.kinds.registry import BOOK, KINDS, TICK
from relay.model.kinds.tick.matching import is_second_of_id
from relay.model.periods import SECOND_NS, align_down_ns
from relay.model.ranges import Range, common, subtract_all, union
from relay.model.sources import API, FEED
from relay.protocol.past_rows import is_from_feed
from relay.tables.read.matching import (
    Matches,
    is_well_inside,
    match_rows,
    possible_duplicate_mask,
    range_indices,
    read_nearby_stored_rows,
)
from relay.tables.read.series_snapshot import SeriesSnapshot
from relay.tables.rows.deleted import deletions, is_being_deleted
from relay.tables.rows.spans import unordered_row
from relay.tables.store.batches import FetchBatch, UncommittedFetches
from relay.tables.store.hole_fills import RunNumberAllocator, book_holes, book_runs_for_holes
from relay.tables.store.instant_order import numbers_in_source_order, unordered_times
from relay.tables.store.pending import IncompatibleRowsError, MatchedRows, PendingWrite
from relay.tables.store.rules.feed import deduplicate_fetched
from relay.tables.store.rules.id_restarts import renumber_to_stored_series
from relay.tables.store.rules.shared_ids import split_off_shared_ids
from relay.tables.store.spans import fetched_spans
from relay.tables.store.table_version import TableVersion

__all__ = ["append_fetched", "fill_fetched"]

_OTHER_IDS = (
    "the table holds trades of this time with another kind of id, or without ids, and fetched ones would double them; "
    "remove them with `relay data delete` or `relay import --undo`, or ask for another range"
)
_BEING_DELETED = (
    "a deletion of rows of this time has not finished, and would take fetched ones too; ask again when "
    "`relay data deletions` shows it as done"
)
_EARLIER_IDS = (
    "the ids of these trades do not fit between those of the stored ones, so they are of another kind or of another "
    "listing; ask for another range. To replace the stored trades, export them first, since the exchange may no longer "
    "serve them; then remove them with `relay data delete` and fetch the oldest first"
)


def append_fetched(batch: FetchBatch) -> MatchedRows:
    """Select the fetched rows that are not stored, if they have their own numbers, such as consecutive trade ids."""
    _check_no_running_deletion(batch)
    table = batch.table
    kind = KINDS[batch.records[0].kind]
    rows = _numbered_trades(batch) if kind is TICK else _without_imported(batch.rows, kind, table)
    if batch.uncommitted.numbers:
        rows = rows.filter(pc.invert(pc.is_in(rows[table.number], pa.concat_arrays(batch.uncommitted.numbers))))
    batch.uncommitted.numbers += rows[table.number].chunks
    return _deduplicate_with_spans(batch, rows, _deleted_after_fetch(batch))


def fill_fetched(batch: FetchBatch) -> MatchedRows:
    """Select the fetched books, or trades without consecutive ids, that fill holes, and give them unused numbers."""
    _check_no_running_deletion(batch)
    first = batch.records[0]
    stored = batch.table.snapshot()
    uncommitted = batch.uncommitted
    uncommitted.free = uncommitted.free or RunNumberAllocator(stored, first.ticker, batch.table.number)
    deleted = list(union([*_deleted_after_fetch(batch), *_deleted_unasked(batch)]))
    spans = [span for record in batch.records for span in record.spans]
    claims = list(union(Range(span.start, span.end) for span in spans if not span.HasField("first_number")))
    claimed = subtract_all(claims, [*uncommitted.claimed, *deleted])
    unproved: list[Range] = []
    unordered_ns: list[int] = []
    if first.kind == BOOK.name:
        rows, unproved = _lacking_books(batch.rows, claimed, stored, uncommitted.free)
    elif is_from_feed(first):
        # The trades at a page's ends are stored too, although their time is not complete.
        offered = subtract_all(_time_of(batch.rows), [*uncommitted.claimed, *deleted])
        rows, unordered_ns = _lacking_trades(batch.rows, offered, stored, uncommitted, source=API, is_beside_feed=True)
    else:
        instants = _instants_outside(batch.rows, claims) if first.source == API else []
        offered = [*claimed, *subtract_all(instants, [*uncommitted.claimed, *deleted])]
        rows, unordered_ns = _lacking_trades(batch.rows, offered, stored, uncommitted, source=first.source)
    uncommitted.claimed += subtract_all(claimed, unproved)
    matched = _deduplicate_with_spans(batch, rows, [*deleted, *unproved])
    matched.pending.spans.extend(
        unordered_row(first.ticker, time_ns, source=SpanSource.FETCH, fetched_from=first.source or None)
        for time_ns in unordered_ns
    )
    return matched


def _deduplicate_with_spans(batch: FetchBatch, rows: pa.Table, excluded: Sequence[Range]) -> MatchedRows:
    spans = list(fetched_spans(batch.records, excluded=excluded))
    first = batch.records[0]
    pending = PendingWrite(spans=spans, fetched_ns={first.ticker: first.fetched_at})
    if is_from_feed(first) and len(rows):
        pending.contested = {first.ticker: pc.max(rows["time_ns"]).as_py() + RECEIPT_LAG_NS}
    return deduplicate_fetched(batch.table, rows, pending)


def _check_no_running_deletion(batch: FetchBatch) -> None:
    table = batch.table
    if is_being_deleted(table.name, batch.rows, table.metadata.properties, fetched_ns=batch.records[0].fetched_at):
        raise IncompatibleRowsError(_BEING_DELETED)


def _deleted_after_fetch(batch: FetchBatch) -> list[Range]:
    record = batch.records[0]
    later = (one for one in deletions(batch.table.metadata.properties).values() if record.fetched_at <= one.at_ns)
    return [
        one.deleted_range(0) for one in later if not one.deleted_source and one.concerns(record.ticker, record.kind)
    ]


def _deleted_unasked(batch: FetchBatch) -> list[Range]:
    """Return the deleted time in which a batch may have trades that no user has asked for."""
    record = batch.records[0]
    margins = [Range(margin.start, margin.end) for one in batch.records for margin in one.margins]
    if not margins and not is_from_feed(record):
        return []
    known = deletions(batch.table.metadata.properties).values()
    own = (one for one in known if one.deleted_source in ("", FEED, API) and one.concerns(record.ticker, record.kind))
    blocked = [span for one in own for span in one.blocked_ranges(record.kind)]
    unasked = common(blocked, margins) if margins else blocked
    if not len(batch.rows) or (batch.rows["time_ns"].to_numpy() % SECOND_NS).any():
        return unasked
    # A deleted trade may come with its time rounded down.
    return [Range(align_down_ns(span.start_ns, 1), span.end_ns) for span in unasked]


def _time_of(rows: pa.Table) -> list[Range]:
    if not len(rows):
        return []
    times = pc.min_max(rows["time_ns"]).as_py()
    return [Range(times["min"], times["max"] + 1)]


def _instants_outside(rows: pa.Table, claims: Sequence[Range]) -> list[Range]:
    """Return the instants of trades whose time is not complete. Each becomes a run of its own, which proves nothing."""
    times = rows["time_ns"].filter(range_indices(claims, rows["time_ns"]) < 0)
    return [Range(time_ns, time_ns + 1) for time_ns in np.unique(times.to_numpy()).tolist()]


def _numbered_trades(batch: FetchBatch) -> pa.Table:
    """Return the trades with their numbers, after those whose id another trade has and that are not stored yet."""
    is_second = is_second_of_id(batch.rows["trade_number"].to_numpy())
    if not is_second.any():
        return _renumber_to_stored_series(batch)
    seconds = batch.rows.filter(is_second)
    near = read_nearby_stored_rows(batch.table.snapshot(), TICK, seconds)
    try:
        _, lacking = split_off_shared_ids(seconds, near)
    except SettingsError as error:
        raise IncompatibleRowsError(_OTHER_IDS) from error
    others = _renumber_to_stored_series(replace(batch, rows=batch.rows.filter(~is_second)))
    return pa.concat_tables([lacking.rows, others])


def _renumber_to_stored_series(batch: FetchBatch) -> pa.Table:
    """Return the trades with the numbers of their id series. Raise if their ids do not fit the stored ones."""
    stored = batch.table.snapshot()
    base = renumber_to_stored_series(batch.records, stored)
    if base is None:
        raise IncompatibleRowsError(_EARLIER_IDS)
    at = batch.rows.schema.get_field_index(batch.table.number)
    trades = batch.rows.set_column(at, batch.rows.schema.field(at), pc.add(batch.rows[at], base))
    if len(trades):
        near = read_nearby_stored_rows(stored, TICK, trades, TICK.storage.number_columns)
        if possible_duplicate_mask(trades, near, None, disorder_ns=DISORDER_NS).any():
            raise IncompatibleRowsError(_OTHER_IDS)
    return trades


def _without_imported(rows: pa.Table, kind: Kind, table: TableVersion) -> pa.Table:
    """Drop the rows that were imported with slightly different times, and therefore have different numbers."""
    if not (kind.no_feed and matching_of(kind).near_ns and len(rows)):
        return rows
    imported = read_nearby_stored_rows(table.snapshot(), kind, rows).filter(pc.field("imported_from").is_valid())
    return rows.filter(~match_rows(kind, rows, imported).is_stored)


def _lacking_books(
    rows: pa.Table, claimed: Sequence[Range], stored: SeriesSnapshot, numbers: RunNumberAllocator
) -> tuple[pa.Table, list[Range]]:
    """Return the fetched book rows that fill stored holes, and the parts of those holes that stay missing.

    Only holes within ``claimed``, the time that the fetch reports as complete, are considered.
    """
    if not len(rows):
        return rows, list(claimed)
    # Each record ends with the snapshot with which the next one begins, so that row is here twice.
    _, firsts = np.unique(rows["number"].to_numpy(), return_index=True)
    order = firsts[np.argsort(rows["time_ns"].to_numpy()[firsts], kind="stable")]
    holes = book_holes(stored, rows["ticker"][0].as_py(), claimed)
    # Slicing, unlike take(), does not copy the books' levels.
    parts = np.split(order, np.flatnonzero(np.diff(order) != 1) + 1)
    ordered = pa.concat_tables(rows.slice(part[0], len(part)) for part in parts)
    runs = list(book_runs_for_holes(in_memory_page_reader(ordered), holes, numbers))
    filled = [Range(run["time_ns"][0].as_py(), run["time_ns"][-1].as_py() + 1) for run in runs]
    return pa.concat_tables([rows[:0], *runs]), subtract_all(holes, filled)


def _lacking_trades(
    rows: pa.Table,
    claimed: Sequence[Range],
    stored: SeriesSnapshot,
    uncommitted: UncommittedFetches,
    *,
    source: str,
    is_beside_feed: bool = False,
) -> tuple[pa.Table, list[int]]:
    """Return the fetched trades that are not stored yet, and the timestamps that will be out of order.

    The trades are one run for each range in ``claimed``.

    Args:
        is_beside_feed: a feed's run may begin in the same instant, and not be stored yet.

    Raises:
        IncompatibleRowsError: a stored trade in that time matches no fetched trade, so it might be stored twice.
    """
    if not len(rows):
        return rows, []
    rows = rows.sort_by("time_ns")
    times = rows["time_ns"].to_numpy()
    numbers = cast("RunNumberAllocator", uncommitted.free)
    runs = []
    unordered_ns = []
    for within in claimed:
        start, end = times.searchsorted([within.start_ns, within.end_ns]).tolist()
        if start == end:
            continue
        own = rows.slice(start, end - start)
        ticker = own["ticker"][0].as_py()
        around = Range(within.start_ns - DISORDER_NS, within.end_ns + DISORDER_NS)
        written = [one.filter(range_indices([around], one["time_ns"]) >= 0) for one in uncommitted.trades]
        near = stored.read(ticker, around)
        near = pa.concat_tables([near, *(one.cast(near.schema) for one in written if len(one))])
        matches = match_rows(TICK, own, near)
        is_inside = is_well_inside([within], near["time_ns"])
        if source == API and not matches.is_by_id:
            # An API's ranges reach into stored time, and its times may be too coarse to match trades without ids.
            is_inside = range_indices([within], near["time_ns"]) >= 0
        if (~matches.is_offered & is_inside).any():
            raise IncompatibleRowsError(_OTHER_IDS)
        is_new = ~matches.is_stored
        placed = np.zeros(len(own), np.int64)
        if is_new.any():
            runs.append(_numbered_run(own, near, matches, numbers, is_beside_feed=is_beside_feed))
            placed[is_new] = runs[-1]["trade_number"].to_numpy()
        unordered_ns += unordered_times(times[start:end], placed, is_new, near, matches.stored_index)
    uncommitted.trades += runs
    return pa.concat_tables([rows[:0], *runs]), unordered_ns


def _numbered_run(
    trades: pa.Table, stored: pa.Table, matches: Matches, free: RunNumberAllocator, *, is_beside_feed: bool
) -> pa.Table:
    """Return the trades that are not stored, with local numbers."""
    is_new = ~matches.is_stored
    run = free.numbered(trades.filter(is_new), is_below_time=is_beside_feed)
    numbers = np.zeros(len(trades), np.int64)
    numbers[is_new] = run["trade_number"].to_numpy()
    numbers = numbers_in_source_order(trades["time_ns"].to_numpy(), numbers, is_new, stored, matches.stored_index, free)
    at = run.schema.get_field_index("trade_number")
    return run.set_column(at, run.schema.field(at), pa.array(numbers[is_new]))
