"""The tables of a query, as views on the data files themselves or on streams of the rows that it needs."""

from __future__ import annotations

import re
import threading
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pyarrow as pa

from relay.model.kinds.registry import BOOK, FUNDING, QUOTE, STORED_KINDS
from relay.model.ranges import Range, intersect
from relay.model.scaled import INT64_MAX
from relay.protocol.recordings import BARS
from relay.tables.read.quote_times import COMPUTED_COLUMNS
from relay.tables.read.range_rows import GRADES_COLUMNS, MISSING_COLUMNS
from relay.tables.schema import OHLC_COLUMNS
from relay_client.common.extras import import_optional
from relay_client.common.flow import run
from relay_client.sql.assets import ASSET_TABLES, asset_table
from relay_client.sql.bounds import RowFilter, analyze_query_inputs
from relay_client.sql.holes import graded_ranges_table, missing_ranges_table
from relay_client.sql.quoted_ticks import QUOTED_TICKS, QuotedTickStream, join_of, quoted_tick_columns
from relay_client.sql.script import quote_identifier
from relay_client.sql.streams import QueryScope, RowStream, omitted_funding_ranges, stored_series
from relay_client.stored.result import BAR_COLUMNS

__all__ = ["TABLES", "WIDE_TYPE", "Views", "narrow_type"]

_RANGE_TABLES = {"missing": missing_ranges_table, "grades": graded_ranges_table}
_KIND_OF_TABLE = {kind.storage.table: kind for kind in STORED_KINDS.values() if kind.storage.number}
TABLES = {name: kind.storage.columns for name, kind in _KIND_OF_TABLE.items()} | {
    QUOTE.storage.table: pa.schema([*QUOTE.storage.columns, *COMPUTED_COLUMNS]),
    BARS: pa.schema(map(OHLC_COLUMNS.field, BAR_COLUMNS)),
    "missing": MISSING_COLUMNS,
    **ASSET_TABLES,
    QUOTED_TICKS: quoted_tick_columns(join_of("")),
    "grades": GRADES_COLUMNS,
}
"""The columns of each table."""
WIDE_TYPE = "DECIMAL(38,18)"
_WHOLE_DIGITS = 20
_SCALES = (8, 12)
_LISTS_TABLES = re.compile(
    r"\b(show|information_schema|pg_catalog|pragma|duckdb_\w+|sqlite_\w+|query\w*)\b", re.IGNORECASE
)
_GLOB = re.compile(r"[*?\[]")


