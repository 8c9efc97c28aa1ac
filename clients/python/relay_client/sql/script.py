"""Divides a script into steps, and tells from their words how each may be run."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from relay_client.common.extras import extra

__all__ = ["Statement", "Step", "multiplies", "quoted", "steps_of", "words_of"]

_TOKEN = re.compile(rb'"[^"]*"|\d[\w.]*|[\w\x80-\xff]+|\*+|.', re.DOTALL)
_BEFORE_STAR = frozenset({"select", "distinct", "all", "returning", "by", ",", "(", "."})
_FLOATS = frozenset({"double", "float", "real"})
_SMALL_NUMBER = re.compile(r"[\d.]{1,6}")
_ROLLED_BACK = frozenset(
    {"SELECT", "EXPLAIN", "MULTI", "CREATE", "INSERT", "UPDATE", "DELETE", "MERGE_INTO", "DROP", "ALTER", "EXECUTE"}
)
_OF_THE_SESSION = frozenset({"SET", "PREPARE", "ATTACH", "LOAD"})
_WRITES_FILES = frozenset({"copy", "export", "secret", "install", "postgres_execute", "mysql_execute"})
_OWN_NAME = re.compile(
    r"(?:create (?:or replace )?(?:table|view)|drop table|alter .* rename to)"
    r"(?: if not exists| if exists)? (?:memory \. )?(?:main \. )?(\w+)(?! \.|\w)"
)
_OLDEST_TABLES = frozenset({"ohlc", "ticks", "books", "quotes", "derivative_tickers", "liquidations", "funding"})
"""Every release with SQL had these, so ``IF NOT EXISTS`` has always found them."""


@dataclass(frozen=True, slots=True)
class Statement:
    """One statement.

    Attributes:
        parsed: as DuckDB takes it.
        words: from :func:`words_of`.
    """

    parsed: Any
    words: Sequence[str]

    @property
    def kind(self) -> str:
        """DuckDB's name of its type."""
        return str(self.parsed.type.name)

    @property
    def own_table(self) -> str:
        """The name that it takes for a table or view of the user's in the default schema, if any."""
        text = " ".join(self.words)
        if not (found := _OWN_NAME.match(text)):
            return ""
        name = found[1]
        is_ours = name in _OLDEST_TABLES or re.search(rf"\b(from|join) {name}\b", text)
        return "" if is_ours and " if not exists " in found[0] else name

    @property
    def makes_copy(self) -> bool:
        """Whether it creates a table that takes its types from a query."""
        head = self.words[: self.words.index("as")] if "as" in self.words else ()
        # Within parentheses, it defines a generated column.
        return self.kind in ("CREATE", "MULTI") and "table" in head and head.count("(") == head.count(")")

    @property
    def copied(self) -> str:
        """What it copies to a file, as it may follow ``FROM``; empty for any other statement."""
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
    """What takes effect wholly or not at all: a statement, or a transaction."""

    statements: Sequence[Statement]

    @property
    def words(self) -> list[str]:
        """Those of all its statements."""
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
        """Return whether a failure leaves nothing behind, given its words and those of what it names."""
        # A rollback does not undo what a statement did to the session.
        undone = _ROLLED_BACK | ({"TRANSACTION"} if self.is_transaction else _OF_THE_SESSION)
        is_lasting = "nextval" in words or not _WRITES_FILES.isdisjoint(words)
        return all(one.kind in undone for one in self.statements) and not is_lasting


def steps_of(database: Any, script: str) -> list[Step]:
    """Return the steps of a script, or raise DuckDB's error."""
    groups: list[list[Statement]] = []
    is_open = False
    for parsed in database.extract_statements(script):
        statement = Statement(parsed, words_of(parsed.query))
        if not is_open:
            groups.append([])
        groups[-1].append(statement)
        if statement.kind == "TRANSACTION":
            is_open = "begin" in statement.words or "start" in statement.words
    return list(map(Step, groups))


def multiplies(words: Sequence[str]) -> bool:
    """Return whether there is a product that may overflow: one with neither a small number nor a float."""
    padded = ["", "", *words, "", "", ""]
    for at, word in enumerate(padded):
        if word != "*" or padded[at - 1] in _BEFORE_STAR or _SMALL_NUMBER.fullmatch(padded[at + 1]):
            continue
        if any(padded[place] == ":" and padded[place + 1] in _FLOATS for place in (at - 2, at + 2)):
            continue
        if not _SMALL_NUMBER.fullmatch(padded[at - 1]) or padded[at - 2] in ("*", "/", "%"):
            return True
    return "multiply" in words


def quoted(*names: str) -> str:
    """Return the parts of a name as SQL."""
    return ".".join('"' + name.replace('"', '""') + '"' for name in names)


def words_of(text: str) -> list[str]:
    """Return the tokens of some SQL in lower case, without comments and the text of strings."""
    words = [word for _, word in _tokens(text.encode())]
    if "query" in words or "query_table" in words:
        # These functions take SQL as a string.
        words = [word for _, word in _tokens(text.replace("'", " ").replace("$$", " ").encode())]
    return words


def _tokens(data: bytes) -> Iterator[tuple[int, str]]:
    for start, kind in extra("duckdb").tokenize(data.decode()):
        token = _TOKEN.match(data, start)
        if token and kind.name != "comment":
            yield start, token[0].strip(b'"').decode(errors="replace").lower()
