"""Trades, quotes and order books in the columns of Tardis's CSV files."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from decimal import Decimal
from itertools import groupby, islice
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from relay.model.kinds.storage import STORED_NUMBER
from relay.model.scaled import INT64_MAX, from_scaled
from relay.model.venues import AGGREGATE_MARK, has_aggregate_ids

__all__ = ["count_rows_without_receipt", "tardis_batches"]

_LEVELS = pa.schema(
    {"timestamp": pa.int64(), "local_timestamp": pa.int64(), "is_snapshot": pa.bool_(), "side": pa.string()}
    | dict.fromkeys(("price", "amount"), STORED_NUMBER)
)
_LEVELS_AT_ONCE = 50_000
_UPDATES_AT_ONCE = 256
_Level = tuple[int, int, bool, str, Decimal, Decimal]


def tardis_batches(
    kind: str, batches: Iterable[pa.RecordBatch], *, exchange: str, symbol: str
) -> Iterator[pa.RecordBatch]:
    """Yield ``trades``, ``quotes`` or ``incremental_book_L2``. A book's rows are those of its updates."""
    converted: Iterable[dict[str, pa.Array]]
    if kind == "book":
        converted = _level_batches(batches)
    elif kind == "tick":
        converted = (_trade_columns(rows, AGGREGATE_MARK if has_aggregate_ids(exchange) else "") for rows in batches)
    else:
        converted = map(_quote_columns, batches)
    for columns in converted:
        count = len(columns["timestamp"])
        yield pa.record_batch(
            {"exchange": pa.repeat(exchange.lower(), count), "symbol": pa.repeat(symbol, count)} | columns
        )


def count_rows_without_receipt(
    batches: Iterable[pa.RecordBatch], count: Callable[[int], None]
) -> Iterator[pa.RecordBatch]:
    """Pass batches on, and count the rows whose ``local_timestamp`` will be a copy of the exchange's time."""
    for rows in batches:
        count(_was_live(rows).false_count)
        yield rows


def _was_live(rows: pa.RecordBatch) -> pa.Array:
    was_live = pc.greater(rows["received_ns"], 0)
    return pc.and_not(was_live, rows["backfill"]) if "backfill" in rows.schema.names else was_live


def _timestamp_columns(rows: pa.RecordBatch) -> dict[str, pa.Array]:
    # Imported and backfilled rows get the exchange's time as their local time, because they were not received live and
    # backtests run on the local time.
    local = pc.if_else(_was_live(rows), rows["received_ns"], rows["time_ns"])
    times = rows["time_ns"]
    if "exchange_time_ns" in rows.schema.names:
        times = pc.coalesce(rows["exchange_time_ns"], times)
    return {"timestamp": pc.divide(times, 1_000), "local_timestamp": pc.divide(local, 1_000)}


def _trade_columns(rows: pa.RecordBatch, id_prefix: str) -> dict[str, pa.Array]:
    ids = pc.if_else(pc.less(rows["trade_number"], 0), None, rows["trade_number"]).cast(pa.string())
    ids = pc.binary_join_element_wise(id_prefix, ids, "")
    if "exchange_trade_id" in rows.schema.names:
        ids = pc.coalesce(rows["exchange_trade_id"], ids)
    return _timestamp_columns(rows) | {
        "id": ids,
        "side": pc.if_else(rows["taker_buy"], "buy", "sell").fill_null("unknown"),
        "price": rows["price"],
        "amount": rows["amount"],
    }


def _quote_columns(rows: pa.RecordBatch) -> dict[str, pa.Array]:
    return _timestamp_columns(rows) | {
        name: rows[name] for name in ("ask_amount", "ask_price", "bid_price", "bid_amount")
    }


def _level_batches(batches: Iterable[pa.RecordBatch]) -> Iterator[dict[str, pa.Array]]:
    levels = _iter_book_levels(batches)
    while part := list(islice(levels, _LEVELS_AT_ONCE)):
        yield {
            field.name: pa.array(cells, field.type)
            for field, cells in zip(_LEVELS, zip(*part, strict=True), strict=True)
        }


def _iter_book_levels(batches: Iterable[pa.RecordBatch]) -> Iterator[_Level]:
    """Yield every received level.

    The format cannot state the price range in which a book is complete. So a snapshot's levels outside that range
    follow as updates, and the snapshot covers exactly the complete range. The first updates repeat the level at each
    end of that range, which changes no book, and shows an import where the range ends.
    """
    local_us = 0
    for (time_us, received_us, is_snapshot), rows in groupby(_iter_row_dicts(batches), _update_key):
        # Make the local time strictly increasing, because readers sort and group rows by it, and updates that were
        # buffered for a snapshot arrived before that snapshot.
        local_us = max(received_us, local_us + 1)
        ends = []
        beyond = []
        for row in rows:
            if is_snapshot:
                ends = list(_levels_at_range_ends(row))
            for side, price, amount, is_known in _row_levels(row):
                if is_snapshot and not is_known:
                    beyond.append((side, price, amount))
                else:
                    yield time_us, local_us, is_snapshot, side, price, amount
        for side, price, amount in (*ends, *beyond):
            yield time_us, local_us, False, side, price, amount


def _update_key(row: dict[str, Any]) -> tuple[int, int, bool]:
    return row["time_ns"] // 1_000, (row["received_ns"] or row["time_ns"]) // 1_000, row["kind"] != "DELTA"


def _row_levels(row: dict[str, Any]) -> Iterator[tuple[str, Decimal, Decimal, bool]]:
    """Yield each level's side, price and amount, and whether it is in the price range where the book is complete."""
    high = INT64_MAX if row["complete_to"] is None else row["complete_to"]
    for side, known in (("bid", (row["complete_from"] or 0, INT64_MAX)), ("ask", (0, high))):
        for price, amount in zip(row[f"{side}_prices"], row[f"{side}_amounts"], strict=True):
            is_known = known[0] <= price <= known[1]
            yield side, from_scaled(price, row["price_decimals"]), from_scaled(amount, row["amount_decimals"]), is_known


def _levels_at_range_ends(row: dict[str, Any]) -> Iterator[tuple[str, Decimal, Decimal]]:
    """Yield the side, price and amount at each end of a snapshot's range. The amount is 0 if no level is there."""
    for side, price in (("bid", row["complete_from"]), ("ask", row["complete_to"])):
        if price is not None:
            amounts = dict(zip(row[f"{side}_prices"], row[f"{side}_amounts"], strict=True))
            amount = from_scaled(amounts.get(price, 0), row["amount_decimals"])
            yield side, from_scaled(price, row["price_decimals"]), amount


def _iter_row_dicts(batches: Iterable[pa.RecordBatch]) -> Iterator[dict[str, Any]]:
    for batch in batches:
        for start in range(0, len(batch), _UPDATES_AT_ONCE):
            yield from batch.slice(start, _UPDATES_AT_ONCE).to_pylist()
