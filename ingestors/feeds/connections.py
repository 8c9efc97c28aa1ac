"""Runs an exchange's WebSockets by executing the connection plan's commands on the event loop."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from functools import partial
from urllib.parse import urlsplit

import structlog

from ingestors.captures.streams import RawConnection, RawStream
from ingestors.clock import Clock
from ingestors.engine.budget import BudgetLimits, HostBudget, Jitter
from ingestors.engine.outcomes import UNEXPLAINED_403_MAX, CallOutcome, OutcomeKind, blocked
from ingestors.engine.pauses import PauseWatch
from ingestors.engine.values import Listing
from ingestors.exchanges.network import without_credentials
from ingestors.feeds.backlog import FrameBacklog, FrameHandler
from ingestors.feeds.engine.changes.watch import ChannelWatch
from ingestors.feeds.engine.connections.address import AddressBudget
from ingestors.feeds.engine.connections.commands import (
    CloseSocket,
    LiveProtocol,
    OpenSocket,
    PlanCommand,
    PlanRules,
    PollLatest,
    SendText,
)
from ingestors.feeds.engine.connections.delayed_reads import DelayedReads, WaitingRead
from ingestors.feeds.engine.connections.plan import ConnectionPlan
from ingestors.feeds.engine.connections.read_batches import BATCH_NS, ReadBatches, TimedRead
from ingestors.feeds.engine.lane_share import MessageCounts
from ingestors.feeds.engine.values import (
    BadMessage,
    BookChange,
    Disconnected,
    LiveTrade,
    PolledTrades,
    Refused,
    RequestRejected,
    SocketEvent,
    Stalled,
    Trades,
)
from ingestors.feeds.lanes import ANY_CONNECTION, ExchangeLanes, Lane, SocketRead
from ingestors.feeds.live_socket import LiveSocket, SocketBounds, open_socket
from relay.errors import RelayError
from relay.model.periods import MINUTE_NS
from relay.model.scaled import INT64_MAX
from relay.observability import Counters
from relay.protocol.codes import ErrorCode

__all__ = ["EventConsumer", "FetchLatestId", "LiveConnections", "ReachedId"]

FetchLatestId = Callable[[Listing], Awaitable[int | Sequence[LiveTrade] | None]]
"""Returns the id of a market's newest trade as REST reports it, or its recent trades; raises ``ExchangeError``."""

_LOG = structlog.get_logger(__name__)
_TIMER_NS = 50_000_000
_BEHIND_NS = 250_000_000
_POLL_BURST = 2

EventConsumer = Callable[[SocketEvent], None]
"""Handles the events of one market without blocking."""
ReachedId = Callable[[], int | None]
"""Returns a feed's last trade id, to compare with :data:`FetchLatestId`; None if it is unknown."""


