"""Which tickers share which connection of an exchange, and what happens to them when connections end.

::

    connection   waiting ──(due, admitted)──► opening ──► open ──(lost)──► a new one, waiting
    ticker       asked for ──(confirmed on one)──► Connected ──(confirmed on none)──► Disconnected
                 silent although newer trades exist ──► Stalled, subscribed again; the second time on a new connection

A working connection is replaced before it is closed: its successor confirms all subscriptions, and both run for a
while, so the tickers have no gap. They do have one if the old connection stalls, because neither then delivers the
trades in transit. A connection that stays far behind is replaced in the same way. ``overlap.py`` moves the tickers
over, and ``splitting.py`` decides when a busy connection gets two successors.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from ingestors.engine.budget import Jitter
from ingestors.engine.outcomes import CallOutcome, OutcomeKind
from ingestors.engine.timetable import Timetable
from ingestors.engine.values import Listing
from ingestors.feeds.engine.connections.address import AddressBudget
from ingestors.feeds.engine.connections.commands import (
    CloseSocket,
    LiveProtocol,
    OpenSocket,
    PlanCommand,
    PlanRules,
    PollLatest,
    positions_of,
)
from ingestors.feeds.engine.connections.drain import Drain
from ingestors.feeds.engine.connections.overlap import ConnectionOverlaps
from ingestors.feeds.engine.connections.reconnect import ConnectPriority, retry_wait_ns
from ingestors.feeds.engine.connections.splitting import SplitPolicy
from ingestors.feeds.engine.connections.state import ConnectionPhase, ConnectionState, SendWindow
from ingestors.feeds.engine.connections.ticker_watch import TickerWatch
from ingestors.feeds.engine.connections.traffic import BUSY_MESSAGES
from ingestors.feeds.engine.freshness import SILENT, ConnectionFreshness
from ingestors.feeds.engine.values import (
    BadMessage,
    BookChange,
    Connected,
    ConnectionAssigned,
    Disconnected,
    FeedEvent,
    LatestTrade,
    Leave,
    LostCause,
    Messages,
    Refused,
    Replaced,
    RequestRejected,
    Stalled,
    Subscribed,
    Trades,
)
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range
from relay.model.scaled import INT64_MAX
from relay.protocol.deadlines import STALE_NS

__all__ = ["ConnectionPlan"]

_REJECTIONS_MAX = 6
_MARGIN_MAX_NS = 600_000_000_000
_SWEPT_TICKERS = 250
_SWEEP_FACTOR_MAX = 4
"""With many tickers, their deadlines are checked up to this many times less often, which is still early enough."""


class ConnectionPlan:
    """State of one exchange's connections; one call for each event or tick, with the monotonic time.

    Args:
        make_protocol: makes one connection's protocol.
        jitter: returns a whole number of [0, n).
        address: the exchange's limits for this host, which the plans of all kinds and segments share.
    """

    def __init__(
        self,
        make_protocol: Callable[[], LiveProtocol],
        *,
        rules: PlanRules,
        jitter: Jitter,
        address: AddressBudget | None = None,
    ) -> None:
        self._make_protocol = make_protocol
        self._rules = rules
        self._jitter = jitter
        self._limits = make_protocol().limits
        self._tickers_max = min(self._limits.tickers_max, rules.tickers_max)
        self._connections: dict[int, ConnectionState] = {}
        self._watches: dict[str, TickerWatch] = {}
        self._checks = Timetable()
        """When each ticker's deadlines need a check. An event that may advance one makes that due at once."""
        self._address = address or AddressBudget(self._limits)
        self._shared_window = self._new_window()
        self._last_number = 0
        self._swept_ns = 0
        self._now_ns = 0
        self._overlaps = ConnectionOverlaps(self._connections, self._watches, rules)
        self._splits = SplitPolicy(
            self._connections,
            self._watches,
            self._address,
            tickers_max=self._tickers_max,
            is_enabled=self._limits.connections_max is None,
        )

    @property
    def open_connection_count(self) -> int:
        """How many connections are open."""
        return sum(connection.phase is ConnectionPhase.OPEN for connection in self._connections.values())

    def alive_ns(self, ticker: str, offset_ns: int = INT64_MAX) -> int:
        """Return the wall time of the newest frame on a ticker's connection, 0 when it has none.

        Args:
            offset_ns: the wall clock minus the monotonic one. It has fallen if the clock was set back since the frame.
        """
        serving = self._serving_connections(ticker)
        if len(serving) > 1:
            serving = [one for one in serving if ticker in one.drain.joined_ns] or serving
        alive_ns = 0
        for connection in serving:
            alive_ns = max(alive_ns, min(connection.alive_wall_ns, connection.active_ns + offset_ns))
        return alive_ns

    def sole_connection(self, ticker: str) -> ConnectionState | None:
        """Return a ticker's connection if it has exactly one, and no fault."""
        watch = self._watches.get(ticker)
        if watch is None or watch.fault or len(watch.serving) != 1:
            return None
        [number] = watch.serving
        return self._connections[number]

    def steady_connections(self, urgent: set[str]) -> list[int]:
        """Return the connections that are subscribed and fresh, in no handover, and have none of these tickers."""
        return [
            number
            for number, one in self._connections.items()
            if one.is_steady and one.listings.keys().isdisjoint(urgent)
        ]

    @property
    def connection_count(self) -> int:
        """How many connections are open or planned."""
        return len(self._connections)

    @property
    def has_confirmed(self) -> bool:
        """Whether any subscription is confirmed."""
        return any(connection.confirmed for connection in self._connections.values())

    def connection_numbers(self, ticker: str) -> list[int]:
        """Return the connections on which a ticker is subscribed."""
        return [connection.number for connection in self._serving_connections(ticker)]

    def delay_ns(self, ticker: str, now_ns: int) -> int:
        """Return how late messages arrive on a ticker's connection."""
        delay_ns = 0
        for connection in self._serving_connections(ticker):
            delay_ns = max(delay_ns, connection.delay_ns(now_ns))
        return delay_ns

    def last_delay_ns(self, ticker: str) -> int:
        """Return how late the newest frame of a ticker's connection has arrived, however long ago that was."""
        return max((one.delay_ns(one.active_ns) for one in self._serving_connections(ticker)), default=0)

    def paused_since_ns(self, ticker: str) -> int | None:
        """Return the start of a pause of the process, if the newest frame of a ticker may have waited through it."""
        pauses = [one.paused for one in self._serving_connections(ticker)]
        return min((one.start_ns for one in pauses if one is not None), default=None)

    def is_stale(self, ticker: str, now_ns: int) -> bool:
        """Return whether all of a ticker's connections are silent or late."""
        stale_reasons = [freshness.check(now_ns) for freshness in self._freshness_of(ticker, now_ns)]
        return bool(stale_reasons) and all(stale_reasons)

    def is_silent(self, ticker: str, now_ns: int) -> bool:
        """Return whether all of a ticker's connections are silent."""
        return {freshness.check(now_ns) for freshness in self._freshness_of(ticker, now_ns)} == {SILENT}

    def lateness_ns(self, ticker: str, now_ns: int) -> int:
        """Return how late a ticker's frames may be. Unlike :meth:`delay_ns`, it needs no timestamps."""
        return max((freshness.lateness_ns(now_ns) for freshness in self._freshness_of(ticker, now_ns)), default=0)

    def dated_ns(self, ticker: str) -> int | None:
        """Return the earliest of the last timestamps of a ticker's connections that have answered no ping."""
        dated = (connection.dated_ns() for connection in self._serving_connections(ticker))
        return min((one for one in dated if one is not None), default=None)

    def has_ended(self, number: int) -> bool:
        """Return whether a connection has ended, so that its remaining messages are ignored."""
        return number not in self._connections

    def positions(self, number: int) -> dict[str, int] | None:
        """Return the positions that a connection's protocol shares with the lanes."""
        connection = self._connections.get(number)
        return None if connection is None else positions_of(connection.protocol)

    def is_held(self, number: int) -> bool:
        """Return whether a connection's events may have to wait for the connection that it replaces."""
        connection = self._connections.get(number)
        if connection is None or connection.replaces is None:
            return False
        # Trades are accepted even before their subscription is confirmed, but states are not.
        return not self._rules.tracks_freshness or bool(self._connections[connection.replaces].drain.joined_ns)

    def is_duplicating_predecessor(self, number: int) -> bool:
        """Return whether a replacement connection delivers duplicates that its feeds do not need.

        Feeds of books, of locally numbered trades and of quotes with positions do need them.
        """
        connection = self._connections.get(number)
        if connection is None or connection.replaces is None:
            return False
        rules = self._rules
        return connection.is_complete and not (
            rules.has_books or rules.has_quotes_from_books or rules.has_local_numbers or rules.has_positions
        )

    def is_valid_for_successors(self, number: int) -> bool:
        """Return whether a replaced connection's states are still valid for feeds that have moved to its successors."""
        old = self._connections.get(number)
        if old is None or not (old.successors and old.has_states and old.is_complete):
            return False
        is_successor_stale = any(
            one.freshness is not None and one.freshness.stale_reason for one in self._overlaps.successors(old)
        )
        return not is_successor_stale and self._watches.keys().isdisjoint(old.unsubscribed)

    def fault(self, ticker: str) -> str:
        """Return why a ticker cannot be subscribed; empty while it is, and during a reconnect that has not failed."""
        return "" if (watch := self._watches.get(ticker)) is None else watch.fault

    def add(
        self,
        listing: Listing,
        now_ns: int,
        count: Callable[[], int] = int,
        sequence: Callable[[], int | None] = lambda: None,
    ) -> None:
        """Add a market to the least busy connection that has room. The next tick subscribes it.

        Args:
            count: returns how many messages its feed has had. The plan does not see those that lanes take.
            sequence: returns the sequence number of the feed's newest state, or None.
        """
        ticker = str(listing.ticker)
        if ticker in self._watches:
            return
        self._watches[ticker] = TickerWatch(listing, count, sequence, active_ns=now_ns)
        self._checks.put(ticker)
        roomy = (one for one in self._connections.values() if one.has_room(self._tickers_max))
        calmest = min(roomy, key=lambda one: one.activity, default=None)
        # If the exchange limits the number of connections, even a busy one is filled first.
        if calmest is None or (calmest.activity >= BUSY_MESSAGES and self._limits.connections_max is None):
            self._new_connection({ticker: listing}, due_ns=now_ns)
        else:
            calmest.put(listing)
            calmest.obstacle = ""

    def remove(self, ticker: str) -> list[PlanCommand]:
        """Remove a market."""
        return self._remove_ticker(ticker, is_refused=False)

    def resubscribe(self, ticker: str, now_ns: int) -> list[PlanCommand]:
        """Subscribe a market again, as after a stall, unless that is under way."""
        if not (serving := self._serving_connections(ticker)):
            return []
        watch = self._watches[ticker]
        if now_ns - watch.trade_ns >= self._rules.settled_ns:
            watch.stalls = 0
        watch.trade_ns = now_ns
        return self._resubscribe_stalled_ticker(watch, serving, now_ns)

    def on_opened(self, number: int, received_ns: int, now_ns: int) -> list[PlanCommand]:
        """Subscribe the tickers of a connection that has opened."""
        connection = self._connections.get(number)
        if connection is None:
            return []
        self._address.opened(connection.key, now_ns)
        connection.opened(now_ns, tracks_freshness=self._rules.tracks_freshness)
        old = self._connections.get(connection.replaces or 0)
        if connection.freshness is not None and old is not None and old.freshness is not None and old.delay.is_replaced:
            connection.freshness.inherit(old.freshness)
        connection.on_frame(received_ns, now_ns)
        life_ns = self._address.lifetime.ns
        if life_ns is not None:
            margin_ns = min(life_ns // 10, _MARGIN_MAX_NS)
            connection.end_ns = now_ns + life_ns - margin_ns - self._jitter(margin_ns + 1)
        return connection.send_due(now_ns)

    def on_open_failed(self, number: int, outcome: CallOutcome, now_ns: int) -> list[PlanCommand]:
        """Retry a connection that failed to open. The host's other attempts wait until one succeeds."""
        connection = self._connections.get(number)
        if connection is None:
            return []
        self._address.gate.failed(connection.key, outcome, now_ns, rules=self._rules, jitter=self._jitter)
        if outcome.is_unreachable or outcome.kind in (OutcomeKind.TRANSIENT, OutcomeKind.MAINTENANCE):
            # The whole exchange is down. The host's gate backs off, so this connection need not.
            connection.failures = 0
        commands = self._on_connection_lost(
            connection, LostCause.DISCONNECT, outcome.message, now_ns, wait_ns=outcome.wait_ns or 0
        )
        if outcome.kind is OutcomeKind.BLOCKED:
            for ticker in [one for one in connection.listings if not self._serving_connections(one)]:
                commands += [
                    Refused(ticker, outcome.code, outcome.message),
                    *self._remove_ticker(ticker, is_refused=True),
                ]
        return commands

    def on_read(self, number: int, read_ns: int, messages: int = 0) -> bool:
        """Note when the next frames were read. Return whether that was on time, even if they are processed late."""
        connection = self._connections.get(number)
        if connection is None:
            return False
        connection.traffic.messages += messages
        if connection.freshness is None:
            return False
        connection.freshness.on_read(read_ns)
        return connection.freshness.is_read_promptly

    def on_alive(self, number: int, received_ns: int, now_ns: int) -> int:
        """Record a frame's arrival, and return the exchange time before which its messages count as late.

        Return 0 if delays are not measured.
        """
        connection = self._connections.get(number)
        if connection is None:
            return INT64_MAX
        connection.on_frame(received_ns, now_ns)
        return 0 if connection.freshness is None else connection.freshness.current_from_ns(now_ns)

    def on_taken(self, number: int, time_ns: int, received_ns: int, now_ns: int) -> None:
        """Record messages that lanes handled after :meth:`on_alive`.

        ``time_ns`` is their newest exchange time, or 0.
        """
        connection = self._connections.get(number)
        if connection is None:
            return
        if connection.freshness is not None:
            connection.freshness.on_data(time_ns, received_ns, now_ns)
        if time_ns and not connection.has_states:
            connection.on_trade(time_ns, received_ns, now_ns)

    def on_batch(self, number: int, messages: int, received_ns: int) -> None:
        """Record that lanes handled messages of several reads after one :meth:`on_alive`, up to a time of receipt."""
        connection = self._connections[number]
        connection.traffic.messages += messages
        connection.alive_wall_ns = received_ns

    def on_pong(self, number: int, ping_number: int, received_ns: int, now_ns: int) -> None:
        """Note the answer to a ping."""
        connection = self._connections.get(number)
        if connection is None:
            return
        connection.drain.on_pong(ping_number)
        if connection.freshness is not None:
            connection.freshness.on_pong(ping_number, now_ns)
        self.on_alive(number, received_ns, now_ns)

    def on_delivered(self, ticker: str, last_number: int, now_ns: int) -> None:
        """Record that a lane has published a ticker's trades up to this id."""
        if (watch := self._watches.get(ticker)) is not None:
            watch.on_trades(last_number, now_ns)
            self._checks.put(ticker)

    def on_message(self, number: int, data: bytes, received_ns: int, now_ns: int) -> list[PlanCommand]:
        """Parse a message, and return its events and the commands that it causes."""
        connection = self._connections.get(number)
        if connection is None:
            return []
        connection.on_frame(received_ns, now_ns)
        commands: list[PlanCommand] = []
        for event in connection.protocol.on_message(data, received_ns):
            if number not in self._connections:
                # An earlier event of this message has ended the connection.
                break
            if type(event) is BookChange:
                if event.ticker in connection.listings:
                    commands += self._confirm_subscription(connection, event.ticker) if event.is_snapshot else ()
                    commands.append(connection.on_book(event, now_ns))
            elif type(event) is not Trades:
                commands += self._on_event(connection, event, now_ns)
            elif event.ticker in connection.listings:
                commands += self._on_trades(connection, event, received_ns, now_ns)
            if connection.replaces is not None and (old := self._connections.get(connection.replaces)):
                is_current = connection.freshness is not None and not connection.freshness.stale_reason
                commands = old.drain.hold(commands, are_timely=is_current)
        return commands

    def on_closed(self, number: int, now_ns: int, text: str = "the connection ended") -> list[PlanCommand]:
        """Reconnect the tickers of a connection that either side has closed."""
        connection = self._connections.get(number)
        if connection is None:
            return []
        if connection.phase is ConnectionPhase.OPEN:
            self._address.lifetime.on_closed(now_ns - connection.opened_ns, now_ns)
        return self._on_connection_lost(connection, LostCause.DISCONNECT, text, now_ns)

    def on_poll(self, ticker: str, last_number: int | None, now_ns: int, reached: int | None = None) -> None:
        """Record a silent market's newest trade id from REST; None if it has no trades."""
        watch = self._watches.get(ticker)
        if watch is not None and last_number is not None:
            watch.on_poll(last_number, now_ns, reached)
            self._checks.put(ticker)

    def on_poll_failed(self, ticker: str) -> None:
        """Record that the poll for a silent market's newest trade has failed."""
        if (watch := self._watches.get(ticker)) is not None:
            watch.on_poll_failed()
            self._checks.put(ticker)

    def on_pause(self, pause: Range | None) -> None:
        """Record the pause after which the process is catching up; None if there is none."""
        for connection in self._connections.values():
            if pause is None:
                connection.on_running()
            elif connection.phase is ConnectionPhase.OPEN:
                connection.on_pause(pause)

    def on_timer(self, now_ns: int, *, is_behind: bool = False, waited_ns: int = 0) -> list[PlanCommand]:
        """Open, ping, replace and close the connections that are due, and check silent tickers.

        Args:
            is_behind: messages wait to be processed, so silence proves nothing.
            waited_ns: how long the oldest unprocessed message has waited.
        """
        self._now_ns = now_ns
        if is_behind:
            self._splits.on_own_backlog(now_ns)
        commands: list[PlanCommand] = []
        for connection in tuple(self._connections.values()):
            if connection.number not in self._connections:
                continue
            if connection.freshness is not None:
                # Update ``freshness.stale_reason`` here, because idle feeds only read it.
                connection.freshness.check(now_ns)
            if connection.drain.joined_ns:
                commands += self._overlaps.release_due(connection, now_ns, is_behind=is_behind)
            # Close it even while the ingestor is behind, because the overlap's load could keep the ingestor behind.
            if connection.is_replaced(now_ns - waited_ns):
                commands += self._close_unneeded_connection(connection)
            elif connection.phase is ConnectionPhase.OPEN:
                self._overlaps.schedule_close(connection, now_ns - waited_ns)
                commands += self._maintain_connection(connection, now_ns, is_behind=is_behind)
            elif connection.due_ns <= now_ns:
                commands += self._connect(connection, now_ns)
        sweep_ns = self._rules.sweep_ns * min(1 + len(self._watches) // _SWEPT_TICKERS, _SWEEP_FACTOR_MAX)
        if not is_behind and now_ns - self._swept_ns >= sweep_ns:
            self._swept_ns = now_ns
            commands += self._sweep(now_ns)
        return commands

    def close(self) -> list[PlanCommand]:
        """Close all connections, and forget their tickers."""
        numbers = list(self._connections)
        for connection in self._connections.values():
            self._address.disconnect(connection.key, self._now_ns)
        self._connections.clear()
        self._watches.clear()
        return [CloseSocket(number, "closed") for number in numbers]

    def _serving_connections(self, ticker: str) -> list[ConnectionState]:
        watch = self._watches.get(ticker)
        return [] if watch is None else [self._connections[number] for number in watch.serving]

    def _freshness_of(self, ticker: str, now_ns: int) -> list[ConnectionFreshness]:
        """Return the freshness of a ticker's connections.

        For kinds without a state, the first call starts the pings.
        """
        trackers = []
        for connection in self._serving_connections(ticker):
            connection.freshness = connection.freshness or ConnectionFreshness(now_ns, connection.number)
            trackers.append(connection.freshness)
        return trackers

    def _connect(self, connection: ConnectionState, now_ns: int) -> list[PlanCommand]:
        """Open a connection that is due, or give up one that has timed out while opening."""
        if connection.phase is ConnectionPhase.OPENING:
            return self._leave(connection, Leave(LostCause.DISCONNECT, "the attempt to connect did not end"), now_ns)
        if connection.window.is_paused(now_ns) and self._limits.subscribe_within_ns is not None:
            return []
        rank = ConnectPriority(connection.replaces is None, not self._rules.has_books, connection.activity)
        overlap = 0 if connection.replaces is None else len(connection.listings)
        if not self._address.connect(connection.key, rank, now_ns, overlap=overlap, endpoint=self):
            self._report_blocking_reason(connection, now_ns)
            return []
        connection.phase = ConnectionPhase.OPENING
        connection.due_ns = now_ns + self._rules.open_ns
        return [OpenSocket(connection.number, connection.protocol.endpoint(tuple(connection.listings.values())))]

    def _report_blocking_reason(self, connection: ConnectionState, now_ns: int) -> None:
        obstacle = self._address.obstacle(now_ns)
        if obstacle and obstacle != connection.obstacle:
            connection.obstacle = obstacle
            for ticker in connection.listings:
                self._watches[ticker].on_failed(obstacle)

    def _maintain_connection(self, connection: ConnectionState, now_ns: int, *, is_behind: bool) -> list[PlanCommand]:
        if not is_behind and connection.is_silent(now_ns):
            return self._leave(connection, Leave(LostCause.SILENCE, "the connection is silent"), now_ns)
        if connection.end_ns is not None and connection.end_ns <= now_ns:
            self._hand_over(connection, due_ns=now_ns)
        if is_behind:
            connection.delay.on_own_backlog()
            return [*connection.send_due(now_ns), *connection.take_due_ping(now_ns)]
        if not connection.is_in_handover and connection.delay.is_due(connection.backlog_ns(now_ns), now_ns):
            for tickers in self._splits.groups_for_late_connection(connection):
                self._add_successor(connection, tickers, due_ns=now_ns)
        if connection.traffic.is_due(now_ns):
            for tickers in self._splits.groups_by_traffic(connection, now_ns):
                self._add_successor(connection, tickers, due_ns=now_ns)
        return [*connection.send_due(now_ns), *connection.take_due_ping(now_ns)]

    def _sweep(self, now_ns: int) -> list[PlanCommand]:
        due = self._due_tickers(now_ns)
        try:
            return [one for ticker in due for one in self._check_ticker_deadlines(ticker, due[ticker], now_ns)]
        except Exception:
            # Only its check puts a ticker back into the timetable, so the rest would never be checked again.
            for ticker in due:
                self._checks.put(ticker)
            raise

    def _due_tickers(self, now_ns: int) -> dict[str, list[ConnectionState]]:
        """Return the tickers of which a deadline may have passed, each with its open connections."""
        connections = [one for one in self._connections.values() if one.phase is ConnectionPhase.OPEN]
        due = self._checks.take(now_ns // SECOND_NS)
        due += [ticker for one in connections for ticker in one.awaiting]
        found: dict[str, list[ConnectionState]] = {ticker: [] for ticker in due if ticker in self._watches}
        for connection in connections:
            for ticker in found.keys() & connection.listings.keys():
                found[ticker].append(connection)
        return found

    def _check_ticker_deadlines(
        self, ticker: str, connections: Sequence[ConnectionState], now_ns: int
    ) -> list[PlanCommand]:
        if not connections:
            self._checks.put(ticker)
            return []
        watch = self._watches[ticker]
        rules = self._rules
        since_ns = connections[-1].awaiting.get(ticker)
        is_unconfirmed = since_ns is not None and now_ns - since_ns >= watch.timeout_ns(rules.confirm_ns)
        if is_unconfirmed := is_unconfirmed and not watch.serving:
            watch.fault = watch.fault or "the exchange does not confirm the subscription"
        if is_unconfirmed or watch.is_stalled(now_ns, rules):
            self._checks.put(ticker)
            return self._resubscribe_stalled_ticker(watch, connections, now_ns)
        poll_ns = watch.next_poll_ns(rules)
        self._checks.put(ticker, poll_ns // SECOND_NS if watch.behind_ns is None else 0)
        if watch.serving and poll_ns <= now_ns:
            watch.polled(now_ns)
            is_urgent = watch.is_busy and watch.polls == 1
            return [PollLatest(watch.listing, 0 if is_urgent else watch.polls)]
        return []

    def _resubscribe_stalled_ticker(
        self, watch: TickerWatch, connections: Sequence[ConnectionState], now_ns: int
    ) -> list[PlanCommand]:
        """Report a stalled ticker and resubscribe it, on a new connection if that has failed before."""
        ticker = str(watch.listing.ticker)
        # Use the newest connection, because an older one is being replaced.
        connection = max(connections, key=lambda one: one.number)
        is_quiet_book = connection.may_await_a_change(ticker)
        watch.stalled(now_ns)
        held: list[PlanCommand] = []
        for each in connections:
            each.confirmed.discard(ticker)
            if ticker in each.drain.joined_ns:
                held += self._overlaps.abandon(each, ticker, LostCause.SILENCE)
        connection.subscribe_again(ticker, now_ns)
        if watch.stalls > 1 and not is_quiet_book:
            if connection.freshness is not None:
                connection.freshness.has_mute_channel = True
            self._hand_over(connection, due_ns=now_ns)
        return [*held, Stalled(ticker), *connection.send_due(now_ns)]

    def _on_trades(
        self, connection: ConnectionState, event: Trades, received_ns: int, now_ns: int
    ) -> list[PlanCommand]:
        if self._rules.has_local_numbers and event.ticker in connection.unsubscribed:
            # Drop the trades of the old subscription, because no id would reveal a loss before the new one.
            return []
        commands = [] if event.ticker in connection.confirmed else self._confirm_subscription(connection, event.ticker)
        if not event.is_snapshot:
            connection.on_trade(event.trades[-1].time_ns, received_ns, now_ns)
        if event.ticker in connection.confirmed:
            newest = max(event.trades[0].number, event.trades[-1].number)
            self._watches[event.ticker].on_trades(newest, now_ns, is_snapshot=event.is_snapshot)
            self._checks.put(event.ticker)
            commands.append(event)
        return commands

    def _on_event(self, connection: ConnectionState, event: FeedEvent, now_ns: int) -> list[PlanCommand]:
        if isinstance(event, Leave):
            return self._leave(connection, event, now_ns)
        if isinstance(event, RequestRejected):
            return self._on_request_rejected(connection, event, now_ns)
        if event.ticker and event.ticker not in connection.listings:
            return []
        if isinstance(event, Subscribed):
            return self._confirm_subscription(connection, event.ticker)
        if isinstance(event, Refused):
            return [event, *self._remove_ticker(event.ticker, is_refused=True)]
        if isinstance(event, LatestTrade):
            watch = self._watches[event.ticker]
            watch.active_ns = now_ns
            watch.on_exchange_trade_seen(event.last_number, now_ns)
            self._checks.put(event.ticker)
        return self._on_messages(connection, event, now_ns) if isinstance(event, Messages) else [event]

    def _on_messages(self, connection: ConnectionState, event: Messages, now_ns: int) -> list[PlanCommand]:
        connection.on_messages(event, now_ns)
        if event.ticker not in connection.confirmed:
            # Until a new subscription is confirmed, messages may be those of the old one.
            return []
        return [
            event if connection.may_deliver_duplicates(now_ns) else Messages(event.ticker, event.messages, are_new=True)
        ]

    def _on_request_rejected(
        self, connection: ConnectionState, event: RequestRejected, now_ns: int
    ) -> list[PlanCommand]:
        """Handle a rejected request. Replace the connection only if no subscription on it succeeds."""
        connection.on_rejected(now_ns)
        for ticker in connection.awaiting:
            self._watches[ticker].on_failed(event.text)
        if connection.confirmed or connection.window.rejections < _REJECTIONS_MAX:
            return [event]
        return self._leave(
            connection, Leave(LostCause.DISCONNECT, event.text, wait_ns=self._rules.retry_max_ns), now_ns
        )

    def _leave(self, connection: ConnectionState, leave: Leave, now_ns: int) -> list[PlanCommand]:
        if leave.is_planned:
            self._hand_over(connection, due_ns=now_ns + leave.wait_ns)
            return []
        lost = self._on_connection_lost(connection, leave.cause, leave.text, now_ns, wait_ns=leave.wait_ns)
        return [CloseSocket(connection.number, leave.text), *lost]

    def _confirm_subscription(self, connection: ConnectionState, ticker: str) -> list[PlanCommand]:
        connection.awaiting.pop(ticker, None)
        connection.unsubscribed.discard(ticker)
        if not connection.awaiting:
            connection.window.rejections = 0
        watch = self._watches[ticker]
        if not connection.successors.isdisjoint(watch.serving):
            # Ignore the confirmation, because a successor already serves the ticker. This connection's messages may end
            # before the successor's begin, which would leave a gap.
            return []
        connection.confirmed.add(ticker)
        is_new = connection.number not in watch.serving
        for old in self._serving_connections(ticker) if is_new else ():
            self._overlaps.begin(old, ticker, connection.active_ns)
        watch.serving.add(connection.number)
        watch.fault = ""
        commands: list[PlanCommand] = []
        if self._rules.tracks_freshness and is_new and connection.freshness is not None:
            commands.append(ConnectionAssigned(ticker, connection.freshness))
        if not watch.is_connected:
            watch.is_connected = True
            commands.append(Connected(ticker))
        elif is_new and self._rules.has_local_numbers:
            commands.append(Replaced(ticker))
        return commands

    def _remove_ticker(self, ticker: str, *, is_refused: bool) -> list[PlanCommand]:
        self._watches.pop(ticker, None)
        self._checks.discard(ticker)
        commands: list[PlanCommand] = []
        for connection in tuple(self._connections.values()):
            connection.drop(ticker, is_refused=is_refused)
            if not connection.listings:
                commands += self._close_unneeded_connection(connection)
        return commands

    def _hand_over(self, connection: ConnectionState, *, due_ns: int) -> None:
        connection.end_ns = None
        # A connection takes part in only one replacement at a time.
        if not connection.is_in_handover:
            self._add_successor(connection, list(connection.listings), due_ns=due_ns)

    def _add_successor(self, old: ConnectionState, tickers: Sequence[str], *, due_ns: int) -> None:
        successor = self._new_connection({ticker: old.listings[ticker] for ticker in tickers}, due_ns=due_ns)
        successor.replaces = old.number
        successor.usual_activity = old.activity
        successor.delay = old.delay.state_for_successor()
        old.successors.add(successor.number)

    def _close_unneeded_connection(self, connection: ConnectionState) -> list[PlanCommand]:
        """Close a connection that is not needed any more."""
        self._remove_connection(connection, self._now_ns)
        for ticker in connection.listings:
            self._watches[ticker].serving.discard(connection.number)
        is_waiting = connection.phase is ConnectionPhase.WAITING
        return [] if is_waiting else [CloseSocket(connection.number, "not needed any more")]

    def _on_connection_lost(
        self, connection: ConnectionState, cause: LostCause, text: str, now_ns: int, *, wait_ns: int = 0
    ) -> list[PlanCommand]:
        """Handle a lost connection: its tickers use another one, or get a new one after the retry wait."""
        old = self._remove_connection(connection, now_ns)
        followed = connection.books | connection.confirmed if self._rules.tracks_freshness else connection.books
        commands: list[PlanCommand] = []
        for ticker in connection.listings:
            watch = self._watches[ticker]
            watch.on_failed(text)
            watch.serving.discard(connection.number)
            if ticker in connection.drain.joined_ns:
                commands += self._overlaps.abandon(connection, ticker, cause)
            elif watch.is_connected and not watch.serving:
                watch.is_connected = False
                commands.append(Disconnected(ticker, cause))
            elif old is not None and ticker in followed:
                commands.append(BadMessage(ticker, f"the new connection ended while it took over: {text}"))
        if connection.successors:
            return commands
        has_lived = connection.phase is ConnectionPhase.OPEN and now_ns - connection.opened_ns >= self._rules.settled_ns
        failures = 1 if has_lived else connection.failures + 1
        due_ns = now_ns + max(retry_wait_ns(failures, self._rules, self._jitter), wait_ns)
        again = self._new_connection(connection.listings, due_ns=due_ns)
        again.failures = failures
        again.request_tickers_max = None if has_lived else connection.request_tickers_max_after_loss()
        again.usual_activity = connection.activity
        if old is not None:
            again.replaces = old.number
            old.successors.add(again.number)
            old.retire_ns = None
        return commands

    def _remove_connection(self, connection: ConnectionState, now_ns: int) -> ConnectionState | None:
        """Remove a connection, also from its handover; return its predecessor."""
        del self._connections[connection.number]
        if connection.phase is ConnectionPhase.OPEN:
            self._address.lifetime.on_still_open(now_ns - connection.opened_ns)
        self._address.disconnect(connection.key, now_ns)
        old = self._connections.get(connection.replaces) if connection.replaces is not None else None
        if old is not None:
            old.successors.discard(connection.number)
            for ticker in connection.listings:
                old.drain.release(ticker)
            if not old.successors:
                old.drain = Drain()
        for successor in self._overlaps.successors(connection):
            successor.replaces = None
            successor.repeats_until_ns = now_ns + STALE_NS
            self._address.end_overlap(successor.key)
        return old

    def _new_connection(self, listings: dict[str, Listing], *, due_ns: int) -> ConnectionState:
        self._last_number += 1
        window = self._shared_window if self._limits.is_rate_shared else self._new_window()
        connection = self._connections[self._last_number] = ConnectionState(
            self._last_number, self._make_protocol(), listings, window, (self, self._last_number), due_ns=due_ns
        )
        return connection

    def _new_window(self) -> SendWindow:
        return SendWindow(self._limits.messages_per_second_max, self._address)
