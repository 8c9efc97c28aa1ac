"""The feed of a kind without consecutive ids, as a pipeline.

::

    message ─► MessageOrder ─► MessageJoiner ─► Numbering ─► rows to store
                                                    └─► StateStaleness ─► messages to publish

A state, such as a quote, is published only while its connection is fresh. A late state stays in its run of consecutive
numbers if it has an exchange time, or if only the ingestor's backlog delayed it. Any other ends the run, and is stored
as a late state.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from itertools import groupby
from operator import attrgetter
from typing import Any, NamedTuple

from ingestors.feeds.engine.commands import FeedPhase
from ingestors.feeds.engine.freshness import MUTE_SILENCE_NS, SILENT, ConnectionFreshness
from ingestors.feeds.engine.messages.joiner import MessageJoiner
from ingestors.feeds.engine.messages.numbering import Numbering
from ingestors.feeds.engine.messages.order import MessageOrder, is_dated
from ingestors.feeds.engine.messages.staleness import StateStaleness
from ingestors.feeds.engine.ordering import OutOfSequence, Sequencer
from ingestors.feeds.engine.positions import QuoteLevels
from ingestors.feeds.engine.quiet import QuietTimeTracker
from relay.model.books.validity import TimestampCheck
from relay.model.scaled import INT64_MAX

__all__ = ["LaneAcceptConditions", "MessageEngine"]

_WITNESS_AGE_MAX_NS = 10**9
"""How much older than its request a witness's answer may be."""
_WAITING = "waiting for the exchange's first message since the subscription"


class LaneAcceptConditions(NamedTuple):
    """The conditions under which a lane may number and store the next message.

    Attributes:
        number: the last message's number; 0 if its run has ended.
        after_sequence, after_ns: the message's sequence and time must exceed these, unless they are None.
        leads: see :attr:`~relay.model.books.validity.TimestampCheck.leads`.
        positioned: see :attr:`MessageOrder.last_positioned`.
    """

    number: int
    after_sequence: int | None
    after_ns: int | None
    newest_ns: int
    leads: tuple[int, int] | None
    positioned: tuple[int, QuoteLevels] | None


