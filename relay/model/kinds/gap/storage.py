"""``market.gaps``."""

from __future__ import annotations

from typing import Any

import pyarrow as pa

from relay.model.kinds.storage import Storage, required
from relay.model.times import TIME_NS_MAX
from relay.protocol.v1 import market_pb2

__all__ = ["STORAGE"]

_COLUMNS = pa.schema(
    [
        required("ticker", pa.string()),
        required("state", pa.string()),
        required("cause", pa.string()),
        pa.field("first_number", pa.int64()),
        pa.field("last_number", pa.int64()),
        required("from_ns", pa.int64()),
        required("to_ns", pa.int64()),
        required("said_ns", pa.int64()),
        required("log_partition", pa.int32()),
        required("log_offset", pa.int64()),
    ]
)
"""The feeds' gap messages in log order; ``relay.model.gaps`` says which of them close a gap."""


def _to_row(gap: market_pb2.Gap) -> dict[str, Any]:
    if max(gap.from_time, gap.to_time, gap.stamp.published_at) > TIME_NS_MAX:
        raise ValueError("expected times before 2100")
    return {
        "ticker": gap.ticker,
        "state": market_pb2.Gap.State.Name(gap.state),
        "cause": market_pb2.Gap.Cause.Name(gap.cause),
        "first_number": _parse_trade_id(gap.from_trade_id),
        "last_number": _parse_trade_id(gap.to_trade_id),
        "from_ns": gap.from_time,
        "to_ns": gap.to_time,
        "said_ns": gap.stamp.published_at,
    }


def _parse_trade_id(trade_id: str) -> int | None:
    return int(trade_id) if trade_id.isascii() and trade_id.isdigit() and len(trade_id) <= 18 else None


STORAGE = Storage("gaps", _COLUMNS, to_row=_to_row)
