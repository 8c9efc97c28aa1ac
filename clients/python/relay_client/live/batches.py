"""Live data as Arrow record batches: prices and amounts are decimals, or integers with their scale; never floats."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator
from decimal import Decimal
from itertools import groupby
from typing import Any

import numpy as np
import pyarrow as pa

from relay.errors import RelayError, SettingsError
from relay.model.kinds.kind import Kind, Record
from relay.model.kinds.registry import QUOTE, TICK
from relay.model.kinds.storage import PROVENANCE, stored_numbers
from relay.model.message_columns import columns_of_runs
from relay.model.scaled import INT64_MAX, STORED_DECIMALS, from_scaled
from relay.protocol.tick_batch import ROW, TAKER_BUY, TickRow
from relay.protocol.v1 import market_pb2
from relay.tables.read.quote_times import with_unestimated_clock_columns
from relay_client.values.tick import Origin, Tick
from relay_client.values.tick_runs import LiveRun, PackedRows, QuoteRun, RepairedRun, TickRun

__all__ = ["DECIMAL_COLUMNS", "SCALED_COLUMNS", "Batcher", "batches", "check_limits", "ticks_to_record_batch"]

_TIME = pa.timestamp("ns", tz="UTC")
_DECIMAL = pa.decimal128(38, STORED_DECIMALS)
_ROW = np.dtype(
    [(name, "<i8" if code == "q" else "u1") for name, code in zip(TickRow._fields, ROW.format[1:], strict=True)]
)
_LEADING_FIELDS = [pa.field("ticker", pa.string(), nullable=False), pa.field("trade_id", pa.string(), nullable=False)]
_LEADING_FIELDS.append(pa.field("time", _TIME, nullable=False))
_TRAILING_FIELDS = [
    pa.field("taker_buy", pa.bool_()),
    pa.field("received_at", _TIME, nullable=False),
    pa.field("backfill", pa.bool_(), nullable=False),
    pa.field("origin", pa.string(), nullable=False),
]
DECIMAL_COLUMNS = pa.schema(
    [
        *_LEADING_FIELDS,
        pa.field("price", _DECIMAL),
        pa.field("amount", _DECIMAL),
        pa.field("quote_amount", _DECIMAL),
        *_TRAILING_FIELDS,
    ]
)
"""Columns with ``numbers="decimal"``: decimal(38,18), as the tables store them."""
SCALED_COLUMNS = pa.schema(
    [
        *_LEADING_FIELDS,
        pa.field("price", pa.int64()),
        pa.field("price_decimals", pa.int32()),
        pa.field("amount", pa.int64()),
        pa.field("amount_decimals", pa.int32()),
        *_TRAILING_FIELDS,
    ]
)
"""Columns with ``numbers="scaled"``: units of ``10^-decimals``."""


class Batcher:
    """Collects one kind's items until a batch is full or due."""

    def __init__(self, kind: Kind, *, is_scaled: bool, max_rows: int = 1, max_seconds: float = 1.0) -> None:
        check_limits(max_rows, max_seconds)
        self._kind = kind
        self._is_scaled = is_scaled
        self._max_rows = max_rows
        self._max_seconds = max_seconds
        self._items: list[Any] = []
        self._due = 0.0
        self._rows = 0

    @property
    def remaining_s(self) -> float | None:
        """Seconds until the batch is due; None while it is empty."""
        return max(0.0, self._due - time.monotonic()) if self._items else None

    @property
    def room(self) -> int:
        return self._max_rows - self._rows

    def add(self, items: Iterable[object]) -> bool:
        """Keep the items of the kind; return whether the batch is full or due."""
        if self._kind is TICK:
            fresh: list[Any] = [item for item in items if isinstance(item, Tick | TickRun)]
        else:
            fresh = [item for item in items if _kind_of(item) is self._kind]
        if fresh and not self._items:
            self._due = time.monotonic() + self._max_seconds
        self._items += fresh
        self._rows += sum(len(item) if isinstance(item, PackedRows) else 1 for item in fresh)
        return self.room <= 0 or self.remaining_s == 0

    def flush(self) -> pa.RecordBatch | None:
        """Return what was collected, if anything."""
        items = self._items
        self._items = []
        self._rows = 0
        if not items:
            return None
        return (
            _mixed_ticks_to_batch(items, is_scaled=self._is_scaled)
            if self._kind is TICK
            else _records_to_batch(self._kind, items)
        )


