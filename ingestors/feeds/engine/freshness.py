"""Tracks whether a connection is fresh, or stale because it is silent or late (decision 0076).

::

    fresh ──(no frame for 2.75 s, or one that late)──► stale ──(prompt frames for 0.3 s)──► fresh

A frame's delay is the longest of three: how much later than usual the exchange's timestamps arrive, the round trip of
the last ping, and the wait for a ping that is still unanswered. Times are monotonic and taken when a frame is
processed, so a backlog in the ingestor counts like one in the network, and the host's clock does not matter.

Data without timestamps can have been sent right after the last answered ping, a second before the unanswered one.
So its connection is also late once that ping is 3 s old, plus the link's shortest round trip.
"""

from __future__ import annotations

from collections import deque

from relay.model.periods import SECOND_NS
from relay.model.scaled import INT64_MAX
from relay.protocol.deadlines import PING_AFTER_NS, PROMPT_NS, STALE_NS
from relay.protocol.reasons import LATE

__all__ = ["LATE", "MUTE_SILENCE_NS", "SETTLE_NS", "SILENT", "ConnectionFreshness", "TransitTimeTracker"]

SETTLE_NS = 300_000_000
"""How long frames must be on time before a connection is fresh again, since a pong can overtake queued data."""
_PROCESS_PAUSE_NS = 2 * SECOND_NS
_PINGS_MAX = 3
"""The most pings in a row without a frame. After a stall they arrive together; Binance allows five a second."""
_FIRST_PONG_NS = 5 * SECOND_NS
"""The wait for the first pong, after which the server is assumed not to answer pings."""
_DEAD_NS = 9 * SECOND_NS
_DELAY_EXPIRY_NS = 2 * SECOND_NS
_NEW_CLOCK_NS = 600 * SECOND_NS
"""A delay that lasts this long, although pings are answered at once, is treated as a clock offset."""
_UNPROVED_NS = 3 * SECOND_NS
"""How long ago data without timestamps may have been sent. Each frame is checked, so timers need no margin."""
_EXTRA_ROUND_TRIP_NS = 1_500_000_000
"""With a round trip that much above the shortest, such data would become late again between two pongs."""
_STEPPED_BACK_COUNT = 5
_REPLAY_NS = 600 * SECOND_NS
"""Messages that are older on arrival come from a recording, which may be played at any pace."""

MUTE_SILENCE_NS = 10**9
"""On a connection with a mute channel, another channel that is silent for this long may be mute too."""
SILENT = "the connection to the exchange has been silent for 3 s"


