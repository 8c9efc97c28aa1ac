"""Logged ticks → rows of ``market.ticks``, converted by columns. No I/O."""

from __future__ import annotations

from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.message_columns import MessageColumns
from relay.model.scaled import STORED_DECIMALS
from relay.model.sources import API
from relay.protocol.tick_batch import BACKFILL, TAKER_BUY
from relay.protocol.v1 import market_pb2
from relay.tables.schema import TICKS_COLUMNS
from spark_jobs.runtime.records import RawRecord
from spark_jobs.runtime.stored_numbers import stored_numbers_of_units
from spark_jobs.ticks.batch_columns import BatchColumns, batch_columns
from spark_jobs.ticks.checks import check_tick, quote_amount_and_decimals, valid_value_mask

__all__ = ["TickRows", "ticks_of_columns", "ticks_table"]

_TICK_NAMES = (
    "ticker",
    "trade_number",
    "time_ns",
    "price",
    "price_decimals",
    "amount",
    "amount_decimals",
    "quote_amount",
    "quote_decimals",
    "taker_buy",
    "backfill",
    "received_ns",
    "sequence",
    "log_partition",
    "log_offset",
    "exchange_trade_id",
    "is_block",
)


class TickRows:
    """Collects the ticks of a micro-batch."""

    def __init__(self) -> None:
        self._tables: list[pa.Table] = []
        self._rows: list[tuple[Any, ...]] = []

    def take_batches(self, records: pa.Table) -> pa.Table:
        """Add the ticks of the records that are valid tick batches, and return the other records."""
        columns = batch_columns(records)
        if len(columns.rows):
            self._tables.append(ticks_table(_batch_values(records, columns)))
        return records.filter(~columns.is_decoded)

    def add(self, tick: market_pb2.Tick, record: RawRecord) -> None:
        """Add one tick. Raises ``ValueError`` or ``PeerError`` if it is invalid."""
        self._rows.append(_tick_row_values(tick, record, check_tick(tick, record.key or b"")))

    def table(self) -> pa.Table:
        """Return the collected ticks as rows of ``market.ticks``."""
        values = zip(*self._rows, strict=True) if self._rows else ((),) * len(_TICK_NAMES)
        return pa.concat_tables([ticks_table(dict(zip(_TICK_NAMES, values, strict=True))), *self._tables])


def ticks_of_columns(ticks: MessageColumns, given: dict[str, Any]) -> pa.Table:
    """Convert ticks with already checked times to table rows. ``given`` holds their tickers and log positions.

    Raises:
        ValueError: a tick fails a check of :func:`~spark_jobs.ticks.checks.check_tick`.
    """
    values: dict[str, Any] = {name: ticks.numbers(name) for name in (*_TICK_NAMES[3:7], "quote_decimals")}
    ids = ticks.texts("trade_id")
    is_numbered = not ids.null_count and pc.all(pc.ascii_is_decimal(ids)).as_py()
    if not is_numbered or pc.max(pc.binary_length(ids)).as_py() > 18:
        raise ValueError("expected numeric trade ids")
    if not valid_value_mask(values).all():
        raise ValueError(f"expected prices and amounts above zero, with at most {STORED_DECIMALS} decimals")
    has_quote = ticks.has("quote_amount") & ticks.has("quote_decimals") & (values["quote_decimals"] <= STORED_DECIMALS)
    values |= {
        "trade_number": ids.cast(pa.int64()),
        "time_ns": ticks.numbers("timestamp"),
        "quote_amount": pa.array(ticks.numbers("quote_amount"), mask=~has_quote),
        "taker_buy": ticks.numbers("taker_buy") != 0,
        "backfill": ticks.numbers("backfill") != 0,
        "received_ns": ticks.numbers("received_at"),
        "sequence": pa.array(ticks.numbers("sequence"), mask=~ticks.has("sequence")),
        "exchange_trade_id": ticks.texts("exchange_trade_id"),
        "is_block": pa.array(ticks.numbers("flags.is_block_trade") != 0, mask=~ticks.has("flags")),
    }
    return ticks_table(values | given)


def _batch_values(records: pa.Table, columns: BatchColumns) -> dict[str, Any]:
    rows = columns.rows
    (quote, fits) = columns.quotes()
    quote_decimals = rows["price_decimals"] + rows["amount_decimals"]
    places = records.select(["key", "partition", "offset"]).take(columns.record)
    return {name: np.ascontiguousarray(rows[name]) for name in (*_TICK_NAMES[2:7], "received_ns")} | {
        "ticker": places["key"].cast(pa.string()),
        "trade_number": rows["number"].copy(),
        "quote_amount": pa.array(quote, mask=~fits | (quote_decimals > STORED_DECIMALS)),
        "quote_decimals": quote_decimals,
        "taker_buy": rows["flags"] & TAKER_BUY != 0,
        "backfill": rows["flags"] & BACKFILL != 0,
        "sequence": pa.array(rows["sequence"].copy(), mask=rows["sequence"] < 0),
        "log_partition": places["partition"],
        "log_offset": places["offset"],
    }


def _tick_row_values(tick: market_pb2.Tick, record: RawRecord, number: int) -> tuple[Any, ...]:
    """Return the values of :data:`_TICK_NAMES`."""
    return (
        tick.ticker,
        number,
        tick.timestamp,
        tick.price,
        tick.price_decimals,
        tick.amount,
        tick.amount_decimals,
        *quote_amount_and_decimals(tick),
        tick.taker_buy,
        tick.backfill,
        tick.received_at,
        tick.sequence if tick.HasField("sequence") else None,
        record.partition,
        record.offset,
        tick.exchange_trade_id or None,
        tick.flags.is_block_trade if tick.HasField("flags") else None,
    )


def ticks_table(values: dict[str, Any]) -> pa.Table:
    """Return rows of ``market.ticks`` from columns that give each number as a scaled integer and its decimals."""
    times = pa.array(values["time_ns"], pa.int64())
    made: dict[str, Any] = {
        "time": pa.array(np.asarray(values["time_ns"], dtype=np.int64) // 1000, pa.timestamp("us", tz="UTC")),
        "time_ns": times,
        "price": stored_numbers_of_units(values["price"], values["price_decimals"]),
        "amount": stored_numbers_of_units(values["amount"], values["amount_decimals"]),
        "quote_amount": stored_numbers_of_units(values["quote_amount"], values["quote_decimals"]),
    }
    count = len(times)
    absent = {field.name: pa.nulls(count, field.type) for field in TICKS_COLUMNS if field.nullable}
    is_fetched = pa.array(values["backfill"], pa.bool_())
    if is_fetched.true_count:
        # The source of backfilled ticks is the exchange's API, from which a feed fills its gaps.
        absent["fetched_from"] = pc.if_else(is_fetched, API, absent["fetched_from"])
    columns = absent | values | made
    return pa.table({name: columns[name] for name in TICKS_COLUMNS.names}, schema=TICKS_COLUMNS)
