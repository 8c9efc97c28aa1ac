"""The SDK's own engine, subscribed to every recorded feed."""

from __future__ import annotations

from relay.protocol.registry import Channel, channel_types
from relay.protocol.topics import market_topic, parse_market_topic, split_feed
from relay_client.engine.feeds.feed_group import FeedGroup
from relay_client.engine.feeds.rules import FeedRules
from tests.simulation.scheduler import MS

_TYPES = channel_types(Channel.MARKET_DATA)


class Subscriber:
    """Hears everything at once, and repairs nothing. It has a book from the next published snapshot on.

    Attributes:
        published: the messages of each topic, before the SDK drops repeats.
    """

    def __init__(self, world):
        self.published = {}
        self._scheduler = world.scheduler
        self._group = FeedGroup(FeedRules(is_repairing=False))
        for feed in world.recorded_feeds():
            self._group.add(
                parse_market_topic(market_topic(*split_feed(feed))), start_ns=None, now_ns=world.scheduler.now
            )
        world.subscribers.append(self)
        world.scheduler.every(100 * MS, lambda: self._group.on_timer(world.scheduler.now))

    @property
    def events(self):
        """What the user would get."""
        return self._group.out

    def on_published(self, topic, body):
        message = _TYPES[body[0]].FromString(body[1:])
        self.published.setdefault(topic.decode(), []).append(message)
        if (handler := self._group.handlers.get(topic)) is not None:
            handler(message, self._scheduler.now)
