"""The feed of a kind without consecutive ids, such as quotes."""

from __future__ import annotations

import copy
from collections.abc import Callable, Sequence
from typing import Any

import structlog

from ingestors.engine.pauses import PAUSE_NS
from ingestors.engine.values import Listing
from ingestors.exchanges.quotes import best_of
from ingestors.feeds.dependencies import FeedDependencies, unlimited_lease_end_ns
from ingestors.feeds.engine.commands import FeedPhase
from ingestors.feeds.engine.messages.engine import MessageEngine
from ingestors.feeds.engine.messages.order import is_dated
from ingestors.feeds.engine.records import FeedRecordEncoder
from ingestors.feeds.engine.values import (
    BadMessage,
    Connected,
    ConnectionAssigned,
    Disconnected,
    Messages,
    SocketEvent,
    Stalled,
)
from ingestors.feeds.engine.witness import BestLevels
from ingestors.feeds.kinds.witnessed import WitnessedFeed
from ingestors.feeds.lanes import Lane
from relay.model.kinds.registry import KINDS, QUOTE
from relay.model.ranges import Range
from relay.protocol.deadlines import LEASE_NS, WORK_HEARTBEAT_NS
from relay.protocol.topics import SNAPSHOT_MARK
from relay.protocol.v1.book_pb2 import Quote
from relay.protocol.v1.work_pb2 import FeedCut

__all__ = ["MessageFeed"]

_LOG = structlog.get_logger(__name__)


