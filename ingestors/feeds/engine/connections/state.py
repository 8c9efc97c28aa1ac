"""One connection of the plan: what is subscribed on it, what is waiting to be sent, and when it was last active."""

from __future__ import annotations

from collections import deque
from collections.abc import Hashable
from dataclasses import dataclass, field
from enum import Enum

from ingestors.engine.values import Listing
from ingestors.feeds.engine.connections.address import AddressBudget
from ingestors.feeds.engine.connections.commands import LiveProtocol, PlanCommand, SendPing, SendText
from ingestors.feeds.engine.connections.drain import Drain
from ingestors.feeds.engine.connections.lasting_delay import SustainedDelayTracker
from ingestors.feeds.engine.connections.traffic import TrafficMeter
from ingestors.feeds.engine.freshness import ConnectionFreshness, TransitTimeTracker
from ingestors.feeds.engine.values import BookChange, Messages
from relay.model.periods import HOUR_NS, SECOND_NS
from relay.model.ranges import Range
from relay.protocol.backoff import backoff_ns
from relay.protocol.deadlines import CATCH_UP_NS, STALE_NS

__all__ = ["ConnectionPhase", "ConnectionState", "SendWindow"]


_PAUSE_MAX_NS = 30 * SECOND_NS
_REQUEST_TICKERS_MIN = 5
_MEASURED_NS = 10 * SECOND_NS
_DELAY_EXPIRY_NS = 2 * SECOND_NS
"""A connection without a trade for this long has no backlog on the way."""
_LAG_KEPT_NS = 30 * SECOND_NS
"""How long a connection is presumed to lag after a late event."""
_REPLAY_NS = 6 * HOUR_NS
"""Trades that are older on arrival come from a replayed recording, not from a backlog."""


class SendWindow:
    """Limits the messages a second of one connection, or of all that share it.

    Args:
        address: the limit shared with other kinds. A rejection does not pause those, as it may have another cause.
    """

    def __init__(self, per_second: int, address: AddressBudget) -> None:
        self._per_second = per_second
        self._address = address
        self._sent: deque[int] = deque()
        self._paused_until_ns = 0
        self.rejections = 0
        """The rejections since all subscriptions were last confirmed. Each halves the rate and doubles the pause."""

    def take(self, key: Hashable, now_ns: int, *, is_ping: bool = False) -> bool:
        """Return whether a connection may send a message now, and count it if so."""
        while self._sent and self._sent[0] <= now_ns - SECOND_NS:
            self._sent.popleft()
        if self.is_paused(now_ns) or len(self._sent) >= max(1, self._per_second >> self.rejections):
            return False
        if not self._address.send(now_ns, is_ping=is_ping, key=key):
            return False
        self._sent.append(now_ns)
        return True

    def is_paused(self, now_ns: int) -> bool:
        """Return whether the pause after a rejection is in force."""
        return now_ns < self._paused_until_ns

    def reject(self, now_ns: int) -> None:
        """Slow down; the rejections of one burst count once."""
        if not self.is_paused(now_ns):
            self._paused_until_ns = now_ns + backoff_ns(SECOND_NS, self.rejections, max_ns=_PAUSE_MAX_NS)
            self.rejections += 1


class ConnectionPhase(Enum):
    """The phase of a connection. A lost connection is replaced by one with a new number."""

    WAITING = "waiting"
    OPENING = "opening"
    OPEN = "open"


