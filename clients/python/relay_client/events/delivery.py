"""The thread of a user event producer. It publishes events directly, or sends them from the outbox to be stored."""

from __future__ import annotations

import threading
import time
from collections import Counter, deque
from collections.abc import Sequence
from contextlib import ExitStack, closing

from relay.access.rates import TokenBucket
from relay.errors import RelayError, RetryableError, SettingsError
from relay.observability.hosts import exposure_warning
from relay.protocol.codes import ErrorCode
from relay.protocol.envelope import encode
from relay.protocol.user_events import BATCH_MAX, FAST_PER_SECOND, is_delivered_directly, user_topic
from relay.protocol.v1.user_event_pb2 import DeliverySpec, EventAck, ProducerHello, UserEvent
from relay.transport import Socket, SocketKind, SocketLimits, receive, send
from relay.transport.sockets import bound_port, key_of
from relay_client.common.errors import error_for
from relay_client.connection.context import ClientContext
from relay_client.events.link import EventLink
from relay_client.events.outbox import Outbox

__all__ = ["OutboxSender"]

_PORT = 5570
_HELLO_S = 1.0
_THROTTLE_S = 0.25
_BYTES_PER_S = 2_000_000
"""The rate limit for sending the outbox: half of what a gateway allows a connection."""
_DIRECT_BURST = 100
"""The largest burst of directly delivered events. That path has no backpressure, so it must fit the smallest queue."""