class MessageEngine:
    """Connects the stages of one feed, and keeps the state of its subscription.

    Args:
        sends_changes_only: the exchange answers a subscription with no present state.
        attempt: the job's attempt number.

    Attributes:
        present: the subscription's newest message, whether it was published or not.
    """

    def __init__(
        self,
        make_sequencer: Callable[[], Sequencer],
        *,
        quiet_ns: int,
        sends_changes_only: bool = False,
        attempt: int = 0,
    ) -> None:
        self._sends_changes_only = sends_changes_only
        self._margin_ns = quiet_ns
        self._quiet = QuietTimeTracker()
        self.order = MessageOrder(make_sequencer)
        self.joiner = MessageJoiner(self.order)
        self.numbering = Numbering(self.order, self._quiet, attempt)
        self.staleness = StateStaleness()
        self._phase = FeedPhase.CONNECTING
        self._message_counter = 0
        self._witnessed_ns = INT64_MAX
        self._is_doubted = False
        self._may_be_mute = False
        self._is_at_first_state = False
        self.present: Any = None

    @property
    def state(self) -> FeedPhase:
        """The phase that heartbeats report."""
        return FeedPhase.MUTE if self._phase is FeedPhase.UP and self.reason else self._phase

    @property
    def health(self) -> FeedPhase:
        """The phase on the status page. A feed that only waits for its market's next change counts as working."""
        return self._phase if self._sends_changes_only and not self.staleness.reason else self.state

    @property
    def is_subscribed(self) -> bool:
        """Whether the exchange has confirmed the subscription."""
        return self._phase is FeedPhase.UP

    @property
    def heard(self) -> int | None:
        """A count that rises with the channel's messages, repeats included; None if none can be expected."""
        return self._message_counter if self._phase is FeedPhase.UP and not self.staleness.ended else None

    @property
    def reason(self) -> str:
        """Why a subscribed feed has no present state. Some exchanges send none until it changes."""
        return self.staleness.reason or (_WAITING if self.joiner.is_waiting else "")

    @property
    def gap_count(self) -> int:
        """How many runs of consecutive numbers have ended."""
        return self.numbering.gap_count

    @property
    def quiet_until_ns(self) -> int:
        """No message after the last numbered one has a time before this; 0 if that is not known."""
        return self._quiet.until_ns

    @property
    def exchange_ns(self) -> int:
        """The exchange's current time, estimated from the connection; 0 if unknown."""
        return 0 if self.staleness.freshness is None else self.staleness.freshness.exchange_ns

    @property
    def expected(self) -> LaneAcceptConditions | None:
        """The conditions for a lane to take messages; None if the engine must handle the next one."""
        numbering = self.numbering
        timestamps = self.order.timestamps
        if timestamps is None or (after := self.order.lane_after) is None or self.heard is None:
            return None
        is_joining = self.joiner.is_at_join_point or self.joiner.is_waiting or self._may_be_mute
        if is_joining or self._is_doubted or numbering.is_undecided or timestamps.is_suspect:
            return None
        number = (numbering.last_number or 0) if numbering.is_unbroken else 0
        return LaneAcceptConditions(number, *after, numbering.newest_ns, timestamps.leads, self.order.last_positioned)

    def advance(
        self,
        count: int,
        last: Any,
        newest_ns: int,
        leads: tuple[int, int] | None,
        late: Iterable[Any] = (),
        recent: Sequence[tuple[QuoteLevels, int]] = (),
    ) -> None:
        """Record the messages that a lane has handled under the conditions of :attr:`expected`.

        Args:
            last: the lane's last message, without its amount unit.
            late: earlier states that arrived late and have no number.
            recent: the levels and times of receipt of the last states, if they have positions.
        """
        for state in late:
            self._replace_suppressed_state(state)
        self.order.follow(last, leads, recent)
        self._message_counter += count
        self._is_at_first_state = False
        self.present = last
        if last.number:
            self.numbering.follow(last, newest_ns)
            self._quiet.on_live(last.timestamp, last.received_at)
        else:
            self.numbering.break_run()
        if self.staleness.reason:
            self._replace_suppressed_state(last)

    def treat_messages_as_states(self) -> None:
        """Treat messages as states: each replaces the one before, so their timestamps must be in order."""
        self.order.timestamps = TimestampCheck()
        self.joiner.is_waiting = True

    def on_messages(
        self, messages: Sequence[Any], wall_ns: int, *, are_new: bool = False, are_timely: bool = False
    ) -> tuple[list[Any], str]:
        """Return the numbered messages to publish, and the reason to subscribe again if there is one.

        Args:
            are_new, are_timely: see :class:`~ingestors.feeds.engine.values.Messages`.
        """
        self.staleness.notice()
        self._message_counter += 1
        ready: list[Any] = []
        frame: list[Any] = []
        for index, message in enumerate(messages):
            try:
                ordered = self._order_message(message, is_new=are_new)
            except OutOfSequence as error:
                self.on_interrupted()
                self._store_unordered_states(messages[index:])
                return ready, str(error) or "a message was out of sequence"
            if self.joiner.held is not None:
                self._buffer_for_takeover(ordered)
            elif self.joiner.is_at_join_point and not self.order.carries_states:
                frame += ordered
            else:
                ready += self._join_and_number(ordered, wall_ns, are_timely=are_timely)
        return self._join_and_number_events(frame, wall_ns) if frame else ready, ""

    def is_passed(self, message: Any) -> bool:
        """Return whether a subscription's first state is older than the last numbered state."""
        order = self.order
        last = self.numbering.last
        if not self.joiner.is_waiting or last is None or not order.has_stream_position(message):
            return False
        return order.after is not None and order.position(message) < order.position(last)

    def continue_after(self, last: Any, until_ns: int, wall_ns: int, *, is_whole: bool) -> list[Any]:
        """Continue after another attempt's last message, which may be None. Return the buffered messages after it.

        Args:
            until_ns: the highest timestamp of that attempt.
            is_whole: that attempt missed nothing until this one was subscribed, so its run may continue.
        """
        is_continued = is_whole and last is not None and self.joiner.holds_all_after(last, until_ns)
        held = self.joiner.release(last, until_ns)
        if last is None:
            # None of the buffered messages is stored yet, so the newest one's time must not raise those of the others.
            self.numbering.newest_ns = 0
            return self._join_and_number(held, wall_ns)
        self.numbering.follow(last, until_ns)
        self.numbering.is_unbroken = is_continued
        if is_continued:
            self.joiner.is_waiting = False
            self._is_at_first_state |= not held
            self.present = self.present or last
            newest = held[-1] if held else last
            self._quiet.on_live(newest.timestamp, newest.received_at)
        if self.order.carries_states:
            return self._states_after(last, held, wall_ns)
        frames = groupby(held, key=attrgetter("received_at"))
        return [one for _, frame in frames for one in self._join_and_number_events(list(frame), wall_ns)]

    def take_rows(self) -> list[Any]:
        """Return the messages to store since the last call."""
        return self.numbering.take_rows()

    def on_connected(self) -> None:
        """Record that the ticker is subscribed."""
        self._phase = FeedPhase.UP

    def on_connection_assigned(self, freshness: ConnectionFreshness, *, is_continued: bool = False) -> bool:
        """Judge freshness by this connection from now on. Return whether that discards a stale last state."""
        self.staleness.notice()
        previous = self.staleness.freshness
        self._may_be_mute = previous is not None and previous.has_mute_channel and self._witnessed_ns != INT64_MAX
        if is_continued and self.staleness.reason:
            # The next check finds the feed fresh, and publishes the suppressed state.
            self.staleness.freshness = freshness
            return False
        is_lost = bool(self.staleness.reason) and freshness is not self.staleness.freshness
        if is_lost:
            self.on_interrupted(self._phase)
        self.staleness.follow(freshness)
        return is_lost

    def on_stalled(self) -> None:
        """Treat states as late until the next :meth:`check`. This is for captures, which have no freshness tracker."""
        self.staleness.reason = SILENT

    def check(self, monotonic_ns: int, wall_ns: int, ended: str = "") -> list[Any]:
        """Update the feed's staleness. Once it is fresh again, return the newest suppressed state.

        Args:
            ended: why the market no longer exists, if so.
        """
        self._quiet.on_clocks(monotonic_ns, wall_ns)
        state = self.staleness.check(monotonic_ns, ended)
        if self.staleness.freshness is not None and self.order.timestamps is not None:
            self.order.timestamps.follow_connection(self.staleness.freshness.lead_ns(monotonic_ns, wall_ns))
        if state is None:
            return []
        if not state.number:
            self.numbering.number(state, wall_ns)
        return [state]

    def on_interrupted(self, state: FeedPhase = FeedPhase.CONNECTING) -> None:
        """End the run and reset all stages, because messages may be missed from now on."""
        self._phase = state
        self.present = None
        self.order.restart(has_passed_on=self.joiner.held is None)
        self.joiner.discard()
        self.joiner.is_waiting = self.order.carries_states
        self._replace_suppressed_state(None)
        self.numbering.on_interrupted()
        self._quiet.on_interrupted()

    def flush_late_state(self) -> None:
        """Store the newest state as late if it is suppressed or suspect, because this attempt ends."""
        self.numbering.flush_suspect_messages()
        if self.staleness.suppressed is not None and not self.staleness.suppressed.number:
            self._replace_suppressed_state(None)

    def break_run(self) -> None:
        """See :meth:`Numbering.break_run`."""
        self.numbering.break_run()

    def on_alive(self, wall_ns: int) -> None:
        """Extend the quiet time, given that all messages sent before this local time have arrived."""
        if wall_ns > 0 and self.numbering.is_unbroken and not self.staleness.reason:
            wall_ns = min(wall_ns, self._witnessed_ns + self._margin_ns - _WITNESS_AGE_MAX_NS)
            self._quiet.on_alive(wall_ns, margin_ns=self._margin_ns, newest_ns=self.numbering.newest_ns)

    def on_witnessed(self, wall_ns: int, *, is_doubted: bool, lead_ns: int = INT64_MAX) -> None:
        """Record that the channel worked until ``wall_ns``.

        Args:
            is_doubted: it may have been mute since, so the next new message begins a new run.
            lead_ns: the wall clock is ahead of the exchange's by at most this.
        """
        if self._is_at_first_state:
            # A first state's timestamp may be very old, so it cannot measure the clock offset.
            self._quiet.limit_offset(lead_ns)
        self._witnessed_ns = wall_ns
        self._is_doubted = is_doubted

    def _replace_suppressed_state(self, state: Any) -> None:
        """Replace the state that is withheld while the feed is stale, and store the previous one as late.

        The newest state is not stored as late, because it will be the first of the next run.
        """
        replaced = self.staleness.suppressed
        if replaced is not None and not replaced.number:
            self.numbering.number_late_state(replaced)
        self.staleness.suppressed = state

    def _store_unordered_states(self, messages: Sequence[Any]) -> None:
        """Store states that are out of sequence as late. A shadow leaves that to the attempt that has the feed."""
        if self.order.carries_states and self.joiner.held is None:
            self.numbering.number_unordered_states(messages)

    def _order_message(self, message: Any, *, is_new: bool) -> Sequence[Any]:
        if (is_confirmed := self.order.check_time(message)) is not None:
            self.numbering.resolve_suspect_messages(is_confirmed=is_confirmed)
        ordered = self.order.take(message, self.numbering.newest_ns, is_new=is_new)
        if ordered and self._may_have_missed_states(ordered[0]):
            self.numbering.break_run()
        self._may_be_mute = False
        if ordered and self._is_doubted:
            # This does not count as an interruption, because a standby's silence would be doubted too.
            self.numbering.is_unbroken = False
            self._is_doubted = False
        if ordered:
            self._is_at_first_state = self.present is None
            self.present = ordered[-1]
        return ordered

    def _may_have_missed_states(self, state: Any) -> bool:
        """Return whether a new connection's first state follows a silence on one that had other mute channels."""
        if not self._may_be_mute or self.present is None:
            return False
        return bool(state.received_at - self.present.received_at >= MUTE_SILENCE_NS)

    def _buffer_for_takeover(self, ordered: Sequence[Any]) -> None:
        for message in ordered:
            self.joiner.is_waiting = False
            has_wrong_time = self.order.is_suspect if is_dated(message) else bool(self.staleness.reason)
            if has_wrong_time:
                self.joiner.discard()
            else:
                self.joiner.add(message)
                self.numbering.newest_ns = max(self.numbering.newest_ns, message.timestamp)

    def _join_and_number(self, ordered: Sequence[Any], wall_ns: int, *, are_timely: bool = False) -> list[Any]:
        """Pass messages through the joiner and the numbering; return those to publish."""
        numbering = self.numbering
        staleness = self.staleness
        ready = []
        for message in ordered:
            if not self.joiner.admits(message, numbering.last, is_unbroken=numbering.is_unbroken):
                continue
            if not staleness.reason:
                numbering.number(message, wall_ns)
                ready.append(message)
                continue
            self._replace_suppressed_state(message)
            if is_dated(message) or are_timely or (numbering.is_unbroken and staleness.is_only_backlog):
                numbering.number(message, wall_ns)
            else:
                numbering.break_run()
        return ready

    def _join_and_number_events(self, frame: Sequence[Any], wall_ns: int) -> list[Any]:
        events, may_have_lost = self.joiner.new_events(frame)
        if may_have_lost:
            self.numbering.break_run()
        return self._join_and_number(events, wall_ns)

    def _states_after(self, last: Any, held: Sequence[Any], wall_ns: int) -> list[Any]:
        ready = self._join_and_number(self.joiner.states_from(last, held), wall_ns)
        if not held:
            return ready
        # A new run begins with the present state, as that of any new attempt does.
        self.joiner.is_waiting = self.numbering.last is last and not self.numbering.is_unbroken
        return self._join_and_number(held[-1:], wall_ns) if self.joiner.is_waiting else ready
