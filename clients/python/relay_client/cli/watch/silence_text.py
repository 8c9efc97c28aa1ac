"""Explains missing bars in ``relay watch``, where no bars job, no trades and a dead feed would look alike."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from relay_client.values.bar import Bar

__all__ = ["SilenceNotice"]

_PATIENCE_S = 30.0


class SilenceNotice:
    """Reports, once for each bar topic among ``topics``, that nothing has arrived and why that may be."""

    def __init__(self, topics: Iterable[str]) -> None:
        self._awaited = {topic for topic in topics if "|ohlc:" in topic}

    def take(self, item: Any) -> None:
        """Note an item; only bars count."""
        if isinstance(item, Bar):
            self._awaited.discard(f"{item.ticker}|ohlc:{item.period_seconds}")

    def messages(self, elapsed_s: float) -> list[str]:
        """Return the notices that are due.

        Args:
            elapsed_s: seconds since the subscription; infinity at its end.
        """
        if not self._awaited or elapsed_s < _PATIENCE_S:
            return []
        silent = sorted(self._awaited)
        self._awaited = set[str]()
        return [
            f"{topic}: no bar has arrived. The bars job builds them from live trades: is it running (`relay status` "
            "shows the jobs of `relay up`, `relay job bars` starts one), and does the ticker trade (watch the ticker)?"
            for topic in silent
        ]
