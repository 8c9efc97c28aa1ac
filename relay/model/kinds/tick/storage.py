"""``market.ticks``."""

from __future__ import annotations

import pyarrow as pa

from relay.model.kinds.storage import SOURCE_COLUMNS, STORED_NUMBER, STORED_TIME, Storage, required

__all__ = ["STORAGE"]

_COLUMNS = pa.schema(
    [
        required("ticker", pa.string()),
        required("trade_number", pa.int64()),
        required("time", STORED_TIME),
        required("time_ns", pa.int64()),
        required("price", STORED_NUMBER),
        required("amount", STORED_NUMBER),
        pa.field("quote_amount", STORED_NUMBER),
        pa.field("taker_buy", pa.bool_()),
        required("backfill", pa.bool_()),
        required("received_ns", pa.int64()),
        pa.field("sequence", pa.int64()),
        required("log_partition", pa.int32()),
        required("log_offset", pa.int64()),
        *SOURCE_COLUMNS,
        pa.field("exchange_trade_id", pa.string()),
        pa.field("is_block", pa.bool_()),
    ]
)
"""One row a trade, unique by (ticker, trade_number): the exchange's id as a number.

Imported trades name their file in ``imported_from``. If it had no ids, their numbers are negative; if it had no sides,
``taker_buy`` is null. ``exchange_trade_id`` is the exchange's own id where that is not the trade number."""

STORAGE = Storage("ticks", _COLUMNS, number="trade_number")
