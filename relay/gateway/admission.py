"""Authorizes the messages between the gateway's client sockets and its engine, when keys are in use."""

from __future__ import annotations

import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from functools import partial

from google.protobuf.message import Message

from relay.access.policy import RequestRate, authorize_request
from relay.access.table import CLIENT_ROLES, AccessTable, Caller, Role
from relay.errors import AccessError, RetryableError
from relay.gateway.engine.commands import Command
from relay.gateway.engine.router import GatewayEngine
from relay.gateway.engine.subscribers import FeedSubscribers, Subscriber
from relay.gateway.settings import GatewaySettings
from relay.gateway.subscription_queue import is_non_subscription
from relay.observability import Counters
from relay.protocol.registry import MessageType
from relay.transport import Socket, SubscriptionCanary
from relay.transport.authenticator import Authenticator, PortRules, ReceivedMessage
from relay.transport.connections import AcceptedConnection

__all__ = ["Admission", "port_rules"]

_CHEAP_TYPES = (bytes([MessageType.PROBE]), bytes([MessageType.SYMBOL_QUERY]))
"""Message types that may cost less than a whole request under the rate limit."""
Handler = Callable[[list[bytes]], Iterable[Command]]


def port_rules(settings: GatewaySettings) -> tuple[PortRules, PortRules, PortRules]:
    """Return the rules for requests, subscriptions and the fast path."""
    rules = partial(PortRules, connections_per_address=settings.connections_per_address, warns_only=True)
    return (
        rules("requests", CLIENT_ROLES),
        rules("subscriptions", CLIENT_ROLES, 64 * 1024, 2 * 1024 * 1024),
        rules("fast_path", (Role.INGEST,), 0),
    )


