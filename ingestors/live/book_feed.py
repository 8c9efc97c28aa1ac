"""The feed of an order book: every change, its depth topics, and snapshots for late joiners (proto/spec/0032)."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import structlog

from ingestors.engine.feeds.commands import FeedPhase
from ingestors.engine.feeds.records import FeedRecords
from ingestors.engine.feeds.shadow_book import HeldBook
from ingestors.engine.feeds.values import Carried, Refused, SocketEvent
from ingestors.engine.feeds.witness import Best
from ingestors.engine.values import Listing
from ingestors.exchanges.definition import BookSync
from ingestors.live.book_driver import BookDriver
from ingestors.live.feed import Feed, FeedDependencies
from ingestors.live.lanes import Lane
from ingestors.live.log_batch import LogBatch
from relay.protocol.books.journal import BookJournal, RunState
from relay.protocol.books.levels import is_within
from relay.protocol.books.validity import MUTE, is_crossed
from relay.protocol.kinds.registry import BOOK
from relay.protocol.topics import SNAPSHOT_MARK
from relay.protocol.v1.book_pb2 import BookUpdate
from relay.protocol.v1.work_pb2 import FeedCut

__all__ = ["BookFeed"]

_LOG = structlog.get_logger(__name__)
_TYPE_ID = bytes([BOOK.type_id])
_JOINERS_NS = 100_000_000
_JOINERS_AT_ONCE = 16
_FLUSH_NS = 900_000_000
_REPEAT_NS = 1_000_000_000
_ROWS_AFTER_MARK_MAX = 1_000_000
"""More than an attempt stores within its lease."""


@dataclass(slots=True)
class _Depth:
    """A subscribed depth topic, and what was last sent on it."""

    levels: int
    interval_ns: int
    shown: object = None
    sent_ns: int = 0
    seen: tuple[int, bool] | None = None


class BookFeed(Feed):
    """Publishes and logs one book. Its heartbeats are not logged, because its rows prove quiet time themselves."""

    def __init__(
        self,
        listing: Listing,
        sync: BookSync,
        records: FeedRecords,
        shared: FeedDependencies,
        resubscribe: Callable[[], None],
        *,
        lane: Lane | None = None,
    ) -> None:
        super().__init__(listing, records, shared, lane=lane)
        self._batch = LogBatch(shared.forwarder, self._log_topic, self._key, BOOK.type_id)
        self._journal = BookJournal(
            records.ticker,
            store=self._store,
            publish=self._on_update,
            first_number=lambda _: shared.wall_ns() // 1000,
            attempt=records.attempt,
            amount_unit=self._amount_unit(),
        )
        self._driver = BookDriver(
            listing,
            self._journal,
            sync,
            shared,
            resubscribe,
            self._wake,
            is_shadow=lambda: self.is_shadow,
            leave_lane=self._leave_lane,
        )
        self._depths: dict[bytes, _Depth] = {}
        self._joiners: dict[bytes, None] = {}
        self._joiners_due_ns = self._counted = 0
        self._flush_due_ns = 0
        self._is_stopped = False
        self._held: HeldBook | None = None
        self._cut: FeedCut | None = None
        """The predecessor's cut, kept until the held rows after it are stored."""

    @property
    def holds_from(self) -> int | None:
        return self._held.from_ns if self._held is not None and self._phase() is FeedPhase.UP else None

    @property
    def interruptions(self) -> int:
        return self._journal.runs + (self._journal.levels is None)

    @property
    def is_in_doubt(self) -> bool:
        return bool(self._journal.doubt)

    @property
    def holds_back(self) -> bool:
        return self._batch.is_waiting

    @property
    def best(self) -> Best | None:
        if (levels := self._journal.levels) is None:
            return None
        best = levels.best()
        return (
            Best.of(best, levels.decimals) if is_within(best, self._journal.bounds) and not is_crossed(best) else None
        )

    def on_mute(self) -> None:
        self._leave_lane()
        self._driver.engine.fail(MUTE, self._shared.wall_ns())

    def has_reached(self, from_ns: int) -> bool:
        return self._held is None and self._journal.is_settled and self._journal.last_row[1] >= from_ns

    def hold(self) -> None:
        super().hold()
        self._held = HeldBook(attempt=self._records.attempt, amount_unit=self._amount_unit())

    def take_over(self, cut: FeedCut) -> None:
        if cut.is_mark:
            # The predecessor may have stored other rows after the mark, so skip the numbers that it may have used.
            cut.number = max(cut.number + _ROWS_AFTER_MARK_MAX, self._shared.wall_ns() // 1000)
        self._cut = cut
        if self._held is not None and self._journal.is_settled:
            self._journal.renumber(self._held.align(cut))
        self._follow_cut(cut)
        self.is_shadow = False
        self._journal.announce()
        self._wake()

    def on_event(self, event: SocketEvent) -> None:
        self._leave_lane()
        if type(event) is Refused:
            self._on_fault(event)
        elif type(event) is Carried:
            self.proof = event.proof
        self._driver.on_event(event)
        if self._cut is not None:
            self._follow_cut(self._cut)
        if self._depths:
            self._send_depths(self._shared.monotonic_ns())
        self._wake()
        self._enter_lane()

    def on_subscription(self, topic: bytes, *, is_on: bool) -> None:
        self._leave_lane()
        self._wake()
        if not is_on:
            self._joiners.pop(topic, None)
            self._depths.pop(topic, None)
        elif SNAPSHOT_MARK in topic:
            self._joiners[topic] = None
        else:
            levels, interval_ms = map(int, topic.rsplit(b":", 2)[1:])
            self._depths[topic] = _Depth(levels, interval_ms * 1_000_000)

    def on_timer(self, now_ns: int) -> None:
        self._leave_lane()
        self._check(now_ns)
        self._driver.on_timer(self._status)
        if self._depths:
            self._send_depths(now_ns)
        if self._joiners and not self.is_shadow and now_ns >= self._joiners_due_ns:
            self._joiners_due_ns = now_ns + _JOINERS_NS
            self._answer_joiners()
        engine = self._driver.engine
        # A book that waits for a fetch needs no timer: there may be thousands, and the heartbeat checks them.
        is_due = (engine.has_deadline and not engine.is_fetching) or self._depths or self._joiners
        self.rests_while = None if is_due else self.proof.doubt
        self._enter_lane()

    def is_awaited(self) -> bool:
        """After records were dropped, the heartbeat stores the whole book again."""
        return self._batch.dropped > 0 or super().is_awaited()

    def flush(self) -> bool:
        """Append the full records, and the rest once a second, because only the sink reads them."""
        if self._open_lane is not None:
            self._drain(self._open_lane)
        if self._batch.is_waiting and (now_ns := self._shared.monotonic_ns()) >= self._flush_due_ns:
            self._flush_due_ns = now_ns + _FLUSH_NS
            self._batch.flush()
        return False

    def on_alive(self, wall_ns: int, *, lag_ns: int = 0) -> None:
        self._leave_lane()
        if self._driver.is_due:
            self._wake()
        self._check(self._shared.monotonic_ns())
        if wall_ns:
            self._driver.engine.prove_quiet(wall_ns)
        super().on_alive(wall_ns, lag_ns=lag_ns)

    def heartbeat(self) -> None:
        self._leave_lane()
        journal = self._journal
        counters = self._shared.counters
        if self._cut is not None:
            self._follow_cut(self._cut)
        self._batch.flush()
        if self._batch.dropped and not self._shared.forwarder.is_crowded:
            counters.add("live.book.dropped", self._batch.dropped)
            self._batch.dropped = 0
            journal.checkpoint()
        elif self._shared.forwarder.take_recovery(self._log_topic, self._key):
            # Without a whole book after the hole, no later row could be read.
            journal.checkpoint()
        counters.add("live.book.messages", self.emitted - self._counted)
        self._counted = self.emitted
        self.newest_ns = journal.time_ns
        self._enter_lane()
        if self._shared.sink.knows_readers and not self._shared.sink.is_read(self._heartbeat_topic):
            return
        self._heartbeat_of(
            self._phase(),
            last_number=journal.published or None,
            reached_ns=journal.time_ns,
            quiet_until_ns=0,
            gap_count=max(0, journal.runs - 1),
        )

    def stop(self) -> None:
        self._leave_lane()
        self._driver.stop()
        self._is_stopped = True
        self._send_depths(self._shared.monotonic_ns())
        self.heartbeat()

    def status(self) -> dict[str, Any]:
        return self._status_of(self._phase())

    def _heard(self) -> int | None:
        return None if self._journal.levels is None else self._journal.received_ns

    def _store(self, body: bytes) -> None:
        if self._held is not None:
            self._held.add(body)
        elif not self.is_shadow:
            self._batch.add(body)

    def _follow_cut(self, cut: FeedCut) -> None:
        """Store the held rows as soon as they reach past the predecessor's."""
        journal = self._journal
        if self._held is None or not journal.is_settled or (found := self._held.after(cut)) is None:
            return
        bodies, offset = found
        self._held = self._cut = None
        for body in bodies:
            self._batch.add(body)
        journal.renumber(offset)
        if journal.last_row[0] < journal.published:
            # Subscribers compare their last number with that of heartbeats, until a snapshot.
            journal.announce()

    def _position(self, *, is_proved: bool) -> FeedCut:  # noqa: ARG002 - its rows prove their own time
        self._batch.flush()
        journal = self._journal
        if self._cut is not None:
            return self._cut
        number, time_ns = journal.last_row
        if not journal.is_settled:
            return FeedCut(number=number, time=journal.received_ns)
        return FeedCut(is_whole=journal.levels is not None, number=number, time=time_ns)

    def _open(self, lane: Lane) -> bool:
        engine = self._driver.engine
        levels = self._journal.levels
        # A depth topic is sent after each update.
        if levels is None or self._depths or self._held is not None or (expected := engine.expected) is None:
            return False
        terms = self._terms(is_withheld=bool(self._journal.doubt))
        ticker = self._records.ticker
        return lane.native.open_book(lane.symbol, ticker, levels, engine.safe, self._next_stamp(), terms, expected)

    def _drain(self, lane: Lane) -> bool:
        if (run := lane.native.drain_book(lane.symbol)) is None:
            return False
        records, state, received_ns = run
        taken = 0
        for messages, count in records:
            self._batch.add_framed(messages, count)
            taken += count
        self._driver.on_taken(taken)
        self._driver.engine.advance(RunState._make(state), received_ns)
        if self._driver.engine.has_deadline:
            self._wake()
        if not self._journal.doubt:
            self._shared.stamper.skip(self._topic, taken)
            self._shared.counters.add("live.book.native", taken)
            self.emitted += taken
        return True

    def _phase(self) -> FeedPhase:
        if self._is_stopped:
            return FeedPhase.DOWN
        if self._journal.levels is None:
            return FeedPhase.CONNECTING
        return FeedPhase.MUTE if self._journal.doubt else FeedPhase.UP

    def _check(self, now_ns: int) -> None:
        engine = self._driver.engine
        engine.check(now_ns, self._shared.wall_ns(), self._ended(engine.exchange_ns))

    def _reason(self, state: FeedPhase) -> str:
        return "" if state is FeedPhase.UP else self.fault or self._journal.reason or self._journal.doubt

    def _on_update(self, body: bytes) -> None:
        if self.is_shadow:
            return
        self.emitted += 1
        self._publish(self._topic, _TYPE_ID + body)
        if self._journal.levels is None:
            _LOG.warning("book_invalidated", ticker=self._records.ticker, reason=self._journal.reason)
        elif self._journal.doubt:
            self._shared.counters.add("live.book.withheld")
            _LOG.warning("book_withheld", ticker=self._records.ticker, reason=self._journal.doubt)

    def _answer_joiners(self) -> None:
        stamper = self._shared.stamper
        stamped = BookUpdate()
        stamped.stamp.publisher_epoch = stamper.epoch
        stamped.stamp.topic_sequence = stamper.sequence(self._topic)
        stamped.stamp.published_at = self._shared.wall_ns()
        bodies = [_TYPE_ID + body + stamped.SerializeToString() for body in self._journal.state()]
        for topic in list(self._joiners)[:_JOINERS_AT_ONCE]:
            del self._joiners[topic]
            self._shared.counters.add("live.book.joiners")
            for body in bodies:
                self._shared.sink.publish(topic, body)

    def _send_depths(self, now_ns: int) -> None:
        journal = self._journal
        levels = None if journal.doubt else journal.levels
        version = journal.published, levels is None
        for topic, depth in self._depths.items():
            waited_ns = now_ns - depth.sent_ns
            is_changed = depth.seen != version and (waited_ns >= depth.interval_ns or levels is None)
            if not is_changed and waited_ns < _REPEAT_NS:
                continue
            depth.seen = version
            shown = levels and (levels.encode(depth.levels), journal.bounds)
            if shown != depth.shown or waited_ns >= _REPEAT_NS:
                depth.shown = shown
                depth.sent_ns = now_ns
                self._publish(topic, _TYPE_ID + journal.state(depth.levels)[0])
