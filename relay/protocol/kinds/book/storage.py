"""``market.books``: one row for each update, with its levels as lists of scaled integers."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import accumulate, pairwise
from operator import attrgetter
from typing import Any

import numpy as np
import pyarrow as pa

from relay.protocol.kinds.storage import required, series
from relay.protocol.scaled import INT64_MAX, STORED_DECIMALS
from relay.protocol.v1.book_pb2 import BookUpdate

__all__ = ["LEVEL_COLUMNS", "STORAGE"]

LEVEL_COLUMNS = ("bid_prices", "bid_amounts", "ask_prices", "ask_amounts")
_LEVELS = pa.list_(pa.field("element", pa.int64(), nullable=False))
_OPTIONAL = ("sequence", "complete_from", "complete_to", "depth")
_PLAIN = ("price_decimals", "amount_decimals", "part", "more")
_KINDS = {number: name for name, number in BookUpdate.Kind.items()}
_OWN = (
    required("kind", pa.string()),
    pa.field("sequence", pa.int64()),
    required("price_decimals", pa.int32()),
    required("amount_decimals", pa.int32()),
    *(required(name, _LEVELS) for name in LEVEL_COLUMNS),
    pa.field("complete_from", pa.int64()),
    pa.field("complete_to", pa.int64()),
    required("part", pa.int32()),
    required("more", pa.bool_()),
    pa.field("reason", pa.string()),
    pa.field("depth", pa.int32()),
)


def _to_columns(messages: Sequence[BookUpdate]) -> dict[str, Any]:
    columns: dict[str, Any] = {name: [getattr(one, name) for one in messages] for name in _PLAIN}
    columns |= {name: [getattr(one, name) if one.HasField(name) else None for one in messages] for name in _OPTIONAL}
    columns |= {"kind": [_KINDS.get(one.kind) for one in messages], "reason": [one.reason or None for one in messages]}
    if None in columns["kind"] or max(columns["price_decimals"] + columns["amount_decimals"]) > STORED_DECIMALS:
        raise ValueError(f"expected a known kind of update with at most {STORED_DECIMALS} decimals")
    # Merging joins the lists, so that no level becomes a Python object.
    merged = BookUpdate()
    for one in messages:
        merged.MergeFrom(one)
    for side in ("bid", "ask"):
        offsets, steps = _lists(messages, merged, f"{side}_prices")
        others, amounts = _lists(messages, merged, f"{side}_amounts")
        # The sums may wrap around, but their differences within a row do not.
        sums = np.concatenate(([0], np.cumsum(steps)))
        prices = sums[1:] - np.repeat(sums[offsets[:-1]], np.diff(offsets))
        if not np.array_equal(offsets, others) or (prices < 0).any():
            raise ValueError("expected an amount for each price, and no price below zero")
        for name, values in (("prices", prices), ("amounts", amounts)):
            columns[f"{side}_{name}"] = pa.ListArray.from_arrays(pa.array(offsets, pa.int32()), values, _LEVELS)
    return columns


def _lists(messages: Sequence[BookUpdate], merged: BookUpdate, name: str) -> tuple[Any, Any]:
    lengths = np.fromiter(map(len, map(attrgetter(name), messages)), np.int64, len(messages))
    values = np.asarray(getattr(merged, name))
    if len(values) and values.max() > INT64_MAX:
        raise ValueError(f"expected amounts of at most {INT64_MAX} units")
    return np.append(0, np.cumsum(lengths)), values.astype(np.int64)


def _to_row(message: BookUpdate) -> dict[str, Any]:
    return {
        **{name: getattr(message, name) for name in _PLAIN},
        **{name: getattr(message, name) if message.HasField(name) else None for name in _OPTIONAL},
        **{name: list(accumulate(getattr(message, name))) for name in LEVEL_COLUMNS[::2]},
        **{name: list(getattr(message, name)) for name in LEVEL_COLUMNS[1::2]},
        "kind": _KINDS[message.kind],
        "reason": message.reason or None,
    }


def _to_fields(row: Mapping[str, Any]) -> dict[str, Any]:
    steps = {name: [price - before for before, price in pairwise([0, *row[name]])] for name in LEVEL_COLUMNS[::2]}
    return {field.name: row[field.name] for field in _OWN} | steps


STORAGE = series("books", _OWN, to_row=_to_row, to_fields=_to_fields, to_columns=_to_columns)
