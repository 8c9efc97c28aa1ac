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
from relay_client.engine.feeds.book_feed import BookShape, SubscribedBook
from relay_client.engine.feeds.joiner import Joiner
from relay_client.engine.feeds.liveness import Liveness
from relay_client.engine.feeds.loss_tracker import FeedCounters
from relay_client.engine.feeds.plain_feed import PlainFeed
from relay_client.engine.feeds.publishers import FeedPublishers
from relay_client.engine.feeds.quote_feed import QuoteFeed
from relay_client.engine.feeds.rules import FeedRules, RepairQuestion
from relay_client.engine.feeds.tick_feed import TickFeed, TopicLane
from relay_client.engine.feeds.trade_ids import number_of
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
_WITHOUT_BOOK = (FeedState.DOWN, FeedState.NO_BEATS, FeedState.RELAY_AWAY)


@dataclass(slots=True)
class _Line:
    """The topics of one of the relay's feeds. Its heartbeats, and the gaps of ticks, come with any of them."""

    liveness: Liveness
    gaps: PlainFeed | None = None
    feeds: dict[str, Feed] = field(default_factory=dict)
    received: int = 0
    ticks: TickFeed | None = None
    books: dict[str, SubscribedBook] = field(default_factory=dict)
    rivalry: FeedPublishers = field(default_factory=FeedPublishers)

    def all_feeds(self) -> list[Feed]:
        return [*([self.gaps] if self.gaps else []), *self.feeds.values()]

    def on_publisher(self, heartbeat: market_pb2.Heartbeat, now_ns: int, *, is_accepted: bool) -> None:
        """Take an ingestor's heartbeat, by which a second publisher is noticed."""
        if self.ticks is not None and self.rivalry.take(heartbeat, now_ns, is_accepted=is_accepted):
            self.ticks.on_second_publisher(is_present=self.rivalry.is_present)
        for feed in self.feeds.values():
            if is_accepted and isinstance(feed, PlainFeed):
                feed.on_reached(heartbeat.epoch, number_of(heartbeat.last_trade_id) or 0)


