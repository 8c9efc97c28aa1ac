"""Notices that most of a busy exchange's messages are parsed in Python although the accelerator is in use."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import NamedTuple

from relay.model.periods import MINUTE_NS, SECOND_NS

__all__ = ["LaneShares", "MessageCounts"]

_PYTHON_RATE_MIN = 1_000
"""Messages a second. Fewer take a few percent of a core, which is not worth a warning."""


class MessageCounts(NamedTuple):
    """How many messages an exchange has sent since the start, and how many of them lanes have taken."""

    exchange: str
    total: int
    native: int


class LaneShares:
    """Judges each minute by itself.

    Attributes:
        warnings: about the last minute. The list is replaced and never changed, so any thread may read it.
    """

    def __init__(self) -> None:
        self.warnings: list[str] = []
        self._checked_ns: int | None = None
        self._total = Counter[str]()
        self._native = Counter[str]()

    def is_due(self, now_ns: int) -> bool:
        """Return whether a minute has ended."""
        return self._checked_ns is None or now_ns - self._checked_ns >= MINUTE_NS

    def check(self, counts: Iterable[MessageCounts], now_ns: int) -> None:
        """End a minute, and update :attr:`warnings`."""
        warnings = []
        for exchange, total, native in counts:
            received = total - self._total[exchange]
            in_python = received - (native - self._native[exchange])
            self._total[exchange] = total
            self._native[exchange] = native
            rate = 0 if self._checked_ns is None else in_python * SECOND_NS // (now_ns - self._checked_ns)
            if rate >= _PYTHON_RATE_MIN and 2 * in_python > received:
                warnings.append(
                    f"{100 * in_python // received} % of {exchange}'s messages ({rate:,} a second) are parsed in "
                    "Python and not by the accelerator, which takes several times the CPU"
                )
        self._checked_ns = now_ns
        self.warnings = warnings
