"""Tracks a script's macros, views and other definitions, which may contain a multiplication that overflows."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Sequence
from typing import Any

from relay_client.sql.script import Statement, tokenize_sql

__all__ = ["Definitions"]

_DEFINING = frozenset({"attach", "import", "macro", "function", "view", "nextval"})
_DEFINITIONS = """
    SELECT function_name, macro_definition FROM duckdb_functions() WHERE NOT internal AND macro_definition IS NOT NULL
    UNION ALL SELECT table_name, sql FROM duckdb_tables() WHERE sql ILIKE '%nextval%'
    UNION ALL SELECT view_name, sql FROM duckdb_views()
    WHERE NOT internal AND NOT (database_name = 'memory' AND list_contains(?::VARCHAR[], view_name))
"""


class Definitions:
    """The macros, views, prepared statements and sequences that a statement uses by naming them."""

    def __init__(self, database: Any) -> None:
        self._database = database
        self._prepared: dict[str, Sequence[str]] = {}
        self._texts: dict[str, list[str]] | None = {}

    def note(self, statement: Statement) -> None:
        """Update the known definitions after a statement has run."""
        if statement.kind == "PREPARE":
            self._prepared[statement.words[1]] = statement.words
        if not _DEFINING.isdisjoint(statement.words):
            self._texts = None

    def expanded(self, words: Sequence[str], ours: Collection[str]) -> list[str]:
        """Return SQL tokens plus, recursively, those of the definitions that they name, except the built-in views."""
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
                found += [word for text in self._texts.get(name, ()) for word in (";", *tokenize_sql(text))]
        return found
