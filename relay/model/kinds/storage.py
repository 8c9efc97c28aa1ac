"""How a data kind is stored."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import pyarrow as pa

if TYPE_CHECKING:
    from relay.model.message_columns import MessageColumns

__all__ = [
    "LOG_POSITION",
    "PROVENANCE",
    "SOURCE_COLUMNS",
    "STORED_NUMBER",
    "STORED_TIME",
    "Storage",
    "required",
    "series",
    "stored_numbers",
]

STORED_NUMBER = pa.decimal128(38, 18)
STORED_TIME = pa.timestamp("us", tz="UTC")


def required(name: str, kind: pa.DataType) -> pa.Field:
    """Return a column that is never null."""
    return pa.field(name, kind, nullable=False)


LOG_POSITION = (required("log_partition", pa.int32()), required("log_offset", pa.int64()))
SOURCE_COLUMNS = (pa.field("imported_from", pa.string()), pa.field("fetched_from", pa.string()))
"""The name of an imported row's file; ``api`` or ``archive:NAME`` for a fetched row. A feed's rows have neither."""
PROVENANCE = tuple(column.name for column in (*LOG_POSITION, *SOURCE_COLUMNS))
"""The columns that record a row's origin. A live message does not have them."""


def stored_numbers(units: Any, decimals: Any, is_null: Any) -> pa.Array:
    """Return NumPy arrays of units and their decimals as a column of exact numbers.

    Raises:
        ValueError: there are more than 18 decimals.
    """
    import numpy as np

    if len(units) and decimals.max() > STORED_NUMBER.scale:
        raise ValueError(f"expected at most {STORED_NUMBER.scale} decimals, got {decimals.max()}")
    whole = np.asarray(units, np.int64)
    factors = (10 ** np.arange(STORED_NUMBER.scale, -1, -1))[decimals]
    # A decimal128 is two little-endian words. Arrow's own multiplication takes ten times as long.
    words = np.empty((len(whole), 2), np.int64)
    words[:, 0] = whole * factors
    words[:, 1] = _product_high_64_bits(whole, factors)
    validity = None if is_null is None or not is_null.any() else pa.array(~is_null).buffers()[1]
    return pa.Array.from_buffers(STORED_NUMBER, len(whole), [validity, pa.py_buffer(words)])


def _product_high_64_bits(numbers: Any, factors: Any) -> Any:
    """Return the upper 64 bits of each number times its factor, computed from 32-bit halves.

    The factors are from 1 to 10^18.
    """
    half = (1 << 32) - 1
    high = numbers >> 32
    low = numbers & half
    factor_high = factors >> 32
    factor_low = factors & half
    carry = ((low * factor_low) >> 32) & half
    middle = high * factor_low + carry
    return high * factor_high + (middle >> 32) + (((middle & half) + low * factor_high) >> 32)


def _unsupported_row_conversion(_: Any) -> Any:
    raise NotImplementedError("this kind is converted by columns, not by rows")


@dataclass(frozen=True)
class Storage:
    """A kind's table.

    Attributes:
        number: the column that numbers a ticker's rows, consecutively as long as none is missed. Such a series has
            the columns ``time`` and ``time_ns``, is partitioned by day and ticker, and holds each number once. Without
            it, the table is small and rows are appended in log order.
        to_row: returns the kind's own columns of a message; raises ``ValueError`` for an invalid one.
        to_fields: returns the message's own fields of a row.
        to_columns: does what ``to_row`` does for many messages at once, for a kind that has very many.
    """

    table: str
    columns: pa.Schema
    number: str = ""
    to_row: Callable[[Any], dict[str, Any]] = _unsupported_row_conversion
    to_fields: Callable[[Mapping[str, Any]], dict[str, Any]] = _unsupported_row_conversion
    to_columns: Callable[[MessageColumns], dict[str, Any]] | None = None

    @property
    def number_columns(self) -> pa.Schema:
        """The columns that the evidence rule reads."""
        return pa.schema([self.columns.field(self.number), self.columns.field("time_ns")])

    def series_table(self, messages: Sequence[Any], partitions: Sequence[int], offsets: Sequence[int]) -> pa.Table:
        """Return messages and their log positions as rows of :func:`series`.

        Raises:
            ValueError: one of them is invalid, or fits no column.
        """
        from relay.model.message_columns import DecodedMessageColumns

        if not messages:
            return self.columns.empty_table()
        given: dict[str, Any] = {
            "ticker": [one.ticker for one in messages],
            "log_partition": partitions,
            "log_offset": offsets,
        }
        if self.to_columns is None:
            rows = list(map(self.to_row, messages))
            given = {name: [row.get(name) for row in rows] for name in self.columns.names} | given
        return self.columns_table(DecodedMessageColumns(messages), given)

    def columns_table(self, fields: MessageColumns, given: Mapping[str, Any]) -> pa.Table:
        """Like :meth:`series_table`, from the messages' columns. ``given`` holds their tickers and log positions.

        Raises:
            ValueError: one of them is invalid, or fits no column.
        """
        try:
            times = fields.numbers("timestamp")
            columns = {
                **given,
                "number": fields.numbers("number"),
                "time": pa.array(times // 1000, STORED_TIME),
                "time_ns": times,
                "received_ns": fields.numbers("received_at"),
                **{column.name: pa.nulls(len(times), column.type) for column in SOURCE_COLUMNS},
            }
            if self.to_columns is not None:
                columns |= self.to_columns(fields)
            return pa.Table.from_pydict(columns, self.columns)
        except (pa.ArrowException, OverflowError) as error:
            raise ValueError(f"expected values that fit the columns of market.{self.table}: {error}") from error

    def series_fields(self, row: Mapping[str, Any]) -> dict[str, Any]:
        """Return the fields of the message that a row of :func:`series` was made from."""
        times = {"timestamp": row["time_ns"], "received_at": row["received_ns"]}
        return {"ticker": row["ticker"], "number": row["number"], **times, **self.to_fields(row)}


def series(
    table: str,
    own: Sequence[pa.Field],
    *,
    to_row: Callable[[Any], dict[str, Any]],
    to_fields: Callable[[Mapping[str, Any]], dict[str, Any]],
    to_columns: Callable[[MessageColumns], dict[str, Any]] | None = None,
) -> Storage:
    """Return the storage of a kind with the common fields: their columns come first, then its own."""
    common = [
        required("ticker", pa.string()),
        required("number", pa.int64()),
        required("time", STORED_TIME),
        required("time_ns", pa.int64()),
        required("received_ns", pa.int64()),
    ]
    columns = pa.schema([*common, *own, *LOG_POSITION, *SOURCE_COLUMNS])
    return Storage(table, columns, "number", to_row, to_fields, to_columns)
