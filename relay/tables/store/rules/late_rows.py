"""Finds a feed's late rows that the table has meanwhile got from a file or a fetch, under other numbers.

Rows may wait for hours in the event log or in an ingestor's spill, where a fetch or a fill cannot see them. Books need
none of this, because a read follows one run. ``overlapping_runs`` compares the other states.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.kinds.kind import Kind
from relay.model.kinds.matching import matching_of
from relay.model.kinds.registry import TICK
from relay.model.kinds.tick.matching import is_local
from relay.model.periods import MINUTE_NS
from relay.model.ranges import Range
from relay.tables.read.matching import (
    is_of_second_source,
    lacks_id,
    match_rows,
    unambiguous_content_keys,
)
from relay.tables.read.series_snapshot import SeriesSnapshot
from relay.tables.store.rules.alike_rows import counted_content_keys
from relay.tables.store.rules.met_copies import message_keys
from relay.tables.store.rules.taken_numbers import with_feed_numbers

__all__ = ["FileCopies", "find_file_copies"]


class FileCopies(NamedTuple):
    """Which rows are copies, and the stored rows near them for each ticker that has some of another source."""

    is_copy: Any
    stored: Mapping[str, pa.Table]


def find_file_copies(
    rows: pa.Table,
    kind: Kind,
    snapshot: Callable[[], SeriesSnapshot],
    is_surplus: Any,
    *,
    before_ns: int,
    contested: Mapping[str, int],
) -> FileCopies:
    """Find the rows that are stored from a file or a fetch. To save reads, only those before a time are checked.

    Args:
        rows: the copies that an earlier micro-batch has dropped come first, so that they keep their matches.
        is_surplus: which rows ``alike_rows`` has found to be copies. They count as such here too.
        contested: by ticker, a later time up to which a feed's page may have brought its trades.
    """
    if kind.has_state or kind.no_feed or not len(rows):
        return FileCopies(is_surplus, {})
    is_late = rows["time_ns"].to_numpy() < before_ns
    if kind is TICK and (later := {ticker: ns for ticker, ns in contested.items() if ns > before_ns}):
        places = pc.index_in(rows["ticker"], pa.array(list(later)))
        until_ns = pa.array(later.values(), pa.int64()).take(places).fill_null(0)
        is_late |= rows["time_ns"].to_numpy() < until_ns.to_numpy()
    if kind is TICK and is_late.any():
        is_late &= is_local(rows[kind.storage.number].to_numpy())
    places = np.flatnonzero(is_late)
    if not len(places):
        return FileCopies(is_surplus, {})
    stored = snapshot()
    tickers = rows["ticker"].take(places)
    is_copy = is_surplus.copy()
    mixed = {}
    for ticker in pc.unique(tickers).to_pylist():
        own = places[pc.equal(tickers, ticker).to_numpy()]
        near = _read_near(stored, kind, ticker, rows["time_ns"].take(own).to_numpy())
        if is_of_second_source(near).any():
            mixed[ticker] = near
            own = own[~is_surplus[own]]
            is_copy[own] = _is_among(kind, rows.take(own), near)
    return FileCopies(is_copy, mixed)


def _read_near(stored: SeriesSnapshot, kind: Kind, ticker: str, times_ns: Any) -> pa.Table:
    """Read the rows that may match those of some times. A file of trades may give only the minute."""
    near_ns = matching_of(kind).near_ns
    first_ns = int(times_ns.min())
    start_ns = first_ns - near_ns
    minute_ns = first_ns // MINUTE_NS * MINUTE_NS if kind is TICK else first_ns
    rows = stored.read(ticker, Range(max(0, min(start_ns, minute_ns)), int(times_ns.max()) + near_ns + 1))
    return rows.filter((rows["time_ns"].to_numpy() >= start_ns) | rows["imported_from"].is_valid().to_numpy())


def _is_among(kind: Kind, rows: pa.Table, near: pa.Table) -> Any:
    """Match messages one for one, in the order of the rows.

    The log may hold a record twice, and two attempts may both deliver a message. A message that is stored from a feed
    is left to the other rules, because it would use up the match of an alike one.
    """
    is_copy = np.zeros(len(rows), bool)
    is_second = is_of_second_source(near)
    of_files = near.filter(is_second)
    of_feeds = near.filter(~is_second)
    codes = _message_codes(kind, pa.concat_tables([rows, with_feed_numbers(of_feeds, kind)]))
    new = np.flatnonzero(~np.isin(codes[: len(rows)], codes[len(rows) :]))
    if not len(new):
        return is_copy
    firsts = new[np.sort(np.unique(codes[new], return_index=True)[1])]
    is_matched = match_rows(kind, rows.take(firsts), of_files).is_stored
    is_copy = np.isin(codes[: len(rows)], codes[firsts[is_matched]])
    if (is_counted := lacks_id(kind, rows) & is_copy).any():
        # ``alike_rows`` has left a row with the same content only if its feed has more of them.
        has_twin = pc.is_in(unambiguous_content_keys(kind, rows), counted_content_keys(kind, of_files), skip_nulls=True)
        is_copy &= ~(is_counted & np.asarray(has_twin))
    return is_copy


def _message_codes(kind: Kind, rows: pa.Table) -> Any:
    """Return a number for each of a feed's rows, which the rows of one message share."""
    contents = unambiguous_content_keys(kind, rows).dictionary_encode().indices.fill_null(-1).to_numpy()
    numbers = rows[kind.storage.number].to_numpy().copy()
    _, inverse, counts = np.unique(contents, return_inverse=True, return_counts=True)
    twins = np.flatnonzero((counts[inverse] > 1) & ~lacks_id(kind, rows))
    firsts: dict[str | None, int] = {}
    for index, key in zip(twins.tolist(), message_keys(kind, rows.take(twins)), strict=True):
        numbers[index] = firsts.setdefault(key, numbers[index])
    return np.unique(np.column_stack([numbers, contents]), axis=0, return_inverse=True)[1]
