"""Finds which rows of two sources are the same. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from functools import reduce
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.protocol.books.withdrawals import is_update
from relay.protocol.evidence import LOCAL_NUMBERS
from relay.protocol.kinds.form import identity_of, own_columns
from relay.protocol.kinds.kind import Kind
from relay.protocol.kinds.registry import BOOK, TICK
from relay.protocol.ranges import Range

__all__ = ["Matches", "contents_of", "count_differences", "has_exchange_ids", "is_local", "match_rows", "places_in"]

_MILLISECOND_NS = 10**6
_TRADE_VALUES = ("price", "amount", "taker_buy")


class Matches(NamedTuple):
    """Masks of the source's rows, and of the stored ones.

    Attributes:
        differs: the row is stored with other values.
    """

    is_stored: Any
    differs: Any
    is_offered: Any


def is_local(numbers: Any) -> Any:
    """Return which numbers are local, that is, assigned by an installation instead of the exchange."""
    return (numbers >= LOCAL_NUMBERS.start) & (numbers < LOCAL_NUMBERS.stop)


def has_exchange_ids(numbers: Any) -> Any:
    """Return which trade numbers are the exchange's consecutive ids."""
    return (numbers >= 0) & ~is_local(numbers)


def places_in(ranges: Sequence[Range], times: pa.ChunkedArray | Any) -> Any:
    """Return for each time the index of the ascending range that holds it, or -1."""
    edges = np.array([edge for one in ranges for edge in (one.start_ns, one.end_ns)], np.int64)
    after = edges.searchsorted(np.asarray(times), "right")
    return np.where(after % 2 == 1, after // 2, -1)


def match_rows(kind: Kind, offered: pa.Table, stored: pa.Table) -> Matches:
    """Match by the exchange's id where both sides have one, and otherwise one for one by time and values."""
    values = list(_TRADE_VALUES) if kind is TICK else _value_columns(kind)
    ours, theirs = _keys(kind, values, stored, offered)
    at = pc.index_in(theirs, ours)
    twins = stored.select(values).take(at)
    differs = reduce(pc.or_kleene, (pc.not_equal(twins[name], offered[name]) for name in values)).fill_null(False)
    return Matches(np.array(at.is_valid()), np.array(differs), np.array(pc.is_in(ours, theirs)))


def count_differences(kind: Kind, offered: pa.Table, stored: pa.Table) -> tuple[int, int]:
    """Return how many of a feed's offered rows, and of its stored ones, have no equal on the other side.

    Times of receipt are ignored, because they differ between connections. Of books only the deltas count, because
    two sources repeat the whole book at different times.
    """
    theirs = _contents(kind, offered)
    ours = _contents(kind, stored)
    return pc.is_in(theirs, ours).false_count, pc.is_in(ours, theirs).false_count


def contents_of(kind: Kind, rows: pa.Table) -> pa.Array:
    """Return for each row of a feed a text that only the same message has; null if an equal one may be another."""
    if kind is TICK:
        columns = (rows[name].cast(pa.string()) for name in ("time_ns", "exchange_trade_id", *_TRADE_VALUES))
        return pc.binary_join_element_wise(*columns, " ", null_handling="replace").combine_chunks()
    is_placed = pc.not_equal(rows["time_ns"], rows["received_ns"]).fill_null(True)
    if "sequence" in rows.column_names:
        is_placed = pc.or_(is_placed, rows["sequence"].is_valid())
    return pc.if_else(is_placed.combine_chunks(), _contents(kind, rows), None)


def _contents(kind: Kind, rows: pa.Table) -> pa.Array:
    if kind is BOOK and len(rows):
        rows = rows.filter(is_update(rows) & pc.equal(rows["kind"], "DELTA").to_numpy())
    is_receipt = pc.equal(rows["time_ns"], rows["received_ns"])
    texts = [pc.if_else(is_receipt, 0, rows["time_ns"]).cast(pa.string())]
    for column in own_columns(kind):
        if pa.types.is_list(column.type):
            texts.append(pc.binary_join(rows[column.name].cast(pa.list_(pa.string())), ","))
        else:
            texts.append(rows[column.name].cast(pa.string()))
    return pc.binary_join_element_wise(*texts, " ", null_handling="replace").combine_chunks()


def _value_columns(kind: Kind) -> list[str]:
    return [column.name for column in own_columns(kind) if not pa.types.is_nested(column.type)]


def _keys(kind: Kind, values: Sequence[str], *sides: pa.Table) -> list[pa.Array]:
    if (identity := identity_of(kind) if kind is not TICK else None) is not None:
        return [pa.array(identity(rows), pa.int64()) for rows in sides]
    number = kind.storage.number
    if kind.no_feed or (kind is TICK and all(has_exchange_ids(rows[number].to_numpy()).all() for rows in sides)):
        return [rows[number].combine_chunks() for rows in sides]
    if kind is TICK and _is_in_all("exchange_trade_id", sides):
        return [_counted(rows["exchange_trade_id"].cast(pa.string())) for rows in sides]
    # A new connection repeats the present state with its old sequence number, so the time counts too.
    names = ["sequence"] if kind is not TICK and _is_in_all("sequence", sides) else values
    return [_counted(_as_text(rows, names)) for rows in sides]


def _is_in_all(name: str, sides: Sequence[pa.Table]) -> bool:
    return all(name in rows.column_names and not rows[name].null_count for rows in sides)


def _as_text(rows: pa.Table, values: Sequence[str]) -> pa.ChunkedArray:
    """Return each row's key as text. Times are cut to milliseconds, because sources differ in precision."""
    columns = [pc.divide(rows["time_ns"], _MILLISECOND_NS), *(rows[name] for name in values)]
    return pc.binary_join_element_wise(*(one.cast(pa.string()).fill_null("") for one in columns), " ")


def _counted(keys: pa.ChunkedArray) -> pa.Array:
    """Append an occurrence count to each key, because two trades can be identical."""
    texts = keys.combine_chunks()
    codes = texts.dictionary_encode().indices.to_numpy()
    order = np.argsort(codes, kind="stable")
    ranks = np.empty(len(codes), np.int64)
    ranks[order] = np.arange(len(codes)) - codes[order].searchsorted(codes[order])
    return pc.binary_join_element_wise(texts, pa.array(ranks).cast(pa.string()), "#")
