"""The feed of an order book (proto/spec/0032).

::

    event ─► BookDriver, BookEngine ─► BookJournal ─► BookJoiner ─► rows to store
                                            ├─► changes to publish
                                            └─► BookTopics

While updates come in order, its lane applies and publishes them instead, and ``_drain`` collects their rows. The lane
opens whenever a ``gate.closed()`` block is left.
"""

from __future__ import annotations

from collections.abc import Callable

import structlog

from ingestors.engine.values import Listing
from ingestors.exchanges.definition import BookSync
from ingestors.feeds.dependencies import FeedDependencies
from ingestors.feeds.engine.books.joiner import BookJoiner, book_state_id
from ingestors.feeds.engine.commands import FeedPhase
from ingestors.feeds.engine.first_numbers import first_number
from ingestors.feeds.engine.records import FeedRecordEncoder
from ingestors.feeds.engine.values import ConnectionAssigned, SocketEvent
from ingestors.feeds.engine.witness import BestLevels
from ingestors.feeds.kinds.book_driver import BookDriver
from ingestors.feeds.kinds.book_topics import BookTopics
from ingestors.feeds.kinds.witnessed import WitnessedFeed
from ingestors.feeds.lanes import Lane
from relay.model.books.journal import BookJournal, RunState
from relay.model.books.levels import is_best_within_bounds
from relay.model.books.validity import MUTE, is_crossed
from relay.model.kinds.registry import BOOK
from relay.protocol.v1.work_pb2 import FeedCut

__all__ = ["BookFeed"]

_LOG = structlog.get_logger(__name__)
_TYPE_ID = bytes([BOOK.type_id])


