"""The feed of a kind without consecutive ids: it orders messages by the adapter's strategy, and numbers them.

A run of numbers starts at the wall clock in microseconds and counts up by one. Every interruption starts a new run. So
consecutive numbers prove that nothing was missed, as trade ids do, and the evidence rule applies unchanged.

A state, such as a quote, is published only while its connection is proved. A late one is still stored if the exchange
has dated it; one that has only its time of receipt ends the run, unless it was read on time and has waited only here.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import groupby
from operator import attrgetter
from typing import Any, NamedTuple

from ingestors.engine.feeds.commands import FeedPhase
from ingestors.engine.feeds.ordering import Distinct, Latest, OutOfSequence, Rising, Sequencer
from ingestors.engine.feeds.proof import ConnectionProof
from ingestors.engine.feeds.quiet import QuietTime
from ingestors.engine.feeds.shadow import Held, Seam
from relay.protocol.books.validity import STEP_NS, TimestampCheck
from relay.protocol.scaled import INT64_MAX

__all__ = ["MessageEngine", "NextState"]

_OVERLAP_NS = 10 * 10**9
_STALE_NS = 10**9
"""How much older than its request a witness's answer may be."""
_WAITING = "waiting for the exchange's first message since the subscription"


class NextState(NamedTuple):
    """The conditions under which a lane may number and store the next message.

    Attributes:
        number: of the last message; 0 if its run has ended.
        after_sequence, after_ns: the message's sequence and time must exceed these, unless they are None.
        leads: see :attr:`~relay.protocol.books.validity.TimestampCheck.leads`.
    """

    number: int
    after_sequence: int | None
    after_ns: int | None
    newest_ns: int
    leads: tuple[int, int] | None