class MessageFeed(WitnessedFeed):
    """Drives a :class:`MessageEngine`, and publishes and logs its messages.

    Nothing is published once the lease has ended, because the next attempt may publish the same messages.
    """

    def __init__(
        self,
        listing: Listing,
        engine: MessageEngine,
        records: FeedRecordEncoder,
        shared: FeedDependencies,
        resubscribe: Callable[[], None],
        *,
        lane: Lane | None = None,
        lease_end_ns: Callable[[], int] = unlimited_lease_end_ns,
    ) -> None:
        super().__init__(listing, records, shared, lane=lane, lease_end_ns=lease_end_ns)
        self._engine = engine
        self._resubscribe = resubscribe
        self._kind = KINDS[records.kind]
        self._type_id = bytes([self._kind.type_id])
        self._unit = self._amount_unit() if self._kind is QUOTE else ""
        self._current = b""
        """The present state with its stamp, for a new subscriber."""
        self._best: BestLevels | None = None
        self._best_state: Any = None
        """The state from which ``_best`` was converted. Witnesses ask for that of a quiet market again and again."""
        self._reported_phase = engine.state
        self._is_resubscribing = False
        if self._kind.has_state:
            engine.treat_messages_as_states()

    def on_event(self, event: SocketEvent) -> None:
        with self.gate.closed():
            match event:
                case Messages() if not self._is_leased():
                    self._interrupt()
                case Messages():
                    self._on_messages(event)
                case Connected():
                    self._on_connected()
                case ConnectionAssigned(_, freshness, is_continued):
                    self.freshness = freshness
                    if self._engine.on_connection_assigned(freshness, is_continued=is_continued):
                        self._publish_and_log(())
                        self._current = b""
                case Disconnected():
                    self._end_run_at_last_pong()
                    self._interrupt()
                case Stalled():
                    self._interrupt(FeedPhase.MUTE)
                case BadMessage():
                    # The message that could not be read is missing from the run.
                    self._note_unreadable(event)
                    self._interrupt()
                    self._subscribe_again()
            self._wake()

    def on_timer(self, now_ns: int) -> None:
        self._update_staleness(now_ns)
        self.idle_while = None if self._may_be_overtaken(now_ns) else self.freshness.stale_reason

    def on_alive(self, wall_ns: int, *, lag_ns: int = 0) -> None:
        self.gate.collect()
        now_ns = self._shared.monotonic_ns()
        if self._engine.state is self._reported_phase and self._stays_fresh(now_ns):
            # The check then only follows the clocks, so the lane can stay open.
            self._engine.check(now_ns, self._shared.wall_ns())
        else:
            self._update_staleness(now_ns)
        self._engine.on_alive(wall_ns)
        super().on_alive(wall_ns, lag_ns=lag_ns)

    def heartbeat(self) -> None:
        self.flush()
        engine = self._engine
        self._reported_phase = engine.state
        stamped = self._publish_heartbeat(
            self._reported_phase,
            last_number=engine.numbering.last_number,
            reached_ns=max(engine.numbering.newest_ns, engine.quiet_until_ns),
            quiet_until_ns=engine.quiet_until_ns,
            gap_count=engine.gap_count,
        )
        self.output.log_heartbeat(stamped)

    def stop(self) -> None:
        self._interrupt(FeedPhase.DOWN)
        self.heartbeat()

    def heartbeat_needed_ns(self) -> int:
        """Request every heartbeat while a feed of states, such as quotes, is up and has live readers.

        Triggers evaluate a state only after an UP heartbeat has followed it.
        """
        if self.has_live_readers and self._kind.has_state and self._engine.state is FeedPhase.UP:
            return 0
        return super().heartbeat_needed_ns()

    def on_subscription(self, topic: bytes, *, is_on: bool) -> None:
        if not is_on or SNAPSHOT_MARK not in topic:
            return
        self._update_staleness(self._shared.monotonic_ns())
        if self._current and not self._engine.staleness.reason:
            self.output.repeat(topic, self._current)

    def flush(self) -> bool:
        self.gate.collect()
        self._store_late_states()
        was_waiting = self.output.flush()
        self.output.count_dropped()
        return was_waiting

    @property
    def phase(self) -> FeedPhase:
        return self._engine.health

    def reason(self, phase: FeedPhase) -> str:
        return super().reason(phase) or (self._engine.reason if phase is FeedPhase.MUTE else "")

    @property
    def best(self) -> BestLevels | None:
        if (lane := self.gate.opened) is not None and (levels := lane.native.quote_levels(lane.symbol)):
            return BestLevels.of(*levels)
        if (state := self._engine.present) is not self._best_state:
            self._best_state = state
            self._best = None if state is None else best_of(state)
        return self._best

    @property
    def is_waiting(self) -> bool:
        return self._engine.present is None

    def heard(self) -> int | None:
        count = self._engine.heard
        if count is None or (lane := self.gate.opened) is None:
            return count
        return count + lane.native.quote_count(lane.symbol)

    def newest_sequence(self) -> int | None:
        if self.gate.collect():
            self.on_activated()
        after = self._engine.order.after
        return None if after is None else after[0]

    def on_witnessed(self, wall_ns: int, *, is_doubted: bool, lead_ns: int) -> None:
        self.witnessed_ns = wall_ns
        if not is_doubted:
            self._engine.on_witnessed(wall_ns, is_doubted=False, lead_ns=lead_ns)
            return
        # The next message may begin a new run, which a lane cannot do.
        with self.gate.closed():
            self._engine.on_witnessed(wall_ns, is_doubted=True, lead_ns=lead_ns)

    @property
    def holds_from(self) -> int | None:
        return 0 if self._engine.health is FeedPhase.UP else None

    @property
    def interruptions(self) -> int:
        held = self._engine.joiner.held
        return self._engine.numbering.breaks if held is None else held.interruptions

    @property
    def is_stale(self) -> bool:
        return bool(self._engine.staleness.reason) or self.is_connection_stale

    def has_reached(self, from_ns: int) -> bool:  # noqa: ARG002 - the successor finds its place by the last message
        return not self._engine.numbering.is_undecided and not self._engine.staleness.reason

    def can_repeat(self, mark: FeedCut) -> bool:
        return self._engine.joiner.holds_all_after(self._kind.message.FromString(mark.last), mark.until)

    def place(self) -> FeedCut | None:
        place = super().place()
        return (
            place if place is not None and self._engine.order.has_stream_position(self._engine.numbering.last) else None
        )

    def cut(self, *, is_proved: bool) -> FeedCut | None:
        with self.gate.closed():
            self._engine.flush_late_state()
        return super().cut(is_proved=is_proved)

    def _hold(self) -> None:
        self._engine.joiner.hold()

    def _join(self, cut: FeedCut) -> None:
        last = self._kind.message.FromString(cut.last) if cut.last else None
        ready = self._engine.continue_after(last, cut.until, self._shared.wall_ns(), is_whole=cut.is_whole)
        # After a failover, publish only the newest state: subscribers may have seen states beyond the last logged
        # position.
        is_outdated = cut.is_mark and self._kind.has_state and not self._kind.is_repaired
        self._publish_and_log(ready[-1:] if is_outdated else ready)
        if self._kind.has_state and not self._current and self._engine.numbering.is_whole:
            self._current = self._type_id + cut.last
        self._wake()

    def _position(self, *, is_proved: bool) -> FeedCut:
        numbering = self._engine.numbering
        if numbering.last is None:
            return FeedCut()
        last = copy.copy(numbering.last)
        if self._unit:
            last.amount_unit = self._unit
        return FeedCut(
            is_whole=is_proved and numbering.is_whole,
            number=last.number,
            time=last.timestamp,
            until=numbering.newest_ns,
            last=last.SerializeToString(),
        )

    def _open(self, lane: Lane) -> bool:
        ticker = self._records.ticker
        if (expected := self._engine.expected) is None:
            return False
        if self.freshness.connection and str(self.market.listing.ticker) not in self.freshness.begun:
            # Keep the lane closed until the freshness tracker has seen the subscription's first state. The tracker
            # ignores the delay of the first state that it sees, which must not be a later one.
            return False
        terms = self._lane_terms(is_suppressed=bool(self._engine.staleness.reason))
        stamp = self.output.next_stamp
        return lane.native.open_quotes(lane.symbol, ticker, lane.decimals, self._unit, stamp, terms, expected)

    def _drain(self, lane: Lane) -> bool:
        if (run := lane.native.drain_quotes(lane.symbol)) is None:
            return False
        output = self.output
        records, (taken, published), body, published_ns, newest_ns, leads, late, recent = run
        for messages, count in records:
            output.batch.add_framed(messages, count)
        if records or not published:
            self.on_heard()
        last = Quote.FromString(body)
        last.amount_unit = ""
        self._engine.advance(taken, last, newest_ns, leads, map(Quote.FromString, late), recent)
        self._store_late_states()
        output.newest_ns = self._engine.numbering.newest_ns
        if published:
            stamper = self._shared.stamper
            stamper.skip(output.topic, published - 1)
            self._current = stamper.stamp(output.topic, self._type_id + body, now_ns=published_ns)
            self._shared.counters.add("live.quote.messages", published)
            self._shared.counters.add("live.quote.native", published)
            output.emitted += published
        return True

    def _stays_fresh(self, now_ns: int) -> bool:
        """Return whether the lane is open, and the feed was fresh and still is."""
        staleness = self._engine.staleness
        if self.gate.opened is None or staleness.reason or staleness.freshness is None or self.market.may_end:
            return False
        return staleness.suppressed is None and not staleness.freshness.check(now_ns)

    def _update_staleness(self, now_ns: int) -> None:
        """Update the feed's staleness, and send a heartbeat at once if its phase has changed."""
        engine = self._engine
        if not self._kind.has_state or engine.state is FeedPhase.DOWN:
            return
        if engine.staleness.reason and self._may_be_overtaken(now_ns):
            # Stay stale, because recovering could begin a run that displaces the other attempt's.
            return
        with self.gate.closed():
            wall_ns = self._shared.wall_ns()
            self._publish_and_log(engine.check(now_ns, wall_ns, self.market.end(engine.exchange_ns, wall_ns)))
        if engine.state is not self._reported_phase:
            self.heartbeat()

    def _may_be_overtaken(self, now_ns: int) -> bool:
        """Return whether another attempt may have the feed. After a long pause, the manager's notice takes a moment."""
        pause = self._shared.pauses.recent(now_ns, PAUSE_NS)
        was_long = pause is not None and pause.end_ns - pause.start_ns >= LEASE_NS - WORK_HEARTBEAT_NS
        return self.is_overtaken or was_long

    def _on_connected(self) -> None:
        if self._is_resubscribing and self._engine.present is not None:
            # End the run that the old subscription's messages began, since messages between the subscriptions are lost.
            self._interrupt()
        self._is_resubscribing = False
        self._engine.on_connected()

    def _on_messages(self, event: Messages, *, is_stored: bool = True) -> None:
        if event.was_held and all(map(self._engine.is_passed, event.messages)):
            # Skip buffered states that are older than the last numbered one. Duplicates were dropped from the buffer,
            # so these states would form an incomplete run that replaces the complete one.
            return
        ready, fault = self._engine.on_messages(
            event.messages, self._shared.wall_ns(), are_new=event.are_new, are_timely=event.are_timely
        )
        self._publish_and_log(ready, is_stored=is_stored)
        if not is_stored:
            self._engine.joiner.discard()
        if fault:
            self._current = b""
            self._shared.counters.add(f"live.{self._kind.name}.resynchronized")
            _LOG.warning("feed_out_of_sequence", ticker=event.ticker, kind=self._kind.name, reason=fault)
            self._subscribe_again()

    def _end_run_at_last_pong(self) -> None:
        """Make the end of a run without exchange times missing, from the sending of the last answered ping on.

        After a pause of this process, its last states have times of receipt at which the connection had already ended.
        """
        numbering = self._engine.numbering
        pinged_ns = self.freshness.answered_ping_ns
        if pinged_ns is None or not numbering.is_unbroken or not self._kind.has_state or is_dated(numbering.last):
            return
        start_ns = pinged_ns + self._shared.wall_ns() - self._shared.monotonic_ns()
        if lost := Range(start_ns, max(start_ns, numbering.newest_ns, self._engine.quiet_until_ns)):
            self.heartbeat()
            self.output.log_loss(lost, "pong")

    def _interrupt(self, phase: FeedPhase = FeedPhase.CONNECTING) -> None:
        with self.gate.closed():
            self._engine.on_interrupted(phase)
        self._current = b""

    def _publish_and_log(self, ready: Sequence[Any], *, is_stored: bool = True) -> None:
        """Publish messages, and log what the engine has to store."""
        output = self.output
        counters = self._shared.counters
        for message in ready:
            if self._unit:
                message.amount_unit = self._unit
            self._current = output.publish(output.topic, self._type_id + message.SerializeToString())
            # The manager repairs a client's loss from single, stamped records only.
            if self._kind.is_repaired and not output.log(self._current):
                counters.add(f"live.{self._kind.name}.dropped")
        self._store_late_states()
        rows = self._engine.take_rows()
        if rows and is_stored and not self._kind.is_repaired:
            for row in rows:
                output.store(row.SerializeToString())
            self.on_activated()
        if ready:
            counters.add(f"live.{self._kind.name}.messages", len(ready))
        output.emitted += len(ready)
        output.newest_ns = self._engine.numbering.newest_ns

    def _store_late_states(self) -> None:
        if not (late := self._engine.numbering.take_late_states()):
            return
        if self._kind.late is None:
            self._shared.counters.add(f"live.{self._kind.name}.dropped", len(late))
            return
        for state in late:
            self.output.store_late(state.SerializeToString())
        self._shared.counters.add(f"live.{self._kind.name}.late", len(late))
        self.on_activated()

    def _subscribe_again(self) -> None:
        self._is_resubscribing = True
        self._resubscribe()
