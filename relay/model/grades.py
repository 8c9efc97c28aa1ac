"""Grades: how it is known that no row of a time is missing (decision 0094).

:func:`relay.tables.read.grading.grade_time` assigns them.
"""

from __future__ import annotations

from enum import StrEnum

from relay.errors import SettingsError
from relay.model.books.evidence import BookEvidence

__all__ = ["BOOK_GRADES", "Grade", "parse_grade"]


class Grade(StrEnum):
    """A grade. A better one is greater, also when it is compared with the name of one."""

    MISSING = "missing"
    """There is no evidence, or a second source shows a loss."""
    RECEIVED = "received"
    """All that one subscription, answer or file has delivered. The exchange may have left rows out."""
    CHECKED = "checked"
    """A second source agrees: the settled candle, the market's book, or the exchange's checksums."""
    PROVED = "proved"
    """The exchange's own ids show that no row is missing."""

    @property
    def rank(self) -> int:
        """From 0 for missing to 3 for proved."""
        return list(Grade).index(self)

    def __lt__(self, other: str) -> bool:
        return self.rank < Grade(other).rank

    def __le__(self, other: str) -> bool:
        return self.rank <= Grade(other).rank

    def __gt__(self, other: str) -> bool:
        return self.rank > Grade(other).rank

    def __ge__(self, other: str) -> bool:
        return self.rank >= Grade(other).rank


BOOK_GRADES = {BookEvidence.SEQUENCE: Grade.PROVED, BookEvidence.CHECKSUM: Grade.CHECKED}
"""The grade of the time between two updates of a live book. With other evidence it is only received."""


def parse_grade(text: object) -> Grade:
    """Return the least grade that a user has asked for.

    Raises:
        SettingsError: it is none, or it is "missing".
    """
    name = text.strip().lower() if isinstance(text, str) else ""
    if name not in (Grade.RECEIVED, Grade.CHECKED, Grade.PROVED):
        raise SettingsError(f"expected the grade received, checked or proved, got {text!r:.40}")
    return Grade(name)
