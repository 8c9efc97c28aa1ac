"""Recognizes a recording that makes small fetches for many markets, whose commits can be made together. No I/O."""

from __future__ import annotations

from collections.abc import Collection

from relay.model.periods import SECOND_NS

__all__ = ["BulkFillDetector"]

_WINDOW_NS = 30 * SECOND_NS
_TICKERS_MIN = 20


class BulkFillDetector:
    """Follows the micro-batches of fetched rows.

    Attributes:
        is_filling: many tickers have recently had small fetches, and the last micro-batch held only such fetches, of
            several tickers. It is never set by a user who waits for each fetch before asking for the next.
    """

    def __init__(self) -> None:
        self._seen_ns: dict[str, int] = {}
        self.is_filling = False

    def observe(self, tickers: Collection[str], *, are_small: bool, now_ns: int) -> None:
        """Take the tickers of a micro-batch, and whether all its fetches are small."""
        self._seen_ns = {name: at_ns for name, at_ns in self._seen_ns.items() if 0 <= now_ns - at_ns < _WINDOW_NS}
        if are_small:
            self._seen_ns |= dict.fromkeys(tickers, now_ns)
        self.is_filling = are_small and len(tickers) > 1 and len(self._seen_ns) >= _TICKERS_MIN
