"""Records which market was being verified when the process was killed, so that the next run can do the others."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

__all__ = ["KillCounts"]

_KILLS_MAX = 2
"""A single kill does not exclude a market, because it may have been a restart of the platform."""


class KillCounts:
    """How often one night's runs were killed in each market. Losing the file does no harm."""

    def __init__(self, path: Path | None, night_ns: int) -> None:
        self._path = path
        self._night = str(night_ns)
        self._counts = Counter[str]()
        if path is not None:
            with suppress(OSError, ValueError, LookupError, TypeError):
                self._counts += Counter(json.loads(path.read_text())[self._night])

    def of(self, ticker: str) -> int:
        """Return how many runs were killed while they verified this market."""
        return self._counts[ticker]

    def is_given_up(self, ticker: str) -> bool:
        """Return whether a market is left out until the next night."""
        return self._counts[ticker] >= _KILLS_MAX

    @contextmanager
    def count_if_killed(self, ticker: str) -> Iterator[None]:
        """Count a kill in advance, and take it back when the block ends."""
        self._write(self._counts + Counter([ticker]))
        try:
            yield
        finally:
            self._write(self._counts)

    def _write(self, counts: Counter[str]) -> None:
        if self._path is not None:
            with suppress(OSError):
                self._path.write_text(json.dumps({self._night: counts}))