class BookFeed(WitnessedFeed):
    """Publishes and logs one book. Its heartbeats are not logged, because its rows prove quiet time themselves."""

    def __init__(
        self,
        listing: Listing,
        sync: BookSync,
        records: FeedRecordEncoder,
        shared: FeedDependencies,
        resubscribe: Callable[[], None],
        *,
        lane: Lane | None = None,
    ) -> None:
        super().__init__(listing, records, shared, lane=lane)
        self._joiner = BookJoiner(self.output.store)
        self._journal = BookJournal(
            records.ticker,
            store=self._joiner.add,
            publish=self._publish,
            first_number=lambda _: first_number(shared.wall_ns(), records.attempt),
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
            is_shadow=lambda: not self.output.is_open,
            lane_closed=self.gate.closed,
        )
        self._topics = BookTopics(self._journal, self.output, shared)
        self._counted = 0
        self._is_stopped = False

    def on_event(self, event: SocketEvent) -> None:
        with self.gate.closed():
            if type(event) is ConnectionAssigned:
                self.freshness = event.freshness
            self._driver.on_event(event)
            self._follow_cut()
            if self._topics.has_depths:
                self._topics.send_depths(self._shared.monotonic_ns())
            self._wake()

    def on_timer(self, now_ns: int) -> None:
        engine = self._driver.engine
        with self.gate.closed():
            self._update_staleness(now_ns)
            self._driver.on_timer(self.market.listing.status)
            self._topics.on_timer(now_ns)
        # A book that waits for a fetch needs no timer: there may be thousands, and the heartbeat checks them.
        is_due = (engine.has_deadline and not engine.is_fetching) or self._topics.has_deadline
        self.idle_while = None if is_due else self.freshness.stale_reason

    def on_alive(self, wall_ns: int, *, lag_ns: int = 0) -> None:
        self.gate.collect()
        with self.gate.closed():
            if self._driver.is_due:
                self._wake()
            self._update_staleness(self._shared.monotonic_ns())
            # The feed may end before a suspected mute is confirmed, and could then no longer withdraw the time.
            if wall_ns and not self.is_overdue:
                self._driver.engine.record_unchanged_time(wall_ns)
            self._follow_cut()
        super().on_alive(wall_ns, lag_ns=lag_ns)

    def heartbeat(self) -> None:
        journal = self._journal
        output = self.output
        sink = self._shared.sink
        self.flush()
        if (not self._shared.forwarder.is_spill_half_full and output.count_dropped()) or output.take_recovery():
            # Store a full book after dropped rows, or no later row could be read.
            with self.gate.closed():
                journal.checkpoint()
        self._shared.counters.add("live.book.messages", output.emitted - self._counted)
        self._counted = output.emitted
        output.newest_ns = journal.time_ns
        # Corrections reach the tables in a heartbeat, so a corrected feed needs one even without a reader.
        if sink.is_read(output.heartbeat_topic) or not sink.knows_readers or self._records.corrections:
            self._publish_heartbeat(
                self.phase,
                last_number=journal.published or None,
                reached_ns=journal.time_ns,
                gap_count=max(0, journal.runs - 1),
            )

    def stop(self) -> None:
        with self.gate.closed():
            self._driver.stop()
            self._follow_cut()
        self._is_stopped = True
        self._topics.send_depths(self._shared.monotonic_ns())
        self.heartbeat()

    def heartbeat_needed_ns(self) -> int:
        """Request a heartbeat at once after records were dropped, because it stores the full book again."""
        return 0 if self.output.batch.dropped else super().heartbeat_needed_ns()

    def on_subscription(self, topic: bytes, *, is_on: bool) -> None:
        with self.gate.closed():
            self._topics.on_subscription(topic, is_on=is_on)
        self._wake()

    def flush(self) -> bool:
        self.gate.collect()
        return self.output.batch.flush()

    @property
    def may_defer_flush(self) -> bool:
        """Only the sink reads the records of a book."""
        return True

    @property
    def phase(self) -> FeedPhase:
        if self._is_stopped:
            return FeedPhase.DOWN
        if self._journal.levels is None:
            return FeedPhase.CONNECTING
        return FeedPhase.MUTE if self._journal.stale_reason else FeedPhase.UP

    def reason(self, phase: FeedPhase) -> str:
        return "" if phase is FeedPhase.UP else self.fault or self._journal.reason or self._journal.stale_reason

    @property
    def best(self) -> BestLevels | None:
        if (levels := self._journal.levels) is None:
            return None
        best = levels.best()
        is_known = is_best_within_bounds(best, self._journal.bounds) and not is_crossed(best)
        return BestLevels.of(best, levels.decimals) if is_known else None

    @property
    def received_ns(self) -> int:
        if (lane := self.gate.opened) is not None and (received_ns := lane.native.book_received_ns(lane.symbol)):
            return received_ns
        return self._journal.received_ns

    def heard(self) -> int | None:
        return None if self._journal.levels is None else self.received_ns

    def on_mute(self) -> None:
        with self.gate.closed():
            self._driver.engine.fail(MUTE, self._shared.wall_ns())

    @property
    def holds_from(self) -> int | None:
        return self._joiner.holds_from if self.phase is FeedPhase.UP else None

    @property
    def interruptions(self) -> int:
        return self._journal.runs + (self._journal.levels is None)

    @property
    def is_stale(self) -> bool:
        return bool(self._journal.stale_reason)

    def has_reached(self, from_ns: int) -> bool:
        return not self._joiner.is_holding and self._journal.is_settled and self._journal.last_row[1] >= from_ns

    def _hold(self) -> None:
        self._joiner.hold(attempt=self._records.attempt, amount_unit=self._amount_unit())

    def _join(self, cut: FeedCut) -> None:
        self._joiner.take_over(cut, self._journal, self._shared.wall_ns())
        self._journal.announce()
        self._wake()

    def _follow_cut(self) -> None:
        journal = self._journal
        if self._joiner.follow(journal) and journal.last_row[0] < journal.published:
            # The row numbers have fallen, so publish a snapshot to reset the number that subscribers compare with
            # heartbeats.
            journal.announce()

    def _position(self, *, is_proved: bool) -> FeedCut:  # noqa: ARG002 - its rows prove their own time
        self.output.batch.flush()
        journal = self._journal
        if self._joiner.cut is not None:
            return self._joiner.cut
        number, time_ns = journal.last_row
        if not journal.is_settled:
            return FeedCut(number=number, time=journal.received_ns)
        last = book_state_id(journal.sequence, journal.levels)
        is_whole = journal.levels is not None
        return FeedCut(is_whole=is_whole, number=number, time=time_ns, until=journal.time_ns, last=last)

    def _open(self, lane: Lane) -> bool:
        engine = self._driver.engine
        levels = self._journal.levels
        if levels is None or self._topics.has_depths or self._joiner.is_holding:
            return False
        if (expected := engine.expected) is None:
            return False
        terms = self._lane_terms(is_suppressed=bool(self._journal.stale_reason))
        stamp = self.output.next_stamp
        return lane.native.open_book(
            lane.symbol, self._records.ticker, levels, engine.refresh_prices, stamp, terms, expected
        )

    def _drain(self, lane: Lane) -> bool:
        if (run := lane.native.drain_book(lane.symbol)) is None:
            return False
        records, numbers, received_ns = run
        for messages, count in records:
            self.output.batch.add_framed(messages, count)
        if records:
            self.on_heard()
        state = RunState._make(numbers)
        taken = state.number - self._journal.last_row[0]
        self._driver.on_taken(taken)
        self._driver.engine.advance(state, received_ns)
        if self._driver.engine.has_deadline:
            self._wake()
        if not self._journal.stale_reason:
            self._shared.stamper.skip(self.output.topic, taken)
            self._shared.counters.add("live.book.native", taken)
            self.output.emitted += taken
        return True

    def _update_staleness(self, now_ns: int) -> None:
        engine = self._driver.engine
        wall_ns = self._shared.wall_ns()
        engine.check(now_ns, wall_ns, self.market.end(engine.exchange_ns, wall_ns))

    def _publish(self, body: bytes) -> None:
        output = self.output
        if not output.is_open:
            return
        output.emitted += 1
        output.publish(output.topic, _TYPE_ID + body)
        if self._journal.levels is None:
            _LOG.warning("book_invalidated", ticker=self._records.ticker, reason=self._journal.reason)
        elif self._journal.stale_reason:
            self._shared.counters.add("live.book.withheld")
            self._shared.warnings.warn("book_withheld", ticker=self._records.ticker, reason=self._journal.stale_reason)
