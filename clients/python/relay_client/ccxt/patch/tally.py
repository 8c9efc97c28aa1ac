"""Counts a program's calls by method and outcome, for the last lines of ``relay run``. Arguments are never noted."""

from __future__ import annotations

import inspect
import threading
from collections import Counter
from typing import Any

__all__ = ["Tally", "outermost_method"]


class Tally:
    """A thread-safe counter of ccxt calls, by outcome and method."""

    def __init__(self) -> None:
        self._counts: Counter[tuple[str, str]] = Counter()
        self._lock = threading.Lock()

    def add(self, outcome: str, method: str) -> None:
        """Count a call that was ``served``, ``passed on`` or ``refused``."""
        with self._lock:
            self._counts[outcome, method] += 1

    def take(self) -> list[tuple[str, str, int]]:
        """Return the counts as (outcome, method, count), and reset them."""
        with self._lock:
            taken = [(*key, count) for key, count in self._counts.items()]
            self._counts.clear()
        return taken


def outermost_method(exchange: Any, default: str) -> str:
    """Return the name of the outermost method of ``exchange`` on the call stack, which the program itself called."""
    found = default
    frame = inspect.currentframe()
    while frame is not None:
        names = frame.f_locals
        if frame.f_code.co_name.startswith("_attached_"):
            found = names["name"]
        elif names.get("self") is exchange:
            found = frame.f_code.co_name
        frame = frame.f_back
    return found
