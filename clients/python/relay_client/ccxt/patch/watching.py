"""Keeps the caches of a ccxt.pro object current between its ``watch_`` calls, as ccxt's own connections do."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from itertools import islice
from typing import Any, NamedTuple

from .steps import Ask, error_of, in_thread

__all__ = ["Cache", "Watches"]

_UNREAD_MAX = 10_000


class Cache(NamedTuple):
    """The callbacks that update the ccxt object's cache of one topic.

    Attributes:
        put: stores the relay's new rows, and returns them in ccxt's format.
        forget: clears the cache, so that stale rows are not mistaken for current ones.
    """

    put: Callable[[list[Any]], list[Any]]
    forget: Callable[[], None]


@dataclass
class _Topic:
    task: asyncio.Task[None] | None = None
    rows: deque[Any] = field(default_factory=lambda: deque(maxlen=_UNREAD_MAX))
    count: int = 0
    read: int = 0
    error: Exception | None = None
    waiters: set[asyncio.Event] = field(default_factory=set)


class Watches:
    """A task for each watched topic, until it fails, is unwatched, or the object is closed."""

    def __init__(self, ask: Ask) -> None:
        self._ask = ask
        self._topics: dict[str, _Topic] = {}
        self._resumed_at: dict[str, int | None] = {}
        """The cursors of the failed topics of trades, so that the next call gets the trades since the failure."""

    async def next(self, caches: Mapping[str, Cache]) -> tuple[str, list[Any]]:
        """Wait until one of the topics has unread rows, and return it with them. A cancelled call loses no rows."""
        for name, cache in caches.items():
            self._start(name, cache)
        # The topic that was served longest ago comes first.
        topics = {name: topic for name, topic in self._topics.items() if name in caches}
        read = {name: topic.read for name, topic in topics.items()}
        changed = asyncio.Event()
        for topic in topics.values():
            topic.waiters.add(changed)
        try:
            while True:
                for name, topic in topics.items():
                    # Trades that came before a failure are still true, unlike a book or a running candle.
                    has_trades = name.endswith("|tick") and topic.count > read[name]
                    if topic.error is not None and not has_trades:
                        self._remove(name, topic)
                        raise topic.error
                    if topic.count > read[name]:
                        return name, self._read_new_rows(name, topic, read[name])
                changed.clear()
                await changed.wait()
        finally:
            for topic in topics.values():
                topic.waiters.discard(changed)

    def stop(self, names: Iterable[str] | None = None) -> None:
        """Stop watching these topics, or all."""
        for name in [*self._topics, *self._resumed_at] if names is None else list(names):
            self._resumed_at.pop(name, None)
            if (topic := self._topics.pop(name, None)) is not None and topic.task is not None:
                topic.task.cancel()

    def _start(self, name: str, cache: Cache) -> None:
        topic = self._topics.get(name)
        # A task that was cancelled with an earlier event loop is restarted without reporting an error.
        if topic is None or topic.task is None or topic.task.cancelled():
            topic = self._topics[name] = _Topic()
            topic.task = asyncio.ensure_future(self._poll_topic(name, topic, cache))
            topic.task.add_done_callback(lambda _: self._on_end(name, topic, cache))

    async def _poll_topic(self, name: str, topic: _Topic, cache: Cache) -> None:
        cursor = self._resumed_at.pop(name, None)
        try:
            while True:
                found = await in_thread(self._ask, {"call": "watch", "topic": name, "cursor": cursor})
                cursor = found["cursor"]
                if found["rows"]:
                    rows = cache.put(found["rows"])
                    topic.rows += rows
                    topic.count += len(rows)
                    _wake_waiters(topic)
        except Exception as error:  # noqa: BLE001 - raised in the next call
            topic.error = error
            if name.endswith("|tick"):
                self._resumed_at[name] = cursor

    def _on_end(self, name: str, topic: _Topic, cache: Cache) -> None:
        topic.error = topic.error or error_of("ExchangeClosedByUser", f"{name} is no longer watched")
        if self._topics.get(name, topic) is topic:
            cache.forget()
        _wake_waiters(topic)

    def _read_new_rows(self, name: str, topic: _Topic, read: int) -> list[Any]:
        topic.read = topic.count
        if self._remove(name, topic):
            self._topics[name] = topic
        return list(islice(reversed(topic.rows), topic.count - read))[::-1]

    def _remove(self, name: str, topic: _Topic) -> bool:
        is_current = self._topics.get(name) is topic
        if is_current:
            del self._topics[name]
        return is_current


def _wake_waiters(topic: _Topic) -> None:
    for waiter in topic.waiters:
        waiter.set()