class Views:
    """Creates DuckDB views of the tables that a script may name, and tracks the progress of their streams.

    Attributes:
        released_names: the names that the script has taken for its own tables.
        was_narrow: whether the views have had a reduced decimal scale in any step so far.
        uninterrupted: a lock that prevents interrupts while column types change, which would leave an attached table
            half changed.
    """

    def __init__(self, database: Any, scope: QueryScope, query: str, parameters: Any) -> None:
        self.database = database
        self._scope = scope
        self._needs = analyze_query_inputs(database, query, parameters, list(TABLES))
        self._join = join_of(query)
        lists_tables = _LISTS_TABLES.search(query)
        self._tables = [
            table for table in TABLES if table in self._needs.rows or table in query.lower() or lists_tables
        ]
        self.released_names: set[str] = set()
        self.was_narrow = False
        self.uninterrupted = threading.Lock()
        self._reads_files = True
        self._streams: list[RowStream] = []
        self._files: list[str] = []
        self._sources: dict[str, tuple[str, Sequence[str]]] = {}
        self._narrow: dict[str, dict[str, str]] = {}
        self._is_narrow: bool | None = None

    @property
    def names(self) -> set[str]:
        """The names of the built-in views in the default schema."""
        return set(self._tables) - self.released_names

    @property
    def failure(self) -> BaseException | None:
        """The exception that ended a row stream, if any. DuckDB itself reports only its text."""
        return next((stream.failure for stream in self._streams if stream.failure is not None), None)

    def has_lost_files(self) -> bool:
        """Return whether a file that is read in place is gone."""
        return not all(Path(file).exists() for file in self._files)

    def share(self) -> float | None:
        """Return how much of the query is done."""
        if expected := sum(stream.expected_rows for stream in self._streams):
            return min(1.0, sum(stream.sent_rows for stream in self._streams) / expected)
        percent = self.database.query_progress()
        return percent / 100 if percent >= 0 else None

    def interrupt(self) -> None:
        """Interrupt the running statement from another thread, unless column types are being changed."""
        if self.uninterrupted.acquire(blocking=False):
            try:
                self.database.interrupt()
            finally:
                self.uninterrupted.release()

    def release_name(self, name: str) -> None:
        """Drop a built-in view so that the user's table can have its name. It remains in the schema ``market``."""
        if name not in self._tables or name in self.released_names:
            return
        if self.database.execute("SELECT current_database(), current_schema()").fetchall() == [("memory", "main")]:
            self.released_names.add(name)
            self.database.execute(f'DROP VIEW IF EXISTS memory.main."{name}"')

    def create_views(self, *, is_narrow: bool) -> None:
        """Create or replace the views. If maintenance has replaced a data file, use streams instead of files.

        Args:
            is_narrow: decimals have only the scale that they need, which costs a pass over them the first time.
        """
        self.was_narrow |= is_narrow
        if self.has_lost_files():
            self._reads_files = False
            self._streams = []
            self._files = []
            self._sources = {}
            self._narrow = {}
            self._is_narrow = None
        if is_narrow == self._is_narrow:
            return
        self.database.execute("CREATE SCHEMA IF NOT EXISTS memory.market")
        try:
            for table in self._tables:
                self._create_view(table, is_narrow=is_narrow)
        except import_optional("duckdb").Error:
            if not self.has_lost_files():
                raise
            self.create_views(is_narrow=is_narrow)
        self._is_narrow = is_narrow

    def _create_view(self, table: str, *, is_narrow: bool) -> None:
        schema = quoted_tick_columns(self._join) if table == QUOTED_TICKS else TABLES[table]
        types = self._column_types(schema)
        bounds = self._needs.rows.get(table, [])
        names = [name for name in schema.names if self._needs.columns is None or name in self._needs.columns]
        if table not in self._sources:
            self._sources[table] = self._source_sql_and_columns(table, names, types, bounds)
        source, present = self._sources[table]
        if is_narrow:
            if table not in self._narrow:
                self._narrow[table] = self._narrow_types(
                    source, [one for one in names if one in present], schema, bounds
                )
            types |= self._narrow[table]
        columns = [
            f'{quote_identifier(name) if name in present else "NULL"}::{kind} AS "{name}"'
            for name, kind in types.items()
        ]
        rows = f"SELECT {', '.join(columns)} FROM {source}"  # noqa: S608 - our own names
        for place in ("market",) if table in self.released_names else ("main", "market"):
            self.database.execute(f'CREATE OR REPLACE VIEW memory.{place}."{table}" AS {rows}')

    def _column_types(self, schema: pa.Schema) -> dict[str, str]:
        relation = self.database.from_arrow(schema.empty_table())
        return dict(zip(schema.names, map(str, relation.types), strict=True))

    def _source_sql_and_columns(
        self, table: str, names: Sequence[str], types: dict[str, str], bounds: Sequence[RowFilter]
    ) -> tuple[str, Sequence[str]]:
        """Return what to select from, and its columns."""
        if not bounds:
            return "(SELECT 1 WHERE false)", ()
        if table in _RANGE_TABLES:
            self.database.register(f"_{table}", _RANGE_TABLES[table](self._scope, bounds))
            return f"_{table}", TABLES[table].names
        if table in ASSET_TABLES:
            self.database.register(f"_{table}", asset_table(table, self._scope, bounds))
            return f"_{table}", ASSET_TABLES[table].names
        if table == QUOTED_TICKS:
            return self._register_stream(table, QuotedTickStream(self._scope, self._join, names, bounds), [])
        conditions = []
        if table == FUNDING.storage.table:
            conditions = [
                _exclude_range_sql(ticker, span) for ticker, span in omitted_funding_ranges(self._scope, bounds)
            ]
        is_computed = table == BARS or any(name in COMPUTED_COLUMNS.names for name in names)
        if self._reads_files and not is_computed and (files := self._parquet_source(table, types, bounds, conditions)):
            return files
        if conditions and "time_ns" not in names:
            names = [*names, "time_ns"]
        stream = RowStream(self._scope, _KIND_OF_TABLE.get(table), TABLES[table], names, bounds)
        return self._register_stream(table, stream, conditions)

    def _register_stream(self, table: str, stream: RowStream, conditions: Sequence[str]) -> tuple[str, Sequence[str]]:
        self._streams.append(stream)
        self.database.register(f"_{table}", stream)
        return _append_where_clause(f"_{table}", conditions), stream.schema.names

    def _parquet_source(
        self, table: str, types: dict[str, str], bounds: Sequence[RowFilter], required: Sequence[str]
    ) -> tuple[str, list[str]] | None:
        scope = self._scope
        kind = _KIND_OF_TABLE[table]
        snapshot = scope.context.lake.local_snapshot(
            run(scope.context.fetch_probe_reply(timeout_s=scope.timeout_s)), kind
        )
        if snapshot is None:
            return None
        conditions = list(required)
        allowed: Sequence[str | None] = [None]
        if scope.patterns != ("*",):
            allowed = sorted({one.ticker for one in stored_series(scope, kind.name, bounds)})
            conditions.append(f"ticker IN ({', '.join(_sql_string_literal(str(one)) for one in allowed) or 'NULL'})")
        if scope.span != Range(0, INT64_MAX):
            conditions.append(f"time_ns >= {scope.span.start_ns} AND time_ns < {scope.span.end_ns}")
        wanted = [
            (ticker, span)
            for need in bounds
            for span in intersect(scope.span, [Range(need.start_ns, need.end_ns)])
            for ticker in (allowed if need.tickers is None else need.tickers)
        ]
        files = snapshot.plain_files(wanted)
        if not files or any(map(_GLOB.search, files)):
            return None
        self._files += files
        if kind is BOOK:
            # Imported here because it needs the extra `tables`, which a client that uses a reader may lack.
            from relay.tables.read.book_proofs import duplicate_row_numbers

            for ticker, span in dict.fromkeys(wanted):
                repeats = duplicate_row_numbers(snapshot, ticker, span)
                conditions += [_exclude_numbers_sql(name, numbers) for name, numbers in repeats.items() if numbers]
        # Select columns by field id, as Iceberg requires: older files lack some, and another engine may rename one.
        ids = {name: field_id for name, field_id in snapshot.field_ids if name in types}
        fields = [
            f"{field_id}: {{name: '{name}', type: '{types[name]}', default_value: NULL}}"
            for name, field_id in ids.items()
        ]
        scan = (
            f"read_parquet([{', '.join(map(_sql_string_literal, files))}], schema = MAP {{{', '.join(fields)}}}, "
            "hive_partitioning = false)"
        )
        return _append_where_clause(scan, conditions), list(ids)

    def _narrow_types(
        self, source: str, names: Sequence[str], schema: pa.Schema, bounds: Sequence[RowFilter]
    ) -> dict[str, str]:
        decimals = [name for name in names if pa.types.is_decimal(schema.field(name).type)]
        if not decimals:
            return {}
        if source.startswith("read_parquet"):
            # Test only the rows that the query needs, since another ticker in the same file may have more decimals.
            source = f"(FROM {source}) WHERE {' OR '.join(map(_bounds_to_sql_condition, bounds))}"
        tests = [f'bool_and("{name}" = "{name}"::DECIMAL(38, {scale}))' for name in decimals for scale in _SCALES]
        answers = iter(self.database.execute(f"SELECT {', '.join(tests)} FROM {source}").fetchone())  # noqa: S608
        types = {}
        for name in decimals:
            fitting = [scale for scale in _SCALES if next(answers) is not False]
            if fitting:
                types[name] = narrow_type(fitting[0])
        return types


