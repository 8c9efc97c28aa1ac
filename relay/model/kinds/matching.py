"""What makes the rows of two sources the same row. :mod:`relay.tables.read.matching` applies it.

A kind's module ``matching`` has its ``MATCHING``. Without one, a feed's rows are matched by time and values, and other
rows by their number.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cache, partial
from importlib import import_module
from importlib.util import find_spec
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.kinds.form import own_columns
from relay.model.kinds.kind import Kind
from relay.model.periods import SECOND_NS

__all__ = [
    "DISORDER_NS",
    "RECEIPT_LAG_NS",
    "SAME_RECORD_NS",
    "TIME_STEP_NS",
    "MatchKey",
    "Matching",
    "Pairing",
    "by_time_and",
    "every_row",
    "matching_of",
    "with_occurrence_index",
]

TIME_STEP_NS = 10**6
"""Times are compared to the millisecond, because an exchange's socket, API and files differ in finer digits."""
DISORDER_NS = SECOND_NS
"""How far sources may disagree on a row's time at the edge of a range.

Some round to seconds, and ids are not in exact time order.
"""
RECEIPT_LAG_NS = 5 * SECOND_NS
"""Two connections may receive a message this much apart. Files that are cut by receipt overlap by as much."""
SAME_RECORD_NS = 60 * SECOND_NS
"""Rows with the same id are one record if their times are this close: some files give only the minute."""


@dataclass(frozen=True, slots=True)
class MatchKey:
    """A key by which the rows of two sources are paired.

    Attributes:
        of: returns the key of each table row; None if a row lacks it.
        is_id: rows with different keys are different rows, so no later key is tried.
        is_unique: no source has a key twice. Otherwise rows are paired one for one, as two trades can be identical.
    """

    of: Callable[[pa.Table], Any]
    is_id: bool = False
    is_unique: bool = False


@dataclass(frozen=True, slots=True)
class Matching:
    """How the rows of a data kind from two sources are paired and compared.

    Attributes:
        keys: tried in order on the rows that are still unpaired. A key that either source lacks is skipped.
        values: the columns in which two sources of a row must agree.
        near_ns: how far from a row's time its counterpart is looked for.
        is_exhaustive: returns a mask of the rows that must already be stored if their time is complete. None if another
            source may have more rows: finer samples, or other updates of a state.
        pair: pairs rows before ``keys`` are tried, by rules that one key for each row cannot express.
    """

    keys: tuple[MatchKey, ...]
    values: tuple[str, ...]
    near_ns: int = DISORDER_NS
    is_exhaustive: Callable[[pa.Table], Any] | None = None
    pair: Callable[[Pairing], None] | None = None


class Pairing:
    """The pairs that have been found between offered and stored rows of one ticker.

    Attributes:
        stored_index: for each offered row the index of the stored one, or -1.
        is_offered: which stored rows match an offered row.
        theirs, ours: the indexes of the offered and of the stored rows that are still unpaired.
        is_by_id: ids have decided, so an unpaired row is certainly a different row.
    """

    def __init__(self, offered: pa.Table, stored: pa.Table, among: Any = None) -> None:
        self.offered = offered
        self.stored = stored
        self.stored_index = np.full(len(offered), -1)
        self.is_offered = np.zeros(len(stored), bool)
        self.theirs = np.arange(len(offered))
        self.ours = np.arange(len(stored)) if among is None else np.flatnonzero(among)
        self.is_by_id = False

    @property
    def is_open(self) -> bool:
        """Whether both sides have unpaired rows."""
        return bool(len(self.theirs) and len(self.ours))

    def add(self, theirs: Any, ours: Any) -> None:
        """Pair the rows at two aligned arrays of indexes."""
        self.stored_index[theirs] = ours
        self.is_offered[ours] = True
        self.theirs = self.theirs[self.stored_index[self.theirs] < 0]
        self.ours = self.ours[~self.is_offered[self.ours]]

    def by_key(self, key: MatchKey) -> None:
        """Pair the unpaired rows that have equal keys, unless a side lacks the key."""
        if self.is_by_id or not self.is_open:
            return
        their_keys = _keys_at(key, self.offered, self.theirs)
        our_keys = None if their_keys is None else _keys_at(key, self.stored, self.ours)
        if our_keys is None:
            return
        places = pc.index_in(their_keys, our_keys).fill_null(-1).to_numpy()
        self.is_offered[self.ours] = pc.is_in(our_keys, their_keys)
        self.add(self.theirs[places >= 0], self.ours[places[places >= 0]])
        self.is_by_id = key.is_id


def with_occurrence_index(texts: pa.Array) -> pa.Array:
    """Append to each key how often it has occurred before."""
    codes = texts.dictionary_encode().indices.to_numpy()
    order = np.argsort(codes, kind="stable")
    ranks = np.empty(len(codes), np.int64)
    ranks[order] = np.arange(len(codes)) - codes[order].searchsorted(codes[order])
    return pc.binary_join_element_wise(texts, pa.array(ranks).cast(pa.string()), "#")


def _keys_at(key: MatchKey, rows: pa.Table, places: Any) -> pa.Array | None:
    found = key.of(rows if len(places) == len(rows) else rows.take(places))
    if found is None:
        return None
    return found.combine_chunks() if key.is_unique else with_occurrence_index(found.combine_chunks())


def by_time_and(*names: str) -> MatchKey:
    """Return the key of a row's millisecond and some columns, which may be null."""
    return MatchKey(partial(_text_match_keys, names))


def every_row(rows: pa.Table) -> Any:
    """Return a mask of all rows."""
    return np.ones(len(rows), bool)


@cache
def matching_of(kind: Kind) -> Matching:
    """Return the rule of a kind whose rows have numbers."""
    module = f"{kind.package}.matching"
    if find_spec(module) is not None:
        declared: Matching = import_module(module).MATCHING
        return declared
    columns = own_columns(kind)
    if kind.no_feed:
        number = MatchKey(lambda rows: rows["number"], is_id=True, is_unique=True)
        return Matching((number,), tuple(one.name for one in columns if pa.types.is_decimal(one.type)), near_ns=0)
    values = tuple(one.name for one in columns if not pa.types.is_nested(one.type))
    keys = MatchKey(_time_and_sequence_keys, is_id=True), by_time_and(*values)
    return Matching(keys, values, is_exhaustive=None if kind.has_state else every_row)


def _time_and_sequence_keys(rows: pa.Table) -> pa.ChunkedArray | None:
    """Return keys of time and sequence number. A new connection repeats the current state with its old number."""
    if "sequence" not in rows.column_names or rows["sequence"].null_count:
        return None
    return _text_match_keys(["sequence"], rows)


def _text_match_keys(names: Sequence[str], rows: pa.Table) -> pa.ChunkedArray:
    columns = [pc.divide(rows["time_ns"], TIME_STEP_NS), *(rows[name] for name in names)]
    return pc.binary_join_element_wise(*(one.cast(pa.string()).fill_null("") for one in columns), " ")
