"""Keeps the second at which each of many items is due, so that a loop iteration visits only the due ones."""

from __future__ import annotations

__all__ = ["Timetable"]


class Timetable:
    """Stores names by the second at which they are due.

    Names due in the same second keep their insertion order, so that a run with a fixed seed is reproducible.
    """

    def __init__(self) -> None:
        self._seconds: dict[str, int] = {}
        self._names: dict[int, dict[str, None]] = {}

    def put(self, name: str, second: int = 0) -> None:
        """Make a name due at a second, unless it is due sooner."""
        if (known := self._seconds.get(name)) is not None:
            if known <= second:
                return
            del self._names[known][name]
        self._seconds[name] = second
        self._names.setdefault(second, {})[name] = None

    def discard(self, name: str) -> None:
        """Remove a name, if it is there."""
        if (second := self._seconds.pop(name, None)) is not None:
            del self._names[second][name]

    def take(self, until: int) -> list[str]:
        """Remove and return the names that are due up to a second, the longest waiting first."""
        due = [name for second in sorted(self._names) if second <= until for name in self._names.pop(second)]
        for name in due:
            del self._seconds[name]
        return due
