"""The messages that wait for one WebSocket client, conflated when it falls behind."""

from __future__ import annotations

import json
from collections import Counter
from typing import NamedTuple

__all__ = ["SendQueue", "Update"]


class Update(NamedTuple):
    """One message, encoded once for all its subscribers."""

    topic: str
    kind: str
    text: str


class SendQueue:
    """A bounded queue. When it overflows, only the newest message of each topic and kind is kept."""

    def __init__(self, size: int = 5_000) -> None:
        self._size = size
        self._pending: list[Update] = []
        self._dropped: Counter[str] = Counter()

    def put(self, update: Update) -> None:
        self._pending.append(update)
        if len(self._pending) > self._size:
            newest = {(one.topic, one.kind): index for index, one in enumerate(self._pending)}
            self._dropped.update(one.topic for one in self._pending)
            self._pending = [self._pending[index] for index in sorted(newest.values())]
            self._dropped.subtract(one.topic for one in self._pending)

    def take(self) -> str:
        """Return everything as a JSON array, led by a ``conflated`` message for each topic that lost some."""
        texts = [
            json.dumps({"type": "conflated", "topic": topic, "count": n}) for topic, n in self._dropped.items() if n
        ]
        texts += (update.text for update in self._pending)
        self._pending = []
        self._dropped = Counter()
        return f"[{','.join(texts)}]"
