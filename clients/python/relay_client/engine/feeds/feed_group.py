"""All feeds of one subscription: topics in, one ordered stream of data and events out."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Any

from relay.model.kinds.registry import BOOK, GAP, KINDS, QUOTE
from relay.protocol.topics import MarketTopic, StatisticsTopic, heartbeat_topic, market_topic, split_feed
from relay.protocol.v1 import market_pb2
from relay_client.engine.feeds.bar_feed import BarFeed
from relay_client.engine.feeds.book_feed import BookDeliveryOptions, SubscribedBook
from relay_client.engine.feeds.liveness import Liveness
from relay_client.engine.feeds.loss_tracker import FeedCounters
from relay_client.engine.feeds.plain_feed import PlainFeed
from relay_client.engine.feeds.publishers import FeedPublishers
from relay_client.engine.feeds.quote_feed import QuoteFeed
from relay_client.engine.feeds.rules import FeedRules, RepairRequest
from relay_client.engine.feeds.snapshot_requester import SnapshotRequester
from relay_client.engine.feeds.tick_feed import TickFeed, TopicLane
from relay_client.engine.feeds.trade_ids import parse_trade_number
from relay_client.values.feed_events import FeedState, Gap, StateChanged
from relay_client.values.statistics import ExchangeStatistics, statistics_of
from relay_client.values.symbols import Symbol
from relay_client.values.tick import bar_of
from relay_client.values.tick_runs import LiveRun, QuoteRun

if TYPE_CHECKING:
    from relay_accel import Batch

__all__ = ["Feed", "FeedGroup"]

Feed = TickFeed | BarFeed | PlainFeed
Handler = Callable[[Any, int], None]
_STATES_WITHOUT_BOOK = (FeedState.DOWN, FeedState.NO_BEATS, FeedState.RELAY_AWAY)


@dataclass(slots=True)
class _FeedTopics:
    """The subscribed topics of one feed. They share its heartbeats and, for ticks, its gap messages."""

    liveness: Liveness
    gaps: PlainFeed | None = None
    feeds: dict[str, Feed] = field(default_factory=dict)
    received: int = 0
    ticks: TickFeed | None = None
    books: dict[str, SubscribedBook] = field(default_factory=dict)
    publisher_tracker: FeedPublishers = field(default_factory=FeedPublishers)

    def all_feeds(self) -> list[Feed]:
        return [*([self.gaps] if self.gaps else []), *self.feeds.values()]

    def on_ingestor_heartbeat(self, heartbeat: market_pb2.Heartbeat, now_ns: int, *, is_accepted: bool) -> None:
        """Use an ingestor's heartbeat to detect a second publisher, and to record how far the feed has got."""
        if self.ticks is not None and self.publisher_tracker.take(heartbeat, now_ns, is_accepted=is_accepted):
            self.ticks.on_second_publisher(has_second_publisher=self.publisher_tracker.has_second_publisher)
        for feed in self.feeds.values():
            if is_accepted and isinstance(feed, PlainFeed):
                feed.on_last_number(heartbeat.epoch, parse_trade_number(heartbeat.last_trade_id) or 0)


