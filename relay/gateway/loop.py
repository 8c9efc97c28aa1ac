"""The gateway's sockets and loop: polls, hands messages to the engine, executes its commands."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from typing import cast

import structlog

from relay.config.forms import split_endpoints
from relay.gateway.admission import Admission, port_rules
from relay.gateway.engine.commands import (
    Broadcast,
    Command,
    Publish,
    RecheckSubscribers,
    SendToClient,
    SendToManager,
    ServeUnicast,
    UpstreamSubscription,
)
from relay.gateway.engine.router import GatewayEngine
from relay.gateway.managers import ManagerLinks
from relay.gateway.settings import GatewaySettings
from relay.gateway.subscription_queue import SubscriptionQueue
from relay.gateway.time_slice import time_slice
from relay.observability import Counters
from relay.observability.shared_counters import SHARED_MEMORY_OFF
from relay.protocol.envelope import REPLY_BYTES_MAX
from relay.protocol.topics import DEMAND_PREFIX, SBE_DEMAND_PREFIX
from relay.transport import (
    MANUAL_SUBSCRIPTIONS,
    ClientBroadcast,
    Context,
    Poller,
    RingReceiver,
    SendOutcome,
    Socket,
    SocketForwarder,
    SocketKind,
    SocketLimits,
    SubscriptionCanary,
    Waker,
    accept_subscription,
    open_socket,
    pin_loop,
    receive,
    reconnect,
    send,
    shorten_time_slice,
    subscribe,
    unsubscribe,
)
from relay.transport.authenticator import Authenticator
from relay.transport.reconnect import ReconnectTimer
from relay.transport.sockets import receive_with_peer
from relay.transport.udp import UdpPublisher

__all__ = ["GatewayLoop"]

_LOG = structlog.get_logger(__name__)
_BURST = 256
_RECHECKS = 4
_TICK_MS = 100
_POLL_NS = 50_000_000
_RINGS_POLL_NS = 500_000_000
"""Listing the segments delays the messages. An ingestor uses its socket until its ring is found."""
_SUBSCRIPTION_BYTES_MAX = 512
"""The size limit of a subscription. libzmq keeps a trie node for each byte, even if refused: 128 KiB cost 6 MiB."""
_RECONNECT_NS = 5_000_000_000


class GatewayLoop:
    """Owns the gateway's sockets; one thread.

    Args:
        broadcast: the shared-memory transport to clients on this host, if any. The caller closes it.
        udp: the UDP transport to clients on the network, if any. The caller closes it.
    """

    def __init__(
        self,
        settings: GatewaySettings,
        engine: GatewayEngine,
        context: Context,
        counters: Counters,
        *,
        broadcast: ClientBroadcast | None = None,
        udp: UdpPublisher | None = None,
        authenticator: Authenticator | None = None,
    ) -> None:
        authenticator = authenticator or Authenticator(context)
        self._admission = Admission(authenticator, engine, counters) if authenticator.has_keys else None
        self._settings = settings
        self._engine = engine
        self._counters = counters
        self._broadcast = broadcast
        self._udp = udp
        self._requester = ""
        heartbeat = settings.heartbeat_ms
        # Set libzmq's size limit, at which it disconnects the client, to twice the request limit. The engine can then
        # answer a somewhat oversized request with an error message.
        client = SocketLimits(
            settings.client_queue_max, settings.request_queue_max, 2 * settings.request_bytes_max, heartbeat
        )
        subscriber = replace(client, frame_bytes_max=_SUBSCRIPTION_BYTES_MAX)
        inner = SocketLimits(
            settings.client_queue_max, settings.client_queue_max, settings.published_bytes_max, heartbeat
        )
        reply_bytes_max = max(2 * settings.published_bytes_max, REPLY_BYTES_MAX)
        manager = SocketLimits(settings.request_queue_max, settings.request_queue_max, reply_bytes_max, heartbeat, True)
        with ExitStack() as opened:

            def keep(socket: Socket) -> Socket:
                opened.callback(socket.close, 0)
                return socket

            kind = SocketKind
            manual = [MANUAL_SUBSCRIPTIONS]
            bind = authenticator.bind
            connect = partial(open_socket, context, server="manager")
            requests, subscriptions, ticks = port_rules(settings)
            self.router = keep(bind(kind.ROUTER, settings.request_endpoint, requests, limits=client))
            self.xpub = keep(
                bind(kind.XPUB, settings.subscribe_endpoint, subscriptions, limits=subscriber, options=manual)
            )
            self.fast_path = keep(bind(kind.XSUB, settings.fast_path_endpoint, ticks, limits=inner))
            self.published = keep(
                connect(kind.XSUB, connect=split_endpoints(settings.manager_publish_endpoint), limits=inner)
            )
            dealers = {
                endpoint: keep(connect(kind.DEALER, connect=[endpoint], limits=manager))
                for endpoint in split_endpoints(settings.manager_request_endpoint)
            }
            self._managers = ManagerLinks(dealers, engine, counters)
            bound = cast("bytes", self.xpub.last_endpoint).decode()
            self._canary = SubscriptionCanary(context, self.xpub)
            self._subscriptions = SubscriptionQueue(self.xpub, bound, self._canary, engine)
            opened.callback(self._canary.close)
            self._opened = opened.pop_all()
        self._fast_forwarder = SocketForwarder(
            self.fast_path,
            self.xpub,
            is_wanted=engine.passes_fast_path,
            on_malformed=engine.on_malformed,
            types_of=engine.fast_path_types,
            broadcast=broadcast,
            is_native=settings.native_forwarding,
        )
        self._published_forwarder = SocketForwarder(
            self.published,
            self.xpub,
            is_wanted=lambda *message: engine.passes_published(*message, now_ns=time.time_ns()),
            on_malformed=engine.on_malformed,
            types_of=engine.published_types,
            broadcast=broadcast,
            is_native=settings.native_forwarding,
        )
        self._forward_fast_path = self._choose_fast_path_forwarder()
        self._topics_to_recheck: set[bytes] = set()
        self._poll_due_ns = 0
        self._rings_due_ns = 0
        self._heartbeats = ReconnectTimer(_RECONNECT_NS)

        self._rings = self._open_rings()
        self._ring_error = ""

    def _open_rings(self) -> RingReceiver | None:
        settings = self._settings
        if not settings.tick_rings or settings.shared_memory == SHARED_MEMORY_OFF:
            return None
        try:
            return RingReceiver(
                self._engine.relay_epoch,
                self.xpub,
                folder=settings.shared_memory,
                is_wanted=self._engine.passes_fast_path,
                types_of=self._engine.fast_path_types,
                broadcast=self._broadcast,
            )
        except LookupError as error:
            _LOG.info("no_tick_rings", reason=str(error))
            return None

    @property
    def is_native(self) -> bool:
        """Whether market data pass through the accelerator."""
        return self._fast_forwarder.is_native

    def run(self, stopping: Callable[[], bool], waker: Waker) -> None:
        """Run until ``stopping``; then let replies in flight go out, up to the drain time."""
        now_ns = time.time_ns
        shorten_time_slice()
        if reason := pin_loop(self._settings.processors):
            _LOG.warning("loop_not_pinned", processors=self._settings.processors, reason=reason)
        handlers: list[tuple[Socket, Callable[[list[bytes]], Iterable[Command]]]] = [
            (self.xpub, self._on_subscription),
            *((socket, partial(self._managers.on_message, n)) for n, socket in enumerate(self._managers.sockets)),
            (self.router, lambda frames: self._engine.on_request(frames, now_ns())),
        ]
        self._execute(self._engine.start(is_socket_asked=self._canary.is_supported))
        poller = Poller([*(socket for socket, _ in handlers), self.published, self.fast_path, waker.fileno()])
        if self._rings is not None:
            send(self.fast_path, [b"\x01" + self._rings.topic])
        drain_until: float | None = None
        while drain_until is None or (self._engine.in_flight and time.monotonic() < drain_until):
            ready = self._forward_ticks(poller)
            for socket, handle in handlers:
                if socket in ready:
                    self._drain(socket, handle)
            if time.monotonic_ns() >= self._poll_due_ns:
                self._run_periodic_tasks(now_ns(), poller)
            if drain_until is None and stopping():
                drain_until = time.monotonic() + self._settings.drain_ms / 1000
                handlers.pop()
                poller.remove(self.router)

    def _forward_ticks(self, poller: Poller) -> set[Socket | int]:
        """Forward only published messages until other input arrives or a timer is due; return the ready sockets."""
        rings = self._rings
        count = self._counters.add
        own = {self.fast_path, self.published, *(reader.descriptor for reader in (rings.readers if rings else ()))}
        used: tuple[Socket, ...] | None = None
        while True:
            ready = poller.wait(self._sleep_ms(), used)
            used = (self.xpub,)
            if rings is not None:
                count("fast_path.by_ring", rings.forward_from_all_rings(_BURST))
            if self.fast_path in ready:
                used = self.xpub, self.fast_path
                count("fast_path.forwarded", self._forward_fast_path(_BURST)[1])
            if self.published in ready:
                used = *used, self.published
                self._forward_published()
            if not ready <= own or time.monotonic_ns() >= self._poll_due_ns:
                return ready

    def _sleep_ms(self) -> int:
        """Return how long the poller may sleep, and signal the rings' writers to wake it."""
        if self._rings is None:
            return _TICK_MS
        if self._settings.idle == "spin" and self._rings.readers:
            return 0
        return self._rings.arm(_TICK_MS)

    def close(self) -> None:
        """Close all sockets and rings."""
        if self._rings is not None:
            self._rings.close()
        self._opened.close()

    def _drain(self, socket: Socket, handle: Callable[[list[bytes]], Iterable[Command]]) -> None:
        """Handle a bounded burst, so that no socket starves another."""
        if self._admission is not None and socket is self.router:
            self._execute(self._admission.requests(socket, time_slice()))
            return
        if self._admission is not None and socket is self.xpub:
            self._execute(self._admission.subscriptions(socket, self._canary, handle, time_slice()))
            return
        if socket is self.xpub:
            self._execute(self._subscriptions.take(handle, time_slice()))
            return
        for _ in range(_BURST):
            if socket is self.router and self._settings.udp_unicast_clients:
                # A stream goes only to the address of the TCP connection, so a request cannot aim it at a third party.
                frames, self._requester = receive_with_peer(socket)
            else:
                frames = receive(socket)
            if frames is None:
                return
            self._execute(handle(frames))

    def _choose_fast_path_forwarder(self) -> Callable[[int], tuple[int, int]]:
        """Return the function that serves the fast path.

        The forwarder does not see senders, so it is bypassed while some ingestor has a ticker list.
        """
        if self._admission is None:
            return self._fast_forwarder.turn
        self._execute(self._admission.release_closed_subscribers())
        if self._admission.checks_ingestors():
            return partial(self._forward_checked, self._admission)
        return self._fast_forwarder.turn

    def _forward_checked(self, admission: Admission, messages_max: int) -> tuple[int, int]:
        sent = 0
        for frames in admission.ticks(self.fast_path, messages_max):
            if self._broadcast is not None:
                self._broadcast.offer(frames[0], frames[2])
            sent += send(self.xpub, frames) is SendOutcome.SENT
        return sent, sent

    def _forward_published(self) -> None:
        """Pass on a bounded burst of the manager's messages, untouched."""
        received, sent = self._published_forwarder.turn(_BURST)
        self._counters.add("published.forwarded", sent)
        if received:
            # Heartbeats may be late, but any message shows that the connection is alive, so do not reconnect.
            self._heartbeats.record_success()

    def _run_periodic_tasks(self, now_ns: int, poller: Poller) -> None:
        """Do the periodic work, which is too costly for each of the thousands of loop iterations a second."""
        if self._rings is not None and time.monotonic_ns() >= self._rings_due_ns:
            self._rings_due_ns = time.monotonic_ns() + _RINGS_POLL_NS
            self._poll_rings(self._rings, poller)
        self._poll_due_ns = time.monotonic_ns() + _POLL_NS
        self._execute(self._engine.on_timer(now_ns))
        self._watch_heartbeats(now_ns)
        self._managers.poll()
        self._forward_fast_path = self._choose_fast_path_forwarder()
        self._counters.set("topics.upstream", self._engine.upstream_topic_count)
        if self._broadcast is not None:
            self._counters.set("broadcast.topics", self._broadcast.topics)
            self._counters.set("broadcast.written", self._broadcast.records())
            self._counters.set("broadcast.unencodable", self._broadcast.unencodable)
            self._counters.set("broadcast.refused", self._broadcast.refused)
        if self._udp is not None:
            for name, value in self._udp.poll(time.monotonic_ns()).items():
                self._counters.set(f"udp.{name}", value)

    def _poll_rings(self, rings: RingReceiver, poller: Poller) -> None:
        started, ended = rings.poll(time.monotonic_ns())
        for reader in started:
            poller.add(reader.descriptor)
        for reader in ended:
            poller.remove(reader.descriptor)
            reader.close()
        if rings.last_error != self._ring_error:
            # Open rings keep working during the error; a new ingestor uses the socket instead.
            self._ring_error = rings.last_error
            _LOG.warning(
                "tick_rings_not_seen" if rings.last_error else "tick_rings_seen_again", reason=rings.last_error
            )
        if started or ended:
            _LOG.info("tick_rings_changed", begun=len(started), ended=len(ended), open=len(rings.readers))
            self._counters.set("fast_path.rings", len(rings.readers))

    def _watch_heartbeats(self, now_ns: int) -> None:
        """Connect to the manager's publisher again after a long silence; libzmq sends the subscriptions again."""
        if self._engine.manager_available(now_ns):
            self._heartbeats.record_success()
        elif self._heartbeats.failed(time.monotonic_ns()):
            self._counters.add("publisher.reconnects")
            for endpoint in split_endpoints(self._settings.manager_publish_endpoint):
                reconnect(self.published, endpoint)

    def _on_subscription(self, frames: list[bytes]) -> Iterable[Command]:
        if self._canary.is_mark(frames):
            return self._recheck_unsubscribed_topics()
        if self._canary.is_echo(frames):
            return []
        wanted, topic, commands = self._engine.on_subscription(frames)
        if wanted is not None:
            accept_subscription(self.xpub, topic, on=wanted)
        return commands

    def _recheck_unsubscribed_topics(self) -> list[Command]:
        """Check whether recently unsubscribed topics still have subscribers, once for many unsubscriptions."""
        # Check a share of the backlog, so that it stays bounded however fast topics are dropped.
        count = min(len(self._topics_to_recheck), _RECHECKS + len(self._topics_to_recheck) // 512)
        unsure = [self._topics_to_recheck.pop() for _ in range(count)]
        if self._topics_to_recheck:
            self._canary.ask()
        commands: list[Command] = []
        for topic in unsure:
            is_demanded = self._canary.is_subscribed(DEMAND_PREFIX + topic)
            is_sbe = self._canary.is_subscribed(SBE_DEMAND_PREFIX + topic)
            is_subscribed = is_demanded or is_sbe or self._canary.is_subscribed(topic)
            commands += self._engine.on_subscription_checked(
                topic, is_subscribed=is_subscribed, is_demanded=is_demanded, is_sbe=is_sbe
            )
        return commands

    def _set_broadcast(self, topic: bytes, *, on: bool, is_sbe: bool) -> None:
        """Start or stop broadcasting a topic. The native forwarders look it up again at its next message."""
        if self._broadcast is None:
            return
        self._broadcast.want(topic, on=on, is_sbe=is_sbe)
        if self._udp is not None:
            self._udp.want(topic, on=self._broadcast.has(topic))
        for transport in (self._fast_forwarder, self._published_forwarder, self._rings):
            if transport is not None:
                transport.forget(topic)

    def _execute(self, commands: Iterable[Command]) -> None:
        for command in commands:
            match command:
                case Publish(frames):
                    send(self.xpub, frames)
                case SendToClient(frames):
                    if send(self.router, frames) is not SendOutcome.SENT:
                        self._counters.add("replies.undeliverable")
                case SendToManager(frames, otherwise):
                    self._send_to_manager(frames, otherwise)
                case ServeUnicast(port, topics):
                    if self._udp is None or not self._udp.serve(self._requester, port, topics):
                        self._counters.add("udp.refused")
                case RecheckSubscribers(topic):
                    self._topics_to_recheck.add(topic)
                    self._canary.ask()
                case Broadcast(topic, on, is_sbe):
                    self._set_broadcast(topic, on=on, is_sbe=is_sbe)
                case UpstreamSubscription(topic, on, is_for_manager):
                    self._subscribe_upstream(topic, on=on, is_for_manager=is_for_manager)

    def _subscribe_upstream(self, topic: bytes, *, on: bool, is_for_manager: bool) -> None:
        change = subscribe if on else unsubscribe
        change(self.published, topic)
        if is_for_manager:
            return
        change(self.fast_path, topic)
        if self._rings is not None:
            self._rings.on_subscribed(topic, is_on=on)

    def _send_to_manager(self, frames: Sequence[bytes], otherwise: Command) -> None:
        if self._managers.send(frames):
            return
        self._counters.add("requests.unavailable")
        self._engine.in_flight -= 1
        self._execute([otherwise])
