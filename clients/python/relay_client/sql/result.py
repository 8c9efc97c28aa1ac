"""The result of ``Client.sql``: an Arrow table that has the conversions of every other result."""

from __future__ import annotations

import ctypes
from dataclasses import dataclass
from os import PathLike
from typing import TYPE_CHECKING, Any

import pyarrow as pa

from relay_client.common.frames import Numbers, Tabular

if TYPE_CHECKING:
    import duckdb
    import pandas as pd
    import polars as pl

__all__ = ["SqlResult"]


class SqlResult(pa.Table):  # type: ignore[misc]
    """A ``pyarrow.Table``. Its columns keep their order in every conversion, and none becomes an index."""

    __slots__ = ()

    @classmethod
    def of(cls, rows: pa.Table) -> SqlResult:
        """Return a table as a result, without copying its rows."""
        # Compiled functions such as pyarrow.parquet.write_table refuse a wrapper, and pyarrow has no call that fills an
        # instance of a subclass. So a new, empty instance trades contents with a table that nothing else refers to.
        result: SqlResult = cls.__new__(cls)
        _swap_contents(result, rows.slice(0))
        return result

    def to_arrow(self) -> pa.Table:
        """Return the rows as a plain table."""
        return self.slice(0)

    def to_pandas(self, *arguments: Any, numbers: Numbers | None = None, **options: Any) -> pd.DataFrame:
        """Return pyarrow's DataFrame, or with ``numbers`` the one that other results give."""
        if numbers is None:
            return self.to_arrow().to_pandas(*arguments, **options)
        return _Rows(self.to_arrow()).to_pandas(*arguments, numbers=numbers, **options)

    def to_df(self) -> pd.DataFrame:
        """Return a plain DataFrame with 64-bit floats for decimals."""
        return self.to_pandas(numbers="float")

    def to_parquet(self, path: str | PathLike[str]) -> None:
        """Write the rows to a Parquet file."""
        _Rows(self.to_arrow()).to_parquet(path)

    def to_polars(self, *, numbers: Numbers = "exact") -> pl.DataFrame:
        """Return a polars DataFrame with decimals, or with floats for ``numbers="float"``."""
        return _Rows(self.to_arrow()).to_polars(numbers=numbers)

    def to_duckdb(
        self, connection: duckdb.DuckDBPyConnection | None = None, *, numbers: Numbers = "exact"
    ) -> duckdb.DuckDBPyRelation:
        """Return a relation on a connection, by default DuckDB's own."""
        return _Rows(self.to_arrow()).to_duckdb(connection, numbers=numbers)


@dataclass(frozen=True, slots=True)
class _Rows(Tabular):
    rows: pa.Table

    def to_arrow(self) -> pa.Table:
        return self.rows

    def _index(self) -> list[str]:
        return []


def _swap_contents(first: pa.Table, second: pa.Table) -> None:
    """Exchange all that two tables hold after Python's object header. Each keeps its type and its reference count."""
    offset = object.__basicsize__
    size = pa.Table.__basicsize__ - offset
    kept = ctypes.string_at(id(first) + offset, size)
    ctypes.memmove(id(first) + offset, id(second) + offset, size)
    ctypes.memmove(id(second) + offset, kept, size)
