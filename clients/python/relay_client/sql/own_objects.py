"""What a script has created or attached: definitions that may hide a product, and copies of our tables."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

from relay_client.common.extras import extra
from relay_client.sql.script import Statement, words_of

__all__ = ["Copies", "Definitions"]

_DEFINING = frozenset({"attach", "import", "macro", "function", "view", "nextval"})
_DEFINITIONS = """
    SELECT function_name, macro_definition FROM duckdb_functions() WHERE NOT internal AND macro_definition IS NOT NULL
    UNION ALL SELECT table_name, sql FROM duckdb_tables() WHERE sql ILIKE '%nextval%'
    UNION ALL SELECT view_name, sql FROM duckdb_views()
    WHERE NOT internal AND NOT (database_name = 'memory' AND list_contains(?::VARCHAR[], view_name))
"""
_TABLES = "SELECT table_oid, database_name, schema_name, table_name FROM duckdb_tables()"
_WIDE = re.compile(r"DECIMAL\(38,(?:1[89]|[23]\d)\)")
_SCALES = (8, 12, 16)
_TARGETS = re.compile(r"\binto (?:\S+ \. )*\S+|(?:\bset|,) \S+ =")


class Definitions:
    """The macros, views, prepared statements and sequences that a statement uses by naming them."""

    def __init__(self, database: Any) -> None:
        self._database = database
        self._prepared: dict[str, Sequence[str]] = {}
        self._texts: dict[str, list[str]] | None = {}

    def note(self, statement: Statement) -> None:
        """Account for a statement that has run."""
        if statement.kind == "PREPARE":
            self._prepared[statement.words[1]] = statement.words
        if not _DEFINING.isdisjoint(statement.words):
            self._texts = None

    def expanded(self, words: Sequence[str], ours: Collection[str]) -> list[str]:
        """Return some words, and those of all definitions that they name, other than of our views."""
        if self._texts is None:
            self._texts = defaultdict(list)
            for name, text in self._database.execute(_DEFINITIONS, [list(ours)]).fetchall():
                self._texts[name.lower()].append(text)
        found = list(words)
        seen = set[str]()
        while names := set(found) - seen:
            seen |= names
            for name in sorted(names & {*self._texts, *self._prepared}):
                found += self._prepared.get(name, ())
                found += [word for text in self._texts.get(name, ()) for word in (";", *words_of(text))]
        return found


class Copies:
    """The tables that took their types from a query of this script."""

    def __init__(self, database: Any) -> None:
        self._database = database
        self._columns: dict[tuple[str, ...], list[str]] = {}

    @contextmanager
    def noting(self) -> Iterator[None]:
        """Take the tables that are created meanwhile for copies."""
        before = set(self._database.execute(_TABLES).fetchall())
        yield
        for _, *table in set(self._database.execute(_TABLES).fetchall()) - before:
            self._columns[tuple(table)] = [name for name, kind in self._types(table).items() if _WIDE.search(kind)]

    def read_by(self, words: Sequence[str]) -> list[tuple[Sequence[str], str]]:
        """Return the tables and wide columns that some words may read. What is only written must not round."""
        read = f" {_TARGETS.sub('', ' '.join(words))} "
        return [
            (table, name)
            for table, names in self._columns.items()
            for name in names
            if f" {table[-1].lower()} " in read and (name.lower() not in words or f" {name.lower()} " in read)
        ]

    @contextmanager
    def narrowed(self, columns: Sequence[tuple[Sequence[str], str]]) -> Iterator[None]:
        """Give columns the fewest places that keep their values, and afterwards their own again."""
        error = extra("duckdb").Error
        changed = []
        try:
            for table, name in columns:
                # The script may have dropped it, or put an index on it.
                with suppress(error, KeyError):
                    wide = self._types(table)[name]
                    if narrow := self._narrow_type(table, name, wide):
                        self._alter(table, name, narrow)
                        changed.append((table, name, narrow, wide))
            yield
        finally:
            for table, name, narrow, wide in changed:
                with suppress(error):
                    if self._types(table).get(name) == narrow:
                        self._alter(table, name, wide)

    def _types(self, table: Sequence[str]) -> dict[str, str]:
        relation = self._database.sql(f"FROM {_quoted(*table)}")
        return dict(zip(relation.columns, map(str, relation.types), strict=True))

    def _narrow_type(self, table: Sequence[str], name: str, wide: str) -> str:
        kinds = [_WIDE.sub(f"DECIMAL(38,{scale})", wide) for scale in _SCALES]
        tests = [f"bool_and({_quoted(name)} IS NOT DISTINCT FROM {_quoted(name)}::{kind})" for kind in kinds]
        answers = self._database.execute(f"SELECT {', '.join(tests)} FROM {_quoted(*table)}").fetchone()  # noqa: S608
        return next((kind for kind, fits in zip(kinds, answers, strict=True) if fits), "")

    def _alter(self, table: Sequence[str], name: str, kind: str) -> None:
        self._database.execute(f"ALTER TABLE {_quoted(*table)} ALTER {_quoted(name)} TYPE {kind}")


def _quoted(*names: str) -> str:
    return ".".join('"' + name.replace('"', '""') + '"' for name in names)
