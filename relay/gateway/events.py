"""The gateway's port for user events (spec 0028). It has its own thread and sockets, so ticks never queue behind it."""

from __future__ import annotations

import socket
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from dataclasses import replace

import structlog

from relay.access.table import CLIENT_ROLES
from relay.config.forms import split_endpoints
from relay.errors import RelayError, RetryableError, SettingsError
from relay.gateway.direct_delivery import DirectDelivery
from relay.gateway.engine.event_policy import EventPolicy
from relay.gateway.settings import GatewaySettings
from relay.observability import Counters
from relay.observability.hosts import exposure_warning, is_loopback
from relay.protocol.envelope import EnvelopeError, EnvelopeLimits, decode, encode
from relay.protocol.registry import Channel
from relay.protocol.user_events import LIMITS, checked, error_ack
from relay.protocol.v1.user_event_pb2 import InboxPage, InboxQuery, ProducerHello
from relay.transport import (
    ConnectionWatch,
    Poller,
    SendOutcome,
    Socket,
    SocketKind,
    SocketLimits,
    Waker,
    new_context,
    open_socket,
    receive,
    send,
)
from relay.transport.authenticator import Authenticator, PortRules, ReceivedMessage
from relay.transport.sockets import bound_port

__all__ = ["EventPort"]

_log = structlog.get_logger(__name__)
_PORT = 5571
_BURST = 128
_RULES = PortRules("events", CLIENT_ROLES, bytes_per_second=4 * 1024 * 1024, bytes_burst=16 * 1024 * 1024)
_REQUEST = EnvelopeLimits(LIMITS.message_bytes_max, frames_max=3)


class EventPort:
    """Checks what producers and sessions send and forwards it to the managers; only the leader answers."""

    def __init__(self, settings: GatewaySettings, counters: Counters, stop: Callable[[], None]) -> None:
        self._counters = counters
        self._stop_process = stop
        self._is_closing = False
        self._policy = EventPolicy()
        with ExitStack() as opened:
            context = new_context(key=settings.own_key())
            opened.callback(context.term)
            self._authenticator = Authenticator(context, settings.open_keys(), trusted_network=settings.trusted_network)
            self._router = opened.enter_context(_bind(settings, self._authenticator))
            self.port = bound_port(self._router)
            self._managers: dict[Socket, ConnectionWatch] = {}
            limits = SocketLimits(512, 64, 1024 * 1024, settings.heartbeat_ms, immediate=True)
            for endpoint in split_endpoints(settings.manager_request_endpoint):
                manager = opened.enter_context(open_socket(context, SocketKind.DEALER, limits=limits, server="manager"))
                self._managers[manager] = opened.enter_context(closing(ConnectionWatch(manager, endpoint)))
            self._waker = opened.enter_context(closing(Waker()))
            self._poller = Poller([self._router, *self._managers, self._waker.fileno()])
            self._direct = opened.enter_context(
                closing(DirectDelivery(context, self._router, self._poller, counters, self._may_send))
            )
            self._opened = opened.pop_all()
        self._thread = threading.Thread(target=self._run, name="events", daemon=True)
        self._thread.start()

    @property
    def access_version(self) -> int:
        """The version of the access table in force here. This port reloads the table on its own."""
        return self._authenticator.table.version

    def close(self) -> None:
        self._is_closing = True
        self._waker.wake()
        self._thread.join()
        self._opened.close()

    def _may_send(self, public_key: str, user: str) -> bool:
        if not self._authenticator.has_keys:
            return True
        caller = self._authenticator.table.by_key(public_key, time.time_ns())
        return caller is not None and caller.may_notify(user)

    def _run(self) -> None:
        due_ns = 0
        try:
            while not self._is_closing:
                for source in self._poller.wait(1_000):
                    if not isinstance(source, int):
                        self._drain(source)
                if (now_ns := time.monotonic_ns()) >= due_ns:
                    due_ns = now_ns + 500_000_000
                    self._direct.expire(now_ns)
                    for watch in self._managers.values():
                        watch.turn(now_ns)
        except Exception:  # noqa: BLE001 - a gateway must not look healthy without this port
            _log.exception("event_port_failed")
            self._stop_process()

    def _drain(self, source: Socket) -> None:
        for _ in range(_BURST):
            if source is self._router:
                if (received := self._authenticator.receive(source)) is None:
                    return
                self._on_request(received)
            elif source.closed or (frames := receive(source)) is None:
                return
            elif source in self._managers:
                self._on_reply(frames)
            else:
                self._direct.forward(source, frames, time.monotonic_ns())

    def _on_request(self, received: ReceivedMessage) -> None:
        if received.caller is None:
            return
        frames = received.frames
        address = received.address
        peer = frames[0]
        message = None
        try:
            message = decode(frames, Channel.USER_EVENT, limits=_REQUEST).message
            request = checked(message)
            self._policy.check(received.caller, request, time.monotonic_ns())
            request.DiscardUnknownFields()
            if isinstance(request, ProducerHello):
                # Use the connection's own address, so that a message cannot make gateways connect to a third party.
                request.address = address
                request.public_key = received.public
                request.gateway_host = socket.gethostname() if is_loopback(address) else ""
            elif isinstance(request, InboxQuery):
                self._direct.on_query(peer, request, time.monotonic_ns())
            forwarded = [peer, *encode(request)]
            if SendOutcome.SENT not in [send(manager, forwarded) for manager in self._managers]:
                raise RetryableError("the manager is unavailable; check that it runs (relay status)")
            self._counters.add("events.forwarded")
        except RelayError as error:
            self._counters.add(f"events.refused.{error.code.lower()}")
            self._authenticator.refused(self._router, received, error)
            send(self._router, [peer, *encode(error_ack(error, message))])

    def _on_reply(self, frames: list[bytes]) -> None:
        try:
            reply = decode(frames, Channel.USER_EVENT).message
        except EnvelopeError as error:
            self._counters.add(f"events.rejected.{error.reason}")
            return
        if isinstance(reply, InboxPage):
            self._direct.on_producers(reply.user_id, reply.producers, time.monotonic_ns())
            reply.ClearField("producers")
        if send(self._router, [frames[0], *encode(reply)]) is not SendOutcome.SENT:
            self._counters.add("events.undeliverable")


def _bind(settings: GatewaySettings, authenticator: Authenticator) -> Socket:
    limits = SocketLimits(256, 128, 2 * LIMITS.message_bytes_max, settings.heartbeat_ms)

    def bind(endpoint: str) -> Socket:
        rules = replace(_RULES, connections_per_address=settings.connections_per_address)
        return authenticator.bind(SocketKind.ROUTER, endpoint, rules, limits=limits)

    if settings.events_endpoint:
        return bind(settings.events_endpoint)
    host, _, port = settings.request_endpoint.rpartition(":")
    is_guarded = authenticator.has_keys or settings.trusted_network
    if not host.startswith("tcp://") or (exposure_warning(settings.request_endpoint) and not is_guarded):
        host = "tcp://127.0.0.1"
    # Use 5571 only with the default ports: a user who has moved them may have given 5571 to another process.
    if port == "5559" and f":{_PORT}" not in settings.model_dump_json():
        with suppress(SettingsError):
            return bind(f"{host}:{_PORT}")
    return bind(f"{host}:*")