def check_limits(max_rows: int, max_seconds: float) -> None:
    """Raise ``SettingsError`` unless a batch can be made within these limits."""
    if max_rows < 1 or max_seconds <= 0:
        raise SettingsError(f"expected max_rows and max_seconds above zero, got {max_rows} and {max_seconds}")


def batches(
    take: Callable[[float | None, int], Iterable[object] | None],
    *,
    is_scaled: bool,
    max_rows: int,
    max_seconds: float,
    kind: Kind = TICK,
) -> Iterator[pa.RecordBatch]:
    """Yield one kind's items from ``take(timeout_s, items_max)`` in batches, until it returns None."""
    batcher = Batcher(kind, is_scaled=is_scaled, max_rows=max_rows, max_seconds=max_seconds)
    try:
        while (taken := take(batcher.remaining_s, batcher.room)) is not None:
            if batcher.add(taken):
                yield batcher.flush()
    except RelayError:
        yield from filter(None, [batcher.flush()])
        raise
    yield from filter(None, [batcher.flush()])


def ticks_to_record_batch(ticks: list[Tick], *, is_scaled: bool) -> pa.RecordBatch:
    """Return ticks as one batch."""
    messages = [tick.message for tick in ticks]
    columns = {
        "ticker": [m.ticker for m in messages],
        "trade_id": [m.trade_id for m in messages],
        "time": pa.array([m.timestamp for m in messages], pa.int64()).cast(_TIME),
        "taker_buy": [tick.taker_buy for tick in ticks],
        "received_at": pa.array([m.received_at for m in messages], pa.int64()).cast(_TIME),
        "backfill": [m.backfill for m in messages],
        "origin": [str(tick.origin) for tick in ticks],
    }
    if is_scaled:
        columns |= {
            "price": [m.price for m in messages],
            "price_decimals": [m.price_decimals for m in messages],
            "amount": [m.amount for m in messages],
            "amount_decimals": [m.amount_decimals for m in messages],
        }
        return pa.RecordBatch.from_pydict(columns, schema=SCALED_COLUMNS)
    columns |= {
        "price": [from_scaled(m.price, m.price_decimals) for m in messages],
        "amount": [from_scaled(m.amount, m.amount_decimals) for m in messages],
        "quote_amount": [_exact_quote_amount(m) for m in messages],
    }
    return pa.RecordBatch.from_pydict(columns, schema=DECIMAL_COLUMNS)


def _kind_of(item: object) -> Kind | None:
    if isinstance(item, QuoteRun):
        return QUOTE
    return item.kind if isinstance(item, Record) else None


def _records_to_batch(kind: Kind, items: list[Any]) -> pa.RecordBatch:
    rows = pa.concat_tables(_records_to_table(kind, list(alike)) for _, alike in groupby(items, type))
    if kind is QUOTE:
        flags = [not isinstance(item, QuoteRun) and item.is_time_estimated for item in items]
        counts = [len(item) if isinstance(item, QuoteRun) else 1 for item in items]
        rows = with_unestimated_clock_columns(rows, np.repeat(flags, counts))
    names = [name for name in rows.column_names if name not in PROVENANCE]
    return rows.select(names).combine_chunks().to_batches()[0]


