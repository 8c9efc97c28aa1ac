"""Converts the file readers' bars and trades to the columns of their tables. No I/O."""

from __future__ import annotations

from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from relay.files.rows import grid_offsets, off_grid_error
from relay.tables.rows.merge import BAR_NUMBERS
from relay.tables.schema import OHLC_COLUMNS, STORED_TIME, TICKS_COLUMNS, conform_to_schema

__all__ = ["as_bars", "as_ticks"]


def as_bars(rows: pa.Table, *, ticker: str, period_seconds: int, now_ns: int) -> pa.Table:
    """Return the reader's bars in the columns of ``market.ohlc``."""
    if grid_offsets(rows["time"], period_seconds).any():
        raise off_grid_error(rows, period_seconds)
    wide = pa.decimal256(38, 18)
    sold = pc.subtract(rows["volume"].cast(wide), rows["buy_volume"].cast(wide)).cast(rows["volume"].type)
    columns = {name: rows[name] for name in (*BAR_NUMBERS, "imported_from")} | {"start": _stored_time(rows)}
    columns["sell_volume"] = pc.coalesce(rows["sell_volume"], sold)
    constants = {"ticker": ticker, "period_seconds": period_seconds, "source": "IMPORT", "fetched_at_ns": now_ns}
    flags = {"is_final": True, "incomplete": False, "is_fetched": True, "is_provisional": False, "revision": 0}
    return _build_storage_table(columns, constants | flags, OHLC_COLUMNS)


def as_ticks(rows: pa.Table, *, ticker: str) -> pa.Table:
    """Return the reader's trades in the columns of ``market.ticks``."""
    names = (
        "price",
        "amount",
        "quote_amount",
        "taker_buy",
        "sequence",
        "imported_from",
        "exchange_trade_id",
        "is_block",
    )
    columns = {name: rows[name] for name in names}
    columns |= {"backfill": rows["backfill"].fill_null(False), "received_ns": rows["received_ns"].fill_null(0)}
    columns |= {"trade_number": rows["id"], "time": _stored_time(rows), "time_ns": rows["time"]}
    return _build_storage_table(columns, {"ticker": ticker}, TICKS_COLUMNS)


def _stored_time(rows: pa.Table) -> pa.ChunkedArray:
    return pc.divide(rows["time"], 1_000).cast(STORED_TIME)


def _build_storage_table(columns: dict[str, Any], constants: dict[str, Any], schema: pa.Schema) -> pa.Table:
    count = len(columns["imported_from"])
    # These rows were never in the event log.
    constants = constants | {"log_partition": -1, "log_offset": -1}
    return conform_to_schema(
        pa.table(columns | {name: pa.repeat(value, count) for name, value in constants.items()}), schema
    )
