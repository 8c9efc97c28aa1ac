"""Selects the new rows of live feeds.

A number above its ticker's highest stored one is new without a lookup, so rows that arrive in order cost no read.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import RetryableError
from relay.model.evidence import SpanSource
from relay.model.kinds.matching import RECEIPT_LAG_NS
from relay.model.kinds.registry import KINDS, TICK
from relay.model.kinds.tick.matching import is_local
from relay.model.periods import MINUTE_NS
from relay.model.ranges import Range
from relay.model.scaled import INT64_MAX
from relay.model.times import TIME_NS_MAX
from relay.tables.rows.deleted import KIND_OF_TABLE, without_blocked_rows
from relay.tables.rows.spans import spans_table, unordered_row
from relay.tables.schema import SERIES_TABLES
from relay.tables.store.batches import FeedBatch, LateStateBatch, StaleBatch
from relay.tables.store.pending import MatchedRows, PendingWrite
from relay.tables.store.rules.alike_rows import surplus_mask
from relay.tables.store.rules.dropped_copies import DroppedCopies
from relay.tables.store.rules.feed_order import unordered_feed_times
from relay.tables.store.rules.late_rows import find_file_copies
from relay.tables.store.rules.late_states import without_timely_copies
from relay.tables.store.rules.overlapping_runs import without_overlaps
from relay.tables.store.rules.taken_numbers import compared_columns, with_feed_numbers, with_untaken_numbers
from relay.tables.store.table_version import TableVersion

__all__ = ["append_feed", "append_late_states", "deduplicate_fetched", "rematch_stale_batch"]

_DISORDER_NS = MINUTE_NS
"""How far trade times may be out of the order of their ids."""


def append_feed(batch: FeedBatch) -> MatchedRows:
    """Select the rows that are not deleted, and not stored from a file, by another ingestor or under their number."""
    table = batch.table
    kind = KINDS[KIND_OF_TABLE[table.name]]
    rows = without_blocked_rows(table.name, batch.rows, table.metadata.properties)
    # The table of late states is exempt, because their times do not show which runs overlap.
    if not batch.late_before_ns or kind.storage.table != table.name:
        return _deduplicated(table, rows, PendingWrite())

    def read(tickers: list[str], within: Range) -> pa.Table:
        return table.snapshot().read_many(tickers, within)

    dropped = DroppedCopies(rows, kind, table)
    rows = delivered = dropped.rows
    before_ns = batch.late_before_ns
    is_surplus = surplus_mask(rows, kind, table, before_ns=before_ns, is_earlier=dropped.is_earlier)
    copies = find_file_copies(rows, kind, table.snapshot, is_surplus, before_ns=before_ns, contested=table.contested)
    mixed = copies.stored if kind is TICK else {}
    is_copy = copies.is_copy | dropped.is_earlier
    last_copies = dropped.changes(is_copy, copies.stored)
    if is_copy.any():
        rows = rows.filter(~is_copy)
    if not len(rows):
        return MatchedRows(rows, PendingWrite(dropped_copies=last_copies, spans=_order_marks(delivered, rows, mixed)))
    stored = _stored_keys(table, rows, compared_columns(kind))
    rows, taken_from, taken_until, met = with_untaken_numbers(rows, kind, table, stored)
    found = without_overlaps(rows, kind, read, highest=table.highest, contested=table.contested, met=met)
    if found.misplaced is not None and batch.on_misplaced is not None:
        batch.on_misplaced(with_feed_numbers(found.misplaced, kind))
    contested = _contested_times(table, rows, stored, found.contested)
    marks = _order_marks(delivered, found.rows, mixed)
    pending = PendingWrite(contested=contested, taken_from=taken_from, dropped_copies=last_copies, spans=marks)
    matched = _deduplicated(table, found.rows, pending, stored)
    highest = matched.pending.highest
    for ticker, number in taken_until.items():
        if ticker in highest or ticker in table.highest:
            highest[ticker] = max(number, highest.get(ticker, 0))
    return matched


def append_late_states(batch: LateStateBatch) -> MatchedRows:
    """Select the late states that are not stored, and that no other ingestor has received on time."""
    table = batch.table
    read_timely = batch.timely.table.snapshot().read_many
    found = without_timely_copies(
        batch.rows, batch.timely.rows, read_timely, highest=table.highest, contested=table.contested
    )
    rows = without_blocked_rows(table.name, found.rows, table.metadata.properties)
    return _deduplicated(table, rows, PendingWrite(contested=found.contested))


def rematch_stale_batch(batch: StaleBatch) -> Iterator[MatchedRows]:
    """Select the rows of stale files that the table still lacks. Maintenance removes the stale files as orphans.

    Raises:
        RetryableError: some rows now belong in the table of late states, need a mark of their order, or must be
            counted together with copies that the files lack. Only a new micro-batch can do that.
    """
    rows = batch.table.read_files(batch.written.files)
    if not batch.written.fetched_ns:
        matched = append_feed(FeedBatch(_with_full_lookup(batch.table, rows), rows, TIME_NS_MAX, _repeat_micro_batch))
        if marks := [mark for mark in matched.pending.spans if mark not in batch.written.spans]:
            _repeat_micro_batch(spans_table(marks))
        recounted = matched.pending.dropped_copies.keys() & batch.written.dropped_copies.keys()
        if recounted and len(matched.rows) < len(rows):
            _repeat_micro_batch(pa.table({"ticker": sorted(recounted)}))
        matched.pending.dropped_copies |= batch.written.dropped_copies
        yield matched
    for ticker, fetched_ns in batch.written.fetched_ns.items():
        own = rows.filter(pc.equal(rows["ticker"], ticker))
        yield deduplicate_fetched(batch.table, own, PendingWrite(fetched_ns={ticker: fetched_ns}))


def deduplicate_fetched(table: TableVersion, rows: pa.Table, pending: PendingWrite) -> MatchedRows:
    """Select a ticker's fetched rows that were not deleted after their fetch, and whose numbers are not stored."""
    [fetched_ns] = pending.fetched_ns.values()
    rows = without_blocked_rows(table.name, rows, table.metadata.properties, fetched_ns=fetched_ns)
    return _deduplicated(_with_full_lookup(table, rows), rows, pending)


