"""Divides a script into statements, and tells from their words how each may be run."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from relay_client.common.extras import extra

__all__ = ["Statement", "needs_narrow_decimals", "statements_of"]

_TOKEN = re.compile(rb'"[^"]*"|\d[\w.]*|\w+|\*+|.', re.DOTALL)
_BEFORE_STAR = frozenset({"select", "distinct", "all", "returning", "by", ",", "(", "."})
_SMALL_NUMBER = re.compile(r"[\d.]{1,6}")
_WITHOUT_EFFECT = frozenset({"SELECT", "EXPLAIN", "MULTI"})
_ROLLED_BACK = frozenset({*_WITHOUT_EFFECT, "CREATE", "INSERT", "UPDATE", "DELETE", "MERGE_INTO", "SET"})
_LASTING = frozenset({"nextval", "copy", "export"})
"""What these do stays when their statement fails."""
_OWN_NAME = re.compile(
    r"(?:create (?:or replace )?(?:table|view)|drop table|alter .* rename to)"
    r"(?: if not exists| if exists)? (?:memory \. )?(?:main \. )?(\w+)(?! \.|\w)"
)


@dataclass(frozen=True, slots=True)
class Statement:
    """One statement.

    Attributes:
        parsed: as DuckDB takes it.
        words: its tokens in lower case, without comments and the text of strings.
        is_in_transaction: its failure would undo the statements before it.
    """

    parsed: Any
    words: Sequence[str]
    is_in_transaction: bool

    @property
    def may_run_again(self) -> bool:
        """Whether a failure leaves nothing behind."""
        is_atomic = self.parsed.type.name in _ROLLED_BACK and _LASTING.isdisjoint(self.words)
        return is_atomic and not self.is_in_transaction

    @property
    def own_table(self) -> str:
        """The name that it takes for a table or view of the user's in the default schema, if any."""
        found = _OWN_NAME.match(" ".join(self.words))
        return found[1] if found else ""

    @property
    def multiplies(self) -> bool:
        """Whether it has a product, other than with a small number, which cannot overflow by itself."""
        words = ["", "", *self.words, ""]
        for at, word in enumerate(words):
            if word != "*" or words[at - 1] in _BEFORE_STAR or _SMALL_NUMBER.fullmatch(words[at + 1]):
                continue
            if not _SMALL_NUMBER.fullmatch(words[at - 1]) or words[at - 2] in ("*", "/"):
                return True
        return "multiply" in words


def statements_of(database: Any, script: str) -> list[Statement]:
    """Return the statements of a script, or raise DuckDB's error."""
    found = []
    is_in_transaction = False
    for parsed in database.extract_statements(script):
        words = list(_words(parsed.query))
        if "query" in words:
            # That function takes its statement as a string.
            words = list(_words(parsed.query.replace("'", " ").replace("$$", " ")))
        found.append(Statement(parsed, words, is_in_transaction))
        if parsed.type.name == "TRANSACTION":
            is_in_transaction = "begin" in words or "start" in words
    return found


def needs_narrow_decimals(statements: Sequence[Statement]) -> bool:
    """Return whether the scale must be chosen before the first statement, because an overflow could not be made good.

    DuckDB adds the scales of a product, so with 18 decimals ``price * amount`` overflows at 100. ``TRY`` hides that.
    An earlier statement may have copied the numbers, and one with an effect is not begun on the chance that it fails.
    """
    products = [place for place, one in enumerate(statements) if one.multiplies]
    if not products:
        return False
    hides_errors = any("try" in one.words for one in statements)
    return hides_errors or not all(map(_only_reads, statements[: products[-1] + 1]))


def _only_reads(statement: Statement) -> bool:
    kind = statement.parsed.type.name
    is_setting = kind in ("SET", "PRAGMA", "ATTACH", "LOAD") and "variable" not in statement.words
    return is_setting or (kind in _WITHOUT_EFFECT and statement.may_run_again)


def _words(text: str) -> Iterator[str]:
    data = text.lower().encode()
    for start, kind in extra("duckdb").tokenize(data.decode()):
        token = _TOKEN.match(data, start)
        if token and kind.name != "comment":
            yield token[0].strip(b'"').decode(errors="replace")
