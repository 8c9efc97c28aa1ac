"""``market.books``: one row for each update, with its levels as lists of scaled integers."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import accumulate, pairwise
from typing import Any

import numpy as np
import pyarrow as pa

from relay.model.kinds.storage import required, series
from relay.model.message_columns import MessageColumns
from relay.model.scaled import STORED_DECIMALS
from relay.protocol.v1.book_pb2 import BookUpdate

__all__ = ["LEVEL_COLUMNS", "STORAGE"]

LEVEL_COLUMNS = ("bid_prices", "bid_amounts", "ask_prices", "ask_amounts")
_LEVELS = pa.list_(pa.field("element", pa.int64(), nullable=False))
_OPTIONAL = ("sequence", "complete_from", "complete_to", "depth")
_COPIED_FIELDS = ("price_decimals", "amount_decimals", "part", "more")
_KINDS = {number: name for name, number in BookUpdate.Kind.items()}
_BOOK_COLUMNS = (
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


def _to_columns(updates: MessageColumns) -> dict[str, Any]:
    columns: dict[str, Any] = {name: updates.numbers(name) for name in _COPIED_FIELDS}
    kinds = updates.numbers("kind")
    decimals = max(columns["price_decimals"].max(), columns["amount_decimals"].max())
    if kinds.min() < 0 or kinds.max() >= len(_KINDS) or decimals > STORED_DECIMALS:
        raise ValueError(f"expected a known kind of update with at most {STORED_DECIMALS} decimals")
    columns |= {name: pa.array(updates.numbers(name), mask=~updates.has(name)) for name in _OPTIONAL}
    columns["more"] = columns["more"] != 0
    columns["kind"] = pa.array([_KINDS[number] for number in range(len(_KINDS))]).take(kinds)
    columns["reason"] = updates.texts("reason")
    for side in ("bid", "ask"):
        offsets, prices = updates.lists(f"{side}_prices")
        others, amounts = updates.lists(f"{side}_amounts")
        if not np.array_equal(offsets, others) or (prices < 0).any():
            raise ValueError("expected an amount for each price, and no price below zero")
        for name, values in (("prices", prices), ("amounts", amounts)):
            columns[f"{side}_{name}"] = pa.ListArray.from_arrays(pa.array(offsets, pa.int32()), values, _LEVELS)
    return columns


def _to_row(message: BookUpdate) -> dict[str, Any]:
    return {
        **{name: getattr(message, name) for name in _COPIED_FIELDS},
        **{name: getattr(message, name) if message.HasField(name) else None for name in _OPTIONAL},
        **{name: list(accumulate(getattr(message, name))) for name in LEVEL_COLUMNS[::2]},
        **{name: list(getattr(message, name)) for name in LEVEL_COLUMNS[1::2]},
        "kind": _KINDS[message.kind],
        "reason": message.reason or None,
    }


def _to_fields(row: Mapping[str, Any]) -> dict[str, Any]:
    steps = {name: [price - before for before, price in pairwise([0, *row[name]])] for name in LEVEL_COLUMNS[::2]}
    return {field.name: row[field.name] for field in _BOOK_COLUMNS} | steps


STORAGE = series("books", _BOOK_COLUMNS, to_row=_to_row, to_fields=_to_fields, to_columns=_to_columns)
