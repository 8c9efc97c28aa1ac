"""The client's one thread: it owns the sockets, always polls them, and drives the engine."""

from __future__ import annotations

import itertools
import os
import threading
import time
import uuid
from collections import deque
from collections.abc import Callable, Iterable
from concurrent.futures import Future, InvalidStateError
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from google.protobuf.message import Message

from relay.access.owners import new_id
from relay.errors import RelayError, RetryableError
from relay.model.periods import MILLISECOND_NS
from relay.observability import new_counters
from relay.protocol.codes import ErrorCode
from relay.protocol.envelope import encode
from relay.protocol.v1 import market_pb2, request_pb2
from relay.transport import (
    SendOutcome,
    Socket,
    Waker,
    new_context,
    pin_loop,
    receive,
    send,
    shorten_time_slice,
    split_record,
    subscribe,
    unsubscribe,
)
from relay.transport.handshake import RefusalCheck
from relay_client.common.fail_fast import FAILS_FAST
from relay_client.common.settings import ClientSettings
from relay_client.connection.dispatcher import DispatchTarget, LiveFeeds, Topic
from relay_client.connection.receiver import BroadcastReadResult, Receiver
from relay_client.connection.sockets import open_sockets
from relay_client.engine.control.commands import (
    CloseBroadcast,
    Command,
    EndFeeds,
    Fail,
    OpenBroadcast,
    ReadBroadcast,
    Reconnect,
    RelayAway,
    Resolve,
    Send,
    SessionTimes,
    Subscribe,
    SubscriptionsConfirmed,
    Unsubscribe,
)
from relay_client.engine.control.session import CORRELATION_BYTES, SessionEngine

__all__ = ["GatewaySession", "PendingResult"]

_BURST = 256
_IDLE_NS = 1_000_000_000
_THREAD_JOIN_S = 10.0
SessionTask = Callable[[int], Iterable[Command]]


@dataclass(frozen=True, slots=True)
class PendingResult[T]:
    """A pending result. ``future`` may be awaited from any thread or loop."""

    key: int
    future: Future[T]


