"""What the feeds of all data kinds share, and what an attempt asks of them.

::

    source ─► ordering ─► joiner ─► output
      └──────── lane ────────────────┘

During a handover, trades are buffered before the ordering stage, which finds the cut by their ids. For a book, only
the rows to store pass the joiner, because its subscribers restart from a full book.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from typing import Any

import structlog

from ingestors.engine.values import Listing, ListingStatus
from ingestors.feeds.dependencies import FeedDependencies, unlimited_lease_end_ns
from ingestors.feeds.engine.commands import FeedPhase
from ingestors.feeds.engine.freshness import SILENT, ConnectionFreshness
from ingestors.feeds.engine.lag import FeedLag
from ingestors.feeds.engine.market_end import MarketWatch
from ingestors.feeds.engine.records import FeedRecordEncoder
from ingestors.feeds.engine.values import BadMessage, SocketEvent
from ingestors.feeds.kinds.lane_gate import LaneGate
from ingestors.feeds.kinds.output import Output
from ingestors.feeds.lanes import Lane, LaneTerms
from ingestors.feeds.spill import LogEntry
from ingestors.slots.engine.log_watermark import NOT_LOGGED, LoggedPosition
from relay.model.contracts import is_contract
from relay.model.scaled import INT64_MAX
from relay.protocol.deadlines import IDLE_HEARTBEAT_NS, SKEW_NS
from relay.protocol.v1.work_pb2 import FeedCut

__all__ = ["Feed"]

_LOG = structlog.get_logger(__name__)
_ALWAYS_FRESH = ConnectionFreshness(0)


class Feed(ABC):
    """The stages of one attempt. Every method runs on the event loop and returns at once.

    It is a :class:`~ingestors.feeds.engine.standby.TransferableFeed`, which describes the methods for handovers.

    Args:
        lease_end_ns: returns when the attempt's lease ends by the monotonic clock, for a feed that must end with it.

    Attributes:
        freshness: tracks whether the feed's connection is stale. Only kinds with a state use it.
        idle_while: :meth:`on_timer` is skipped while ``freshness.stale_reason`` equals this; None to always call it.
        on_activated: tells the scheduler that a timer, a heartbeat or a flush of this feed may be due.
        on_heard: tells the scheduler that the lane has had new messages, which only the witnesses need to know.
        passed_ns: returns the wall time up to which the feed's connection has delivered everything.
        has_live_readers: whether bars, triggers or repairs may wait for its log records, and not only the sink.
        fault: why the ticker cannot be subscribed, for heartbeats and the status page.
        is_connection_stale: replaces ``freshness`` for kinds without a state. It is updated only during a handover.
        is_connection_silent: of a kind without a state that has a subscriber. Its heartbeats then say MUTE.
        is_overtaken: another attempt has the feed, and this one only reads what has waited in its connection.
        witnessed_ns: the wall time until which its channel is known not to have been mute.
    """

    def __init__(
        self,
        listing: Listing,
        records: FeedRecordEncoder,
        shared: FeedDependencies,
        *,
        output: Output | None = None,
        lane: Lane | None = None,
        lease_end_ns: Callable[[], int] = unlimited_lease_end_ns,
    ) -> None:
        self._records = records
        self._shared = shared
        self._lease_end_ns = lease_end_ns
        self.output = output or Output(records, shared)
        self.gate = LaneGate(lane, open_lane=self._open_if_active, drain=self._drain, on_drained=self._notify_activated)
        self.market = MarketWatch(listing, shared.wall_ns())
        self.lag = FeedLag(shared.lagging_after_ns, shared.monotonic_ns())
        self.freshness = _ALWAYS_FRESH
        self.idle_while: str | None = None
        self.on_activated: Callable[[], None] = lambda: None
        self.on_heard: Callable[[], None] = lambda: None
        self.passed_ns: Callable[[], int] = int
        self.has_live_readers = True
        self.fault = ""
        self.is_connection_stale = False
        self.is_connection_silent = False
        self.is_overtaken = False
        self.witnessed_ns = INT64_MAX

    # Life cycle

    def start(self) -> None:  # noqa: B027
        """Start the feed. This is called before the first heartbeat."""

    @abstractmethod
    def on_event(self, event: SocketEvent) -> None:
        """Handle an event from the ticker's socket."""

    @abstractmethod
    def on_timer(self, now_ns: int) -> None:
        """Handle the feed's deadlines that have passed."""

    def on_alive(self, wall_ns: int, *, lag_ns: int = 0) -> None:
        """Record the time up to which the ticker's connection is processed (0 without one), and its lag."""
        lag = self.lag
        if lag.take(lag_ns, self._shared.monotonic_ns(), is_connected=wall_ns > 0):
            self._shared.counters.add("live.lagging", int(lag.is_lagging))
            event = "feed_lagging" if lag.is_lagging else "feed_caught_up"
            self._shared.warnings.warn(event, ticker=self._records.ticker, age_ms=lag.age_ms)

    @abstractmethod
    def heartbeat(self) -> None:
        """Publish and log a heartbeat."""

    @abstractmethod
    def stop(self) -> None:
        """Stop the feed with a heartbeat that says DOWN."""

    # Subscribers and the event log

    def heartbeat_needed_ns(self) -> int:
        """Return the wall time from which a reader waits for the next heartbeat; 0 if one waits now.

        The result holds until the feed calls ``on_activated``.
        """
        return 0 if self._shared.sink.is_read(self.output.heartbeat_topic) else INT64_MAX

    def idle_heartbeat_ns(self) -> int:
        """Return the longest time between two heartbeats."""
        return IDLE_HEARTBEAT_NS

    def on_subscription(self, topic: bytes, *, is_on: bool) -> None:  # noqa: B027
        """Handle the first subscriber of a depth or snapshot topic, or the loss of the last one."""

    def on_subscribers_changed(self) -> None:
        """Reopen the lane after the feed's readers have changed, because it checks for them only when it opens."""
        with self.gate.closed():
            self.on_activated()

    @abstractmethod
    def flush(self) -> bool:
        """Append the published messages that wait for the log; return whether there were any."""

    def flush_steady(self, records: Sequence[tuple[bytes, int]]) -> None:
        """Append the records of a steady lane, with their counts of messages. The engine is not updated."""
        batch = self.output.batch
        batch.flush_with(records)
        if batch.dropped:
            self.on_activated()

    @property
    def may_defer_flush(self) -> bool:
        """Whether one flush a second is enough."""
        return not self.has_live_readers

    def on_acknowledged(self, entry: LogEntry) -> None:  # noqa: B027
        """Note that the event log has acknowledged a record of this feed."""

    @property
    def logged(self) -> LoggedPosition:
        """Where the next attempt resumes, if the kind can be fetched afterwards."""
        return NOT_LOGGED

    @property
    def is_logged(self) -> bool:
        """Whether the log is known to have all that the feed has published."""
        return False

    # Health

    @property
    @abstractmethod
    def phase(self) -> FeedPhase:
        """The phase on the status page."""

    def reason(self, phase: FeedPhase) -> str:
        """Return why the feed is in a phase; empty if it works, or if no more is known."""
        return self.fault if phase in (FeedPhase.CONNECTING, FeedPhase.MUTE) else ""

    @property
    def open_gaps(self) -> int:
        """How many gaps may still be filled."""
        return 0

    def status(self) -> dict[str, Any]:
        """Return the feed's entry of the status page."""
        phase = self.phase
        is_halted = phase is FeedPhase.UP and self._market_status() is not ListingStatus.ACTIVE
        return {
            "state": "HALTED" if is_halted else phase.value,
            "data_age_ms": self.lag.age_ms,
            "lagging": self.lag.is_lagging,
            "open_gaps": self.open_gaps,
            "reason": self.reason(phase),
        }

    # Handovers

    def newest_sequence(self) -> int | None:
        """Return the exchange's sequence of its newest state; None if it does not order states by one."""
        return None

    @property
    @abstractmethod
    def holds_from(self) -> int | None: ...

    @property
    @abstractmethod
    def interruptions(self) -> int: ...

    @property
    def is_stale(self) -> bool:
        return self.is_connection_stale

    @property
    def is_interrupted(self) -> bool:
        return self.phase is FeedPhase.CONNECTING

    def has_passed(self, wall_ns: int, subscribed_ns: int) -> bool:
        return self.passed_ns() >= wall_ns + SKEW_NS and self.witnessed_ns >= subscribed_ns + SKEW_NS

    @abstractmethod
    def has_reached(self, from_ns: int) -> bool: ...

    def can_repeat(self, mark: FeedCut) -> bool:  # noqa: ARG002
        return True

    def place(self) -> FeedCut | None:
        with self.gate.closed():
            self.flush()
            place = self._position(is_proved=True)
        return place if place.is_whole and place.HasField("number") else None

    def cut(self, *, is_proved: bool) -> FeedCut | None:
        if not self._is_leased():
            return None
        with self.gate.closed():
            self.flush()
            self.output.is_open = False
            return self._position(is_proved=is_proved)

    def silence(self) -> None:
        self.cut(is_proved=False)
        self.output.is_open = False

    def hold(self) -> None:
        """Begin as a shadow: the joiner keeps the recent messages, and the output is closed."""
        self.output.is_open = False
        self._hold()

    def take_over(self, cut: FeedCut) -> None:
        self.output.is_open = True
        self._join(cut)

    # What each kind supplies

    @abstractmethod
    def _hold(self) -> None:
        """Make the joiner buffer messages until the takeover."""

    @abstractmethod
    def _join(self, cut: FeedCut) -> None:
        """Publish and store the buffered messages that follow the predecessor's cut."""

    @abstractmethod
    def _position(self, *, is_proved: bool) -> FeedCut:
        """Return the result of :meth:`cut`."""

    @abstractmethod
    def _open(self, lane: Lane) -> bool:
        """Open the lane with the engine's current state; return whether it is open."""

    @abstractmethod
    def _drain(self, lane: Lane) -> bool:
        """Update the engine with the messages that the lane has processed; return whether there were any."""

    # What the kinds share

    def _notify_activated(self) -> None:
        self.on_activated()

    def _wake(self) -> None:
        self.idle_while = None
        self.on_activated()

    def _is_leased(self) -> bool:
        return self._shared.monotonic_ns() < self._lease_end_ns()

    def _open_if_active(self, lane: Lane) -> bool:
        """Open the lane only while the output is open, because a lane publishes without going through the output."""
        return self.output.is_open and self._open(lane)

    def _lane_terms(self, *, is_suppressed: bool = False) -> LaneTerms:
        is_read = self._shared.sink.is_read(self.output.topic)
        is_steady = self.may_defer_flush and not is_suppressed
        return LaneTerms(is_read, self.freshness.connection, self._lease_end_ns(), is_suppressed, is_steady)

    def _amount_unit(self) -> str:
        """Return the unit as messages name it; empty for a spot market."""
        ticker = self._records.ticker
        return str(self.market.listing.unit.named(ticker)) if is_contract(ticker) else ""

    def _market_status(self) -> ListingStatus:
        return self.market.status(self.output.newest_ns, self._shared.wall_ns())

    def _publish_heartbeat(
        self,
        phase: FeedPhase,
        *,
        last_number: int | None,
        reached_ns: int,
        quiet_until_ns: int = 0,
        gap_count: int,
        gap_sequence: int = 0,
    ) -> bytes:
        """Publish a heartbeat, and return it with its stamp."""
        reason = self.reason(phase)
        if phase is FeedPhase.UP and self.is_connection_silent:
            phase = FeedPhase.MUTE
            reason = SILENT
        body = self._records.heartbeat(
            phase,
            reached_ns=reached_ns,
            last_number=last_number,
            last_ns=self.output.newest_ns,
            quiet_until_ns=quiet_until_ns,
            gap_count=gap_count,
            gap_sequence=gap_sequence,
            market_status=self._market_status(),
            reason=reason,
            lag_ms=max(1, self.lag.age_ms) if self.lag.is_lagging else 0,
            now_ns=self._shared.wall_ns(),
            is_witnessed=self.witnessed_ns != INT64_MAX,
        )
        stamped = self.output.publish(self.output.heartbeat_topic, body)
        if self._records.corrections:
            self.output.log_corrections(stamped)
        return stamped

    def _note_unreadable(self, event: BadMessage) -> None:
        self._shared.counters.add("live.trades.bad")
        _LOG.warning("trade_refused", ticker=self._records.ticker, reason=event.text)