class Admission:
    """Receives client and ingestor messages, and passes on only those that the sender is authorized to send."""

    def __init__(self, authenticator: Authenticator, engine: GatewayEngine, counters: Counters) -> None:
        self._authenticator = authenticator
        self._engine = engine
        self._counters = counters
        self._rates: dict[str, RequestRate] = {}
        self._subscribers: dict[AcceptedConnection, Subscriber] = {}
        self._tickers: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self._holders = FeedSubscribers()
        self._is_misaligned = self._checks_ingestors = False
        self._table: AccessTable | None = None

    def release_closed_subscribers(self) -> list[Command]:
        """Release the subscriptions of closed connections."""
        for connection in [one for one in self._subscribers if not one.is_open]:
            self._subscribers.pop(connection).close()
        return self._holders.take_changes()

    def checks_ingestors(self) -> bool:
        """Return whether any ingestor is restricted to a ticker list, so that its messages must be checked."""
        if (table := self._authenticator.table) is not self._table:
            self._table = table
            self._checks_ingestors = any(Role.INGEST in u.roles and "*" not in u.tickers for u in table.users.values())
        return self._checks_ingestors

    def requests(self, router: Socket, turns: Iterable[object]) -> Iterator[Command]:
        """Yield the commands for the waiting requests."""
        for _ in turns:
            if (received := self._authenticator.receive(router)) is None:
                return
            if (caller := received.caller) is None:
                continue
            rate = self._rates.get(received.public)
            if rate is None or (rate.limits is not caller.user.limits and rate.limits != caller.user.limits):
                rate = self._rates[received.public] = RequestRate(caller.user.limits)
            rate.limits = caller.user.limits
            now_ns = time.monotonic_ns()
            if rate.is_flooding(now_ns):
                self._suspend_sender(router, received, "kept sending far above requests_per_second")
            elif received.frames[-1][:1] not in _CHEAP_TYPES and (error := rate.refusal(caller, now_ns)):
                self._record_refusal(router, received, error)
                yield self._engine.refuse(received.frames, error)
            else:
                authorize = partial(self._authorize, router, received, caller, rate)
                yield from self._engine.on_request(received.frames, time.time_ns(), authorize)

    def subscriptions(
        self, xpub: Socket, canary: SubscriptionCanary, handle: Handler, turns: Iterable[object]
    ) -> Iterator[Command]:
        """Yield the commands for the waiting subscriptions; ``handle`` puts one into force."""
        for _ in turns:
            if (received := self._authenticator.receive(xpub)) is None:
                return
            frames = received.frames
            if is_non_subscription(frames):
                self._is_misaligned = True
                self._suspend_sender(xpub, received, "sent something other than a subscription")
            elif self._is_misaligned:
                yield from self._discard_subscription(received, canary)
            elif not received.public:
                yield from handle(frames)
            elif received.caller is not None and received.connection is not None and received.connection.is_open:
                yield from self._handle_subscription(xpub, received, received.caller, received.connection, handle)
            elif frames[0][0] == 0:
                yield from handle(frames)
            if self._is_misaligned and not xpub.poll(0):
                self._is_misaligned = False
                # Ask the in-process test subscriber (the canary) for its marker subscription only once the queue is
                # empty. Asking again at once would keep the queue from emptying.
                canary.ask()

    def ticks(self, fast_path: Socket, messages_max: int) -> Iterator[list[bytes]]:
        """Yield the published messages that are valid and within their ingestor's ticker list."""
        for _ in range(messages_max):
            if (received := self._authenticator.receive(fast_path)) is None:
                return
            frames = received.frames
            caller = received.caller
            ticker = frames[0].partition(b"|")[0].decode(errors="replace")
            if len(frames) != 3 or not frames[2]:
                self._engine.on_malformed(frames)
            elif caller is None or not caller.may_use(ticker):
                self._record_refusal(fast_path, received, f"may not publish {ticker}")
            elif self._engine.passes_fast_path(frames[0], frames[1], frames[2][0]):
                yield frames

    def _authorize(
        self, router: Socket, received: ReceivedMessage, caller: Caller, rate: RequestRate, request: Message
    ) -> None:
        try:
            rate.charge(caller, time.monotonic_ns(), request)
            authorize_request(caller, request)
        except (AccessError, RetryableError) as error:
            self._record_refusal(router, received, error)
            raise

    def _handle_subscription(
        self, xpub: Socket, received: ReceivedMessage, caller: Caller, connection: AcceptedConnection, handle: Handler
    ) -> Iterator[Command]:
        if connection not in self._subscribers:
            yield from self.release_closed_subscribers()
            # A proxy such as the web server subscribes for many users, so its subscriptions get no user tag.
            mark = "" if Role.PROXY in caller.user.roles else caller.user.mark
            holds = partial(self._holders.count, mark)
            self._subscribers[connection] = Subscriber(self._tickers[caller.user.mark], holds)
        subscriber = self._subscribers[connection]
        frame = received.frames[0]
        if frame[0] == 0:
            if subscriber.unsubscribe(frame[1:]):
                yield from handle(received.frames)
        elif error := subscriber.subscribe(caller, frame[1:]):
            self._record_refusal(xpub, received, error)
        else:
            # Report the user first, so that the manager never sees a subscription without knowing whose it is.
            yield from self._holders.take_changes()
            yield from handle(received.frames)
        yield from self._holders.take_changes()
        yield from subscriber.take_notices()
        if subscriber.exceeds_topic_memory(caller):
            self._suspend_sender(xpub, received, "kept subscribing far above the limit subscriptions")

    def _discard_subscription(self, received: ReceivedMessage, canary: SubscriptionCanary) -> Iterable[Command]:
        """Discard a subscription that follows a stray message, and disconnect its sender so that it resubscribes."""
        if received.connection is not None:
            self._authenticator.disconnect(received.connection)
        if not received.public and canary.is_mark(received.frames):
            return ()
        return self._engine.on_subscription(received.frames)[2] if received.frames[0][0] == 0 else ()

    def _record_refusal(self, socket: Socket, received: ReceivedMessage, reason: object) -> None:
        self._counters.add("access.refused")
        self._authenticator.refused(socket, received, reason)

    def _suspend_sender(self, socket: Socket, received: ReceivedMessage, reason: str) -> None:
        if received.caller is not None:
            self._counters.add("access.suspended")
            self._authenticator.suspend(socket, received, reason)
