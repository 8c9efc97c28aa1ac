"""The client's state machine. Each message, call or timer is one method call, with the monotonic time."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from google.protobuf.message import Message

from relay.errors import PeerError
from relay.protocol.codes import ErrorCode
from relay.protocol.envelope import EnvelopeError, decode
from relay.protocol.registry import Channel
from relay.protocol.topics import HEARTBEAT, METADATA_UPDATE, response_topic, wanted_topic
from relay.protocol.v1 import market_pb2, request_pb2
from relay_client.engine.control.answers import error_for
from relay_client.engine.control.commands import Command, EndFeeds, Fail, Reconnect, Resolve, SessionTimes
from relay_client.engine.control.connection import PROBE_CORRELATION, Connection
from relay_client.engine.control.requests import RequestTracker, unreached
from relay_client.engine.control.route import Route

__all__ = ["CORRELATION_BYTES", "SessionEngine"]

CORRELATION_BYTES = 4

_SMALL_BYTES = 1_024
"""No gateway has a lower limit for requests."""


class SessionEngine:
    """Owns the connection's state and everything that callers wait for.

    Args:
        client_id: UUID text; its notifications come on ``RESPONSE:{client_id}``.
        new_nonce: makes UUID texts for probes.
        count: called with a counter's name for each event.
        transport: ``auto``, ``tcp``, ``shm`` or ``udp``, see :class:`~relay_client.engine.control.route.Route`.
        is_sbe: request SBE in shared memory, if the relay offers it.
        address: the relay's, for the texts of errors.
    """

    def __init__(
        self,
        client_id: str,
        *,
        times: SessionTimes,
        new_nonce: Callable[[], str],
        count: Callable[[str], None],
        transport: str = "auto",
        is_sbe: bool = False,
        address: str = "",
    ) -> None:
        topics = [HEARTBEAT, METADATA_UPDATE, response_topic(client_id).encode()]
        self.route = Route(transport, is_sbe=is_sbe)
        self._connection = Connection(topics, times, new_nonce, self.route)
        self._requests = RequestTracker(times, address=address)
        self._address = address
        self._count = count
        self._located: dict[int, int] = {}
        self._large: dict[int, int] = {}
        self._updates: dict[int, int] = {}

    def start(self, now_ns: int) -> list[Command]:
        """Return what to do on the first sockets."""
        return self._connection.start(now_ns)

    def due_ns(self) -> int:
        """Return when the next timer call is due."""
        dues = [self._connection.due_ns(), *self._located.values(), *self._updates.values()]
        requests_ns = self._requests.due_ns(in_force=self._connection.in_force)
        return min(dues if requests_ns is None else [*dues, requests_ns])

    def ask(self, key: int, message: Message, *, deadline_ns: int, now_ns: int) -> list[Command]:
        """Send a query, which resolves with its reply."""
        self._requests.ask(key, message, deadline_ns=deadline_ns, now_ns=now_ns)
        if (size := 1 + message.ByteSize()) > _SMALL_BYTES:
            self._large[key] = size
        return self.on_timer(now_ns)

    def watch(
        self,
        key: int,
        request_id: str,
        *,
        submitted: request_pb2.SubmitHistoricalRequest | None = None,
        deadline_ns: int,
        now_ns: int,
        is_impatient: bool = False,
    ) -> list[Command]:
        """Await a request's end; resolved with its notification."""
        self._requests.watch(
            key, request_id, submitted=submitted, deadline_ns=deadline_ns, now_ns=now_ns, is_impatient=is_impatient
        )
        return self.on_timer(now_ns)

    def hold(self, topics: Sequence[bytes], now_ns: int) -> list[Command]:
        """Subscribe to topics of live feeds, until released; :class:`InForce` follows."""
        return [*self._connection.hold(topics, now_ns), *self.on_timer(now_ns)]

    def release(self, topics: Sequence[bytes]) -> list[Command]:
        """Unsubscribe from topics of live feeds."""
        return self._connection.release(topics)

    def on_broadcast_opening(self, udp_port: int, now_ns: int) -> list[Command]:
        """A UDP socket waits for the relay's stream; a unicast one is requested for ``udp_port``."""
        self.route.on_opening(udp_port)
        return self.hold([], now_ns) if udp_port else []

    def on_broadcast_opened(self, now_ns: int) -> list[Command]:
        """The relay's broadcast is open."""
        self._count(f"{self.route.candidate}.joined")
        return [*self._connection.pass_again(self.route.on_opened(), now_ns), *self.on_timer(now_ns)]

    def on_broadcast_refused(self, reason: str) -> list[Command]:
        """The relay's broadcast cannot be read."""
        self._count(f"{self.route.candidate}.refused")
        return self.route.on_refused(reason)

    def on_broadcast_lapped(self, now_ns: int) -> list[Command]:
        """The relay has overwritten unread records; the feeds recover what they missed."""
        self._count(f"{self.route.candidate}.lapped")
        return self._connection.pass_again(self.route.on_lapped(now_ns), now_ns, was_cut=True)

    def on_broadcast_lost(self, reason: str, now_ns: int, *, is_gone: bool) -> list[Command]:
        """The relay's broadcast is unusable, for example because the relay has stopped."""
        self._count(f"{self.route.candidate}.left")
        return self._connection.pass_again(self.route.on_lost(reason, is_gone=is_gone), now_ns, was_cut=True)

    def on_received(self, now_ns: int) -> None:
        """Note that the relay is alive, for live messages that bypass :meth:`on_published`."""
        self._connection.on_received(now_ns)

    def locate(self, key: int, *, deadline_ns: int, now_ns: int) -> list[Command]:
        """Await a probe reply; a cached one is returned with its server time advanced."""
        reported = self._connection.reported(now_ns)
        if reported is not None:
            return [Resolve(key, reported)]
        self._located[key] = deadline_ns
        return []

    def next_update(self, key: int, *, deadline_ns: int, now_ns: int) -> list[Command]:
        """Await the next update of the symbols."""
        del now_ns
        self._updates[key] = deadline_ns
        return []

    def forget(self, key: int, now_ns: int) -> list[Command]:
        """Stop waiting under this key."""
        del now_ns
        self._requests.forget(key)
        self._located.pop(key, None)
        self._updates.pop(key, None)
        return []

    def on_unsent(self, correlation: int, now_ns: int) -> None:
        """A message could not go out: there is no connection now."""
        if correlation == PROBE_CORRELATION:
            self._connection.on_unsent(now_ns)
        else:
            self._requests.on_unsent(correlation, now_ns)

    def on_reply(self, frames: Sequence[bytes], now_ns: int) -> list[Command]:
        """Handle a message of the request socket: correlation, delimiter, version, body."""
        self._connection.on_received(now_ns)
        try:
            envelope = decode(frames, Channel.CLIENT_REPLY)
        except EnvelopeError as error:
            self._count(f"rejected.{error.reason}")
            return []
        if len(envelope.routing) != 2 or len(envelope.routing[0]) != CORRELATION_BYTES:
            self._count("rejected.wrong_routing")
            return []
        correlation = int.from_bytes(envelope.routing[0], "big")
        if correlation != PROBE_CORRELATION:
            return self._requests.on_reply(correlation, envelope.message, now_ns)
        if not isinstance(envelope.message, request_pb2.ProbeReply):
            return []
        commands = self._connection.on_probe_reply(envelope.message, now_ns)
        located = self._located
        self._located = {}
        return [*commands, *(Resolve(key, envelope.message) for key in located)]

    def on_published(self, frames: Sequence[bytes], now_ns: int) -> list[Command]:
        """Handle a message of the subscribe socket: topic, version, body."""
        self._connection.on_received(now_ns)
        try:
            message = decode(frames[1:], Channel.MARKET_DATA).message
        except EnvelopeError as error:
            self._count(f"rejected.{error.reason}")
            return []
        return self._on_message(frames[0], message, now_ns)

    def _on_message(self, topic: bytes, message: Message, now_ns: int) -> list[Command]:
        match message:
            case market_pb2.Heartbeat() if topic == HEARTBEAT:
                self._requests.on_manager_term(message.manager_term, now_ns)
                return self._connection.on_epoch(message.epoch, now_ns)
            case request_pb2.Probe():
                return self._on_echo(topic, now_ns)
            case request_pb2.Refusal():
                return [EndFeeds(error_for(message.error_code, message.error_message), wanted_topic(message.topic))]
            case request_pb2.HistoryReadyNotification():
                return self._requests.on_ended(message)
            case market_pb2.SymbolMetadataUpdated():
                updates = self._updates
                self._updates = {}
                return [Resolve(key, message) for key in updates]
        return []

    def on_timer(self, now_ns: int) -> list[Command]:
        """Send what is due, fail what is late, and reconnect after silence."""
        commands = self._connection.on_timer(now_ns)
        if any(isinstance(command, Reconnect) for command in commands):
            self._count("reconnected")
        commands += self._refuse_oversized(now_ns)
        commands += self._requests.on_timer(now_ns, in_force=self._connection.in_force, unchecked=self._large)
        for waiting in (self._located, self._updates):
            for key in [key for key, deadline_ns in waiting.items() if now_ns >= deadline_ns]:
                del waiting[key]
                commands.append(Fail(key, unreached("did not answer", self._address)))
        return commands

    def _refuse_oversized(self, now_ns: int) -> list[Command]:
        """The gateway would drop the connection instead of answering."""
        if not self._large or (reported := self._connection.reported(now_ns)) is None:
            return []
        commands: list[Command] = []
        large = self._large
        self._large = {}
        limit = reported.request_bytes_max
        for key, size in large.items():
            if 0 < limit < size:
                text = f"expected a request of at most {limit} bytes, got {size}; shorten or split it"
                commands += [*self.forget(key, now_ns), Fail(key, PeerError(text, code=ErrorCode.INVALID_REQUEST))]
        return commands

    def _on_echo(self, topic: bytes, now_ns: int) -> list[Command]:
        passed = self._connection.on_echo(topic)
        if not passed:
            return []
        self._count("barrier_passed")
        self._requests.on_connected_anew(now_ns)
        refused = self._refuse_oversized(now_ns)
        return [*passed, *refused, *self._requests.on_timer(now_ns, in_force=True, unchecked=self._large)]
