"""Manages the decimal scale of the tables that a script creates with ``CREATE TABLE ... AS`` (copies).

DuckDB silently rounds values written to a column with too few decimal places. So a copy has 18 places whenever it is
written to, and fewer only while it is read by a statement that would otherwise overflow.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress

from relay.errors import SettingsError
from relay_client.common.extras import import_optional
from relay_client.sql.script import Statement, quote_identifier
from relay_client.sql.views import WIDE_TYPE, Views, narrow_type
from relay_client.sql.writes import WriteTargets

__all__ = ["CopiedTables"]

_Table = tuple[str, ...]
"""Database, schema and name."""
_TABLES = "SELECT table_oid, database_name, schema_name, table_name FROM duckdb_tables()"
_TABLE_FILTER = "WHERE database_name = ? AND schema_name = ? AND table_name = ?"
_INDEXES = f"SELECT index_name, is_unique, expressions::VARCHAR[] FROM duckdb_indexes() {_TABLE_FILTER}"  # noqa: S608
_KEYS = f"SELECT unnest(constraint_column_names) FROM duckdb_constraints() {_TABLE_FILTER} AND constraint_type = ?"  # noqa: S608
_WIDE = re.compile(r"DECIMAL\(38,(?:1[89]|[23]\d)\)")
_NARROW = re.compile(r"DECIMAL\((2[89]|3\d),([89]|1[0-7])\)")
_SCALES = (8, 12, 16)


class CopiedTables:
    """Tracks the tables that a script creates from queries, and changes their decimal scale without rounding."""

    def __init__(self, views: Views) -> None:
        self._views = views
        self._database = views.database
        self._duckdb = import_optional("duckdb")
        self._tables: set[_Table] = set()

    def mentions_copied_table(self, words: Sequence[str]) -> bool:
        """Return whether a statement's tokens name a table that the script has created from a query."""
        return any(table[-1].lower() in words for table in self._tables)

    @contextmanager
    def track_created_tables(self, statement: Statement) -> Iterator[None]:
        """Track the tables that the enclosed statement creates from a query or renames; widen new ones to 18 places."""
        is_renaming = statement.kind == "ALTER" and self.mentions_copied_table(statement.words)
        if not statement.is_create_table_as and not is_renaming:
            yield
            return
        before = set(self._database.execute(_TABLES).fetchall())
        yield
        for row in set(self._database.execute(_TABLES).fetchall()) - before:
            self._tables.add(row[1:])
            if self._views.was_narrow and not is_renaming:
                with self._views.uninterrupted:
                    self._widen_decimal_columns(row[1:], "".join(statement.words))

    @contextmanager
    def reduce_decimal_scale(self, words: Sequence[str]) -> Iterator[None]:
        """While a statement runs, reduce the columns that it only reads to the fewest places that keep their values.

        Raises:
            SettingsError: ``TRY`` could hide the overflow of a column that must stay wide.
        """
        writes = WriteTargets(words)
        existing = {row[1:] for row in self._database.execute(_TABLES).fetchall()}
        changed = []
        try:
            for table in sorted(self._tables & existing):
                if table[-1].lower() in writes.read:
                    wide = self._narrowable_columns(table, writes, has_try="try" in words)
                    narrow = {name: self._narrowest_lossless_type(table, name, kind) for name, kind in wide.items()}
                    changed.append((table, wide, narrow))
                    with self._views.uninterrupted:
                        self._alter_column_types(table, narrow)
            yield
        finally:
            for table, wide, narrow in changed:
                # Restoring the types may fail: the table was dropped, or a transaction failed, whose rollback restores
                # them.
                with (
                    self._views.uninterrupted,
                    suppress(self._duckdb.CatalogException, self._duckdb.TransactionException),
                ):
                    types = self._column_types(table)
                    self._alter_column_types(
                        table, {name: wide[name] for name in wide if types.get(name) == narrow[name]}
                    )

    def _narrowable_columns(self, table: _Table, writes: WriteTargets, *, has_try: bool) -> dict[str, str]:
        """Return the types of the columns whose scale may be reduced: neither written to nor in the primary key."""
        types = self._column_types(table)
        wide = {name: kind for name, kind in types.items() if _WIDE.search(kind)}
        fixed = writes.columns_of(table[-1].lower(), [name.lower() for name in types])
        fixed.update(name.lower() for [name] in self._database.execute(_KEYS, [*table, "PRIMARY KEY"]).fetchall())
        if has_try and (risky := [name for name in wide if name.lower() in fixed & writes.read]):
            raise SettingsError(
                f"expected TRY around a product only of columns that are no key and that the statement does not write "
                f"to, found {risky[0]} of {table[-1]}, whose 18 places would make it null; leave TRY out, or cast the "
                "factors to fewer places and compute them in a statement of their own"
            )
        return {name: kind for name, kind in wide.items() if name.lower() not in fixed}

    def _widen_decimal_columns(self, table: _Table, declared: str) -> None:
        def widen_decimal_type(found: re.Match[str]) -> str:
            return found[0] if f"({found[1]},{found[2]})" in declared else WIDE_TYPE

        types = self._column_types(table).items()
        self._alter_column_types(
            table,
            {
                name: self._first_lossless_type(table, name, kind, [_NARROW.sub(widen_decimal_type, kind)])
                for name, kind in types
            },
        )

    def _narrowest_lossless_type(self, table: _Table, name: str, wide: str) -> str:
        return self._first_lossless_type(table, name, wide, [_WIDE.sub(narrow_type(scale), wide) for scale in _SCALES])

    def _first_lossless_type(self, table: _Table, name: str, own: str, kinds: Sequence[str]) -> str:
        """Return the first type that keeps all values of a column, or else its own."""
        if kinds == [own]:
            return own
        column = quote_identifier(name)
        tests = [
            f"bool_and({column} IS NOT DISTINCT FROM TRY_CAST(TRY_CAST({column} AS {one}) AS {own}))" for one in kinds
        ]
        answers = self._database.execute(f"SELECT {', '.join(tests)} FROM {quote_identifier(*table)}").fetchone()  # noqa: S608
        return next((kind for kind, fits in zip(kinds, answers, strict=True) if fits is not False), own)

    def _column_types(self, table: _Table) -> dict[str, str]:
        relation = self._database.sql(f"FROM {quote_identifier(*table)}")
        return dict(zip(relation.columns, map(str, relation.types), strict=True))

    def _alter_column_types(self, table: _Table, wanted: Mapping[str, str]) -> None:
        types = self._column_types(table)
        changes = {name: kind for name, kind in wanted.items() if kind != types[name]}
        if not changes:
            return
        execute = self._database.execute
        # Drop the indexes and recreate them afterwards, since DuckDB cannot alter an indexed table.
        indexes = execute(_INDEXES, table).fetchall()
        for index, _, _ in indexes:
            execute(f"DROP INDEX {quote_identifier(*table[:-1], index)}")
        for name, kind in changes.items():
            execute(f"ALTER TABLE {quote_identifier(*table)} ALTER {quote_identifier(name)} TYPE {kind}")
        for index, is_unique, keys in indexes:
            sort = "UNIQUE INDEX" if is_unique else "INDEX"
            execute(f"CREATE {sort} {quote_identifier(index)} ON {quote_identifier(*table)} ({', '.join(keys)})")
