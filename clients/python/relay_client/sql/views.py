"""The tables of a query, as views on the data files themselves or on streams of the rows that it needs."""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pyarrow as pa

from relay.protocol.kinds.registry import KINDS, QUOTE
from relay.protocol.ranges import Range, intersect
from relay.protocol.recordings import BARS
from relay.protocol.scaled import INT64_MAX
from relay.tables.schema import OHLC_COLUMNS
from relay_client.common.flow import run
from relay_client.history.result import BAR_COLUMNS
from relay_client.sql.bounds import Bounds, analyze
from relay_client.sql.holes import MISSING_COLUMNS, missing_rows
from relay_client.sql.streams import COMPUTED_COLUMNS, RowStream, Scope, stored_series

__all__ = ["TABLES", "Views"]

_MISSING = "missing"
_KIND_OF_TABLE = {kind.storage.table: kind for kind in KINDS.values() if kind.storage.number}
TABLES = {name: kind.storage.columns for name, kind in _KIND_OF_TABLE.items()} | {
    QUOTE.storage.table: pa.schema([*QUOTE.storage.columns, *COMPUTED_COLUMNS]),
    BARS: pa.schema(map(OHLC_COLUMNS.field, BAR_COLUMNS)),
    _MISSING: MISSING_COLUMNS,
}
"""The columns of each table."""
_SCALES = (8, 12)
_LISTS_TABLES = re.compile(
    r"\b(show|information_schema|pg_catalog|pragma|duckdb_\w+|sqlite_\w+|query\w*)\b", re.IGNORECASE
)
_GLOB = re.compile(r"[*?\[]")


class Views:
    """Creates the views of one attempt, and knows how far their streams are."""

    def __init__(self, database: Any, scope: Scope) -> None:
        self.database = database
        self._scope = scope
        self._streams: list[RowStream] = []
        self._files: list[str] = []

    @property
    def failure(self) -> BaseException | None:
        """What has ended a stream. DuckDB passes on only its text."""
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

    def create(self, query: str, parameters: Any, *, is_in_place: bool, is_narrowed: bool) -> None:
        """Create a view of each table that the query may name.

        Args:
            is_in_place: read the files themselves where that is possible.
            is_narrowed: give decimals only the scale that they need, which costs a pass over them.
        """
        needs = analyze(self.database, query, parameters, list(TABLES))
        self.database.execute("CREATE SCHEMA market")
        for table, schema in TABLES.items():
            if not (table in needs.rows or table in query.lower() or _LISTS_TABLES.search(query)):
                continue
            types = self._types(schema)
            bounds = needs.rows.get(table, [])
            names = [name for name in schema.names if needs.columns is None or name in needs.columns]
            source, present = self._source(table, names, types, bounds, is_in_place=is_in_place)
            if is_narrowed:
                types |= self._narrow_types(source, [name for name in names if name in present], schema)
            columns = [
                f'{_quoted(name) if name in present else "NULL"}::{kind} AS "{name}"' for name, kind in types.items()
            ]
            rows = f"SELECT {', '.join(columns)} FROM {source}"  # noqa: S608 - our own names
            self.database.execute(f'CREATE VIEW "{table}" AS {rows}; CREATE VIEW market."{table}" AS {rows}')

    def _types(self, schema: pa.Schema) -> dict[str, str]:
        relation = self.database.from_arrow(schema.empty_table())
        return dict(zip(schema.names, map(str, relation.types), strict=True))

    def _source(
        self, table: str, names: Sequence[str], types: dict[str, str], bounds: Sequence[Bounds], *, is_in_place: bool
    ) -> tuple[str, Sequence[str]]:
        """Return what to select from, and its columns."""
        if not bounds:
            return "(SELECT 1 WHERE false)", ()
        if table == _MISSING:
            self.database.register(f"_{table}", missing_rows(self._scope, bounds))
            return f"_{table}", MISSING_COLUMNS.names
        is_computed = table == BARS or any(name in COMPUTED_COLUMNS.names for name in names)
        if is_in_place and not is_computed and (files := self._in_place(table, types, bounds)):
            return files
        stream = RowStream(self._scope, _KIND_OF_TABLE.get(table), TABLES[table], names, bounds)
        self._streams.append(stream)
        self.database.register(f"_{table}", stream)
        return f"_{table}", stream.schema.names

    def _in_place(self, table: str, types: dict[str, str], bounds: Sequence[Bounds]) -> tuple[str, list[str]] | None:
        scope = self._scope
        kind = _KIND_OF_TABLE[table]
        snapshot = scope.context.lake.local_snapshot(run(scope.context.located(timeout_s=scope.timeout_s)), kind)
        if snapshot is None:
            return None
        conditions = []
        allowed: Sequence[str | None] = [None]
        if scope.patterns != ("*",):
            allowed = sorted({one.ticker for one in stored_series(scope, kind.name, bounds)})
            conditions.append(f"ticker IN ({', '.join(_literal(str(one)) for one in allowed) or 'NULL'})")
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
        # By field id, as Iceberg demands: older files lack columns, and another engine may have renamed one.
        ids = {name: field_id for name, field_id in snapshot.field_ids if name in types}
        fields = [
            f"{field_id}: {{name: '{name}', type: '{types[name]}', default_value: NULL}}"
            for name, field_id in ids.items()
        ]
        scan = (
            f"read_parquet([{', '.join(map(_literal, files))}], schema = MAP {{{', '.join(fields)}}}, "
            "hive_partitioning = false)"
        )
        return scan + (f" WHERE {' AND '.join(conditions)}" if conditions else ""), list(ids)

    def _narrow_types(self, source: str, names: Sequence[str], schema: pa.Schema) -> dict[str, str]:
        decimals = [name for name in names if pa.types.is_decimal(schema.field(name).type)]
        if not decimals:
            return {}
        tests = [f'bool_and("{name}" = "{name}"::DECIMAL(38, {scale}))' for name in decimals for scale in _SCALES]
        answers = iter(self.database.execute(f"SELECT {', '.join(tests)} FROM {source}").fetchone())  # noqa: S608
        types = {}
        for name in decimals:
            fitting = [scale for scale in _SCALES if next(answers) is not False]
            if fitting:
                types[name] = f"DECIMAL(38, {fitting[0]})"
        return types


def _quoted(name: str) -> str:
    return f'"{name}"'


def _literal(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"
