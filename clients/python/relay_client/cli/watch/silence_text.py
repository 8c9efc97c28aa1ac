"""Explains in ``relay watch`` why no bars arrive: a stopped bars job, no trades and a dead feed all look alike."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from relay_client.values.bar import Bar

__all__ = ["SilentTopicReporter"]

_SILENCE_S = 30.0


class SilentTopicReporter:
    """Reports, once for each bar topic among ``topics``, that nothing has arrived and why that may be."""

    def __init__(self, topics: Iterable[str]) -> None:
        self._silent_topics = {topic for topic in topics if "|ohlc:" in topic}

    def on_item(self, item: Any) -> None:
        """Record that a bar's topic has delivered data. Other items are ignored."""
        if isinstance(item, Bar):
            self._silent_topics.discard(f"{item.ticker}|ohlc:{item.period_seconds}")

    def messages(self, elapsed_s: float) -> list[str]:
        """Return the notices that are due.

        Args:
            elapsed_s: seconds since the subscription; infinity at its end.
        """
        if not self._silent_topics or elapsed_s < _SILENCE_S:
            return []
        silent = sorted(self._silent_topics)
        self._silent_topics = set[str]()
        return [
            f"{topic}: no bar has arrived. The bars job builds them from live trades: is it running (`relay status` "
            "shows the jobs of `relay up`, `relay job bars` starts one), and does the ticker trade (watch the ticker)?"
            for topic in silent
        ]
