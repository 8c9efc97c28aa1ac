"""The client's state machine. Each message, call or timer is one method call, with the monotonic time."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from google.protobuf.message import Message

from relay.errors import PeerError
from relay.protocol.codes import ErrorCode
from relay.protocol.envelope import EnvelopeError, decode
from relay.protocol.registry import Channel
from relay.protocol.topics import HEARTBEAT, METADATA_UPDATE, response_topic, without_broadcast_prefix
from relay.protocol.v1 import market_pb2, request_pb2
from relay_client.engine.control.answers import error_for
from relay_client.engine.control.commands import Command, EndFeeds, Fail, Reconnect, Resolve, SessionTimes
from relay_client.engine.control.connection import PROBE_CORRELATION, Connection
from relay_client.engine.control.requests import RequestTracker, unreachable_error
from relay_client.engine.control.route import Route

__all__ = ["CORRELATION_BYTES", "SessionEngine"]

CORRELATION_BYTES = 4

_ALWAYS_ACCEPTED_BYTES = 1_024
"""Requests up to this size need no size check, because no gateway has a lower limit."""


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
        self._probe_deadlines: dict[int, int] = {}
        self._unchecked_sizes: dict[int, int] = {}
        self._update_deadlines: dict[int, int] = {}

    def start(self, now_ns: int) -> list[Command]:
        """Return the commands that set up the first connection."""
        return self._connection.start(now_ns)

    def due_ns(self) -> int:
        """Return when the next timer call is due."""
        dues = [self._connection.due_ns(), *self._probe_deadlines.values(), *self._update_deadlines.values()]
        requests_ns = self._requests.due_ns(is_subscribed=self._connection.is_subscribed)
        return min(dues if requests_ns is None else [*dues, requests_ns])

    def ask(self, key: int, message: Message, *, deadline_ns: int, now_ns: int) -> list[Command]:
        """Send a query, which resolves with its reply."""
        self._requests.ask(key, message, deadline_ns=deadline_ns, now_ns=now_ns)
        if (size := 1 + message.ByteSize()) > _ALWAYS_ACCEPTED_BYTES:
            self._unchecked_sizes[key] = size
        return self.on_timer(now_ns)

    def watch(
        self,
        key: int,
        request_id: str,
        *,
        submitted: request_pb2.SubmitHistoricalRequest | None = None,
        deadline_ns: int,
        now_ns: int,
        fails_fast: bool = False,
    ) -> list[Command]:
        """Start waiting for a history request to end. The key resolves with its notification."""
        self._requests.watch(
            key, request_id, submitted=submitted, deadline_ns=deadline_ns, now_ns=now_ns, fails_fast=fails_fast
        )
        return self.on_timer(now_ns)

    def hold(self, topics: Sequence[bytes], now_ns: int) -> list[Command]:
        """Subscribe to topics of live feeds, until released; :class:`SubscriptionsConfirmed` follows."""
        return [*self._connection.hold(topics, now_ns), *self.on_timer(now_ns)]

    def release(self, topics: Sequence[bytes]) -> list[Command]:
        """Unsubscribe from topics of live feeds."""
        return self._connection.release(topics)

    def on_broadcast_opening(self, udp_port: int, now_ns: int) -> list[Command]:
        """Start waiting for the gateway's UDP stream; with ``udp_port``, request a unicast stream to that port."""
        self.route.on_opening(udp_port)
        return self.hold([], now_ns) if udp_port else []

    def on_broadcast_opened(self, now_ns: int) -> list[Command]:
        """Start switching the live topics to the broadcast that has just been opened."""
        self._count(f"{self.route.candidate_transport}.joined")
        return [*self._connection.reconfirm_subscriptions(self.route.on_opened(), now_ns), *self.on_timer(now_ns)]

    def on_broadcast_refused(self, reason: str) -> list[Command]:
        """Handle a broadcast that could not be opened, by trying the next transport."""
        self._count(f"{self.route.candidate_transport}.refused")
        return self.route.on_refused(reason)

    def on_broadcast_overrun(self, now_ns: int) -> list[Command]:
        """Make the feeds recover the records that the broadcast overwrote before they were read."""
        self._count(f"{self.route.candidate_transport}.lapped")
        return self._connection.reconfirm_subscriptions(
            self.route.on_broadcast_overrun(now_ns), now_ns, was_interrupted=True
        )

    def on_broadcast_lost(self, reason: str, now_ns: int, *, is_gone: bool) -> list[Command]:
        """Fall back to TCP from a broadcast that is unusable, for example because the gateway has stopped."""
        self._count(f"{self.route.candidate_transport}.left")
        return self._connection.reconfirm_subscriptions(
            self.route.on_lost(reason, is_gone=is_gone), now_ns, was_interrupted=True
        )

    def on_received(self, now_ns: int) -> None:
        """Note that the relay is alive, for live messages that bypass :meth:`on_published`."""
        self._connection.on_received(now_ns)

    def locate(self, key: int, *, deadline_ns: int, now_ns: int) -> list[Command]:
        """Resolve the key with the gateway's probe reply; at once, with its server time advanced, if one is cached."""
        reported = self._connection.reported(now_ns)
        if reported is not None:
            return [Resolve(key, reported)]
        self._probe_deadlines[key] = deadline_ns
        return []

    def next_metadata_update(self, key: int, *, deadline_ns: int, now_ns: int) -> list[Command]:
        """Resolve the key at the next update of the symbol metadata."""
        del now_ns
        self._update_deadlines[key] = deadline_ns
        return []

    def forget(self, key: int, now_ns: int) -> list[Command]:
        """Cancel the query or the wait that a key identifies."""
        del now_ns
        self._requests.forget(key)
        self._probe_deadlines.pop(key, None)
        self._update_deadlines.pop(key, None)
        return []

    def on_unsent(self, correlation: int, now_ns: int) -> None:
        """Schedule a retry of a message that could not be sent for lack of a connection."""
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
        located = self._probe_deadlines
        self._probe_deadlines = {}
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
                return [
                    EndFeeds(
                        error_for(message.error_code, message.error_message), without_broadcast_prefix(message.topic)
                    )
                ]
            case request_pb2.HistoryReadyNotification():
                return self._requests.on_ended(message)
            case market_pb2.SymbolMetadataUpdated():
                updates = self._update_deadlines
                self._update_deadlines = {}
                return [Resolve(key, message) for key in updates]
        return []

    def on_timer(self, now_ns: int) -> list[Command]:
        """Send due requests, fail those past their deadline, and reconnect if heartbeats have timed out."""
        commands = self._connection.on_timer(now_ns)
        if any(isinstance(command, Reconnect) for command in commands):
            self._count("reconnected")
        commands += self._refuse_oversized(now_ns)
        commands += self._requests.on_timer(
            now_ns, is_subscribed=self._connection.is_subscribed, unchecked=self._unchecked_sizes
        )
        for waiting in (self._probe_deadlines, self._update_deadlines):
            for key in [key for key, deadline_ns in waiting.items() if now_ns >= deadline_ns]:
                del waiting[key]
                commands.append(Fail(key, unreachable_error("did not answer", self._address)))
        return commands

    def _refuse_oversized(self, now_ns: int) -> list[Command]:
        """Fail requests above the gateway's size limit, since the gateway would disconnect instead of answering."""
        if not self._unchecked_sizes or (reported := self._connection.reported(now_ns)) is None:
            return []
        commands: list[Command] = []
        large = self._unchecked_sizes
        self._unchecked_sizes = {}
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
        self._requests.on_reconnected(now_ns)
        refused = self._refuse_oversized(now_ns)
        return [
            *passed,
            *refused,
            *self._requests.on_timer(now_ns, is_subscribed=True, unchecked=self._unchecked_sizes),
        ]