class LiveConnections:
    """Keeps markets of one exchange subscribed.

    Args:
        exchange: upper-case name.
        make_protocol: makes one connection's protocol.
        base_url: ``ws`` or ``wss``.
        counters: the process's counters; names start with ``live.{exchange}``.
        jitter: returns a whole number of [0, n).
        deliver: gets the events of markets that are added without a consumer of their own.
        fetch_latest: asks REST for a silent market's newest trade; None to trust silence.
        bounds: the size limits of each connection.
        headers: sent with each handshake.
        proxy_url: empty for the proxy of the environment.
        setting: the setting that holds ``base_url``, named when the host blocks us.
        advice: added to the error message when the host blocks us.
        address: the host's per-address limits, shared with other kinds and segments.
        lanes: are offered every message before Python parses it.
        batched: context manager around the messages of one read, used where there are no lanes.
        raw: stores the traffic as raw messages.
        watch: looks for changes at the exchange.
        correct_url: applies the user's corrections to a connection's URL.
    """

    def __init__(
        self,
        exchange: str,
        make_protocol: Callable[[], LiveProtocol],
        *,
        base_url: str,
        clock: Clock,
        counters: Counters,
        jitter: Jitter,
        deliver: EventConsumer | None = None,
        fetch_latest: FetchLatestId | None = None,
        rules: PlanRules | None = None,
        bounds: SocketBounds | None = None,
        headers: Mapping[str, str] | None = None,
        proxy_url: str = "",
        setting: str = "",
        advice: str = "",
        address: AddressBudget | None = None,
        lanes: ExchangeLanes | None = None,
        batched: Callable[[], contextlib.AbstractContextManager[None]] | None = None,
        raw: RawStream | None = None,
        watch: ChannelWatch | None = None,
        correct_url: Callable[[str], str] = str,
    ) -> None:
        self._watch = watch or ChannelWatch(exchange, "", "")
        self._correct_url = correct_url
        self._raw = raw
        self._paths: dict[int, str] = {}
        self._raw_connections: dict[int, RawConnection] = {}
        self.lanes = lanes
        self._batched = batched
        self._exchange = exchange
        self._base_url = base_url.rstrip("/")
        self._clock = clock
        self._counters = counters
        self._deliver = deliver
        self._fetch_latest = fetch_latest
        self._bounds = bounds or SocketBounds()
        self._headers = headers
        self._address = address or AddressBudget(make_protocol().limits)
        self._plan = ConnectionPlan(make_protocol, rules=rules or PlanRules(), jitter=jitter, address=self._address)
        self._prefix = f"live.{exchange.lower()}"
        self._messages_name = f"{self._prefix}.messages"
        self._native_name = f"{self._prefix}.messages.native"
        self._sockets: dict[int, LiveSocket] = {}
        self._opening: dict[int, asyncio.Task[None]] = {}
        self._proxy_url = proxy_url
        self._setting = setting
        self._advice = advice
        self._host = urlsplit(base_url).hostname or ""
        self._unexplained_403s = 0
        self._consumers: dict[str, EventConsumer | None] = {}
        self._reached: dict[str, ReachedId | None] = {}
        self._backlog = FrameBacklog(bytes_max=self._bounds.backlog_bytes_max, set_reading=self._set_reading)
        self._pauses = PauseWatch()
        self._delayed_reads: dict[int, DelayedReads] = {}
        self._batches = ReadBatches()
        self._urgent: set[str] = set()
        self._timer_ns = _TIMER_NS
        # Bind the method once, because every queued frame holds a reference to it.
        self._message_handler = self._on_messages
        self._poll_budget = HostBudget(
            BudgetLimits(make_protocol().limits.polls_per_minute, _POLL_BURST), jitter=jitter
        )
        self._to_poll: dict[str, PollLatest] = {}
        self._timer_task: asyncio.Task[None] | None = None
        self._polling: asyncio.Task[None] | None = None

    @property
    def message_counts(self) -> MessageCounts:
        """The messages of all of the exchange's kinds and segments."""
        counters = self._counters
        return MessageCounts(self._exchange, counters.get(self._messages_name), counters.get(self._native_name))

    def lane_of(self, listing: Listing) -> Lane | None:
        """Return the lane of a market that is about to be added, if the accelerator reads these messages."""
        return None if self.lanes is None else self.lanes.of(listing)

    def add(
        self,
        listing: Listing,
        consumer: EventConsumer | None = None,
        reached: ReachedId | None = None,
        count: Callable[[], int] = int,
        sequence: Callable[[], int | None] = lambda: None,
    ) -> None:
        """Subscribe a market and start delivering its events. For the callbacks, see :meth:`ConnectionPlan.add`."""
        ticker = str(listing.ticker)
        consumer = consumer or self._deliver
        if refusal := self._address.subscribe((self, ticker)):
            if consumer is not None:
                consumer(Refused(ticker, ErrorCode.RATE_LIMITED, refusal))
            return
        self._consumers[ticker] = consumer
        self._reached[ticker] = reached
        self.set_urgent(ticker, is_urgent=True)
        if self._raw is not None:
            self._raw.add(listing)
        self._plan.add(listing, self._clock.monotonic_ns(), count, sequence)
        if self._timer_task is None:
            self._timer_task = asyncio.get_running_loop().create_task(self._run_timer())

    def remove(self, ticker: str) -> None:
        """Unsubscribe a market."""
        self.process_batches()
        self._urgent.discard(ticker)
        self._to_poll.pop(ticker, None)
        self._consumers.pop(ticker, None)
        self._reached.pop(ticker, None)
        if self._raw is not None:
            self._raw.remove(ticker)
        self._address.unsubscribe((self, ticker))
        self._execute(self._plan.remove(ticker))

    def set_urgent(self, ticker: str, *, is_urgent: bool) -> None:
        """Set whether a market's messages are processed at once, as at first, or may wait for a batch."""
        if not is_urgent:
            self._urgent.discard(ticker)
        elif ticker not in self._urgent and ticker in self._consumers:
            self._urgent.add(ticker)
            self._batches.allow((), 0)

    def process_batches(self) -> None:
        """Process the reads that were collected."""
        for number in self._batches.connections:
            self._process_batch(number)

    def after_reads(self, ticker: str, call: Callable[[], None]) -> None:
        """Call a function once all that a market's connections have read until now is processed."""
        for number in self._plan.connection_numbers(ticker):
            self._process_batch(number)
        self._backlog.put(lambda *_: call(), 0, [], self._clock.wall_ns())

    def resubscribe(self, ticker: str) -> None:
        """Unsubscribe a market and subscribe it again."""
        self._execute(self._plan.resubscribe(ticker, self._clock.monotonic_ns()))

    def note(self, ticker: str, fields: Mapping[str, object]) -> None:
        """Store an annotation about a market's channel among its raw messages."""
        for number in self._plan.connection_numbers(ticker):
            if (kept := self._raw_connections.get(number)) is not None:
                kept.note({"channel": ticker, **fields})

    def alive_ns(self, ticker: str) -> int:
        """Return the wall time up to which the ticker's connection has been processed, 0 without a connection.

        A frame that has waited through a pause of the process does not show that its connection has outlived the pause.
        """
        now_ns = self._clock.monotonic_ns()
        if (pause := self._pauses.recent(now_ns)) is not None:
            self._plan.on_pause(pause)
        sent_ns = self._newest_frame_sent_ns(ticker)
        if (paused_ns := self._plan.paused_since_ns(ticker)) is None:
            return sent_ns
        return min(sent_ns, paused_ns + self._clock.wall_ns() - now_ns)

    def connection_key(self, ticker: str) -> int | None:
        """Return a key that tickers share while :meth:`alive_ns` and :meth:`lag_ns` are equal and they have no fault.

        It is unique in the process until the event loop's next iteration.
        """
        connection = self._plan.sole_connection(ticker)
        return None if connection is None else id(connection)

    def is_stale(self, ticker: str) -> bool:
        """Return whether the ticker's connection is silent or late. The first call starts pinging it."""
        return self._plan.is_stale(ticker, self._clock.monotonic_ns())

    def is_silent(self, ticker: str) -> bool:
        """Return whether the ticker's connection has had no frame for seconds. The first call starts pinging it."""
        return self._plan.is_silent(ticker, self._clock.monotonic_ns())

    def passed_ns(self, ticker: str) -> int:
        """Return the wall time up to which all of the exchange's messages have arrived. The first call starts pings."""
        return self._newest_frame_sent_ns(ticker) - self._plan.lateness_ns(ticker, self._clock.monotonic_ns())

    def quiet_ns(self, ticker: str) -> int:
        """Return :meth:`passed_ns`, but no later than the newest timestamp if the exchange has answered no ping."""
        passed_ns = self.passed_ns(ticker)
        if (dated_ns := self._plan.dated_ns(ticker)) is None:
            return passed_ns
        # A feed limits how fast its time advances, so it would take long to catch up from an old timestamp.
        return min(passed_ns, dated_ns) if passed_ns - dated_ns < MINUTE_NS else 0

    def fault(self, ticker: str) -> str:
        """Return why a ticker cannot be subscribed, or an empty text."""
        return self._plan.fault(ticker)

    def lag_ns(self, ticker: str) -> int:
        """Return how far behind the exchange a ticker is: time on the way plus time in the backlog."""
        return self._plan.delay_ns(ticker, self._clock.monotonic_ns()) + self._backlog.age_ns(self._clock.wall_ns())

    async def close(self) -> None:
        """Close all connections."""
        sockets = list(self._sockets.values())
        tasks = [task for task in (self._timer_task, self._polling, *self._opening.values()) if task is not None]
        self._backlog.clear()
        self._execute(self._plan.close())
        for task in tasks:
            task.cancel()
        for task in tasks:
            with contextlib.suppress(asyncio.CancelledError):
                await task
        await asyncio.gather(*(socket.closed() for socket in sockets))
        self._timer_task = self._polling = None

    def socket_opened(self, number: int, socket: LiveSocket) -> None:
        """Implements :class:`~ingestors.feeds.live_socket.SocketOwner`."""
        self._sockets[number] = socket
        if self._raw is not None:
            self._raw_connections[number] = self._raw.opened(number, self._paths.get(number, ""))
        self._unexplained_403s = 0
        if self._backlog.is_full:
            socket.set_reading(False)
        self._counters.add(f"{self._prefix}.connects")
        self._execute(self._plan.on_opened(number, self._clock.wall_ns(), self._clock.monotonic_ns()))

    def socket_messages(self, number: int, messages: list[bytes], received_ns: int) -> None:
        if (kept := self._raw_connections.get(number)) is not None:
            kept.received(messages, received_ns)
        if not self._batches.keeps(number, messages, received_ns):
            self._put(self._message_handler, number, messages, received_ns)

    def socket_alive(self, number: int, received_ns: int) -> None:
        if (kept := self._raw_connections.get(number)) is not None:
            kept.heard(received_ns)
        self._put(self._on_alive, number, [], received_ns)

    def socket_pong(self, number: int, ping_number: int, received_ns: int) -> None:
        if (kept := self._raw_connections.get(number)) is not None:
            kept.heard(received_ns)
        self._put(partial(self._on_pong, ping_number), number, [], received_ns)

    def socket_ended(self, number: int, text: str) -> None:
        self._record_raw_connection_end(number, text)
        if self._sockets.pop(number, None) is None:
            return
        self._counters.add(f"{self._prefix}.disconnects")
        _LOG.info("socket_lost", exchange=self._exchange, connection=number, reason=text)
        self._put(partial(self._on_ended, f"the connection to {self._host}: {text}"), number, [], self._clock.wall_ns())

    def _newest_frame_sent_ns(self, ticker: str) -> int:
        """Return the wall time of the connection's newest frame, less the delay that timestamps show."""
        received_ns = self._plan.alive_ns(ticker, self._clock.wall_ns() - self._clock.monotonic_ns())
        return max(0, received_ns - self._plan.last_delay_ns(ticker))

    def _put(self, handle: FrameHandler, number: int, data: list[bytes], received_ns: int) -> None:
        """Process frames after all earlier ones of their connection."""
        self._process_batch(number)
        self._backlog.put(handle, number, data, received_ns)

    def _process_batch(self, number: int) -> None:
        if reads := self._batches.take(number):
            messages = [message for of_read, _ in reads for message in of_read]
            self._backlog.put(partial(self._on_batch, reads), number, messages, reads[-1][1])

    def _on_batch(self, reads: list[TimedRead], number: int, _messages: list[bytes], last_ns: int) -> None:
        """Process a batch of reads. The plan is updated once for each run of them that the lanes accept."""
        plan = self._plan
        remaining = iter(reads)
        read_ns = self._wall_to_monotonic_ns(last_ns)
        received_ns = reads[0][1]
        while self.lanes is not None and not plan.has_ended(number):
            now_ns = self._clock.monotonic_ns()
            is_prompt = plan.on_read(number, read_ns)
            current_from_ns = plan.on_alive(number, received_ns, now_ns)
            wall_ns = self._clock.wall_ns()
            shared = SocketRead(
                received_ns, wall_ns, now_ns, number, current_from_ns, is_prompt, plan.positions(number)
            )
            taken, newest, received_ns, rest = self.lanes.publish_batch(remaining, shared)
            if taken:
                self._watch.has_data = True
                self._backlog.refund_processing_budget(taken)
                self._counters.add(self._messages_name, taken)
                self._counters.add(self._native_name, taken)
                plan.on_taken(number, *newest, now_ns)
                plan.on_batch(number, taken, received_ns)
            if not rest:
                return
            self._process(number, rest, received_ns, read_ns, len(rest))

    def _record_raw_connection_end(self, number: int, text: str) -> None:
        if (kept := self._raw_connections.pop(number, None)) is not None:
            kept.ended(text)

    def _wall_to_monotonic_ns(self, received_ns: int) -> int:
        waited_ns = max(0, self._clock.wall_ns() - received_ns)
        return self._clock.monotonic_ns() - waited_ns

    def _on_messages(self, number: int, messages: list[bytes], received_ns: int) -> None:
        read_ns = self._wall_to_monotonic_ns(received_ns)
        if self._delayed_reads:
            self._process_due_reads(read_ns)
        if self._plan.is_duplicating_predecessor(number) and self.lanes is not None:
            delayed = self._delayed_reads.setdefault(number, DelayedReads())
            if delayed.keeps(WaitingRead(messages, received_ns, read_ns)):
                return
        self._process_delayed_reads(number)
        self._process(number, messages, received_ns, read_ns, len(messages))

    def _process_due_reads(self, processed_ns: int) -> None:
        for number in tuple(self._delayed_reads):
            if self._plan.is_duplicating_predecessor(number):
                self._process_delayed_reads(number, processed_ns)
            else:
                self._process_delayed_reads(number)
                del self._delayed_reads[number]

    def _process_delayed_reads(self, number: int, processed_ns: int = INT64_MAX) -> None:
        """Process a replacement connection's delayed reads; by default all, so that no later frame overtakes them."""
        if (delayed := self._delayed_reads.get(number)) is None or self.lanes is None:
            return
        for messages, received_ns, read_ns in delayed.due(processed_ns):
            self._process(number, self.lanes.without_repeats(messages), received_ns, read_ns, len(messages))
            self._plan.on_alive(number, received_ns, self._clock.monotonic_ns())

    def _process(self, number: int, messages: list[bytes], received_ns: int, read_ns: int, count: int) -> None:
        """Process the messages of one read. ``count`` includes the duplicates that were dropped."""
        if self._plan.has_ended(number):
            # Ignore messages from a closed connection. If a lane accepted them, it would decline the same messages from
            # the replacement connection, and Python would have to process those.
            return
        is_prompt = self._plan.on_read(number, read_ns, count)
        if self._batched is not None and self.lanes is None and len(messages) > 1:
            with self._batched():
                for data in messages:
                    self._on_message(number, data, received_ns)
        else:
            start = 0
            while (start := self._offer_to_lanes(number, messages, start, received_ns, is_prompt=is_prompt)) < len(
                messages
            ):
                self._on_message(number, messages[start], received_ns)
                start += 1
        self._counters.add(self._messages_name, count)

    def _offer_to_lanes(
        self, number: int, messages: list[bytes], start: int, received_ns: int, *, is_prompt: bool
    ) -> int:
        """Offer the lanes the messages from an index on; return the index of the first that they decline."""
        if self.lanes is None or start == len(messages) or self._plan.is_held(number):
            return start
        now_ns = self._clock.monotonic_ns()
        current_from_ns = self._plan.on_alive(number, received_ns, now_ns)
        source = ANY_CONNECTION if self._plan.is_valid_for_successors(number) else number
        positions = self._plan.positions(number)
        read = SocketRead(received_ns, self._clock.wall_ns(), now_ns, source, current_from_ns, is_prompt, positions)
        end, time_ns = self.lanes.publish(messages, start, read)
        if end > start:
            self._watch.has_data = True
            self._backlog.refund_processing_budget(end - start)
            self._counters.add(self._native_name, end - start)
            self._plan.on_taken(number, time_ns, received_ns, now_ns)
        return end

    def _on_message(self, number: int, data: bytes, received_ns: int) -> None:
        try:
            now_ns = self._clock.monotonic_ns()
            commands = self._plan.on_message(number, data, received_ns, now_ns)
            self._watch.on_message(commands, data, received_ns, now_ns)
            self._execute(commands)
        except Exception:  # noqa: BLE001 - one event that breaks its consumer must not end the others' connection
            self._counters.add(f"{self._prefix}.messages.failed")
            _LOG.exception("live_message_failed", exchange=self._exchange)

    def _on_alive(self, number: int, _data: list[bytes], received_ns: int) -> None:
        self._process_delayed_reads(number)
        self._plan.on_read(number, self._wall_to_monotonic_ns(received_ns))
        self._plan.on_alive(number, received_ns, self._clock.monotonic_ns())

    def _on_pong(self, ping_number: int, number: int, _data: list[bytes], received_ns: int) -> None:
        self._process_delayed_reads(number)
        self._plan.on_read(number, self._wall_to_monotonic_ns(received_ns))
        self._plan.on_pong(number, ping_number, received_ns, self._clock.monotonic_ns())

    def _on_ended(self, text: str, number: int, _data: list[bytes], _received_ns: int) -> None:
        self._process_delayed_reads(number)
        self._execute(self._plan.on_closed(number, self._clock.monotonic_ns(), text))

    def _set_reading(self, is_on: bool) -> None:
        self._counters.add(f"{self._prefix}.backlog.full", int(not is_on))
        for socket in tuple(self._sockets.values()):
            socket.set_reading(is_on)

    async def _run_timer(self) -> None:
        while True:
            try:
                self._on_timer()
            except Exception:  # noqa: BLE001 - the next turn may do better; ending here would silence the exchange
                self._counters.add(f"{self._prefix}.turns.failed")
                _LOG.exception("live_turn_failed", exchange=self._exchange)
            await self._clock.sleep_ns(self._clock.time_to_next_period_ns(self._timer_ns))

    def _on_timer(self) -> None:
        self.process_batches()
        while self.lanes is not None and self.lanes.newest:
            self._plan.on_delivered(*self.lanes.newest.popitem(), self._clock.monotonic_ns())
        waited_ns = self._backlog.age_ns(self._clock.wall_ns())
        is_behind = self._backlog.is_full or waited_ns > _BEHIND_NS
        now_ns = self._clock.monotonic_ns()
        self._pauses.on_running(now_ns)
        pause = self._pauses.recent(now_ns)
        self._plan.on_pause(pause)
        is_behind |= pause is not None
        self._execute(self._plan.on_timer(now_ns, is_behind=is_behind, waited_ns=waited_ns))
        self._process_due_reads(self._clock.monotonic_ns() - waited_ns)
        if self._watch.is_due(now_ns):
            self._watch.check(self._consumers, now_ns, self._clock.wall_ns(), is_confirmed=self._plan.has_confirmed)
        self._counters.set(f"{self._prefix}.backlog.bytes", self._backlog.size_bytes)
        self._counters.set(f"{self._prefix}.connections", self._plan.open_connection_count)
        steady = self._plan.steady_connections(self._urgent)
        self._timer_ns = BATCH_NS if 0 < len(steady) == self._plan.connection_count else _TIMER_NS
        if self.lanes is not None:
            self._batches.allow(steady, self._clock.wall_ns())

    def _execute(self, commands: Iterable[PlanCommand]) -> None:
        for command in commands:
            if isinstance(command, SocketEvent):
                if type(command) is not Trades and type(command) is not BookChange:
                    self._count_event(command)
                if (consumer := self._consumers.get(command.ticker)) is not None:
                    consumer(command)
            elif isinstance(command, RequestRejected):
                self._counters.add(f"{self._prefix}.requests.rejected")
                _LOG.warning("socket_request_rejected", exchange=self._exchange, reason=command.text[:200])
            elif isinstance(command, OpenSocket):
                task = asyncio.get_running_loop().create_task(self._open(command))
                self._opening[command.connection] = task
            elif isinstance(command, CloseSocket):
                self._close(command)
            elif isinstance(command, PollLatest):
                self._queue_poll(command)
            elif (socket := self._sockets.get(command.connection)) is not None:
                if isinstance(command, SendText):
                    if (kept := self._raw_connections.get(command.connection)) is not None:
                        kept.sent(command.data)
                    socket.send_text(command.data)
                else:
                    socket.send_ping(command.number)

    def _count_event(self, event: SocketEvent) -> None:
        if type(event) is BadMessage:
            self._counters.add(f"{self._prefix}.{'trades.bad' if event.ticker else 'messages.unreadable'}")
        elif type(event) is Stalled:
            self._counters.add(f"{self._prefix}.stalled")
            # A subscription that was never confirmed has a fault, and shows nothing about the others.
            if not self._plan.fault(event.ticker):
                self._watch.on_stalled()
        elif type(event) is Disconnected:
            self._counters.add(f"{self._prefix}.disconnected")

    async def _open(self, command: OpenSocket) -> None:
        number = command.connection
        self._paths[number] = command.path
        socket = LiveSocket(number, self, wall_ns=self._clock.wall_ns, bounds=self._bounds)
        try:
            outcome = await open_socket(
                socket,
                self._correct_url(self._base_url + command.path),
                wall_ns=self._clock.wall_ns(),
                bounds=self._bounds,
                headers=self._headers,
                proxy_url=self._proxy_url,
            )
        except asyncio.CancelledError:
            socket.close()
            raise
        except Exception as error:  # noqa: BLE001 - whatever the library raises, the plan must hear of it
            outcome = CallOutcome(OutcomeKind.UNKNOWN, without_credentials(f"{type(error).__name__} {error}"))
        finally:
            self._opening.pop(number, None)
            del self._paths[number]
        if outcome is None:
            return
        self._unexplained_403s = self._unexplained_403s + 1 if outcome.is_unexplained_403 else 0
        if outcome.kind is OutcomeKind.BLOCKED or self._unexplained_403s > UNEXPLAINED_403_MAX:
            outcome = blocked(outcome, host=self._host, setting=self._setting, advice=self._advice)
        self._counters.add(f"{self._prefix}.connects.failed")
        # Log an outage only once, because the connection is retried every second.
        if not outcome.is_unreachable or outcome.message != self._address.gate.failure:
            _LOG.warning("socket_refused", exchange=self._exchange, kind=str(outcome.kind), reason=outcome.message)
        self._execute(self._plan.on_open_failed(number, outcome, self._clock.monotonic_ns()))

    def _close(self, command: CloseSocket) -> None:
        self._record_raw_connection_end(command.connection, command.text)
        socket = self._sockets.pop(command.connection, None)
        opening = self._opening.pop(command.connection, None)
        if socket is not None:
            _LOG.info("socket_closed", exchange=self._exchange, connection=command.connection, reason=command.text)
            socket.close()
        elif opening is not None:
            opening.cancel()

    def _queue_poll(self, poll: PollLatest) -> None:
        """Queue a poll of a silent market. Polls run one at a time, to use little of the REST budget."""
        if self._fetch_latest is None:
            return
        self._to_poll[str(poll.listing.ticker)] = poll
        if self._polling is None or self._polling.done():
            self._polling = asyncio.get_running_loop().create_task(self._poll_all(self._fetch_latest))

    async def _poll_all(self, fetch_latest: FetchLatestId) -> None:
        while self._to_poll:
            now_ns = self._clock.monotonic_ns()
            if wait_ns := self._poll_budget.wait_ns(1, now_ns):
                await self._clock.sleep_ns(wait_ns)
                continue
            self._poll_budget.take(1, now_ns)
            ticker = min(self._to_poll, key=lambda one: self._to_poll[one].polls)
            listing = self._to_poll.pop(ticker).listing
            self._counters.add(f"{self._prefix}.polls")
            try:
                found = await fetch_latest(listing)
            except RelayError, LookupError, TypeError:
                self._counters.add(f"{self._prefix}.polls.failed")
                self._plan.on_poll_failed(ticker)
            else:
                if isinstance(found, Sequence):
                    self._execute([PolledTrades(ticker, found)])
                    found = found[-1].number if found else None
                reached = self._reached.get(ticker)
                self._plan.on_poll(ticker, found, self._clock.monotonic_ns(), reached() if reached else None)
