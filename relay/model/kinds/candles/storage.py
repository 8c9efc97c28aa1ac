"""The columns of ``market.mark_candles`` and ``market.index_candles``."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import pyarrow as pa

from relay.model.kinds.candles.value import CANDLE_PRICES, PERIOD_SECONDS_MAX, check_prices
from relay.model.kinds.storage import STORED_NUMBER, Storage, required, series
from relay.model.scaled import plain_text, stored_number

__all__ = ["candle_storage"]


def _to_row(message: Any) -> dict[str, Any]:
    prices = {name: stored_number(getattr(message, name)) for name in CANDLE_PRICES}
    check_prices(prices)
    if not 0 < message.period_seconds <= PERIOD_SECONDS_MAX:
        raise ValueError(f"expected a period of 1 to {PERIOD_SECONDS_MAX} s, got {message.period_seconds}")
    return {"period_seconds": message.period_seconds, **prices}


def _to_fields(row: Mapping[str, Any]) -> dict[str, Any]:
    return {"period_seconds": row["period_seconds"], **{name: plain_text(row[name]) for name in CANDLE_PRICES}}


def candle_storage(table: str) -> Storage:
    """Return the storage of a kind of candles."""
    own = [required("period_seconds", pa.int32()), *(required(name, STORED_NUMBER) for name in CANDLE_PRICES)]
    return series(table, own, to_row=_to_row, to_fields=_to_fields)