def _order_marks(delivered: pa.Table, written: pa.Table, stored: Mapping[str, pa.Table]) -> list[dict[str, Any]]:
    """Return the marks of the timestamps whose trades are out of order, for the tickers in ``stored``."""
    marks = []
    for ticker, near in stored.items():
        offered, new = (rows.filter(pc.equal(rows["ticker"], ticker)) for rows in (delivered, written))
        times_ns = unordered_feed_times(offered, new, near)
        marks += [unordered_row(ticker, time_ns, source=SpanSource.FEED) for time_ns in times_ns]
    return marks


def _repeat_micro_batch(rows: pa.Table) -> None:
    raise RetryableError(
        f"an import has just stored rows of {rows['ticker'][0]} for the time of this micro-batch, which is repeated"
    )


def _with_full_lookup(table: TableVersion, rows: pa.Table) -> TableVersion:
    """Return a version in which every row is looked up, but only among the stored rows near its own time."""
    return replace(table, highest=dict.fromkeys(pc.unique(rows["ticker"]).to_pylist(), INT64_MAX))


def _deduplicated(
    table: TableVersion, rows: pa.Table, pending: PendingWrite, stored: pa.Table | None = None
) -> MatchedRows:
    """Select the first row of each number that is not stored, and note each ticker's highest number in ``pending``.

    Args:
        stored: the result of :func:`_stored_keys` for these rows or more, if the caller has it.
    """
    if not len(rows):
        return MatchedRows(rows, pending)
    key = "ticker", table.number
    rows = rows.combine_chunks()
    new = _first_row_per_number(rows, key)
    pending.highest = _last_numbers(new, table.number)
    if stored is None:
        stored = _stored_keys(table, rows)
    elif len(stored):
        stored = stored.filter(pc.is_in(stored["ticker"], pa.array(list(pending.highest))))
    if len(stored):
        stored = stored.select(key).cast(new.select(key).schema).sort_by([(name, "ascending") for name in key])
        for ticker, number in _last_numbers(stored, table.number).items():
            pending.highest[ticker] = max(number, pending.highest[ticker])
        new = _without_stored(new, stored, key, has_one_ticker=len(pending.highest) == 1)
    return MatchedRows(rows, pending, new["row"], may_share=True)


def _contested_times(table: TableVersion, rows: pa.Table, stored: pa.Table, found: Mapping[str, int]) -> dict[str, int]:
    """Return, by ticker, the time up to which the next rows must be looked up although their numbers continue the run.

    Rows that are earlier than the stored ones may be another attempt's, or lie under a fill, whatever their numbers.

    Args:
        found: the times up to which runs with other numbers overlap.
    """
    local = rows.select(["ticker", "time_ns"]).filter(is_local(rows[table.number].to_numpy()))
    reached = _last_times(local)
    contested = {ticker: time_ns - 1 for ticker, time_ns in reached.items()}
    for ticker, time_ns in _last_times(stored).items():
        if time_ns > reached.get(ticker, time_ns):
            contested[ticker] = time_ns + RECEIPT_LAG_NS
    return {
        ticker: max(time_ns, found.get(ticker, 0), table.contested.get(ticker, 0))
        for ticker, time_ns in contested.items()
    }