@dataclass(slots=True)
class ConnectionState:
    """State of one connection; times monotonic, nanoseconds.

    Attributes:
        number: identifies the connection, and is never reused.
        protocol: its side of the exchange's protocol.
        listings: the markets assigned to the connection, by ticker.
        key: identifies the connection in the address budget.
        failures: consecutive connections before this one that failed or closed early.
        request_tickers_max: the most markets in one request; None for as many as the protocol allows.
        due_ns: the earliest time to connect.
        obstacle: why the connection cannot open, as last reported to its tickers.
        traffic: the measured message rate.
        usual_activity: messages a second on the previous connection.
        replaces: the connection that is closed when everything is confirmed here.
        successors: the connections that will replace this one, each with its own tickers.
        fresh: listings to subscribe at the next tick.
        awaiting: since when subscriptions wait for their confirmation.
        confirmed: tickers whose subscription is confirmed.
        unsubscribed: tickers whose earlier subscription may still send, until a new one is confirmed.
        books: tickers whose books follow this connection, because it has sent their snapshots.
        opened_ns, active_ns: when it opened, and when the newest frame came.
        alive_wall_ns: wall clock of the newest frame.
        paused: from the start of a pause of the process until it has caught up. None once a frame has come after that.
        trade_ns, transit_ns: when the newest trade was processed, and how old it was on arrival.
        end_ns: when to start replacing the connection.
        retire_ns: when to close the replaced connection.
        drain: the successors' events that are buffered while this connection is replaced.
        freshness: tracks whether the connection is stale, if it carries states.
        has_states: the connection has delivered states such as quotes, whose timestamps may be old.
        delay: decides whether to replace the connection for staying far behind.
        repeats_until_ns: until when messages may duplicate those of the closed predecessor.
    """

    number: int
    protocol: LiveProtocol
    listings: dict[str, Listing]
    window: SendWindow
    key: Hashable
    failures: int = 0
    request_tickers_max: int | None = None
    due_ns: int = 0
    obstacle: str = ""
    traffic: TrafficMeter = field(default_factory=TrafficMeter)
    usual_activity: int = 0
    replaces: int | None = None
    successors: set[int] = field(default_factory=set)
    phase: ConnectionPhase = ConnectionPhase.WAITING
    fresh: list[Listing] = field(default_factory=list)
    awaiting: dict[str, int] = field(default_factory=dict)
    confirmed: set[str] = field(default_factory=set)
    unsubscribed: set[str] = field(default_factory=set)
    books: set[str] = field(default_factory=set)
    opened_ns: int = 0
    active_ns: int = 0
    alive_wall_ns: int = 0
    paused: Range | None = None
    trade_ns: int = 0
    transit_ns: int = 0
    end_ns: int | None = None
    retire_ns: int | None = None
    drain: Drain = field(default_factory=Drain)
    freshness: ConnectionFreshness | None = None
    has_states: bool = False
    _is_for_states: bool = False
    delay: SustainedDelayTracker = field(default_factory=SustainedDelayTracker)
    repeats_until_ns: int = 0
    _outbox: deque[bytes] = field(default_factory=deque)
    _whole_list: bytes = b""
    _transits: TransitTimeTracker = field(default_factory=TransitTimeTracker)
    _is_rejected: bool = False
    _is_pinged: bool = False
    _pinged_ns: int = 0

    @property
    def is_complete(self) -> bool:
        """Whether every subscription is confirmed."""
        return self.phase is ConnectionPhase.OPEN and len(self.confirmed) == len(self.listings)

    @property
    def is_in_handover(self) -> bool:
        """Whether the connection is being replaced, or is replacing another."""
        return bool(self.successors) or self.retire_ns is not None or self.replaces is not None

    @property
    def is_steady(self) -> bool:
        """Whether every subscription is confirmed, and the connection is neither stale nor in a handover."""
        is_stale = self.freshness is not None and self.freshness.stale_reason
        return self.is_complete and not is_stale and not self.is_in_handover

    @property
    def activity(self) -> int:
        """Messages a second. A connection too young to measure reports its predecessor's rate."""
        lived_ns = self.active_ns - self.opened_ns
        return self.usual_activity if lived_ns < _MEASURED_NS else self.traffic.messages * SECOND_NS // lived_ns

    def is_replaced(self, processed_ns: int) -> bool:
        """Return whether the replaced connection may close, given that reads up to ``processed_ns`` are processed."""
        return self.retire_ns is not None and self.retire_ns <= processed_ns and not self.drain.joined_ns

    def opened(self, now_ns: int, *, tracks_freshness: bool = False) -> None:
        """Mark the connection as open, and queue all its subscriptions."""
        self.phase = ConnectionPhase.OPEN
        self.opened_ns = self.active_ns = now_ns
        self.fresh = list(self.listings.values())
        self.freshness = ConnectionFreshness(now_ns, self.number) if tracks_freshness else None
        self._is_for_states = tracks_freshness

    def on_frame(self, received_ns: int, now_ns: int) -> None:
        """Record the arrival of a frame."""
        self.active_ns = now_ns
        self.alive_wall_ns = received_ns
        self._is_pinged = False
        if self.freshness is not None:
            self.freshness.on_frame(now_ns)

    def on_pause(self, pause: Range) -> None:
        """Record a pause of the process. The frames that are read next may have been sent before it."""
        start_ns = pause.start_ns if self.paused is None else self.paused.start_ns
        self.paused = Range(start_ns, pause.end_ns + CATCH_UP_NS)

    def on_running(self) -> None:
        """Record that the process has caught up after its last pause."""
        if self.paused is not None and self.active_ns >= self.paused.end_ns:
            self.paused = None

    def delay_ns(self, now_ns: int) -> int:
        """Return how late the connection's messages arrive, judged by the newest trade."""
        is_recent = now_ns - self.trade_ns < _DELAY_EXPIRY_NS
        return self.transit_ns if is_recent and 0 < self.transit_ns < _REPLAY_NS else 0

    def lag_ns(self, now_ns: int) -> int:
        """Return how much later than usual events arrive. Unlike :meth:`delay_ns`, this ignores clock offsets."""
        if self.has_states and self.freshness is not None:
            return self.freshness.lateness_ns(now_ns)
        is_recent = now_ns - (self._transits.measured_ns or 0) < _LAG_KEPT_NS
        return self._transits.delay_ns if is_recent else 0

    def dated_ns(self) -> int | None:
        """Return the last timestamp, or 0, if no ping has been answered. Nothing else then shows a frame's delay."""
        if self.freshness is None or self.freshness.answered_ping_ns is not None:
            return None
        return max(self._transits.last_ns, self.freshness.dated_ns)

    def backlog_ns(self, now_ns: int) -> int:
        """Return the delay of the frames that are arriving now; 0 if the connection is silent."""
        if now_ns - self.active_ns >= STALE_NS:
            return 0
        of_trades_ns = self._transits.delay_ns if now_ns - (self._transits.measured_ns or 0) < STALE_NS else 0
        if self.freshness is None:
            return of_trades_ns
        if self._is_for_states or self.has_states:
            return self.freshness.delay_ns
        # A pong can overtake queued trades, so their own delay still counts on a connection that is pinged.
        return max(of_trades_ns, self.freshness.delay_ns)

    def may_deliver_duplicates(self, now_ns: int) -> bool:
        """Return whether another connection may have delivered its next message."""
        return self.is_in_handover or now_ns - self.backlog_ns(now_ns) < self.repeats_until_ns

    def on_trade(self, time_ns: int, received_ns: int, now_ns: int) -> None:
        """Measure the transit time of a live trade."""
        self.trade_ns = now_ns
        self.transit_ns = received_ns - time_ns
        self._transits.take(time_ns, now_ns, is_fresh=self.transit_ns < _REPLAY_NS)

    def on_book(self, change: BookChange, now_ns: int) -> BookChange:
        """Measure a book message's transit time, and return the message with this connection's number."""
        change.connection = self.number
        if self.freshness is not None:
            is_first = change.is_snapshot and change.ticker not in self.freshness.begun
            self.freshness.on_data(change.time_ns, change.received_ns, now_ns, is_first=is_first)
            if is_first:
                self.freshness.begun.add(change.ticker)
        if change.is_snapshot:
            self.books.add(change.ticker)
        else:
            self.trade_ns = now_ns
            self.transit_ns = change.received_ns - change.time_ns
        return change

    def on_messages(self, event: Messages, now_ns: int) -> None:
        """Measure the transit times of messages such as quotes.

        One without an exchange time has its time of receipt.
        """
        if self.freshness is None:
            for message in event.messages:
                is_live = message.received_at - message.timestamp < _REPLAY_NS
                self._transits.take(message.timestamp, now_ns, is_fresh=is_live)
            return
        self.has_states = True
        for message in event.messages:
            time_ns = 0 if message.timestamp == message.received_at else message.timestamp
            self.freshness.on_data(
                time_ns, message.received_at, now_ns, is_first=event.ticker not in self.freshness.begun
            )
            self.freshness.begun.add(event.ticker)

    def on_rejected(self, now_ns: int) -> None:
        """A message was rejected: pause, then ask again for whatever is still unconfirmed."""
        self._is_rejected = True
        self.window.reject(now_ns)

    def has_room(self, tickers_max: int) -> bool:
        """Return whether a market may be added."""
        # Add no market to an unopened replacement, which may have to wait until the old connection has closed.
        is_held_up = self.replaces is not None and self.phase is ConnectionPhase.WAITING
        is_leaving = bool(self.successors) or self.retire_ns is not None
        return not is_held_up and not is_leaving and len(self.listings) < tickers_max

    def put(self, listing: Listing) -> None:
        """Add a market."""
        self.listings[str(listing.ticker)] = listing
        if self.phase is ConnectionPhase.OPEN:
            self.fresh.append(listing)

    def drop(self, ticker: str, *, is_refused: bool = False) -> None:
        """Remove a market. One that the exchange refused needs no unsubscription."""
        listing = self.listings.pop(ticker, None)
        self.confirmed.discard(ticker)
        self.drain.release(ticker)
        if self.freshness is not None:
            self.freshness.begun.discard(ticker)
        self.awaiting.pop(ticker, None)
        if listing is None or self.phase is not ConnectionPhase.OPEN:
            return
        if listing in self.fresh:
            self.fresh.remove(listing)
        elif not is_refused and self.listings:
            self.unsubscribed.add(ticker)
            self._queue_requests(self.protocol.unsubscribe([listing]))

    def subscribe_again(self, ticker: str, now_ns: int) -> None:
        """End a subscription and begin it again."""
        listings = [self.listings[ticker]]
        self.confirmed.discard(ticker)
        if self.freshness is not None:
            self.freshness.begun.discard(ticker)
        self.awaiting[ticker] = now_ns
        self.unsubscribed.add(ticker)
        self._queue_requests([*self.protocol.unsubscribe(listings), *self.protocol.subscribe(listings)])

    def send_due(self, now_ns: int) -> list[PlanCommand]:
        """Return what may be sent now, within the exchange's messages a second."""
        if self.window.is_paused(now_ns):
            self.awaiting = dict.fromkeys(self.awaiting, now_ns)
            return []
        if self._is_rejected and not self._outbox:
            self._is_rejected = False
            self.fresh += [self.listings[ticker] for ticker in self.awaiting]
        if self.fresh:
            fresh = self.fresh
            self.fresh = []
            self.awaiting.update((str(listing.ticker), now_ns) for listing in fresh)
            size = self.request_tickers_max or len(fresh)
            for start in range(0, len(fresh), size):
                self._queue_requests(self.protocol.subscribe(fresh[start : start + size]))
        self._outbox.extend(self.protocol.on_timer(now_ns))
        commands: list[PlanCommand] = []
        if self.freshness is not None and self.freshness.is_ping_due(now_ns) and self._acquire_ping_permit(now_ns):
            commands.append(SendPing(self.number, self.freshness.on_ping(now_ns)))
        if self.drain.joined_ns and self.drain.is_ping_due and self._acquire_ping_permit(now_ns):
            commands.append(SendPing(self.number, self.drain.on_ping(now_ns)))
        while self._outbox and self.window.take(self.key, now_ns):
            commands.append(SendText(self.number, self._outbox.popleft()))
        if self._outbox:
            # Restart the confirmation timeouts, because some requests have not been sent yet.
            self.awaiting = dict.fromkeys(self.awaiting, now_ns)
        return commands

    def take_due_ping(self, now_ns: int) -> list[PlanCommand]:
        """Return a ping after half of the silence limit without a frame, or half of the exchange's ping interval."""
        limits = self.protocol.limits
        is_due = now_ns - self.active_ns >= limits.silence_ns // 2
        if limits.ping_within_ns is not None:
            is_due |= now_ns - max(self.opened_ns, self._pinged_ns) >= limits.ping_within_ns // 2
        # A server may answer only the newest ping, and a replaced connection waits for the answer to its own.
        if self._is_pinged or self.drain.joined_ns or not is_due or not self._acquire_ping_permit(now_ns):
            return []
        self._is_pinged = True
        self._pinged_ns = now_ns
        return [SendPing(self.number)]

    def is_silent(self, now_ns: int) -> bool:
        """Return whether no frame of any kind has come for too long."""
        if self.freshness is not None and self.freshness.is_dead(now_ns):
            return True
        return now_ns - self.active_ns >= self.protocol.limits.silence_ns

    def request_tickers_max_after_loss(self) -> int | None:
        """Return the bound for the next connection. An exchange may close, without a word, one that asks for too much.

        The bound is halved if this connection has ended before its subscriptions were confirmed, and is no first try.
        """
        if not (self.awaiting and self.failures > 1):
            return self.request_tickers_max
        asked = min(len(self.awaiting), self.request_tickers_max or len(self.awaiting))
        return max(_REQUEST_TICKERS_MIN, asked // 2)

    def may_await_a_change(self, ticker: str) -> bool:
        """Return whether a confirmed book has had no snapshot, unlike others. It may come with the next change."""
        return ticker in self.confirmed and bool(self.books) and ticker not in self.books

    def _queue_requests(self, requests: list[bytes]) -> None:
        if not (requests and self.protocol.limits.replaces_subscriptions):
            self._outbox.extend(requests)
            return
        if self._whole_list in self._outbox:
            self._outbox.remove(self._whole_list)
        self._whole_list = requests[-1]
        self._outbox.append(self._whole_list)

    def _acquire_ping_permit(self, now_ns: int) -> bool:
        return self.window.take(self.key, now_ns, is_ping=True)
