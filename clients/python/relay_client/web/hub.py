"""Shares one SDK subscription for each topic among all WebSocket clients."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

from pydantic.alias_generators import to_snake

from relay.errors import RelayError, RetryableError
from relay.model.kinds.kind import Record
from relay_client.async_client import AsyncClient
from relay_client.web.encoding import plain
from relay_client.web.outbox import Update
from relay_client.web.problems import ApiError, api_error

__all__ = ["SubscriptionHub"]

Subscriber = Callable[[Update], None]
_RETAINED = {
    "state_changed": "state",
    "error": "state",
    "lagging": "lag",
    "caught_up": "lag",
    "bar": "bar",
    "derivative": "value",
}
"""The message types that are replayed to a new subscriber, each with a key. The newest message per key is kept."""
_YIELD_EVERY = 100


class _SharedFeed:
    def __init__(self, client: AsyncClient, topic: str) -> None:
        self.subscribers: set[Subscriber] = set()
        self.retained: dict[str, Update] = {}
        self._client = client
        self._topic = topic
        self.task = asyncio.create_task(self._run())

    async def _run(self) -> None:
        while True:
            try:
                await self._forward_updates()
                return
            except RelayError as error:
                self._publish("error", api_error(error, "topic").problem.model_dump())
                # Retry even after a permanent error, because an unknown market may be listed later.
                await asyncio.sleep(1 if isinstance(error, RetryableError) else 30)

    async def _forward_updates(self) -> None:
        async with self._client.subscribe(self._topic) as subscription:
            self.retained.clear()
            count = 0
            async for item in subscription.items():
                self._publish(item.kind.name if isinstance(item, Record) else to_snake(type(item).__name__), item)
                count += 1
                if count % _YIELD_EVERY == 0:
                    # Let the senders run, so that a burst does not overflow the queues of clients that keep up.
                    await asyncio.sleep(0)

    def _publish(self, kind: str, item: object) -> None:
        update = Update(self._topic, kind, json.dumps({"type": kind, **plain(item), "topic": self._topic}))
        if kind in _RETAINED:
            self.retained[_RETAINED[kind]] = update
        for deliver in self.subscribers:
            deliver(update)


class SubscriptionHub:
    """Subscribes a topic for its first client and unsubscribes after the last."""

    def __init__(self, client: AsyncClient, topics_max: int) -> None:
        self._client = client
        self._topics_max = topics_max
        self._feeds: dict[str, _SharedFeed] = {}

    @contextmanager
    def subscribed(self, topics: Sequence[str], deliver: Subscriber) -> Iterator[None]:
        """Deliver the updates of distinct topics while the block runs."""
        if any(topic.endswith("|book") for topic in topics):
            # Refuse book updates: each client would need its own initial snapshot, which a shared subscription cannot
            # give.
            raise ApiError(400, "INVALID_TOPIC", "expected TICKER|depth:LEVELS:MS instead of TICKER|book", "topic")
        if len(self._feeds.keys() | topics) > self._topics_max:
            raise ApiError(429, "OVERLOADED", f"expected at most {self._topics_max} topics; raise topics_max", "topic")
        for topic in topics:
            if topic not in self._feeds:
                self._feeds[topic] = _SharedFeed(self._client, topic)
            self._feeds[topic].subscribers.add(deliver)
            for update in self._feeds[topic].retained.values():
                deliver(update)
        try:
            yield
        finally:
            for topic in topics:
                self._feeds[topic].subscribers.remove(deliver)
                if not self._feeds[topic].subscribers:
                    self._feeds.pop(topic).task.cancel()
