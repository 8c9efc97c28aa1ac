"""Splits an SQL script into atomic steps, and classifies them by their tokens."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from relay_client.common.extras import import_optional

__all__ = ["Statement", "Step", "has_risky_multiplication", "quote_identifier", "steps_of", "tokenize_sql"]

_TOKEN = re.compile(rb'"[^"]*"|\d[\w.]*|[\w\x80-\xff]+|\*+|.', re.DOTALL)
_BEFORE_STAR = frozenset({"select", "distinct", "all", "returning", "by", ",", "(", "."})
_FLOATS = frozenset({"double", "float", "real"})
_SMALL_NUMBER = re.compile(r"[\d.]{1,6}")
_TRANSACTIONAL_STATEMENTS = frozenset(
    {"SELECT", "EXPLAIN", "MULTI", "CREATE", "INSERT", "UPDATE", "DELETE", "MERGE_INTO", "DROP", "ALTER", "EXECUTE"}
)
_SESSION_STATEMENTS = frozenset({"SET", "PREPARE", "ATTACH", "LOAD"})
_WRITES_FILES = frozenset({"copy", "export", "secret", "install", "postgres_execute", "mysql_execute"})
_USER_TABLE_NAME = re.compile(
    r"(?:create (?:or replace )?(?:table|view)|drop table|alter .* rename to)"
    r"(?: if not exists| if exists)? (?:memory \. )?(?:main \. )?(\w+)(?! \.|\w)"
)
_OLDEST_TABLES = frozenset({"ohlc", "ticks", "books", "quotes", "derivative_tickers", "liquidations", "funding"})
"""Built-in tables of every release with SQL. For compatibility, ``CREATE ... IF NOT EXISTS`` never replaces them."""


@dataclass(frozen=True, slots=True)
class Statement:
    """One statement.

    Attributes:
        parsed: DuckDB's statement object.
        words: its tokens, from :func:`tokenize_sql`.
    """

    parsed: Any
    words: Sequence[str]

    @property
    def kind(self) -> str:
        """DuckDB's statement type, such as ``SELECT``."""
        return str(self.parsed.type.name)

    @property
    def user_table(self) -> str:
        """The user's table or view in the default schema that the statement creates, drops or renames to, if any."""
        text = " ".join(self.words)
        if not (found := _USER_TABLE_NAME.match(text)):
            return ""
        name = found[1]
        is_ours = name in _OLDEST_TABLES or re.search(rf"\b(from|join) {name}\b", text)
        return "" if is_ours and " if not exists " in found[0] else name

    @property
    def is_create_table_as(self) -> bool:
        """Whether the statement is a ``CREATE TABLE ... AS``, whose column types come from a query."""
        head = self.words[: self.words.index("as")] if "as" in self.words else ()
        # An AS inside parentheses defines a generated column instead.
        return self.kind in ("CREATE", "MULTI") and "table" in head and head.count("(") == head.count(")")

    @property
    def copy_source(self) -> str:
        """The table or query of a ``COPY ... TO``, as SQL that can follow ``FROM``; empty for other statements."""
        if self.kind != "COPY":
            return ""
        data = self.parsed.query.encode()
        tokens = list(_tokens(data))
        depth = 0
        for start, word in tokens:
            depth += (word == "(") - (word == ")")
            if word == "to" and not depth:
                return str(data[tokens[1][0] : start].decode())
        return ""


@dataclass(frozen=True, slots=True)
class Step:
    """An atomic unit of a script: one statement, or one transaction."""

    statements: Sequence[Statement]

    @property
    def words(self) -> list[str]:
        """The tokens of all statements, each statement followed by ``;``."""
        return [word for one in self.statements for word in (*one.words, ";")]

    @property
    def is_transaction(self) -> bool:
        """Whether it begins with ``BEGIN``."""
        first = self.statements[0]
        return first.kind == "TRANSACTION" and first.words[0] in ("begin", "start")

    @property
    def writes_files(self) -> bool:
        """Whether it may write outside of any database."""
        return not _WRITES_FILES.isdisjoint(self.words)

    def fails_cleanly(self, words: Sequence[str]) -> bool:
        """Return whether a failure has no side effects. ``words`` includes the tokens of the definitions used."""
        # A rollback does not undo what a statement did to the session.
        undone = _TRANSACTIONAL_STATEMENTS | ({"TRANSACTION"} if self.is_transaction else _SESSION_STATEMENTS)
        is_lasting = "nextval" in words or not _WRITES_FILES.isdisjoint(words)
        return all(one.kind in undone for one in self.statements) and not is_lasting


def steps_of(database: Any, script: str) -> list[Step]:
    """Return the steps of a script, or raise DuckDB's error."""
    groups: list[list[Statement]] = []
    is_open = False
    for parsed in database.extract_statements(script):
        statement = Statement(parsed, tokenize_sql(parsed.query))
        if not is_open:
            groups.append([])
        groups[-1].append(statement)
        if statement.kind == "TRANSACTION":
            is_open = "begin" in statement.words or "start" in statement.words
    return list(map(Step, groups))


def has_risky_multiplication(words: Sequence[str]) -> bool:
    """Return whether the tokens contain a multiplication that may overflow: no factor is a small literal or a float."""
    padded = ["", "", *words, "", "", ""]
    for at, word in enumerate(padded):
        if word != "*" or padded[at - 1] in _BEFORE_STAR or _SMALL_NUMBER.fullmatch(padded[at + 1]):
            continue
        if any(padded[place] == ":" and padded[place + 1] in _FLOATS for place in (at - 2, at + 2)):
            continue
        if not _SMALL_NUMBER.fullmatch(padded[at - 1]) or padded[at - 2] in ("*", "/", "%"):
            return True
    return "multiply" in words


def quote_identifier(*names: str) -> str:
    """Return a dotted SQL identifier with each part quoted."""
    return ".".join('"' + name.replace('"', '""') + '"' for name in names)


def tokenize_sql(text: str) -> list[str]:
    """Return the tokens of some SQL in lower case, without comments and the text of strings."""
    words = [word for _, word in _tokens(text.encode())]
    if "query" in words or "query_table" in words:
        # These functions take SQL as a string.
        words = [word for _, word in _tokens(text.replace("'", " ").replace("$$", " ").encode())]
    return words


def _tokens(data: bytes) -> Iterator[tuple[int, str]]:
    for start, kind in import_optional("duckdb").tokenize(data.decode()):
        token = _TOKEN.match(data, start)
        if token and kind.name != "comment":
            yield start, token[0].strip(b'"').decode(errors="replace").lower()
