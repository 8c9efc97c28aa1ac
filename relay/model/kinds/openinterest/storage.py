"""``market.open_interest``. A row's number is :func:`~relay.model.kinds.kind.time_number` of its time."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import pyarrow as pa

from relay.model.kinds.storage import STORED_NUMBER, required, series
from relay.model.scaled import plain_text, stored_number
from relay.protocol.v1 import contract_pb2

__all__ = ["STORAGE"]


def _to_row(message: contract_pb2.OpenInterest) -> dict[str, Any]:
    amount = stored_number(message.amount)
    if amount < 0:
        raise ValueError(f"expected an open interest of at least 0, got {message.amount}")
    return {"amount": amount, "quote_amount": stored_number(message.quote_amount) if message.quote_amount else None}


def _to_fields(row: Mapping[str, Any]) -> dict[str, Any]:
    return {name: plain_text(row[name]) for name in ("amount", "quote_amount") if row[name] is not None}


STORAGE = series(
    "open_interest",
    [required("amount", STORED_NUMBER), pa.field("quote_amount", STORED_NUMBER)],
    to_row=_to_row,
    to_fields=_to_fields,
)
