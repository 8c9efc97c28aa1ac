"""``market.liquidations``."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import pyarrow as pa

from relay.model.kinds.storage import STORED_NUMBER, required, series
from relay.model.scaled import plain_text, stored_number
from relay.protocol.v1 import contract_pb2

__all__ = ["STORAGE"]


def _to_row(message: contract_pb2.Liquidation) -> dict[str, Any]:
    return {
        "price": stored_number(message.price),
        "amount": stored_number(message.amount),
        "position_side": "long" if message.is_long else "short",
        "is_sample": message.is_sample,
    }


def _to_fields(row: Mapping[str, Any]) -> dict[str, Any]:
    numbers = {name: plain_text(row[name]) for name in ("price", "amount")}
    return {**numbers, "is_long": row["position_side"] == "long", "is_sample": row["is_sample"]}


STORAGE = series(
    "liquidations",
    [
        required("price", STORED_NUMBER),
        required("amount", STORED_NUMBER),
        required("position_side", pa.string()),
        required("is_sample", pa.bool_()),
    ],
    to_row=_to_row,
    to_fields=_to_fields,
)