class GatewaySession:
    """Sockets, thread and engine of one client; every method may be called from any thread."""

    def __init__(self, settings: ClientSettings) -> None:
        key = settings.own_key()
        self.mark = key.mark if key else ""
        self.client_id = new_id(self.mark)
        self._refusal = RefusalCheck(settings.requests_at, key, "gateway")
        self.counters, self._shared = new_counters("client", shared_memory=settings.shared_memory)
        self._settings = settings
        self._pid = os.getpid()
        times = SessionTimes(
            reply_ns=settings.reply_timeout_ms * MILLISECOND_NS,
            heartbeat_ns=settings.heartbeat_timeout_ms * MILLISECOND_NS,
            status_ns=settings.status_query_ms * MILLISECOND_NS,
            window=32 if key else 0,
        )
        self._engine = SessionEngine(
            self.client_id,
            times=times,
            new_nonce=lambda: str(uuid.uuid4()),
            count=self.counters.add,
            transport=settings.transport,
            is_sbe=settings.encoding == "sbe",
            address=settings.requests_at,
        )
        self._live = LiveFeeds(self._send_feed_request, self.counters.add)
        self._receiver = Receiver(settings, self._live, self.counters.add)
        self._keys = itertools.count(1)
        self._futures: dict[int, Future[Any]] = {}
        self._subscriptions: set[DispatchTarget] = set()
        self._tasks: deque[SessionTask] = deque()
        self._lock = threading.Lock()
        self._closed = False
        self._waker = Waker()
        self._context = new_context(sockets_max=16, key=key)
        # Opened here, so that a wrong address is an error of the constructor.
        try:
            self._dealer, self._sub = open_sockets(self._context, self._settings)
        except BaseException:
            self._context.term()
            self._waker.close()
            raise
        self._thread = threading.Thread(target=self._run, name="relay-client", daemon=True)
        self._thread.start()

    @property
    def transport(self) -> tuple[str, str]:
        """The transport of market data, and the reason if it is ``tcp``."""
        route = self._engine.route
        return route.transport, route.reason

    @property
    def encoding(self) -> str:
        """The current encoding of ticks, bars and gaps: ``protobuf`` or ``sbe``."""
        return self._engine.route.encoding

    def ask(self, message: Message, *, timeout_s: float) -> PendingResult[Message]:
        """Send a request to the gateway or the manager."""
        return self._post(lambda key, now, end: self._engine.ask(key, message, deadline_ns=end, now_ns=now), timeout_s)

    def watch(
        self, request_id: str, *, submitted: request_pb2.SubmitHistoricalRequest | None = None, timeout_s: float
    ) -> PendingResult[request_pb2.HistoryReadyNotification]:
        """Return the pending outcome of a history request. Call this before ``submitted`` is sent."""
        fails_fast = FAILS_FAST.get()
        return self._post(
            lambda key, now, end: self._engine.watch(
                key, request_id, submitted=submitted, deadline_ns=end, now_ns=now, fails_fast=fails_fast
            ),
            timeout_s,
        )

    def locate(self, *, timeout_s: float) -> PendingResult[request_pb2.ProbeReply]:
        """Return the gateway's pending probe reply, which has the location of the tables."""
        return self._post(lambda key, now, end: self._engine.locate(key, deadline_ns=end, now_ns=now), timeout_s)

    def next_metadata_update(self, *, timeout_s: float) -> PendingResult[market_pb2.SymbolMetadataUpdated]:
        """Return a pending result that completes at the next update of the symbol metadata."""
        return self._post(
            lambda key, now, end: self._engine.next_metadata_update(key, deadline_ns=end, now_ns=now), timeout_s
        )

    def follow(self, feed: DispatchTarget, topics: Iterable[Topic], *, start_ns: int | None = None) -> None:
        """Add topics to a subscription; their items go into its buffer."""

        def task(now_ns: int) -> Iterable[Command]:
            names = [name for topic in topics for name in self._live.add(feed, topic, start_ns, now_ns)]
            return self._engine.hold(names, now_ns)

        self.check_usable()
        with self._lock:
            self.check_usable()
            self._subscriptions.add(feed)
            self._tasks.append(task)
        self._waker.wake()

    def unfollow(self, feed: DispatchTarget, topics: Iterable[Topic]) -> None:
        """Remove topics from a subscription. Safe to repeat, and on a closed client."""
        gone = list(topics)
        if not self._closed and self._pid == os.getpid():
            self._tasks.append(lambda _: self._engine.release(self._live.remove(feed, gone)))
            self._waker.wake()

    def leave(self, feed: DispatchTarget) -> None:
        """Forget a subscription that has ended."""
        if self._pid != os.getpid():
            return
        with self._lock:
            self._subscriptions.discard(feed)

    def forget(self, *waited: PendingResult[Any]) -> None:
        """Stop waiting. Safe if the result has already arrived."""
        keys = [pending.key for pending in waited if self._futures.pop(pending.key, None) is not None]
        if keys and not self._closed and self._pid == os.getpid():
            self._tasks.append(lambda now: [c for key in keys for c in self._engine.forget(key, now)])
            self._waker.wake()

    def check_usable(self) -> None:
        """Raise when the client is closed, or was made before a fork.

        Raises:
            RelayError: with what to do.
        """
        if self._pid != os.getpid():
            raise RelayError(
                f"this client was made in process {self._pid} and is used in {os.getpid()}: sockets and threads do not "
                "survive a fork; make a new client after it"
            )
        if self._closed:
            raise RelayError("this client is closed; make a new one")

    def close(self) -> None:
        """Close the sockets and stop the thread; pending calls get an error. Safe to repeat."""
        if self._pid != os.getpid():
            return
        with self._lock:
            self._closed = True
        self._waker.wake()
        if threading.current_thread() is not self._thread:
            self._thread.join(_THREAD_JOIN_S)
        if self._shared is not None:
            self._shared.close()

    def _post(self, task: Callable[[int, int, int], Iterable[Command]], timeout_s: float) -> PendingResult[Any]:
        self.check_usable()
        pending: PendingResult[Any] = PendingResult(next(self._keys), Future())
        deadline_ns = time.monotonic_ns() + int(timeout_s * 1_000) * MILLISECOND_NS
        with self._lock:
            self.check_usable()
            self._futures[pending.key] = pending.future
            self._tasks.append(lambda now: task(pending.key, now, deadline_ns))
        self._waker.wake()
        return pending

    def _send_feed_request(self, message: Message) -> Future[Message]:
        """Send a live feed's request, in the client's thread."""
        key = next(self._keys)
        future = Future[Message]()
        now_ns = time.monotonic_ns()
        self._futures[key] = future
        self._execute(self._engine.ask(key, message, deadline_ns=now_ns + self._live.repair_timeout_ns, now_ns=now_ns))
        return future

    def _run(self) -> None:
        ended: RelayError = RetryableError("the client was closed", code=ErrorCode.CANCELLED)
        try:
            self._loop()
        except Exception as error:  # noqa: BLE001 - every error must reach the waiting callers
            ended = RelayError(f"the client's thread failed, make a new client: {error!r}")
            ended.__cause__ = error
        finally:
            with self._lock:
                self._closed = True
            for socket in (self._dealer, self._sub.descriptor):
                socket.close(0)
            self._receiver.close(is_draining=False)
            self._context.term()
            self._waker.close()
            for key in list(self._futures):
                self._complete_future(key, ended)
            for feed in self._subscriptions:
                feed.end(None if ended.code == ErrorCode.CANCELLED else ended)

    def _loop(self) -> None:
        shorten_time_slice()
        if pin_loop(self._settings.processors):
            self.counters.add("thread.not_pinned")
        poller = self._receiver.poller
        for source in (self._dealer, self._sub.descriptor, self._waker.fileno()):
            poller.add(source)
        self._execute(self._engine.start(time.monotonic_ns()))
        while not self._closed:
            self._receive_until(min(self._engine.due_ns(), time.monotonic_ns() + _IDLE_NS))
            self._waker.drain()
            while self._tasks:
                self._execute(self._tasks.popleft()(time.monotonic_ns()))
            for _ in range(_BURST):
                frames = receive(self._dealer)
                if frames is None:
                    break
                self._execute(self._engine.on_reply(frames, time.monotonic_ns()))
            self._execute(self._engine.on_timer(time.monotonic_ns()))
            now_ns = time.monotonic_ns()
            begun, ended = self._live.snapshot_requests(now_ns)
            self._live.on_timer(now_ns)
            if begun or ended:
                self._execute([*self._engine.release(ended), *(self._engine.hold(begun, now_ns) if begun else ())])

    def _receive_until(self, due_ns: int) -> None:
        """Receive only market data, until a timer, reply or task needs the thread."""
        receiver = self._receiver
        sub = self._sub.descriptor
        used: tuple[Socket, ...] | None = None
        self._has_engine_run = False
        while not self._has_engine_run:
            wait_ns = min(due_ns, self._live.due_ns()) - time.monotonic_ns()
            ready = receiver.wait(wait_ns, used)
            used = ()
            self._receive_broadcast()
            if sub in ready:
                used = (sub,)
                self._receive_all()
            if len(ready) > len(used) or wait_ns <= 0:
                return

    def _receive_broadcast(self) -> None:
        received = self._receiver.receive()
        if received is BroadcastReadResult.FINE:
            return
        now_ns = time.monotonic_ns()
        if received is BroadcastReadResult.OPENED:
            self._execute(self._engine.on_broadcast_opened(now_ns))
        elif received is BroadcastReadResult.SILENT:
            self._execute(self._engine.on_broadcast_refused(received.value))
        elif received is BroadcastReadResult.LAPPED:
            self._live.on_broadcast_overrun()
            self._execute(self._engine.on_broadcast_overrun(now_ns))
        else:
            self._execute(
                self._engine.on_broadcast_lost(received.value, now_ns, is_gone=received is BroadcastReadResult.GONE)
            )

    def _receive_all(self) -> None:
        """Receive a burst of published messages. Those of live feeds take a fast path."""
        live = self._live
        now_ns = time.monotonic_ns()
        route = self._engine.route
        records = self._sub.take_batch()
        live_count = len(records)
        for frames in map(split_record, live.deliver_by_lanes(records, is_on_socket=lambda: route.transport == "tcp")):
            if not (route.is_delivered_by_broadcast(frames[0]) or live.take(frames, now_ns)):
                live_count -= 1
                self._execute(self._engine.on_published(frames, time.monotonic_ns()))
        if live_count:
            self._engine.on_received(now_ns)
            live.flush()

    def _execute(self, commands: Iterable[Command]) -> None:
        self._has_engine_run = True
        for command in commands:
            match command:
                case Send(correlation, message):
                    self._send(correlation, message)
                case Subscribe(topic):
                    subscribe(self._sub.descriptor, topic)
                case Unsubscribe(topic):
                    unsubscribe(self._sub.descriptor, topic)
                case Resolve(key, message):
                    self._complete_future(key, message)
                case Fail(key, error):
                    self._complete_future(key, error)
                case Reconnect():
                    self._reopen_sockets()
                case _:
                    self._execute_live(command)

    def _send(self, correlation: int, message: Message) -> None:
        frames = [correlation.to_bytes(CORRELATION_BYTES, "big"), b"", *encode(message)]
        if send(self._dealer, frames) is SendOutcome.SENT:
            self._refusal.on_sent()
            return
        self._engine.on_unsent(correlation, time.monotonic_ns())
        if error := self._refusal.on_unsent():
            for key in list(self._futures):
                self._execute([*self._engine.forget(key, 0), Fail(key, error)])
            for feed in list(self._subscriptions):
                feed.end(error)

    def _execute_live(self, command: Command) -> None:
        match command:
            case SubscriptionsConfirmed(was_interrupted):
                self._live.on_subscribed(time.monotonic_ns(), was_interrupted=was_interrupted)
            case RelayAway():
                self._live.on_relay_away()
            case OpenBroadcast():
                self._open_broadcast(command)
            case ReadBroadcast():
                self._receiver.read()
            case CloseBroadcast():
                self._receiver.close()
            case EndFeeds(error, b""):
                self._live.end(error)
            case EndFeeds(error, topic):
                self._live.refuse(topic, error)

    def _open_broadcast(self, offered: OpenBroadcast) -> None:
        try:
            udp_port = self._receiver.open(offered)
        except LookupError as error:
            self._execute(self._engine.on_broadcast_refused(str(error)))
            return
        if self._receiver.is_opening:
            self._execute(self._engine.on_broadcast_opening(udp_port, time.monotonic_ns()))
        else:
            self._execute(self._engine.on_broadcast_opened(time.monotonic_ns()))

    def _complete_future(self, key: int, result: Message | RelayError) -> None:
        future = self._futures.pop(key, None)
        if future is None:
            return
        with suppress(InvalidStateError):  # cancelled meanwhile: nobody waits
            if isinstance(result, RelayError):
                future.set_exception(result)
            else:
                future.set_result(result)

    def _reopen_sockets(self) -> None:
        for socket in (self._dealer, self._sub.descriptor):
            self._receiver.poller.remove(socket)
            socket.close(0)
        self._dealer, self._sub = open_sockets(self._context, self._settings)
        for socket in (self._dealer, self._sub.descriptor):
            self._receiver.poller.add(socket)
