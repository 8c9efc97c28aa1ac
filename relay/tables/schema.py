"""The tables' columns: one definition for Iceberg, Arrow and Spark.

Prices and volumes are decimal(38,18), times are microseconds UTC (``*_ns`` where the exact nanosecond counts).
What an exchange does not send is null, never zero. Specification: ``proto/spec/0004-tables.md``.
"""

from __future__ import annotations

import pyarrow as pa

from relay.model.kinds.registry import GAP, STORED_KINDS, TICK
from relay.model.kinds.storage import SOURCE_COLUMNS, STORED_NUMBER, STORED_TIME, required

__all__ = [
    "ASSETS_COLUMNS",
    "ASSETS_TABLE",
    "COVERAGE_COLUMNS",
    "COVERAGE_TABLE",
    "GAPS_COLUMNS",
    "GAPS_TABLE",
    "MINUTES_COLUMNS",
    "MINUTES_READ_COLUMNS",
    "MINUTES_TABLE",
    "MINUTE_STATES",
    "MINUTE_SUMS",
    "NAMESPACE",
    "OHLC_COLUMNS",
    "OHLC_KEY",
    "OHLC_TABLE",
    "QUARANTINE_COLUMNS",
    "QUARANTINE_TABLE",
    "RECORDED_COLUMNS",
    "RECORDED_TABLE",
    "SERIES_TABLES",
    "SPANS_COLUMNS",
    "SPANS_TABLE",
    "STORED_NUMBER",
    "STORED_TIME",
    "SYMBOL_CHANGES_TABLE",
    "SYMBOL_COLUMNS",
    "SYMBOL_TABLE",
    "TABLE_COLUMNS",
    "TICKS_COLUMNS",
    "TICKS_TABLE",
    "TICK_BARS_COLUMNS",
    "TICK_BARS_TABLE",
    "VERDICTS_COLUMNS",
    "VERDICTS_TABLE",
    "conform_to_schema",
]

NAMESPACE = "market"
OHLC_TABLE = "ohlc"
COVERAGE_TABLE = "coverage"
SYMBOL_TABLE = "symbol_metadata"
SYMBOL_CHANGES_TABLE = "symbol_changes"
QUARANTINE_TABLE = "quarantine"
TICKS_TABLE = TICK.storage.table
GAPS_TABLE = GAP.storage.table
SPANS_TABLE = "spans"
TICK_BARS_TABLE = "tick_bars"
VERDICTS_TABLE = "verdicts"
ASSETS_TABLE = "assets"
RECORDED_TABLE = "recorded"
MINUTES_TABLE = "minutes"

_RANGES = pa.list_(
    pa.field(
        "element",
        pa.struct([pa.field("start_ns", pa.int64(), nullable=False), pa.field("end_ns", pa.int64(), nullable=False)]),
        nullable=False,
    )
)


