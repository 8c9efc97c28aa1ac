"""Arrow tables of exact numbers as pandas, polars and DuckDB objects."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from os import PathLike
from typing import TYPE_CHECKING, Any, Literal, get_args

from relay.errors import SettingsError
from relay_client.common.extras import import_optional
from relay_client.common.preview import Preview, frame_column_order

if TYPE_CHECKING:
    import duckdb
    import pandas as pd
    import polars as pl
    import pyarrow as pa

__all__ = ["Numbers", "Tabular", "row_at"]

Numbers = Literal["exact", "decimal", "float"]


class Tabular:
    """A result with ``to_arrow()``. Each conversion raises ``SettingsError`` if its library is not installed.

    ``print`` and a notebook show its first and last rows, and ``repr`` one line.
    """

    __slots__ = ()

    def __str__(self) -> str:
        return self._preview().text(shutil.get_terminal_size((100, 0)).columns)

    def to_arrow(self) -> pa.Table:
        """Return the rows with decimal(38,18) numbers and UTC timestamps."""
        raise NotImplementedError

    def to_pandas(self, *, numbers: Numbers = "exact") -> pd.DataFrame:
        """Return a DataFrame. Bars and ticks have a UTC ``DatetimeIndex``; statistics are indexed by ticker.

        Args:
            numbers: ``exact`` for Arrow-backed decimals, ``decimal`` for Python Decimals, or ``float`` for 64-bit
                floats, which round but support all of pandas.
        """
        pandas = import_optional("pandas")
        table = self._numbered(numbers)
        import pyarrow as pa

        from relay_client.common.decimal_array import DecimalDtype

        def dtype(kind: pa.DataType) -> Any:
            if pa.types.is_decimal(kind):
                return DecimalDtype(kind)
            return pandas.ArrowDtype(kind) if self._is_arrow_backed() and not pa.types.is_timestamp(kind) else None

        frame = table.to_pandas(types_mapper=dtype) if numbers == "exact" else _plain_frame(table)
        return frame.set_index(self._index()) if self._index() else frame

    def to_df(self) -> pd.DataFrame:
        """Return a plain DataFrame of 64-bit floats, prices first. :meth:`to_pandas` keeps exact decimals."""
        rows = self.to_arrow()
        floats = _map_decimal_columns(rows.select(frame_column_order(rows.schema)), _as_float)
        return _plain_frame(floats).set_index(self._index())

    def to_parquet(self, path: str | PathLike[str]) -> None:
        """Write the rows of :meth:`to_arrow` to a Parquet file."""
        from relay_client.common.files import batch_writer

        rows = self.to_arrow()
        with batch_writer(path, rows.schema, "parquet") as write:
            write(rows)

    def to_polars(self, *, numbers: Numbers = "exact") -> pl.DataFrame:
        """Return a polars DataFrame with decimals, or with floats for ``numbers="float"``."""
        return import_optional("polars").from_arrow(self._numbered(numbers))

    def to_duckdb(
        self, connection: duckdb.DuckDBPyConnection | None = None, *, numbers: Numbers = "exact"
    ) -> duckdb.DuckDBPyRelation:
        """Return a relation on a connection, by default DuckDB's own.

        Decimals keep only the scale that they need, because DuckDB adds the scales of a product.
        """
        module = import_optional("duckdb")
        return (connection or module).from_arrow(_map_decimal_columns(self._numbered(numbers), _with_reduced_scale))

    def _repr_html_(self) -> str:
        return self._preview().html()

    def _repr_pretty_(self, printer: Any, _is_cycle: bool) -> None:
        printer.text(str(self))

    def _preview(self) -> Preview:
        return Preview.of(self._caption(), self.to_arrow(), self._index())

    def _caption(self) -> str:
        return f"{self!r} {getattr(self, 'warning', '')}".rstrip()

    def _index(self) -> list[str]:
        raise NotImplementedError

    def _is_arrow_backed(self) -> bool:
        return True

    def _numbered(self, numbers: Numbers) -> pa.Table:
        if numbers not in get_args(Numbers):
            raise SettingsError(f"expected numbers 'exact', 'decimal' or 'float', got {numbers!r}")
        return _map_decimal_columns(self.to_arrow(), _as_float) if numbers == "float" else self.to_arrow()


def _plain_frame(table: pa.Table) -> pd.DataFrame:
    """Convert to pandas. Times with nulls become nullable integers, since floats would round them to 256 ns."""
    pandas = import_optional("pandas")
    frame = table.to_pandas()
    for name in ("received_ns", "exchange_time_ns"):
        if name in table.column_names and table[name].null_count:
            frame[name] = table[name].to_pandas(types_mapper=lambda _: pandas.Int64Dtype())
    return frame


def _map_decimal_columns(table: pa.Table, convert: Callable[[pa.ChunkedArray], pa.ChunkedArray]) -> pa.Table:
    import pyarrow as pa

    columns = [convert(column) if pa.types.is_decimal(column.type) else column for column in table.columns]
    return pa.table(columns, names=table.column_names)


def _as_float(column: pa.ChunkedArray) -> pa.ChunkedArray:
    from relay.tables.rows.decimal_columns import as_floats

    return as_floats(column)


def _with_reduced_scale(column: pa.ChunkedArray) -> pa.ChunkedArray:
    import pyarrow as pa

    for scale in (8, 12):
        try:
            return column.cast(pa.decimal128(38, scale))
        except pa.ArrowInvalid:
            continue
    return column


def row_at(table: pa.Table, index: int) -> dict[str, Any]:
    """Return a row by its position; a negative one counts from the end."""
    row: dict[str, Any] = table.slice(range(len(table))[index], 1).to_pylist()[0]
    return row