class TransitTimeTracker:
    """Measures by the exchange's timestamps how late its messages are. A transit is local time minus timestamp.

    Attributes:
        recent_ns: the longer of the last two transits, so that a single future timestamp has no effect.
    """

    def __init__(self) -> None:
        self._usual_ns: int | None = None
        self._transit_ns: int | None = None
        self._shorter_ns = 0
        self.recent_ns: int | None = None
        self._newest_ns = 0
        self._last_ns = 0
        self._older_count = 0
        self.delay_ns = 0
        self.measured_ns: int | None = None

    @property
    def usual_ns(self) -> int | None:
        """The transit without a delay, once it is known."""
        return self._usual_ns

    @property
    def last_ns(self) -> int:
        """The last timestamp, or 0."""
        return self._last_ns

    @property
    def spread_ns(self) -> int:
        """By how much :attr:`recent_ns` exceeds the shortest transit that is known."""
        if self.recent_ns is None:
            return 0
        return self.recent_ns - (self._shorter_ns if self._usual_ns is None else min(self._shorter_ns, self._usual_ns))

    def take(self, time_ns: int, now_ns: int, *, is_fresh: bool) -> None:
        """Measure a message's transit. Unless ``is_fresh``, its timestamp may be old, and does not update the delay."""
        transit_ns = now_ns - time_ns
        previous_ns = transit_ns if self._transit_ns is None else self._transit_ns
        self._transit_ns = transit_ns
        self._shorter_ns = min(previous_ns, transit_ns)
        recent_ns = self.recent_ns = max(previous_ns, transit_ns)
        has_risen = time_ns > self._last_ns
        self._last_ns = time_ns
        if time_ns <= self._newest_ns:
            # An older timestamp is not from a backlog, which keeps its order, but from a slower channel, an error, or a
            # clock that was set back.
            self._older_count += has_risen and self._newest_ns - time_ns > STALE_NS
            if self._older_count < _STEPPED_BACK_COUNT:
                return
            self.forget()
        self._older_count = 0
        if not is_fresh:
            return
        usual_ns = self._usual_ns
        if usual_ns is None:
            usual_ns = self._usual_ns = transit_ns
        elif transit_ns < usual_ns:
            usual_ns = self._usual_ns = min(usual_ns, recent_ns)
        if transit_ns > usual_ns - SECOND_NS:
            self._newest_ns = time_ns
        self.delay_ns = transit_ns - usual_ns
        self.measured_ns = now_ns

    def inherit(self, other: TransitTimeTracker) -> None:
        """Copy the baseline of a late connection to the same exchange, because this one may be just as late."""
        self._usual_ns = other.usual_ns

    def forget(self) -> None:
        """Reset the baseline: the next transit becomes the usual one."""
        self._usual_ns = None
        self.delay_ns = 0


