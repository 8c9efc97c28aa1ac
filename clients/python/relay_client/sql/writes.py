"""Finds from a statement's tokens which columns it writes to. Where that is unclear, it assumes all of them."""

from __future__ import annotations

from collections.abc import Collection, Sequence

__all__ = ["WriteTargets"]

_BEFORE_ASSIGNMENT = ("set", ",")


class WriteTargets:
    """The tables and columns that one SQL statement writes to.

    Attributes:
        read: the statement's tokens, except names that occur only as targets of a write.
    """

    def __init__(self, words: Sequence[str]) -> None:
        self._words = [*words, ";", ";", ";"]
        self._targets: set[int] = set()
        self._listed: dict[str, list[Sequence[str]]] = {}
        self._updated: set[str] = set()
        self._assigned: set[str] = set()
        for at, word in enumerate(words):
            if word in ("into", "copy", "update"):
                self._record_target_table(at)
            elif word in _BEFORE_ASSIGNMENT and "update" in words:
                self._record_assignment(at + 1)
        self.read = {word for at, word in enumerate(words) if at not in self._targets}

    def columns_of(self, table: str, columns: Collection[str]) -> set[str]:
        """Return which of a table's columns may be written to. All names are in lower case."""
        found = set(self._assigned) if table in self._updated or table in self._listed else set()
        for listed in self._listed.get(table, ()):
            # Assume all columns unless the parentheses list column names; they may hold a query instead.
            found.update(listed if listed and set(listed) <= set(columns) else columns)
        return found

    def _record_target_table(self, keyword: int) -> None:
        words = self._words
        at = keyword + 1
        while words[at + 1] == ".":
            at += 2
        table = words[at]
        if words[keyword] == "copy" and (table == "(" or words[at + 1] == "to"):
            return
        if words[keyword] == "update":
            self._updated.add(table)
        elif words[keyword - 1] != "merge":
            self._targets.add(at)
            self._listed.setdefault(table, []).append(self._names_in_parentheses(at + 1))
        elif "insert" in words or not self._has_explicit_update_columns():
            self._listed.setdefault(table, []).append(())
        else:
            self._updated.add(table)

    def _has_explicit_update_columns(self) -> bool:
        words = self._words
        return all(words[at + 1] == "set" and words[at + 2] != "*" for at, one in enumerate(words) if one == "update")

    def _record_assignment(self, at: int) -> None:
        self._assigned.update(self._names_in_parentheses(at))
        if self._words[at + 1] == "=":
            self._assigned.add(self._words[at])
            self._targets.add(at)

    def _names_in_parentheses(self, at: int) -> list[str]:
        words = self._words
        if words[at] != "(" or ")" not in words[at:]:
            return []
        return [word for word in words[at + 1 : words.index(")", at)] if word != ","]
