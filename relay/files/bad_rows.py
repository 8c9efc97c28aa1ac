"""The rows of a file that cannot be stored, as a list for the user."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final

from relay.errors import SettingsError

__all__ = ["BAD_ROWS", "LISTED_MAX", "BadRows", "BadRowsError", "listing"]

BAD_ROWS: Final = "bad rows"
LISTED_MAX: Final = 20
_TIMES_MAX = 100_000


class BadRowsError(SettingsError):
    """A file has rows that cannot be stored."""


@dataclass(slots=True)
class BadRows:
    """Counts all bad rows and describes the first.

    Attributes:
        first: row number and description, ascending.
        times_ns: the times of the bad rows whose time could be read.
    """

    count: int = 0
    first: list[tuple[int, str]] = field(default_factory=list)
    times_ns: list[int] = field(default_factory=list)

    def add(self, count: int, described: Iterable[tuple[int, str]], times_ns: Iterable[int | None] = ()) -> None:
        """Count more bad rows, and keep the first descriptions."""
        self.count += count
        self.first = sorted([*self.first, *described])[:LISTED_MAX]
        if len(self.times_ns) < _TIMES_MAX:
            self.times_ns += [time for time in times_ns if time is not None]

    def error(self, good: int) -> BadRowsError:
        """Return the error that lists the bad rows. ``good`` is the number of the file's valid rows."""
        return BadRowsError(listing([text for _, text in self.first], self.count, good))


def listing(lines: Sequence[str], count: int, good: int) -> str:
    """Return the error message for bad rows. It advises skipping them only if that keeps most of the file."""
    if good <= count:
        advice = "too few rows are left to skip these; correct the file, or check --columns"
        if count == 1 or not good:
            return lines[0] + (f" (all {count} rows are bad)" if count > 1 else "")
    else:
        advice = f"correct the file, or import the other {good} rows with --skip-bad-rows"
    more = [f"and {count - len(lines)} more"] if count > len(lines) else []
    return "\n  ".join([f"expected valid rows, found {count} that cannot be stored:", *lines, *more, advice])