OHLC_KEY = ("ticker", "period_seconds", "start")
OHLC_COLUMNS = pa.schema(
    [
        required("ticker", pa.string()),
        required("period_seconds", pa.int32()),
        required("start", STORED_TIME),
        required("open", STORED_NUMBER),
        required("high", STORED_NUMBER),
        required("low", STORED_NUMBER),
        required("close", STORED_NUMBER),
        pa.field("volume", STORED_NUMBER),
        pa.field("quote_volume", STORED_NUMBER),
        pa.field("buy_volume", STORED_NUMBER),
        pa.field("sell_volume", STORED_NUMBER),
        pa.field("trades", pa.int64()),
        pa.field("first_trade_id", pa.string()),
        pa.field("last_trade_id", pa.string()),
        required("source", pa.string()),
        required("is_final", pa.bool_()),
        required("incomplete", pa.bool_()),
        required("revision", pa.int32()),
        required("fetched_at_ns", pa.int64()),
        required("log_partition", pa.int32()),
        required("log_offset", pa.int64()),
        pa.field("is_fetched", pa.bool_()),
        pa.field("is_provisional", pa.bool_()),
        *SOURCE_COLUMNS,
    ]
)
"""One row per bar.

``is_fetched``: the bar was fetched from the exchange, and so takes precedence over a bar made from live ticks, whose
``fetched_at_ns`` is when it was made. Null, in rows older than the column, means fetched. ``is_provisional``: the bar
was fetched within the exchange's settling time; null means false.
"""
COVERAGE_COLUMNS = pa.schema(
    [
        required("job_id", pa.string()),
        required("attempt", pa.int32()),
        required("batch_index", pa.int32()),
        required("is_last", pa.bool_()),
        required("status", pa.string()),
        required("ticker", pa.string()),
        required("period_seconds", pa.int32()),
        pa.field("covered", _RANGES, nullable=False),
        pa.field("covered_from", STORED_TIME),
        pa.field("covered_to", STORED_TIME),
        required("rows", pa.int64()),
        required("total_rows", pa.int64()),
        required("source", pa.string()),
        required("fetched_at_ns", pa.int64()),
        pa.field("error_code", pa.string()),
        pa.field("error_message", pa.string()),
        required("log_partition", pa.int32()),
        required("log_offset", pa.int64()),
        pa.field("provisional", _RANGES),
        pa.field("settling_seconds", pa.int32()),
        pa.field("unknown", _RANGES),
        pa.field("is_bracketed", pa.bool_()),
        pa.field("provisional_candles", pa.string()),
    ]
)
"""One row for each batch.

``covered_from`` and ``covered_to`` enclose the ranges in ``covered``, ``provisional`` and ``unknown``.
``settling_seconds`` is null in format version 1, which applied no settling time. ``is_bracketed`` means that any
covered time without a bar has fetched rows on both sides; it is not set for imports, nor before format 4.
"""
SYMBOL_COLUMNS = pa.schema(
    [
        required("ticker", pa.string()),
        required("exchange", pa.string()),
        required("native_symbol", pa.string()),
        required("base_asset", pa.string()),
        required("quote_asset", pa.string()),
        pa.field("settle_asset", pa.string()),
        required("market_type", pa.string()),
        required("status", pa.string()),
        required("tick_denom", pa.int64()),
        required("base_denom", pa.int64()),
        required("quote_denom", pa.int64()),
        required("min_amount", pa.string()),
        required("min_notional", pa.string()),
        required("price_increment", pa.string()),
        required("amount_increment", pa.string()),
        pa.field("supported_periods", pa.list_(pa.field("element", pa.int32(), nullable=False)), nullable=False),
        pa.field("history_start_ns", pa.int64()),
        pa.field("alias_of", pa.string()),
        required("updated_at_ns", pa.int64()),
        required("log_partition", pa.int32()),
        required("log_offset", pa.int64()),
        pa.field("listing_id", pa.string()),
        pa.field("listing_count", pa.int64()),
        pa.field("valid_from_ns", pa.int64()),
        pa.field("contract_size", pa.string()),
        pa.field("contract_asset", pa.string()),
        pa.field("is_inverse", pa.bool_()),
        pa.field("expires_at_ns", pa.int64()),
        pa.field("segment", pa.string()),
        pa.field("unserved", pa.string()),
        pa.field("listed_at_ns", pa.int64()),
        pa.field("delisted_at_ns", pa.int64()),
    ]
)
"""One row per market, with its current metadata. ``market.symbol_changes`` has one such row per change.

``valid_from_ns`` is when these values began to apply; it is null in rows older than the column.
"""
QUARANTINE_COLUMNS = pa.schema(
    [
        required("topic", pa.string()),
        required("partition", pa.int32()),
        required("offset", pa.int64()),
        required("reason", pa.string()),
        required("detail", pa.string()),
        pa.field("key", pa.binary()),
        pa.field("value", pa.binary()),
        required("size_bytes", pa.int64()),
        required("seen_at", STORED_TIME),
    ]
)
TICKS_COLUMNS = TICK.storage.columns
GAPS_COLUMNS = GAP.storage.columns
SPANS_COLUMNS = pa.schema(
    [
        required("ticker", pa.string()),
        required("kind", pa.string()),
        required("source", pa.string()),
        required("origin", pa.string()),
        required("start_ns", pa.int64()),
        required("end_ns", pa.int64()),
        required("end", STORED_TIME),
        pa.field("first_number", pa.int64()),
        pa.field("last_number", pa.int64()),
        pa.field("fetched_from", pa.string()),
    ]
)
"""The time that feeds, fetches and imports have recorded as complete; see :class:`relay.model.evidence.Span`.

``origin`` is the imported file, a part of a fetch, or a gapless part of a feed. ``evidence.source_of`` names the
source.
"""
TICK_BARS_COLUMNS = pa.schema(
    [
        *(OHLC_COLUMNS.field(name) for name in OHLC_COLUMNS.names[: OHLC_COLUMNS.get_field_index("source") + 1]),
        required("incomplete", pa.bool_()),
        required("revision", pa.int32()),
        required("made_at_ns", pa.int64()),
        required("log_partition", pa.int32()),
        required("log_offset", pa.int64()),
    ]
)
"""One row for each final bar, and each revision of one, that was made from live ticks, in the order of the log."""
VERDICTS_COLUMNS = pa.schema(
    [
        required("ticker", pa.string()),
        required("kind", pa.string()),
        required("start_ns", pa.int64()),
        required("end_ns", pa.int64()),
        required("verdict", pa.string()),
        pa.field("rows", pa.int64()),
        pa.field("digest", pa.string()),
        pa.field("holes", _RANGES, nullable=False),
        required("verified_at_ns", pa.int64()),
        required("witnesses", pa.string()),
    ]
)
"""One row for each market, data kind and UTC day that was verified. ``witnesses`` is JSON."""
ASSETS_COLUMNS = pa.schema(
    [
        required("ticker", pa.string()),
        required("asset", pa.string()),
        required("multiplier", pa.float64()),
        required("evidence", pa.string()),
        required("note", pa.string()),
        pa.field("contract_size", pa.float64()),
        required("start_ns", pa.int64()),
        required("end_ns", pa.int64()),
    ]
)
"""One row for each listing and the asset that its name or its price suggests."""
RECORDED_COLUMNS = pa.schema(
    [
        required("ticker", pa.string()),
        required("kind", pa.string()),
        required("since_ns", pa.int64()),
        required("is_recorded", pa.bool_()),
    ]
)
"""One row for each time from which a series was recorded, or is known not to have been."""
MINUTE_STATES = (
    *("bid_price", "bid_amount", "ask_price", "ask_amount", "last_price", "mark_price", "index_price"),
    *("open_interest", "contract_value", "funding_rate", "funding_interval_seconds", "funding_time_ns"),
    "derivative_age_ns",
)
MINUTE_SUMS = (
    *("volume", "quote_volume", "stated_quote_volume"),
    *("long_liquidations", "short_liquidations", "sampled_liquidations"),
)
MINUTES_READ_COLUMNS = pa.schema(
    [
        required("ticker", pa.string()),
        required("time_ns", pa.int64()),
        required("evidence_version", pa.string()),
        *(required(name, pa.float64()) for name in (*MINUTE_STATES, *MINUTE_SUMS)),
    ]
)
"""What a read of ``market.minutes`` returns. Here ``time_ns`` is the end of a step."""
MINUTES_COLUMNS = pa.schema(
    [*MINUTES_READ_COLUMNS, required("files_version", pa.string()), required("week", STORED_TIME)]
)
"""A cache with one row for each market and the minute from ``time_ns``: its states at the end, and its sums.

The values are in the market's own units, and NaN where they are not known.
"""
TABLE_COLUMNS = {
    OHLC_TABLE: OHLC_COLUMNS,
    COVERAGE_TABLE: COVERAGE_COLUMNS,
    SYMBOL_TABLE: SYMBOL_COLUMNS,
    SYMBOL_CHANGES_TABLE: SYMBOL_COLUMNS,
    QUARANTINE_TABLE: QUARANTINE_COLUMNS,
    **{kind.storage.table: kind.storage.columns for kind in STORED_KINDS.values()},
    SPANS_TABLE: SPANS_COLUMNS,
    TICK_BARS_TABLE: TICK_BARS_COLUMNS,
    VERDICTS_TABLE: VERDICTS_COLUMNS,
    ASSETS_TABLE: ASSETS_COLUMNS,
    RECORDED_TABLE: RECORDED_COLUMNS,
    MINUTES_TABLE: MINUTES_COLUMNS,
}
SERIES_TABLES = {kind.storage.table: kind.storage for kind in STORED_KINDS.values() if kind.storage.number}
"""The tables that are partitioned by day and ticker, and hold each of a ticker's numbers once."""


def conform_to_schema(rows: pa.Table, columns: pa.Schema) -> pa.Table:
    """Return rows in exactly these columns, whatever the age of the table they were read from.

    Args:
        rows: as read; a column that an older table lacks becomes null, one that a newer table added is left out.
        columns: one of this module's schemas.

    Raises:
        ValueError: a column that may not be null is missing.
    """
    for column in columns:
        if column.name not in rows.column_names:
            if not column.nullable:
                raise ValueError(f"expected a column {column.name}, got {rows.column_names}: is it another table?")
            rows = rows.append_column(column, pa.nulls(len(rows), column.type))
    return rows.select(columns.names).cast(columns)
