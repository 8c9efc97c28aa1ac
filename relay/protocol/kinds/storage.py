"""How a data kind is stored."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import pyarrow as pa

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
"""The columns that say how a row came, which a live message does not have."""


def stored_numbers(units: Any, decimals: Any, is_null: Any) -> pa.Array:
    """Return NumPy arrays of units and their decimals as a column of exact numbers.

    Raises:
        ValueError: there are more than 18 decimals.
    """
    import pyarrow.compute as pc

    if len(units) and decimals.max() > STORED_NUMBER.scale:
        raise ValueError(f"expected at most {STORED_NUMBER.scale} decimals, got {decimals.max()}")
    whole, factors = pa.array(units, pa.int64(), mask=is_null), pa.array(10 ** (STORED_NUMBER.scale - decimals))
    product = pc.multiply(whole.cast(pa.decimal256(19, 0)), factors.cast(pa.decimal256(19, 0)))
    return product.cast(pa.decimal128(38, 0)).view(STORED_NUMBER)


def _by_columns(_: Any) -> Any:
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
    to_row: Callable[[Any], dict[str, Any]] = _by_columns
    to_fields: Callable[[Mapping[str, Any]], dict[str, Any]] = _by_columns
    to_columns: Callable[[Sequence[Any]], dict[str, Any]] | None = None

    @property
    def number_columns(self) -> pa.Schema:
        """The columns that the evidence rule reads."""
        return pa.schema([self.columns.field(self.number), self.columns.field("time_ns")])

    def series_row(self, message: Any) -> dict[str, Any]:
        """Return a message as a row of :func:`series`, without its log position."""
        times = {"time": message.timestamp // 1000, "time_ns": message.timestamp, "received_ns": message.received_at}
        return {"ticker": message.ticker, "number": message.number, **times, **self.to_row(message)}

    def series_table(self, messages: Sequence[Any], partitions: Sequence[int], offsets: Sequence[int]) -> pa.Table:
        """Return messages and their log positions as rows of :func:`series`.

        Raises:
            ValueError: one of them is invalid, or fits no column.
        """
        if not messages:
            return self.columns.empty_table()
        times = [one.timestamp for one in messages]
        columns = {
            "ticker": [one.ticker for one in messages],
            "number": [one.number for one in messages],
            "time": [time_ns // 1000 for time_ns in times],
            "time_ns": times,
            "received_ns": [one.received_at for one in messages],
            "log_partition": partitions,
            "log_offset": offsets,
            **{column.name: pa.nulls(len(messages), column.type) for column in SOURCE_COLUMNS},
        }
        try:
            if self.to_columns is not None:
                columns |= self.to_columns(messages)
            else:
                rows = list(map(self.to_row, messages))
                columns |= {name: [row.get(name) for row in rows] for name in self.columns.names if name not in columns}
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
    to_columns: Callable[[Sequence[Any]], dict[str, Any]] | None = None,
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
