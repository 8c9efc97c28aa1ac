"""``market.funding``."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import pyarrow as pa

from relay.model.kinds.storage import STORED_NUMBER, required, series
from relay.model.scaled import stored_number
from relay.protocol.v1 import contract_pb2

__all__ = ["STORAGE"]


def _to_row(message: contract_pb2.Funding) -> dict[str, Any]:
    return {
        "rate": stored_number(message.rate),
        "interval_seconds": message.interval_seconds or None,
        "rate_text": message.rate,
        "is_special": message.is_special,
    }


def _to_fields(row: Mapping[str, Any]) -> dict[str, Any]:
    return {"rate": row["rate_text"], "interval_seconds": row["interval_seconds"], "is_special": row["is_special"]}


STORAGE = series(
    "funding",
    [
        required("rate", STORED_NUMBER),
        pa.field("interval_seconds", pa.int64()),
        required("rate_text", pa.string()),
        pa.field("is_special", pa.bool_()),
    ],
    to_row=_to_row,
    to_fields=_to_fields,
)