class OutboxSender:
    """Sends the outbox one batch at a time. The public methods may be called from any thread."""

    def __init__(self, gateways: Sequence[ClientContext], user: str, outbox: Outbox, *, trusted_network: bool) -> None:
        self._user = user
        self._outbox = outbox
        self.has_session = False
        self.counters = Counter[str]()
        self._changed = threading.Condition()
        self._is_closing = False
        self._direct_events: deque[UserEvent] = deque()
        self._allowance = TokenBucket(FAST_PER_SECOND, _DIRECT_BURST)
        self._resume_s = 0.0
        self._in_flight: dict[str, UserEvent] = {}
        self._hello_s = 0.0
        self._asked_s = 0.0
        self._awaits_hello = False
        with ExitStack() as opened:
            self._link = opened.enter_context(closing(EventLink(gateways)))
            self._xpub = self._bind(gateways, trusted_network=trusted_network)
            opened.callback(self._xpub.close, 500)
            self._opened = opened.pop_all()
        self.port = bound_port(self._xpub)
        self._link.poller.add(self._xpub)
        self._thread = threading.Thread(target=self._run, name="relay-events", daemon=True)
        self._thread.start()

    def submit(self, event: UserEvent) -> None:
        with self._changed:
            if self._is_closing:
                raise RelayError("this producer is closed; make a new one")
            priority = event.delivery.priority
            # A NORMAL event must not overtake the ones in the outbox.
            is_open = self.has_session and (priority == DeliverySpec.INFORMATIONAL or not self._outbox)
            is_open = is_open and priority != DeliverySpec.CRITICAL and self._acquire_direct_token()
            if not is_delivered_directly(priority, has_session=is_open):
                self._outbox.add(event)
            elif is_open:
                self._direct_events.append(event)
            else:
                self.counters["dropped"] += 1
        self._link.waker.wake()

    def flush(self, timeout_s: float) -> None:
        with self._changed:
            self._changed.wait_for(lambda: not self._outbox or self._permanent_error(), timeout_s)
            if self._outbox:
                cause = self._link.error or "allow more time"
                text = f"{len(self._outbox)} events are still in the outbox after {timeout_s:g} s: {cause}"
                raise self._permanent_error() or RetryableError(text, code=ErrorCode.TIMEOUT)

    def close(self) -> None:
        with self._changed:
            self._is_closing = True
        self._link.waker.wake()
        self._thread.join()
        self._publish()
        self._opened.close()

    def _permanent_error(self) -> RelayError | None:
        error = self._link.error
        return None if isinstance(error, RetryableError) else error

    def _acquire_direct_token(self) -> bool:
        return len(self._direct_events) < _DIRECT_BURST and not self._allowance.take(time.monotonic_ns())

    def _bind(self, gateways: Sequence[ClientContext], *, trusted_network: bool) -> Socket:
        # Imported here, because only a producer is a server and these are slow to import.
        from relay.access.table import AccessTable, Key, Role, User
        from relay.transport.authenticator import Authenticator, PortRules

        table = None
        if key := key_of(self._link.context):
            gateway = User(mark="0" * 15, roles=(Role.GATEWAY,), keys={"part": Key(public=key.servers["gateway"])})
            table = AccessTable(users={"gateway": gateway})
        authenticator = Authenticator(self._link.context, table, trusted_network=trusted_network)
        is_remote = any(exposure_warning(one.settings.requests_at) for one in gateways)
        host = "*" if is_remote and (key or trusted_network) else "127.0.0.1"

        def bind(port: int | str) -> Socket:
            rules = PortRules("producer", (Role.GATEWAY,))
            limits = SocketLimits(frame_bytes_max=512)
            return authenticator.bind(SocketKind.XPUB, f"tcp://{host}:{port}", rules, limits=limits)

        try:
            return bind(_PORT)
        except SettingsError:
            return bind("*")

    def _run(self) -> None:
        while not self._is_closing:
            acks = [one for one in self._link.wait() if isinstance(one, EventAck)]
            self._publish()
            with self._changed:
                try:
                    self._on_acks(acks)
                    self._send(time.monotonic())
                except RelayError as error:
                    self._link.failed(error)
                if not self._link.is_open:
                    self._in_flight = {}
                    self._hello_s = 0.0
                    self._awaits_hello = False
                self._changed.notify_all()

    def _publish(self) -> None:
        topic = user_topic(self._user)
        while frames := receive(self._xpub):
            if frames[0][1:] == topic:
                self.has_session = frames[0][0] == 1
        while self._direct_events:
            send(self._xpub, [topic, *encode(self._direct_events.popleft())])
            self.counters["published"] += 1

    def _on_acks(self, acks: Sequence[EventAck]) -> None:
        accepted = {ack.event_id for ack in acks if ack.status != EventAck.ERROR}
        if stored := [self._in_flight.pop(event_id) for event_id in accepted & self._in_flight.keys()]:
            self._outbox.remove(stored)
            self.counters["stored"] += len(stored)
        self._awaits_hello &= "" not in accepted
        if stored or (accepted and not self._in_flight):
            self._asked_s = time.monotonic()
        if stored or (accepted and not self._outbox):
            self._link.succeeded()
        for ack in acks:
            if ack.error_code == ErrorCode.OVERLOADED:
                # The connection is kept, because the first part of the batch may still be acknowledged.
                self._in_flight.pop(ack.event_id, None)
                self._link.error = error_for(ack.error_code, ack.error_message)
                self._resume_s = max(self._resume_s, time.monotonic() + _THROTTLE_S)
            elif ack.status == EventAck.ERROR:
                raise error_for(ack.error_code, ack.error_message)

    def _send(self, now_s: float) -> None:
        if not self._link.is_open:
            return
        if not self._in_flight and not self._awaits_hello:
            self._asked_s = now_s
        elif now_s - self._asked_s > self._link.reply_s:
            self._link.failed()
            return
        if now_s >= self._hello_s:
            self._hello_s = now_s + _HELLO_S
            self._awaits_hello = True
            self._link.send(ProducerHello(user_id=self._user, port=self.port))
        if self._outbox and not self._in_flight and now_s >= self._resume_s:
            self._in_flight = {event.event_id: event for event in self._outbox.oldest(BATCH_MAX)}
            self._resume_s = max(self._resume_s, now_s - 1)
            for event in self._in_flight.values():
                self._resume_s += event.ByteSize() / _BYTES_PER_S
                self._link.send(event)
