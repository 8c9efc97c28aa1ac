"""What the blocking and the async subscription share."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from dataclasses import fields
from typing import TYPE_CHECKING, Any, TypeVar

from relay.errors import PeerError, SettingsError
from relay.model.kinds.kind import Record
from relay.protocol.topics import MarketTopic
from relay_client.connection.buffer import ItemBuffer
from relay_client.connection.dispatcher import DispatchTarget
from relay_client.connection.session import GatewaySession
from relay_client.engine.feeds.feed_group import FeedGroup
from relay_client.engine.feeds.loss_tracker import FeedCounters
from relay_client.live.event_queue import EventQueue
from relay_client.live.options import LiveTopic, SubscriptionPlan, TopicsLike, parse_topics
from relay_client.live.whole_bars import BarHistoryStage
from relay_client.market_flows import warn_unknown
from relay_client.values.bar import Bar
from relay_client.values.book import Book
from relay_client.values.feed_events import FeedEvent, FeedState, Gap, StateChanged
from relay_client.values.statistics import ExchangeStatistics
from relay_client.values.symbols import Symbol
from relay_client.values.tick import Tick
from relay_client.values.tick_runs import PackedRows

if TYPE_CHECKING:
    from relay_client.common.times import TimeLike
    from relay_client.connection.context import ClientContext

__all__ = ["FeedItem", "Item", "SubscriptionCore"]

FeedItem = Tick | Bar | Book | Record | Gap | Symbol | ExchangeStatistics
"""Data of a subscription: what its topics carry. A :class:`Gap` is data on a topic ``|gap`` and an event elsewhere."""
Item = TypeVar("Item", default=FeedItem)

_DATA_TYPES = (Tick, PackedRows, Bar, Book, Record, Symbol, ExchangeStatistics)


class SubscriptionCore:
    """What the blocking and the async subscription share.

    Args:
        context: used to read historical bars. Without it, live bars are delivered unchanged.
    """

    def __init__(self, session: GatewaySession, plan: SubscriptionPlan, context: ClientContext | None = None) -> None:
        self._session = session
        self.plan = plan
        self._topics = {str(topic): topic for topic in plan.topics}
        self.buffer = ItemBuffer(plan.buffer_max, plan.policy, is_conflating=plan.is_conflating)
        self._group = FeedGroup(plan.rules, is_scaled=plan.is_scaled, is_strict=plan.is_strict, shape=plan.shape)
        self._bars = BarHistoryStage(context, self.buffer, items_max=plan.buffer_max) if context else None
        self._feed = DispatchTarget(self._group, self._bars or self.buffer)
        self.event_queue = EventQueue()
        self._is_open = False
        self.unknown: dict[str, PeerError] = {}

    @property
    def topics(self) -> list[str]:
        """The topics, as asked for."""
        return list(self._topics)

    def drop_unknown_tickers(self, unknown: Mapping[str, PeerError] | None) -> None:
        """Drop the topics of tickers that no exchange lists, and report them."""
        for ticker, error in (unknown or {}).items():
            self.unknown[ticker] = error
            self.buffer.push([StateChanged(ticker, FeedState.DOWN, FeedState.CONNECTING, f"{error.code}: {error}")])
        warn_unknown(unknown or {})
        if not self._is_open:
            self._topics = {name: topic for name, topic in self._topics.items() if not self._is_unknown(topic)}

    def _is_unknown(self, topic: LiveTopic) -> bool:
        return isinstance(topic, MarketTopic) and str(topic.ticker) in self.unknown

    def open(self) -> None:
        """Subscribe to the topics. The caller must have checked the tickers."""
        self._is_open = True
        self._subscribe_topics(list(self._topics.values()), self.plan)

    def _subscribe_topics(self, topics: list[LiveTopic], plan: SubscriptionPlan) -> None:
        if self._bars is not None:
            for topic in _bar_topics(topics):
                self._bars.add(topic, plan.first_bar_ns(topic.period_seconds or 0, time.time_ns()))
            self._bars.begin()
        self._session.follow(self._feed, topics, start_ns=plan.start_ns)

    def add(self, plan: SubscriptionPlan, unknown: Mapping[str, PeerError] | None) -> None:
        """Add topics."""
        self.unknown = {ticker: error for ticker, error in self.unknown.items() if ticker not in plan.tickers}
        self.drop_unknown_tickers(unknown)
        fresh = [topic for topic in plan.topics if str(topic) not in self._topics and not self._is_unknown(topic)]
        self._topics |= {str(topic): topic for topic in fresh}
        self._subscribe_topics(fresh, plan)

    def remove(self, topics: TopicsLike) -> None:
        """Remove topics."""
        gone = [
            topic
            for topic in parse_topics(topics, self.plan.default_kind)
            if self._topics.pop(str(topic), None) is not None
        ]
        self._session.unfollow(self._feed, gone)
        if self._bars:
            for topic in _bar_topics(gone):
                self._bars.remove(topic)

    def check_start(self, topics: TopicsLike, start: TimeLike | int | None) -> None:
        """Raise when a start is given for a topic that has begun: it is too late for history.

        Raises:
            SettingsError: names the topic.
        """
        running = [str(topic) for topic in parse_topics(topics, self.plan.default_kind) if str(topic) in self._topics]
        if start is not None and running:
            raise SettingsError(
                f"expected start with a topic that has not begun, got {running[0]}, which is live already; "
                "remove it first, or make another subscription"
            )

    def sort(self, items: Sequence[Any]) -> list[Any]:
        """Return the data items, and queue the events among them for :meth:`events`."""
        data = []
        for item in items:
            if isinstance(item, _DATA_TYPES) or self.is_data(item):
                data.append(item)
            else:
                self.note(item)
        return data

    def is_data(self, item: object) -> bool:
        """Return whether an item is data rather than an event."""
        return isinstance(item, _DATA_TYPES) or (isinstance(item, Gap) and f"{item.ticker}|gap" in self._topics)

    def note(self, event: FeedEvent) -> None:
        """Queue an event for :meth:`events`."""
        self.event_queue.add(event, time.monotonic())

    def events(self) -> list[FeedEvent]:
        """Return the events queued since the last call."""
        return self.event_queue.take()

    def counters(self) -> Mapping[str, int]:
        """Return totals over all topics, also those removed since."""
        counted = self._group.counters().values()
        totals = {f.name: sum(getattr(c, f.name) for c in counted) for f in fields(FeedCounters)}
        totals["received"] += self._group.lane_ticks
        buffer = self.buffer
        own = {"overrun": buffer.dropped_total, "conflated": buffer.conflated_total, "lapped": self._feed.laps}
        return {**totals, **own}

    @property
    def transport(self) -> str:
        """``tcp``, ``shm`` or ``udp``."""
        return self._session.transport[0]

    @property
    def transport_reason(self) -> str:
        """Why ``tcp`` is in use."""
        return self._session.transport[1]

    @property
    def encoding(self) -> str:
        """``protobuf`` or ``sbe``."""
        return self._session.encoding

    def states(self) -> Mapping[str, str]:
        """Return the state of each ticker's feed."""
        return self._group.states()

    def confirmed_ns(self) -> Mapping[str, int]:
        """See :meth:`FeedGroup.confirmed_ns`."""
        return self._group.confirmed_ns()

    def close(self) -> None:
        """End the subscription."""
        if self._is_open:
            self._is_open = False
            self._session.unfollow(self._feed, list(self._topics.values()))
            self._session.leave(self._feed)
        (self._bars or self.buffer).close()


def _bar_topics(topics: Sequence[LiveTopic]) -> list[MarketTopic]:
    return [topic for topic in topics if isinstance(topic, MarketTopic) and topic.kind == "ohlc"]