class FeedGroup:
    """State of one subscription; called by one thread.

    Args:
        is_scaled: whether ticks have scaled integers instead of decimals.
        is_strict: whether ticks are delivered in the order of their ids.
        shape: the depth and conflation of books, if whole books are delivered instead of updates.

    Attributes:
        out: data and events, in order; the caller clears the list.
        handlers: by wire topic, the function to call with each message and the time.
        lane_ticks: ticks and quotes that came by lanes, which :meth:`counters` does not include.
        is_busy: whether a feed waited for something at the last :meth:`on_timer`.
    """

    def __init__(
        self,
        rules: FeedRules,
        *,
        is_scaled: bool = False,
        is_strict: bool = False,
        shape: BookDeliveryOptions | None = None,
    ) -> None:
        self._shape = shape
        self._is_subscribed = False
        self._snapshot_requesters: dict[str, SnapshotRequester] = {}
        self._changed: dict[SubscribedBook, None] = {}
        self._rules = rules
        self._is_scaled = is_scaled
        self._is_strict = is_strict
        self._topics_by_feed: dict[str, _FeedTopics] = {}
        self._counters: dict[str, FeedCounters] = {}
        self._gap_topics: set[str] = set()
        self._has_start = False
        self._statistics: dict[str, PlainFeed] = {}
        self.out: list[Any] = []
        self.handlers: dict[bytes, Handler] = {}
        self.lane_ticks = 0
        self.is_busy = True

    @property
    def topics(self) -> list[str]:
        """The topics that the user has subscribed to."""
        of_feeds = [
            topic for feed_topics in self._topics_by_feed.values() for topic in (*feed_topics.feeds, *feed_topics.books)
        ]
        return [*of_feeds, *sorted(self._gap_topics), *self._statistics]

    def counters(self) -> dict[str, FeedCounters]:
        """Return a copy of each topic's counters, including topics that have been removed."""
        return {topic: replace(counters) for topic, counters in self._counters.copy().items()}

    def states(self) -> dict[str, str]:
        """Return each feed's state, by its name."""
        return {ticker: str(feed_topics.liveness.state) for ticker, feed_topics in self._topics_by_feed.copy().items()}

    def confirmed_ns(self) -> dict[str, int]:
        """Return the monotonic time of each feed's last heartbeat that said UP. Feeds without one are left out."""
        times = {name: topics.liveness.confirmed_ns for name, topics in self._topics_by_feed.copy().items()}
        return {name: time_ns for name, time_ns in times.items() if time_ns is not None}

    def add(self, topic: MarketTopic | StatisticsTopic, *, start_ns: int | None, now_ns: int) -> list[bytes]:
        """Add a topic; return the wire topics to subscribe."""
        if isinstance(topic, StatisticsTopic):
            return self._add_statistics(str(topic))
        text = str(topic)
        before = set(self.handlers)
        self._has_start |= start_ns is not None
        feed_topics = self._topics_by_feed.get(topic.feed) or self._add_feed(topic.feed, now_ns)
        counters = self._counters.setdefault(text, FeedCounters())
        if topic.kind == "gap":
            self._gap_topics.add(text)
        elif topic.kind == "tick":
            feed = TickFeed(
                text,
                rules=self._rules,
                out=self.out,
                counters=counters,
                is_scaled=self._is_scaled,
                is_strict=self._is_strict,
                start_ns=start_ns,
            )
            feed_topics.feeds[text] = feed_topics.ticks = feed
            self.handlers[text.encode()] = feed.take
        elif topic.kind == BOOK.name or topic.depth:
            book = SubscribedBook(topic, self._shape, out=self.out, counters=counters, changed=self._changed)
            feed_topics.books[text] = book
            self.handlers[text.encode()] = book.take
            self._snapshot_requesters |= {text: book.snapshot_requester} if book.snapshot_requester else {}
        elif topic.kind == "ohlc":
            feed_topics.feeds[text] = bars = BarFeed(
                text,
                is_repairing=self._rules.is_repairing,
                out=self.out,
                counters=counters,
                deliver=lambda message: self._deliver_bar(counters, message),
            )
            self.handlers[text.encode()] = bars.take
        else:
            kind = KINDS.get(topic.kind)
            feed_topics.feeds[text] = plain = (QuoteFeed if kind is QUOTE else PlainFeed)(
                text,
                rules=self._rules if kind and kind.is_repaired else replace(self._rules, is_repairing=False),
                out=self.out,
                counters=counters,
                deliver=self._make_delivery_handler(counters, partial(kind.value, kind) if kind else Symbol.of),
            )
            self.handlers[text.encode()] = plain.take
            if kind and kind.has_state:
                self._snapshot_requesters[text] = SnapshotRequester(
                    topic.feed, lambda: plain.is_stale, plain.deliver_current_value
                )
        # Subscribe to heartbeats last, so that all data published after the first heartbeat reaches this client.
        return sorted(set(self.handlers) - before, key=heartbeat_topic(topic.feed).encode().__eq__)

    def remove(self, topic: MarketTopic | StatisticsTopic) -> list[bytes]:
        """Remove a topic; return the wire topics to unsubscribe."""
        if isinstance(topic, StatisticsTopic):
            was_there = self._statistics.pop(str(topic), None) is not None
            self.handlers.pop(str(topic).encode(), None)
            return [str(topic).encode()] if was_there else []
        text = str(topic)
        name = topic.feed
        feed_topics = self._topics_by_feed.get(name)
        before = set(self.handlers)
        if feed_topics is None:
            return []
        self._gap_topics.discard(text)
        if topic.kind == "tick":
            feed_topics.ticks = None
        if (feed_topics.feeds.pop(text, None) or feed_topics.books.pop(text, None)) is not None:
            self.handlers.pop(text.encode(), None)
        if (snapshot_requester := self._snapshot_requesters.pop(text, None)) is not None:
            self.handlers.pop(snapshot_requester.topic, None)
        if (
            not feed_topics.feeds
            and not feed_topics.books
            and not (feed_topics.gaps and feed_topics.gaps.topic in self._gap_topics)
        ):
            del self._topics_by_feed[name]
            for companion in (heartbeat_topic(name), *([feed_topics.gaps.topic] if feed_topics.gaps else [])):
                del self.handlers[companion.encode()]
        return sorted(before - set(self.handlers))

    def use_lane(self, topic: bytes, lane: TopicLane | None) -> None:
        """Set or remove the lane of a topic of ticks or quotes."""
        text = topic.decode()
        feed = self._topics_by_feed[text.removesuffix("|tick")].feeds.get(text)
        if isinstance(feed, TickFeed | QuoteFeed):
            feed.use_lane(lane)

    def deliver_lane_messages(self, bodies: Batch, *, is_quotes: bool = False) -> None:
        """Deliver messages that lanes have accepted."""
        self.lane_ticks += len(bodies)
        self.out.append(QuoteRun(bodies) if is_quotes else LiveRun(bodies, self._is_scaled))

    def deliver_books(self) -> None:
        """Put the newest state of each book that has changed into :attr:`out`."""
        while self._changed:
            self._changed.popitem()[0].deliver()

    def on_overrun(self) -> None:
        """Schedule a snapshot of each book, because the subscription's buffer has dropped book updates."""
        for feed_topics in self._topics_by_feed.values():
            for book in feed_topics.books.values():
                book.needs_snapshot = True

    def snapshot_requests(self, now_ns: int) -> tuple[list[bytes], list[bytes]]:
        """Return the snapshot topics to subscribe now, and those to unsubscribe."""
        begun = []
        ended = []
        if self._is_subscribed:
            for snapshot_requester in self._snapshot_requesters.values():
                before = snapshot_requester.topic
                snapshot_requester.on_timer(now_ns)
                if before and snapshot_requester.topic != before:
                    ended.append(before)
                    del self.handlers[before]
                if snapshot_requester.topic and snapshot_requester.topic != before:
                    begun.append(snapshot_requester.topic)
                    self.handlers[snapshot_requester.topic] = snapshot_requester.take
        return begun, ended

    def on_subscribed(self, now_ns: int, *, was_interrupted: bool) -> None:
        """Resume the feeds once subscribed. With ``was_interrupted``, they check for lost messages."""
        self._is_subscribed = True
        for feed_topics in self._topics_by_feed.values():
            self._emit_state_change(feed_topics, feed_topics.liveness.on_relay_back(now_ns))
            for feed in feed_topics.all_feeds():
                feed.on_subscribed(now_ns, was_interrupted=was_interrupted)
        for feed in self._statistics.values():
            feed.on_subscribed(now_ns, was_interrupted=was_interrupted)

    def on_relay_away(self) -> None:
        """Report every feed as RELAY_AWAY, and pause repairs while the gateway is unreachable."""
        self._is_subscribed = False
        for feed_topics in self._topics_by_feed.values():
            self._emit_state_change(feed_topics, feed_topics.liveness.on_relay_away())
            for feed in feed_topics.all_feeds():
                feed.on_relay_away()
        for feed in self._statistics.values():
            feed.on_relay_away()

    def on_timer(self, now_ns: int) -> None:
        """Check each feed for silence, run its timers, and update ``is_busy``."""
        self.is_busy = False
        for feed_topics in self._topics_by_feed.values():
            received = sum(self._counters[topic].received for topic in (*feed_topics.feeds, *feed_topics.books))
            received += feed_topics.ticks.lane_ticks() if feed_topics.ticks else 0
            received += sum(
                feed.lane_quote_count() for feed in feed_topics.feeds.values() if isinstance(feed, QuoteFeed)
            )
            if received != feed_topics.received:
                feed_topics.received = received
                feed_topics.liveness.on_data(now_ns)
            self._emit_state_change(feed_topics, feed_topics.liveness.on_timer(now_ns))
            for book in feed_topics.books.values():
                book.on_timer()
            for feed in feed_topics.all_feeds():
                if feed.is_busy:
                    self.is_busy = True
                    feed.on_timer(now_ns)
        for feed in self._statistics.values():
            if feed.is_busy:
                self.is_busy = True
                feed.on_timer(now_ns)

    def due_repairs(self, now_ns: int) -> Iterable[tuple[Feed, RepairRequest]]:
        """Yield the repair requests to send now, each with its feed."""
        for feed_topics in self._topics_by_feed.values():
            for feed in feed_topics.all_feeds():
                if feed.is_busy and (request := feed.next_request(now_ns)) is not None:
                    yield feed, request

    def _add_statistics(self, text: str) -> list[bytes]:
        """Add a topic of exchange statistics. It belongs to no ticker, and so has no heartbeats."""
        counters = self._counters.setdefault(text, FeedCounters())

        def deliver(whole: ExchangeStatistics) -> None:
            counters.received += 1
            self.out.append(whole)

        feed = PlainFeed(
            text,
            rules=replace(self._rules, is_repairing=False),
            out=self.out,
            counters=counters,
            deliver=_StatisticsAssembler(deliver).take,
        )
        self._statistics[text] = feed
        self.handlers[text.encode()] = feed.take
        return [text.encode()]

    def _add_feed(self, name: str, now_ns: int) -> _FeedTopics:
        def on_gap(message: market_pb2.Gap, now_ns: int) -> None:
            if feed_topics.ticks is not None:
                message = feed_topics.ticks.fill_in_gap_start(message)
            # A ticker's first gap only shows when its recording began, so hide it from subscribers of live data alone.
            is_beginning = message.cause == market_pb2.Gap.DISCONNECT and not message.from_trade_id
            if not is_beginning or self._has_start or gap_topic in self._gap_topics:
                self.out.append(Gap.of(message))
            if feed_topics.ticks is not None:
                feed_topics.ticks.on_gap(message, now_ns)

        feed_topics = self._topics_by_feed[name] = _FeedTopics(
            Liveness(name, silence_ns=self._rules.silence_ns, now_ns=now_ns)
        )
        self.handlers[heartbeat_topic(name).encode()] = partial(self._on_heartbeat, feed_topics)
        if split_feed(name)[1] == GAP.feed:
            gap_topic = market_topic(name, GAP.name)
            counters = self._counters.get(gap_topic) or FeedCounters()
            feed_topics.gaps = PlainFeed(gap_topic, rules=self._rules, out=self.out, counters=counters, deliver=on_gap)
            self.handlers[gap_topic.encode()] = feed_topics.gaps.take
        return feed_topics

    def _on_heartbeat(self, feed_topics: _FeedTopics, heartbeat: market_pb2.Heartbeat, now_ns: int) -> None:
        is_accepted = feed_topics.liveness.accepts(heartbeat, now_ns)
        if heartbeat.source == market_pb2.Heartbeat.INGESTOR:
            feed_topics.on_ingestor_heartbeat(heartbeat, now_ns, is_accepted=is_accepted)
        if not is_accepted:
            return
        self._emit_state_change(feed_topics, feed_topics.liveness.on_heartbeat(heartbeat, now_ns))
        if feed_topics.ticks is not None:
            feed_topics.ticks.on_published(heartbeat.stamp.published_at)
        if (lag := feed_topics.liveness.on_lag(heartbeat)) is not None:
            self.out.append(lag)
        if heartbeat.source == market_pb2.Heartbeat.INGESTOR:
            for feed in feed_topics.all_feeds():
                if isinstance(feed, PlainFeed):
                    feed.on_heartbeat(heartbeat.stamp.published_at)
            if feed_topics.gaps is not None and heartbeat.gap_sequence:
                feed_topics.gaps.on_last_stamp(heartbeat.stamp.publisher_epoch, heartbeat.gap_sequence, now_ns)
            if feed_topics.ticks is not None:
                feed_topics.ticks.on_heartbeat(heartbeat, now_ns)
            for book in feed_topics.books.values():
                book.on_heartbeat(heartbeat, now_ns)

    def _deliver_bar(self, counters: FeedCounters, message: market_pb2.OHLC) -> None:
        counters.received += 1
        self.out.append(bar_of(message))

    def _make_delivery_handler(self, counters: FeedCounters, value_of: Callable[[Any], object]) -> Handler:
        def deliver(message: object, now_ns: int) -> None:
            del now_ns
            counters.received += 1
            self.out.append(value_of(message))

        return deliver

    def _emit_state_change(self, feed_topics: _FeedTopics, change: StateChanged | None) -> None:
        if change is not None:
            self.out.append(change)
            if change.state in _STATES_WITHOUT_BOOK:
                for book in feed_topics.books.values():
                    book.lose(change.text)


class _StatisticsAssembler:
    """Assembles the parts of statistics, and delivers each complete set once, in order."""

    def __init__(self, deliver: Callable[[ExchangeStatistics], None]) -> None:
        self._deliver = deliver
        self._delivered_ns = 0
        self._open_ns = 0
        self._parts: dict[int, market_pb2.Ticker24h] = {}

    def take(self, part: market_pb2.Ticker24h, now_ns: int) -> None:
        del now_ns
        if part.generated_at <= self._delivered_ns or part.generated_at < self._open_ns:
            return
        if part.generated_at > self._open_ns:
            self._open_ns = part.generated_at
            self._parts = {}
        self._parts[part.part_index] = part
        if len(self._parts) == max(part.part_count, 1):
            self._delivered_ns = part.generated_at
            self._deliver(statistics_of(self._parts.values()))