class MessageEngine:
    """State of one feed.

    Args:
        sends_changes_only: the exchange answers a subscription with no present state.

    Attributes:
        last_number, newest_ns: of the newest message.
        gap_count: runs that have ended.
        breaks: how often a run was interrupted, also where no other has begun yet.
        doubt: why the last published message may not be the present state.
        last: the message of ``last_number``.
        present: the subscription's newest message, whether it was published or not.
        held: a shadow's ordered messages, which are not numbered before :meth:`succeed`.
    """

    def __init__(
        self, make_sequencer: Callable[[], Sequencer], *, quiet_ns: int, sends_changes_only: bool = False
    ) -> None:
        self._sends_changes_only = sends_changes_only
        self._make_sequencer = make_sequencer
        self._sequencer = make_sequencer()
        self._margin_ns = quiet_ns
        self._quiet = QuietTime()
        self._is_unbroken = False
        self._phase = FeedPhase.CONNECTING
        self._proof: ConnectionProof | None = None
        self._timestamps: TimestampCheck | None = None
        self._rows: list[Any] = []
        self._suspects: list[Any] = []
        self._withheld: Any = None
        self._ended = ""
        self._is_waiting = False
        self._seam: Seam | None = None
        self.held: Held[Any] | None = None
        self._heard = 0
        self._witnessed_ns = INT64_MAX
        self._is_unproved = False
        self._is_at_first_state = False
        self.present: Any = None
        self.last: Any = None
        self.last_number: int | None = None
        self.newest_ns = self.gap_count = self.breaks = 0
        self.doubt = ""

    @property
    def state(self) -> FeedPhase:
        """The phase that heartbeats report."""
        return FeedPhase.MUTE if self.is_subscribed and self.reason else self._phase

    @property
    def health(self) -> FeedPhase:
        """The phase on the status page. A feed that only waits for its market's next change counts as working."""
        return self._phase if self._sends_changes_only and not self.doubt else self.state

    @property
    def is_subscribed(self) -> bool:
        """Whether the exchange has confirmed the subscription."""
        return self._phase is FeedPhase.UP

    @property
    def heard(self) -> int | None:
        """A count that rises with the channel's messages, repeats included; None if none can be expected."""
        return self._heard if self.is_subscribed and not self._ended else None

    @property
    def reason(self) -> str:
        """Why a subscribed feed has no present state. Some exchanges send none until it changes."""
        return self.doubt or (_WAITING if self._is_waiting else "")

    @property
    def quiet_until_ns(self) -> int:
        """No message after :attr:`last_number` has a time before this; 0 if that is not known."""
        return self._quiet.until_ns

    @property
    def is_unbroken(self) -> bool:
        """Whether the next message would continue the run, and all of it has been stored."""
        return self._is_unbroken and not self._suspects

    @property
    def is_undecided(self) -> bool:
        """Whether the last message waits for the next to confirm its timestamp."""
        return bool(self._suspects)

    @property
    def exchange_ns(self) -> int:
        """The exchange's present time as far as the connection shows it; 0 if it does not."""
        return 0 if self._proof is None else self._proof.exchange_ns

    @property
    def expected(self) -> NextState | None:
        """The conditions for a lane to take messages; None if the engine must handle the next one."""
        sequencer = self._sequencer
        if self._timestamps is None or not isinstance(sequencer, Latest | Rising) or self._seam is not None:
            return None
        if self._is_unproved:
            return None
        if not self.is_subscribed or self._is_waiting or self._suspects or self._timestamps.is_suspect or self._ended:
            return None
        number = (self.last_number or 0) if self._is_unbroken else 0
        return NextState(number, *sequencer.after, self.newest_ns, self._timestamps.leads)

    def advance(self, last: Any, newest_ns: int, leads: tuple[int, int] | None) -> None:
        """Account for messages that were as :attr:`expected`. ``last`` is without an amount unit."""
        number = last.number
        last.number = 0
        self._sequencer.take(last)
        last.number = number
        self._heard += 1
        self._is_at_first_state = False
        self.present = last
        if number:
            self.last = last
            self.last_number = number
            self.newest_ns = newest_ns
            self._quiet.on_live(last.timestamp, last.received_at)
        else:
            self.break_run()
        if self.doubt:
            self._withheld = last
        if self._timestamps is not None and leads is not None:
            self._timestamps.follow(leads)

    def follow_state(self) -> None:
        """Treat messages as states: each replaces the one before, so their timestamps must be in order."""
        self._timestamps = TimestampCheck()
        self._is_waiting = True

    def on_messages(self, messages: Sequence[Any], wall_ns: int) -> tuple[list[Any], str]:
        """Return the numbered messages to publish, and the reason to subscribe again if there is one."""
        if self._proof is not None:
            self.doubt = self.doubt or self._proof.doubt
        self._heard += 1
        if self._is_unproved:
            # This is no interruption for a standby, which knows no more about that time.
            self._is_unproved = False
            self._is_unbroken = False
        ready: list[Any] = []
        at_seam: list[Any] = []
        for message in messages:
            try:
                ordered = self._ordered(message)
            except OutOfSequence as error:
                self.on_interrupted()
                return ready, str(error) or "a message was out of sequence"
            if ordered:
                self._is_at_first_state = self.present is None
                self.present = ordered[-1]
            if self.held is not None:
                self._hold(self.held, ordered)
            elif self._seam is not None and self._timestamps is None:
                at_seam += ordered
            else:
                ready += self._accepted(ordered, wall_ns)
        return self._events_after_seam(at_seam, wall_ns) if at_seam else ready, ""

    def is_placed(self, message: Any) -> bool:
        """Return whether a message can be found on another connection, by its sequence or its exchange time."""
        return isinstance(self._sequencer, Rising) or _is_dated(message)

    def holds_all_after(self, last: Any, until_ns: int) -> bool:
        """Return whether a shadow can find another attempt's last message, and has dropped none that follows it."""
        dropped = None if self.held is None else self.held.dropped
        return self.is_placed(last) and (dropped is None or self._position(dropped) <= self._until(last, until_ns))

    def succeed(self, last: Any, until_ns: int, wall_ns: int, *, is_whole: bool) -> list[Any]:
        """End the shadow; return the held messages that follow another attempt's last one, which may be None.

        Args:
            until_ns: the highest timestamp of that attempt.
            is_whole: that attempt missed nothing until this one was subscribed, so its run may continue.
        """
        is_continued = is_whole and last is not None and self.holds_all_after(last, until_ns)
        held = self.held or Held()
        self.held = None
        messages = held.take()
        if last is None:
            return self._accepted(messages, wall_ns)
        self._seam = Seam(self._until(last, until_ns), _identity(last))
        self.last = last
        self.last_number = last.number
        self.newest_ns = until_ns
        self._is_unbroken = is_continued
        if self._is_unbroken:
            self._is_waiting = False
            self._is_at_first_state |= not messages
            self.present = self.present or last
            newest = messages[-1] if messages else last
            self._quiet.on_live(newest.timestamp, newest.received_at)
        if self._timestamps is None:
            frames = groupby(messages, key=attrgetter("received_at"))
            return [one for _, frame in frames for one in self._events_after_seam(list(frame), wall_ns)]
        # Most of what is held lies well before the seam, and comparing it with the last message would take long.
        position = self._position(last)
        ready = self._accepted([one for one in messages if self._position(one) >= position], wall_ns)
        self._is_waiting &= not messages
        if messages and self.last is last and not self._is_unbroken:
            # A new run begins with the present state, as that of any new attempt does.
            self._is_waiting = True
            return self._accepted(messages[-1:], wall_ns)
        return ready

    def take_rows(self) -> list[Any]:
        """Return the messages to store since the last call."""
        rows = self._rows
        self._rows = []
        return rows

    def on_connected(self) -> None:
        """The ticker is subscribed."""
        self._phase = FeedPhase.UP

    def on_carried(self, proof: ConnectionProof) -> bool:
        """Follow this connection from now on. Return whether that discards the last state, which was in doubt."""
        if self._proof is not None:
            self.doubt = self.doubt or self._proof.doubt
        is_lost = bool(self.doubt) and proof is not self._proof
        if is_lost:
            self.on_interrupted(self._phase)
        self._proof = proof
        self.doubt = self._ended or proof.doubt
        return is_lost

    def check(self, monotonic_ns: int, wall_ns: int, ended: str = "") -> list[Any]:
        """Update :attr:`doubt`. Once the doubt has ended, return the newest state that was withheld.

        Args:
            ended: why the market no longer exists, if so.
        """
        self._ended = ended
        self._quiet.on_clocks(monotonic_ns, wall_ns)
        self.doubt = ended or ("" if self._proof is None else self._proof.check(monotonic_ns))
        if self._proof is not None and self._timestamps is not None:
            self._timestamps.shown_lead_ns = self._proof.lead_ns(monotonic_ns, wall_ns)
        if self.doubt or self._withheld is None:
            return []
        message = self._withheld
        self._withheld = None
        if not message.number:
            self._number(message, wall_ns)
        return [message]

    def on_interrupted(self, state: FeedPhase = FeedPhase.CONNECTING) -> None:
        """Messages may be missed from here on."""
        if self.held is not None:
            self.held.clear()
        self._phase = state
        self.break_run()
        # A second connection may repeat events that were published before the interruption.
        if self.held is not None or not isinstance(self._sequencer, Distinct):
            self._sequencer = self._make_sequencer()
        self._suspects = []
        self._withheld = None
        self.present = None
        self._is_waiting = self._timestamps is not None
        self._quiet.on_interrupted()

    def break_run(self) -> None:
        """End the run, so that the time up to the next message counts as unknown even if no message is missed."""
        self._is_unbroken = False
        self.breaks += 1

    def on_alive(self, wall_ns: int) -> None:
        """The connection has delivered everything that was sent before this local time."""
        if wall_ns > 0 and self._is_unbroken and not self.doubt:
            wall_ns = min(wall_ns, self._witnessed_ns + self._margin_ns - _STALE_NS)
            self._quiet.on_alive(wall_ns, margin_ns=self._margin_ns, newest_ns=self.newest_ns)

    def on_witnessed(self, wall_ns: int, *, is_recent: bool, lead_ns: int = INT64_MAX) -> None:
        """The channel was not mute until this local time. Unless that is recent, the next message begins a new run.

        Args:
            lead_ns: the wall clock is ahead of the exchange's by at most this.
        """
        if self._is_at_first_state:
            # Its time may be that of a change long ago, which says nothing about the clocks.
            self._quiet.limit_offset(lead_ns)
        self._witnessed_ns = wall_ns
        self._is_unproved = not is_recent

    def _accepted(self, ordered: Sequence[Any], wall_ns: int) -> list[Any]:
        ready = []
        for one in ordered:
            if self._is_waiting and self._is_outdated(one):
                continue
            if self._is_waiting and not self._is_unbroken:
                # A subscription's first state begins a run, also where it is still the predecessor's last.
                self._seam = None
            self._is_waiting = False
            if self._seam is not None:
                if self._seam.is_behind(self._position(one), _identity(one)):
                    continue
                self._seam = None
            if self.doubt and not _is_dated(one) and not self._is_only_backlog():
                self.break_run()
            else:
                self._number(one, wall_ns)
            if self.doubt:
                self._withheld = one
            else:
                ready.append(one)
        return ready

    def _is_outdated(self, state: Any) -> bool:
        """Return whether a replaced connection or a predecessor has delivered a newer state."""
        if self.last is None or not self.is_placed(state):
            return False
        lead_ns = self.last.received_at - state.received_at
        has_waited = 0 <= lead_ns < _OVERLAP_NS
        # A later time shows that the exchange has restarted its sequence.
        is_newer = _is_dated(state) and state.timestamp > self.last.timestamp
        # A state from REST has no sequence, and so cannot be behind.
        is_behind = self._seam is not None and self._position(state) > 0 and not is_newer
        is_late = is_behind and -_OVERLAP_NS < lead_ns < 0
        return (has_waited or is_late) and self._position(state) < self._position(self.last)

    def _events_after_seam(self, frame: Sequence[Any], wall_ns: int) -> list[Any]:
        """Accept those of a frame's events that the predecessor has not had."""
        if (seam := self._seam) is not None:
            indexes = seam.events_after([(self._position(one), _identity(one)) for one in frame])
            frame = [frame[index] for index in indexes]
            if not seam.is_passed:
                return []
            self._seam = None
            if seam.may_have_lost:
                self.break_run()
        return self._accepted(frame, wall_ns)

    def _is_only_backlog(self) -> bool:
        """Return whether the run can go on in spite of the doubt, because times of receipt are right."""
        return self._is_unbroken and not self._ended and self._proof is not None and self._proof.is_read_promptly

    def _hold(self, held: Held[Any], ordered: Sequence[Any]) -> None:
        """Hold a shadow's messages. A message with an untrusted time clears them, as an interruption does."""
        for one in ordered:
            self._is_waiting = False
            is_suspect = self._timestamps is not None and self._timestamps.is_suspect
            if is_suspect if _is_dated(one) else self.doubt:
                held.clear()
            else:
                held.add(one, one.received_at)
                self.newest_ns = max(self.newest_ns, one.timestamp)

    def _until(self, last: Any, until_ns: int) -> int:
        return int(last.sequence if isinstance(self._sequencer, Rising) else until_ns)

    def _position(self, message: Any) -> int:
        return int(message.sequence if isinstance(self._sequencer, Rising) else message.timestamp)

    def _ordered(self, message: Any) -> Sequence[Any]:
        """Pass a message through the sequencer. A suspect future timestamp is hidden, or later ones would be lost."""
        timestamps = self._timestamps
        if timestamps is None or not _is_dated(message):
            return self._sequencer.take(message)
        is_confirmed = timestamps.take(message.timestamp, message.received_at)
        if self._suspects:
            if is_confirmed:
                for suspect in self._suspects:
                    self._keep(suspect)
            else:
                self.gap_count += 1
            self._suspects = []
        if not timestamps.is_suspect:
            return self._sequencer.take(message)
        time_ns = message.timestamp
        message.timestamp = self.newest_ns
        ordered = self._sequencer.take(message)
        for one in ordered:
            one.timestamp = time_ns
        return ordered

    def _number(self, message: Any, wall_ns: int) -> None:
        number = (self.last_number or 0) + 1
        is_continued = self._is_unbroken
        if not is_continued:
            number = max(number + 1, wall_ns // 1000)
            self.gap_count += self.last_number is not None
        self.last_number = message.number = number
        self.last = message
        self._is_unbroken = True
        # A row that is not stored leaves a hole in the numbers, so the time around it is missing.
        if self._timestamps is None:
            self._keep(message)
        elif self._timestamps.is_suspect and _is_dated(message):
            self._suspects.append(message)
        elif is_continued and message.timestamp < self.newest_ns - STEP_NS:
            self.gap_count += 1
            self.newest_ns = message.timestamp
        else:
            self._keep(message)

    def _keep(self, message: Any) -> None:
        self._rows.append(message)
        self.newest_ns = max(self.newest_ns, message.timestamp)
        self._quiet.on_live(message.timestamp, message.received_at)


def _identity(message: Any) -> list[tuple[str, Any]]:
    """Return the fields of a message that are the same on every connection."""
    own = ("number", "received_at", "amount_unit", "" if _is_dated(message) else "timestamp")
    return [(field.name, value) for field, value in message.ListFields() if field.name not in own]


def _is_dated(message: Any) -> bool:
    """Return whether a message has an exchange time. Otherwise its timestamp equals its time of receipt."""
    return bool(message.timestamp != message.received_at)