class FeedGroup:
    """State of one subscription; called by one thread.

    Args:
        is_scaled: numbers of ticks.
        is_strict: ticks in the order of their ids.
        shape: of books, if they are delivered instead of their updates.

    Attributes:
        out: data and events, in order; the caller clears the list.
        handlers: what to call with a message of a wire topic, and the time.
        lane_ticks: ticks and quotes that came by lanes, which :meth:`counters` does not include.
        is_busy: whether a feed waited for something at the last :meth:`on_timer`.
    """

    def __init__(
        self, rules: FeedRules, *, is_scaled: bool = False, is_strict: bool = False, shape: BookShape | None = None
    ) -> None:
        self._shape = shape
        self._is_in_force = False
        self._joiners: dict[str, Joiner] = {}
        self._changed: dict[SubscribedBook, None] = {}
        self._rules = rules
        self._is_scaled = is_scaled
        self._is_strict = is_strict
        self._lines: dict[str, _Line] = {}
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
        """The topics that were asked for."""
        of_lines = [topic for line in self._lines.values() for topic in (*line.feeds, *line.books)]
        return [*of_lines, *sorted(self._gap_topics), *self._statistics]

    def counters(self) -> dict[str, FeedCounters]:
        """Return a copy of what was counted for each topic asked for, also those removed since."""
        return {topic: replace(counters) for topic, counters in self._counters.copy().items()}

    def states(self) -> dict[str, str]:
        """Return each feed's state, by its name."""
        return {ticker: str(line.liveness.state) for ticker, line in self._lines.copy().items()}

    def add(self, topic: MarketTopic | StatisticsTopic, *, start_ns: int | None, now_ns: int) -> list[bytes]:
        """Begin a topic; return the wire topics to subscribe."""
        if isinstance(topic, StatisticsTopic):
            return self._add_statistics(str(topic))
        text = str(topic)
        before = set(self.handlers)
        self._has_start |= start_ns is not None
        line = self._lines.get(topic.feed) or self._begin_line(topic.feed, now_ns)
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
            line.feeds[text] = line.ticks = feed
            self.handlers[text.encode()] = feed.take
        elif topic.kind == BOOK.name or topic.depth:
            book = SubscribedBook(topic, self._shape, out=self.out, counters=counters, changed=self._changed)
            line.books[text] = book
            self.handlers[text.encode()] = book.take
            self._joiners |= {text: book.joiner} if book.joiner else {}
        elif topic.kind == "ohlc":
            line.feeds[text] = bars = BarFeed(
                text,
                is_repairing=self._rules.is_repairing,
                out=self.out,
                counters=counters,
                deliver=lambda message: self._deliver_bar(counters, message),
            )
            self.handlers[text.encode()] = bars.take
        else:
            kind = KINDS.get(topic.kind)
            line.feeds[text] = plain = (QuoteFeed if kind is QUOTE else PlainFeed)(
                text,
                rules=self._rules if kind and kind.is_repaired else replace(self._rules, is_repairing=False),
                out=self.out,
                counters=counters,
                deliver=self._deliverer(counters, partial(kind.value, kind) if kind else Symbol.of),
            )
            self.handlers[text.encode()] = plain.take
            if kind and kind.has_state:
                self._joiners[text] = Joiner(topic.feed, lambda: plain.is_stale, plain.take_current)
        # Data before heartbeats: what a first heartbeat names was published before anything that is missed.
        return sorted(set(self.handlers) - before, key=heartbeat_topic(topic.feed).encode().__eq__)

    def remove(self, topic: MarketTopic | StatisticsTopic) -> list[bytes]:
        """End a topic; return the wire topics to unsubscribe."""
        if isinstance(topic, StatisticsTopic):
            was_there = self._statistics.pop(str(topic), None) is not None
            self.handlers.pop(str(topic).encode(), None)
            return [str(topic).encode()] if was_there else []
        text = str(topic)
        name = topic.feed
        line = self._lines.get(name)
        before = set(self.handlers)
        if line is None:
            return []
        self._gap_topics.discard(text)
        if topic.kind == "tick":
            line.ticks = None
        if (line.feeds.pop(text, None) or line.books.pop(text, None)) is not None:
            self.handlers.pop(text.encode(), None)
        if (joiner := self._joiners.pop(text, None)) is not None:
            self.handlers.pop(joiner.topic, None)
        if not line.feeds and not line.books and not (line.gaps and line.gaps.topic in self._gap_topics):
            del self._lines[name]
            for companion in (heartbeat_topic(name), *([line.gaps.topic] if line.gaps else [])):
                del self.handlers[companion.encode()]
        return sorted(before - set(self.handlers))

    def use_lane(self, topic: bytes, lane: TopicLane | None) -> None:
        """Set or remove the lane of a topic of ticks or quotes."""
        text = topic.decode()
        feed = self._lines[text.removesuffix("|tick")].feeds.get(text)
        if isinstance(feed, TickFeed | QuoteFeed):
            feed.use_lane(lane)

    def take_run(self, bodies: Batch, *, is_quotes: bool = False) -> None:
        """Deliver messages that lanes have accepted."""
        self.lane_ticks += len(bodies)
        self.out.append(QuoteRun(bodies) if is_quotes else LiveRun(bodies, self._is_scaled))

    def deliver_books(self) -> None:
        """Put the newest state of each book that has changed into :attr:`out`."""
        while self._changed:
            self._changed.popitem()[0].deliver()

    def on_overrun(self) -> None:
        """Updates of books were dropped on their way to the user, so each book starts again with a snapshot."""
        for line in self._lines.values():
            for book in line.books.values():
                book.needs_snapshot = True

    def join_requests(self, now_ns: int) -> tuple[list[bytes], list[bytes]]:
        """Return the snapshot topics to subscribe now, and those to unsubscribe."""
        begun = []
        ended = []
        if self._is_in_force:
            for joiner in self._joiners.values():
                before = joiner.topic
                joiner.on_timer(now_ns)
                if before and joiner.topic != before:
                    ended.append(before)
                    del self.handlers[before]
                if joiner.topic and joiner.topic != before:
                    begun.append(joiner.topic)
                    self.handlers[joiner.topic] = joiner.take
        return begun, ended

    def on_in_force(self, now_ns: int, *, was_cut: bool) -> None:
        """The subscriptions are in force; after a cut, what was published meanwhile is looked for."""
        self._is_in_force = True
        for line in self._lines.values():
            self._emit(line, line.liveness.on_relay_back(now_ns))
            for feed in line.all_feeds():
                feed.on_in_force(now_ns, was_cut=was_cut)
        for feed in self._statistics.values():
            feed.on_in_force(now_ns, was_cut=was_cut)

    def on_relay_away(self) -> None:
        """The relay is silent."""
        self._is_in_force = False
        for line in self._lines.values():
            self._emit(line, line.liveness.on_relay_away())
            for feed in line.all_feeds():
                feed.on_relay_away()
        for feed in self._statistics.values():
            feed.on_relay_away()

    def on_timer(self, now_ns: int) -> None:
        """Do what is due."""
        self.is_busy = False
        for line in self._lines.values():
            received = sum(self._counters[topic].received for topic in (*line.feeds, *line.books))
            received += line.ticks.lane_ticks() if line.ticks else 0
            received += sum(feed.lane_quotes() for feed in line.feeds.values() if isinstance(feed, QuoteFeed))
            if received != line.received:
                line.received = received
                line.liveness.on_data(now_ns)
            self._emit(line, line.liveness.on_timer(now_ns))
            for book in line.books.values():
                book.on_timer()
            for feed in line.all_feeds():
                if feed.is_busy:
                    self.is_busy = True
                    feed.on_timer(now_ns)
        for feed in self._statistics.values():
            if feed.is_busy:
                self.is_busy = True
                feed.on_timer(now_ns)

    def questions(self, now_ns: int) -> Iterable[tuple[Feed, RepairQuestion]]:
        """Return the replays to ask for now."""
        for line in self._lines.values():
            for feed in line.all_feeds():
                if feed.is_busy and (question := feed.next_question(now_ns)) is not None:
                    yield feed, question

    def _add_statistics(self, text: str) -> list[bytes]:
        """Statistics belong to no ticker, so no heartbeats come with them."""
        counters = self._counters.setdefault(text, FeedCounters())

        def deliver(whole: ExchangeStatistics) -> None:
            counters.received += 1
            self.out.append(whole)

        feed = PlainFeed(
            text,
            rules=replace(self._rules, is_repairing=False),
            out=self.out,
            counters=counters,
            deliver=_PartsJoiner(deliver).take,
        )
        self._statistics[text] = feed
        self.handlers[text.encode()] = feed.take
        return [text.encode()]

    def _begin_line(self, name: str, now_ns: int) -> _Line:
        def on_gap(message: market_pb2.Gap, now_ns: int) -> None:
            if line.ticks is not None:
                message = line.ticks.with_start(message)
            # A ticker's first gap only says when its recording began, which is no news to those who want live data.
            is_beginning = message.cause == market_pb2.Gap.DISCONNECT and not message.from_trade_id
            if not is_beginning or self._has_start or gap_topic in self._gap_topics:
                self.out.append(Gap.of(message))
            if line.ticks is not None:
                line.ticks.on_gap(message, now_ns)

        line = self._lines[name] = _Line(Liveness(name, silence_ns=self._rules.silence_ns, now_ns=now_ns))
        self.handlers[heartbeat_topic(name).encode()] = partial(self._on_heartbeat, line)
        if split_feed(name)[1] == GAP.feed:
            gap_topic = market_topic(name, GAP.name)
            counters = self._counters.get(gap_topic) or FeedCounters()
            line.gaps = PlainFeed(gap_topic, rules=self._rules, out=self.out, counters=counters, deliver=on_gap)
            self.handlers[gap_topic.encode()] = line.gaps.take
        return line

    def _on_heartbeat(self, line: _Line, heartbeat: market_pb2.Heartbeat, now_ns: int) -> None:
        is_accepted = line.liveness.accepts(heartbeat, now_ns)
        if heartbeat.source == market_pb2.Heartbeat.INGESTOR:
            line.on_publisher(heartbeat, now_ns, is_accepted=is_accepted)
        if not is_accepted:
            return
        self._emit(line, line.liveness.on_heartbeat(heartbeat, now_ns))
        if line.ticks is not None:
            line.ticks.on_published(heartbeat.stamp.published_at)
        if (lag := line.liveness.on_lag(heartbeat)) is not None:
            self.out.append(lag)
        if heartbeat.source == market_pb2.Heartbeat.INGESTOR:
            for feed in line.all_feeds():
                if isinstance(feed, PlainFeed):
                    feed.on_heartbeat(heartbeat.stamp.published_at)
            if line.gaps is not None and heartbeat.gap_sequence:
                line.gaps.on_last_stamp(heartbeat.stamp.publisher_epoch, heartbeat.gap_sequence, now_ns)
            if line.ticks is not None:
                line.ticks.on_heartbeat(heartbeat, now_ns)
            for book in line.books.values():
                book.on_heartbeat(heartbeat, now_ns)

    def _deliver_bar(self, counters: FeedCounters, message: market_pb2.OHLC) -> None:
        counters.received += 1
        self.out.append(bar_of(message))

    def _deliverer(self, counters: FeedCounters, value_of: Callable[[Any], object]) -> Handler:
        def deliver(message: object, now_ns: int) -> None:
            del now_ns
            counters.received += 1
            self.out.append(value_of(message))

        return deliver

    def _emit(self, line: _Line, change: StateChanged | None) -> None:
        if change is not None:
            self.out.append(change)
            if change.state in _WITHOUT_BOOK:
                for book in line.books.values():
                    book.lose(change.text)


class _PartsJoiner:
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