def narrow_type(scale: int) -> str:
    """Return the SQL decimal type for stored numbers at a reduced scale.

    Its precision is below 38, or DuckDB would round numbers with more places in the same ``CASE`` or ``UNION``.
    """
    return f"DECIMAL({_WHOLE_DIGITS + scale},{scale})"


def _bounds_to_sql_condition(need: RowFilter) -> str:
    times = f"time_ns >= {need.start_ns} AND time_ns < {need.end_ns}"
    return (
        times
        if need.tickers is None
        else f"{times} AND ticker IN ({', '.join(map(_sql_string_literal, need.tickers))})"
    )


def _append_where_clause(source: str, conditions: Sequence[str]) -> str:
    return f"{source} WHERE {' AND '.join(conditions)}" if conditions else source


def _exclude_range_sql(ticker: str, span: Range) -> str:
    return f"NOT (ticker = {_sql_string_literal(ticker)} AND time_ns >= {span.start_ns} AND time_ns < {span.end_ns})"


def _exclude_numbers_sql(ticker: str, numbers: Sequence[Range]) -> str:
    repeated = " OR ".join(f"number BETWEEN {one.start_ns} AND {one.end_ns - 1}" for one in numbers)
    return f"NOT (ticker = {_sql_string_literal(ticker)} AND ({repeated}))"


def _sql_string_literal(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"