def _records_to_table(kind: Kind, alike: list[Any]) -> pa.Table:
    if not isinstance(alike[0], QuoteRun):
        nowhere = [0] * len(alike)
        return kind.storage.series_table([record.message for record in alike], nowhere, nowhere)
    fields = columns_of_runs(kind.message, [run.bodies for run in alike])
    tickers = fields.texts("ticker").fill_null("")
    places = dict.fromkeys(("log_partition", "log_offset"), np.zeros(len(tickers), np.int32))
    return kind.storage.columns_table(fields, {"ticker": tickers, **places})


def _exact_quote_amount(tick: market_pb2.Tick) -> Decimal | None:
    """Return the quote amount if it is exact at the column's decimals."""
    excess = min(max(tick.quote_decimals - STORED_DECIMALS, 0), STORED_DECIMALS + 1)
    units, rest = divmod(tick.quote_amount, 10**excess)
    is_exact = tick.HasField("quote_amount") and not rest
    return from_scaled(units, min(tick.quote_decimals, STORED_DECIMALS)) if is_exact else None


def _mixed_ticks_to_batch(items: list[Any], *, is_scaled: bool) -> pa.RecordBatch:
    makers: dict[type, Any] = {LiveRun: _live_runs_to_batch, RepairedRun: _repaired_runs_to_batch}
    parts = [
        makers.get(kind, ticks_to_record_batch)(list(alike), is_scaled=is_scaled)
        for kind, alike in groupby(items, type)
    ]
    return parts[0] if len(parts) == 1 else pa.concat_batches(parts)


def _live_runs_to_batch(runs: list[LiveRun], *, is_scaled: bool) -> pa.RecordBatch:
    from relay_accel._native import _ticks

    schema = SCALED_COLUMNS if is_scaled else DECIMAL_COLUMNS
    bodies = [run.bodies for run in runs]
    rows = sum(map(len, bodies))
    columns = {"backfill": pa.repeat(False, rows), "origin": pa.repeat(str(Origin.LIVE), rows)}
    for name, buffers in _ticks.columns(bodies, is_scaled):
        wrapped = [None if one is None else pa.py_buffer(one) for one in buffers]
        columns[name] = pa.Array.from_buffers(schema.field(name).type, rows, wrapped)
    return pa.RecordBatch.from_pydict(columns, schema=schema)


def _repaired_runs_to_batch(runs: list[RepairedRun], *, is_scaled: bool) -> pa.RecordBatch:
    rows = np.frombuffer(b"".join([run.rows for run in runs]), _ROW)
    columns = {
        "ticker": pa.array([run.ticker for run in runs]).take(np.repeat(range(len(runs)), list(map(len, runs)))),
        "trade_id": pa.array(rows["number"]).cast(pa.string()),
        "time": pa.array(rows["time_ns"]).cast(_TIME),
        "taker_buy": (rows["flags"] & TAKER_BUY) > 0,
        "received_at": pa.array(rows["received_ns"]).cast(_TIME),
        "backfill": pa.repeat(False, len(rows)),
        "origin": pa.repeat(str(Origin.REPAIR), len(rows)),
    }
    if is_scaled:
        columns |= {name: rows[name] for name in ("price", "price_decimals", "amount", "amount_decimals")}
        return pa.RecordBatch.from_pydict(columns, schema=SCALED_COLUMNS)
    prices = rows["price"]
    amounts = rows["amount"]
    decimals = rows["price_decimals"].astype(int) + rows["amount_decimals"]
    if decimals.max() > STORED_DECIMALS or min(prices.min(), amounts.min()) < 0:
        return ticks_to_record_batch([tick for run in runs for tick in run.ticks()], is_scaled=False)
    columns |= {
        "price": stored_numbers(prices, rows["price_decimals"], None),
        "amount": stored_numbers(amounts, rows["amount_decimals"], None),
        "quote_amount": stored_numbers(prices * amounts, decimals, prices > INT64_MAX // np.maximum(amounts, 1)),
    }
    return pa.RecordBatch.from_pydict(columns, schema=DECIMAL_COLUMNS)
