"""``market.derivative_tickers``."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import pyarrow as pa

from relay.model.kinds.derivative.value import DERIVATIVE_NUMBERS
from relay.model.kinds.storage import STORED_NUMBER, series
from relay.model.scaled import plain_text, stored_number
from relay.protocol.v1 import contract_pb2

__all__ = ["STORAGE"]


def _to_row(message: contract_pb2.DerivativeTicker) -> dict[str, Any]:
    texts = {name: getattr(message, name) for name in DERIVATIVE_NUMBERS}
    return {
        **{name: stored_number(text) if text else None for name, text in texts.items()},
        "funding_interval_seconds": message.funding_interval_seconds or None,
        "funding_time_ns": message.funding_time or None,
        "funding_rate_text": message.funding_rate or None,
    }


def _to_fields(row: Mapping[str, Any]) -> dict[str, Any]:
    return {
        **{name: plain_text(row[name]) for name in DERIVATIVE_NUMBERS if row[name] is not None},
        "funding_rate": row["funding_rate_text"],
        "funding_interval_seconds": row["funding_interval_seconds"],
        "funding_time": row["funding_time_ns"],
    }


STORAGE = series(
    "derivative_tickers",
    [
        *(pa.field(name, STORED_NUMBER) for name in DERIVATIVE_NUMBERS),
        pa.field("funding_interval_seconds", pa.int64()),
        pa.field("funding_time_ns", pa.int64()),
        # The rate is also stored as text, because Deribit's rates have up to 22 decimals.
        pa.field("funding_rate_text", pa.string()),
    ],
    to_row=_to_row,
    to_fields=_to_fields,
)