def _last_times(rows: pa.Table) -> dict[str, int]:
    last = rows.group_by("ticker", use_threads=False).aggregate([("time_ns", "max")])
    return dict(zip(last["ticker"].to_pylist(), last["time_ns_max"].to_pylist(), strict=True))


def _last_numbers(keys: pa.Table, number: str) -> dict[str, int]:
    """Return each ticker's highest number among sorted keys."""
    tickers = keys["ticker"]
    lasts = np.append(np.flatnonzero(pc.not_equal(tickers[1:], tickers[:-1]).to_numpy()), len(keys) - 1)
    return dict(zip(tickers.take(lasts).to_numpy(), keys[number].to_numpy()[lasts].tolist(), strict=True))


def _without_stored(new: pa.Table, stored: pa.Table, key: tuple[str, str], *, has_one_ticker: bool) -> pa.Table:
    """Return the sorted keys that are not stored. A join has a fixed cost, which a small fetch need not pay."""
    if has_one_ticker:
        return new.filter(pc.invert(pc.is_in(new[key[1]], stored[key[1]].combine_chunks())))
    lacking = new.join(stored, keys=list(key), join_type="left anti")
    return lacking.sort_by([(name, "ascending") for name in key])


def _stored_keys(table: TableVersion, rows: pa.Table, more: Sequence[str] = ()) -> pa.Table:
    """Return the stored keys that the rows may repeat, with their times and the columns ``more``.

    Live ids ascend, so only backfills, repeats and a ticker's first rows after a start need a scan.
    """
    storage = SERIES_TABLES[table.name]
    columns = pa.schema([*storage.number_columns, *map(storage.columns.field, ("ticker", *more))])
    tickers = rows["ticker"].combine_chunks().dictionary_encode()
    names = tickers.dictionary.to_pylist()
    highest = [table.highest.get(ticker, INT64_MAX) for ticker in names]
    contested = [table.contested.get(ticker, 0) for ticker in names]
    places = tickers.indices.to_numpy()
    is_uncertain = rows[table.number].to_numpy() <= np.array(highest, np.int64)[places]
    is_uncertain |= rows["time_ns"].to_numpy() <= np.array(contested, np.int64)[places]
    if not is_uncertain.any():
        return columns.empty_table()
    uncertain = rows.select(["ticker", "time_ns"]).filter(is_uncertain)
    names = pc.unique(uncertain["ticker"]).to_pylist()
    times = pc.min_max(uncertain["time_ns"]).as_py()
    # To learn a new ticker's highest id, the later rows are needed as well.
    end_ns = times["max"] + _DISORDER_NS if all(name in table.highest for name in names) else TIME_NS_MAX
    within = Range(max(0, times["min"] - _DISORDER_NS), end_ns)
    return table.snapshot().read_many(names, within, columns)


def _first_row_per_number(rows: pa.Table, key: tuple[str, str]) -> pa.Table:
    """Return the key and the index (``row``) of each number's first row in the log, sorted by key."""
    names = rows["ticker"].chunk(0).dictionary_encode()
    rank = pc.rank(names.dictionary).take(names.indices)
    # A stable sort of small integers takes linear time, and live ids ascend within each ticker.
    order = pc.array_sort_indices(rank)
    ranks = rank.take(order)
    numbers = rows[key[1]].take(order)
    is_sorted = pc.all(pc.or_(pc.less(ranks[:-1], ranks[1:]), pc.less(numbers[:-1], numbers[1:]))).as_py()
    if not is_sorted:
        by = rows.select([*key, "log_partition", "log_offset"]).set_column(0, "ticker", rank)
        order = pc.sort_indices(by, [(name, "ascending") for name in by.column_names])
    ordered = rows.select(key).take(order).append_column("row", order)
    if is_sorted:
        return ordered
    later = ordered.slice(1)
    earlier = ordered.slice(0, len(ordered) - 1)
    differs = pc.or_(*(pc.not_equal(later[name], earlier[name]) for name in key))
    return ordered.filter(pa.concat_arrays([pa.array([True]), *differs.chunks]))
