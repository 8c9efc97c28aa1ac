"""One connection to the relay: the subscription barrier, its heartbeat timeout, and its epoch."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from relay.protocol.topics import probe_topic
from relay.protocol.v1 import request_pb2
from relay_client.engine.control.commands import (
    Command,
    Reconnect,
    RelayAway,
    Send,
    SessionTimes,
    Subscribe,
    SubscriptionsConfirmed,
    Unsubscribe,
)
from relay_client.engine.control.route import Route

__all__ = ["PROBE_CORRELATION", "Connection"]

PROBE_CORRELATION = 0
"""The correlation id of the probes that confirm subscriptions. Callers' requests have higher ids."""
_PROBE_NS = 50_000_000
_PROBE_MAX_NS = 1_000_000_000


class Connection:
    """The state of the connection to the gateway.

    After subscribing, the client sends a probe. The gateway's echo of that probe confirms that the subscriptions are in
    force. This round trip is called the barrier.

    ::

        start ──► probing ──(echo)──► in force
                    ▲                    │ new relay epoch
                    ├────────────────────┘
                    └── reconnect ◄── no heartbeat for three intervals (from any state)

    Args:
        topics: subscribed from the start, always by the socket.
        route: chooses the transport for the topics of live feeds.
    """

    def __init__(
        self, topics: Sequence[bytes], times: SessionTimes, new_nonce: Callable[[], str], route: Route
    ) -> None:
        self._topics = list(topics)
        self._times = times
        self._new_nonce = new_nonce
        self._route = route
        self._nonce = ""
        self._probe_due_ns = 0
        self._probe_wait_ns = _PROBE_NS
        self._last_seen_ns = 0
        self._epoch: int | None = None
        self.is_subscribed = False
        self._was_interrupted = False
        self._reply: request_pb2.ProbeReply | None = None
        self._reply_ns = 0

    def start(self, now_ns: int) -> list[Command]:
        """Subscribe to all topics on new sockets, and start the probe that confirms the subscriptions."""
        self._last_seen_ns = now_ns
        self._nonce = ""
        closing = self._route.on_sockets_reopened()
        return [*closing, *map(Subscribe, [*self._topics, *self._route.names]), *self._begin_subscription_probe(now_ns)]

    def hold(self, topics: Sequence[bytes], now_ns: int) -> list[Command]:
        """Subscribe to more topics, also on later connections, and start the probe that confirms them."""
        return [*self._route.hold(topics), *self._begin_subscription_probe(now_ns)]

    def release(self, topics: Sequence[bytes]) -> list[Command]:
        """Unsubscribe from topics."""
        return self._route.release(topics)

    def reconfirm_subscriptions(
        self, commands: Sequence[Command], now_ns: int, *, was_interrupted: bool = False
    ) -> list[Command]:
        """Confirm the subscriptions with a new probe, after a change of transport or a disconnect."""
        self._was_interrupted = self._was_interrupted or was_interrupted
        # Let a running confirmation continue: if every disconnect restarted it, it might never complete.
        if commands or (was_interrupted and self.is_subscribed):
            return [*commands, *self._begin_subscription_probe(now_ns)]
        return []

    def due_ns(self) -> int:
        """Return when the next timer call is due."""
        silent_ns = self._last_seen_ns + self._times.heartbeat_ns
        return silent_ns if self.is_subscribed else min(self._probe_due_ns, silent_ns)

    def on_received(self, now_ns: int) -> None:
        """Note that the relay is alive."""
        self._last_seen_ns = now_ns

    def on_epoch(self, epoch: int, now_ns: int) -> list[Command]:
        """Record the gateway's epoch. If it has restarted, confirm the subscriptions again."""
        known = self._epoch
        self._epoch = epoch
        if known is None or known == epoch:
            return []
        self._was_interrupted = True
        return [*self._route.on_cut(), *self._begin_subscription_probe(now_ns)]

    def on_probe_reply(self, reply: request_pb2.ProbeReply, now_ns: int) -> list[Command]:
        """Cache the gateway's probe reply, and apply its epoch and the transports that it offers."""
        self._reply = reply
        self._reply_ns = now_ns
        commands = self.on_epoch(reply.relay_epoch, now_ns)
        self._route.on_offer(reply.relay_epoch, reply.transports)
        return [*commands, *self._route.join()] if self.is_subscribed else commands

    def reported(self, now_ns: int) -> request_pb2.ProbeReply | None:
        """Return the last probe reply with its server time advanced to the present; None before the first."""
        if self._reply is None:
            return None
        reported = request_pb2.ProbeReply()
        reported.CopyFrom(self._reply)
        reported.server_time += now_ns - self._reply_ns
        return reported

    def on_echo(self, topic: bytes) -> list[Command]:
        """Treat the subscriptions as confirmed if this is the echo of the current probe. Ignore older echoes."""
        if not self._nonce or topic != _encode_probe_topic(self._nonce):
            return []
        self._nonce = ""
        self.is_subscribed = True
        was_interrupted = self._was_interrupted
        self._was_interrupted = False
        return [
            Unsubscribe(topic),
            SubscriptionsConfirmed(was_interrupted),
            *self._route.on_subscribed(),
            *self._route.join(),
        ]

    def on_unsent(self, now_ns: int) -> None:
        """Schedule a quick retry of a probe that could not be sent because the socket is not connected yet."""
        self._probe_due_ns = now_ns + self._times.unsent_ns
        self._probe_wait_ns = _PROBE_NS

    def on_timer(self, now_ns: int) -> list[Command]:
        """Reconnect if the gateway's heartbeats have timed out; resend the probe until its echo arrives."""
        if now_ns - self._last_seen_ns >= self._times.heartbeat_ns:
            self._was_interrupted = True
            return [RelayAway(), Reconnect(), *self.start(now_ns)]
        if self.is_subscribed or now_ns < self._probe_due_ns:
            return []
        self._probe_due_ns = now_ns + self._probe_wait_ns
        self._probe_wait_ns = min(2 * self._probe_wait_ns, _PROBE_MAX_NS)
        return [Send(PROBE_CORRELATION, self._route.probe(self._nonce))]

    def _begin_subscription_probe(self, now_ns: int) -> list[Command]:
        commands: list[Command] = [Unsubscribe(_encode_probe_topic(self._nonce))] if self._nonce else []
        self._nonce = self._new_nonce()
        self.is_subscribed = False
        self._probe_due_ns = now_ns
        self._probe_wait_ns = _PROBE_NS
        return [*commands, Subscribe(_encode_probe_topic(self._nonce))]


def _encode_probe_topic(nonce: str) -> bytes:
    return probe_topic(nonce).encode()