class ConnectionFreshness:
    """Decides from pings and timestamps whether one connection is stale. Its tickers' feeds read the result.

    Attributes:
        stale_reason: why the connection is stale; empty while it is fresh.
        connection: the connection's number.
        begun: the tickers whose subscription has sent its first state, which may be that of a change long ago.
        is_read_promptly: the frames were read on time, so only the ingestor's own backlog can make them stale.
        has_mute_channel: it is being replaced because a channel has stalled repeatedly.
    """

    def __init__(self, now_ns: int, connection: int = 0) -> None:
        self.connection = connection
        self.begun: set[str] = set()
        self.stale_reason = ""
        self.has_mute_channel = False
        self._transits = TransitTimeTracker()
        self._began_ns = now_ns
        self._frame_ns = now_ns
        self._delay_ns = 0
        self._prompt_since_ns: int | None = None
        self._data_since_ns: int | None = None
        """When the first data came after the connection had become prompt."""
        self._has_undated_data = False
        self._late_since_ns: int | None = None
        self._has_data = False
        self._unanswered: deque[tuple[int, int]] = deque(maxlen=64)
        self._ping_number = 0
        self._pinged_ns: int | None = None
        self._pings_in_silence = 0
        self._round_trip_ns: int | None = None
        self._shortest_round_trip_ns = INT64_MAX
        self._answered_ping_ns: int | None = None
        self._proved_ns = now_ns
        """The earliest time at which the next frame would have arrived without a delay."""
        self._pong_ns = now_ns
        self._read_ns = now_ns
        self.is_read_promptly = False

    @property
    def exchange_ns(self) -> int:
        """The exchange time up to which everything has arrived; 0 while stale, and before the first timestamp."""
        transit_ns = self._transits.recent_ns
        if self.stale_reason or transit_ns is None:
            return 0
        return self._frame_ns - self._delay_ns - transit_ns

    @property
    def uncertainty_ns(self) -> int:
        """How far :attr:`exchange_ns` may be behind the exchange's time of the last frame."""
        return self._delay_ns + self._transits.spread_ns

    @property
    def delay_ns(self) -> int:
        """The measured delay of the connection's last frame."""
        return self._delay_ns

    @property
    def answered_ping_ns(self) -> int | None:
        """When the newest answered ping was sent; None before the first pong."""
        return self._answered_ping_ns

    @property
    def dated_ns(self) -> int:
        """The exchange's time of the last message that had one, or 0."""
        return self._transits.last_ns

    def lead_ns(self, now_ns: int, wall_ns: int) -> int | None:
        """Return how far its timestamps are ahead of the wall clock on arrival; None before the first one."""
        transit_ns = self._transits.recent_ns
        return None if transit_ns is None else now_ns - transit_ns - wall_ns

    def current_from_ns(self, now_ns: int) -> int:
        """Return the earliest exchange time that is not late now; ``INT64_MAX`` while the connection is stale."""
        if self.stale_reason:
            return INT64_MAX
        usual_ns = self._transits.usual_ns
        return 0 if usual_ns is None else now_ns - usual_ns - STALE_NS + 1

    def inherit(self, other: ConnectionFreshness) -> None:
        """Copy the transit baseline of the late connection that this one replaces."""
        self._transits.inherit(other._transits)
        self._late_since_ns = other._late_since_ns

    def on_read(self, read_ns: int) -> None:
        """Record whether a socket read was on time, given that its frames were sent after the last answered ping."""
        since_ns = min(self._read_ns, self._answered_ping_ns) if self._answered_ping_ns is not None else None
        is_prompt = since_ns is not None and read_ns - since_ns < STALE_NS
        # After late frames a pong may overtake data, so the flag is set again only once the connection is fresh.
        self.is_read_promptly = is_prompt and (self.is_read_promptly or not self.stale_reason)
        self._read_ns = read_ns

    def on_frame(self, now_ns: int) -> None:
        """Update the delay and staleness when a frame of any kind is processed."""
        self._allow_for_pause(now_ns)
        self.check(now_ns)
        if not self._has_data and not self._unanswered and self._frame_ns > self._pong_ns:
            # The last frame was a heartbeat. A connection that brings only those is not pinged.
            self._proved_ns = self._frame_ns
        self._frame_ns = now_ns
        self._pings_in_silence = 0
        self._update_delay(now_ns)

    def on_data(self, time_ns: int, received_ns: int, now_ns: int, *, is_first: bool = False) -> None:
        """Measure the delay of market data. ``time_ns`` is the exchange's time or 0; ``received_ns`` is wall time."""
        self._has_data = True
        self._has_undated_data = self._transits.recent_ns is None and not time_ns
        if self._data_since_ns is None:
            self._data_since_ns = now_ns
        if time_ns:
            self._transits.take(time_ns, now_ns, is_fresh=not is_first and received_ns - time_ns < _REPLAY_NS)
            self._update_delay(now_ns)

    def on_pong(self, number: int, now_ns: int) -> None:
        """Record the answer to this ping and all earlier ones. Call this before :meth:`on_frame`."""
        while self._unanswered and self._unanswered[0][0] <= number <= self._ping_number:
            self._answered_ping_ns = self._unanswered.popleft()[1]
            self._round_trip_ns = now_ns - self._answered_ping_ns
            self._shortest_round_trip_ns = min(self._shortest_round_trip_ns, self._round_trip_ns)
            self._proved_ns = self._answered_ping_ns + self._shortest_round_trip_ns
            self._pong_ns = now_ns

    def check(self, now_ns: int) -> str:
        """Return :attr:`stale_reason` as of now."""
        if now_ns - self._frame_ns >= STALE_NS:
            self.stale_reason = SILENT
            self._prompt_since_ns = None
        elif self.stale_reason and self._has_settled(now_ns):
            self.stale_reason = ""
        return self.stale_reason

    def lateness_ns(self, now_ns: int) -> int:
        """Return how late the connection's frames may be. Before the first pong, a long delay is assumed."""
        is_measuring = self._round_trip_ns is None and now_ns - self._began_ns < _FIRST_PONG_NS
        return max(self._delay_ns, _FIRST_PONG_NS) if is_measuring else self._delay_ns

    def is_ping_due(self, now_ns: int) -> bool:
        """Return whether a ping is needed to show that the connection is current."""
        if self._pinged_ns is None:
            return True
        if now_ns - self._pinged_ns < SECOND_NS or self._pings_in_silence >= _PINGS_MAX:
            return False
        measured_ns = self._transits.measured_ns
        is_undated = self._has_data and (measured_ns is None or now_ns - measured_ns > SECOND_NS)
        is_slow = self._delay_ns > SECOND_NS or bool(self._unanswered)
        return is_undated or is_slow or now_ns - self._frame_ns >= PING_AFTER_NS

    def on_ping(self, now_ns: int) -> int:
        """Record a ping, and return its number."""
        self._allow_for_pause(now_ns)
        self._ping_number += 1
        self._unanswered.append((self._ping_number, now_ns))
        self._pinged_ns = now_ns
        self._pings_in_silence += 1
        self._has_data = False
        return self._ping_number

    def is_dead(self, now_ns: int) -> bool:
        """Return whether an exchange that answers pings has left them unanswered for too long."""
        if self._round_trip_ns is None or self._pinged_ns is None or self._pings_in_silence < _PINGS_MAX:
            return False
        return now_ns - self._pinged_ns >= _DEAD_NS

    def _has_settled(self, now_ns: int) -> bool:
        """Return whether frames have been prompt for long enough.

        An exchange that resumes may answer pings well before it sends its backlog. Without timestamps nothing would
        show that the backlog is late, so the wait then begins with the first data, if any comes soon.
        """
        since_ns = self._prompt_since_ns
        if since_ns is None:
            return False
        if self._has_undated_data:
            latest_ns = since_ns + _DELAY_EXPIRY_NS
            since_ns = latest_ns if self._data_since_ns is None else min(self._data_since_ns, latest_ns)
        return now_ns - since_ns >= SETTLE_NS

    def _allow_for_pause(self, now_ns: int) -> None:
        """Treat a process pause as an unanswered ping, since frames before the next pong may have waited that long."""
        if now_ns - self._frame_ns > _PROCESS_PAUSE_NS and not self._unanswered:
            self._ping_number += 1
            self._unanswered.append((self._ping_number, self._frame_ns))

    def _update_delay(self, now_ns: int) -> None:
        delay_ns = self._delay_ns = max(self._ping_delay_ns(now_ns), self._timestamp_delay_ns(now_ns))
        is_unproved = self._has_undated_data and self._is_unproved(now_ns)
        if delay_ns >= STALE_NS or is_unproved:
            self.stale_reason = LATE
        if delay_ns >= PROMPT_NS or is_unproved:
            self._prompt_since_ns = None
        elif self._prompt_since_ns is None:
            self._prompt_since_ns = now_ns
            self._data_since_ns = None

    def _is_unproved(self, now_ns: int) -> bool:
        """Return whether pings fail to show that data without timestamps is on time."""
        if self._round_trip_ns is None:
            return False
        if self.stale_reason and self._round_trip_ns - self._shortest_round_trip_ns >= _EXTRA_ROUND_TRIP_NS:
            return True
        return now_ns - self._proved_ns >= _UNPROVED_NS

    def _ping_delay_ns(self, now_ns: int) -> int:
        if self._round_trip_ns is None:
            # A server that has never answered a ping is judged by its other frames.
            return 0
        waited_ns = now_ns - self._unanswered[0][1] if self._unanswered else 0
        return max(self._round_trip_ns, waited_ns)

    def _timestamp_delay_ns(self, now_ns: int) -> int:
        transits = self._transits
        if transits.delay_ns < SECOND_NS:
            self._late_since_ns = None
            return transits.delay_ns
        if self._late_since_ns is None:
            self._late_since_ns = now_ns
        if now_ns - self._late_since_ns >= _NEW_CLOCK_NS and self._ping_delay_ns(now_ns) < SECOND_NS:
            transits.forget()
        return transits.delay_ns if now_ns - (transits.measured_ns or 0) < _DELAY_EXPIRY_NS else 0
