"""One connection to the relay: the subscription barrier, its heartbeat timeout, and its epoch."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from relay.protocol.topics import probe_topic
from relay.protocol.v1 import request_pb2
from relay_client.engine.control.commands import (
    Command,
    InForce,
    Reconnect,
    RelayAway,
    Send,
    SessionTimes,
    Subscribe,
    Unsubscribe,
)
from relay_client.engine.control.route import Route

__all__ = ["PROBE_CORRELATION", "Connection"]

PROBE_CORRELATION = 0
"""The correlation id of the barrier's probes; callers' messages have higher ones."""
_PROBE_NS = 50_000_000
_PROBE_MAX_NS = 1_000_000_000


class Connection:
    """Subscriptions are in force only after a probe's echo has come back on the same socket.

    ::

        start ──► probing ──(echo)──► in force
                    ▲                    │ new relay epoch
                    ├────────────────────┘
                    └── reconnect ◄── no heartbeat for three intervals (from any state)

    Args:
        topics: subscribed from the start, always by the socket.
        route: of the topics that are held for live feeds.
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
        self.in_force = False
        self._was_cut = False
        self._reply: request_pb2.ProbeReply | None = None
        self._reply_ns = 0

    def start(self, now_ns: int) -> list[Command]:
        """Subscribe everything on fresh sockets and begin the barrier."""
        self._last_seen_ns = now_ns
        self._nonce = ""
        closing = self._route.on_fresh_sockets()
        return [*closing, *map(Subscribe, [*self._topics, *self._route.names]), *self._begin_barrier(now_ns)]

    def hold(self, topics: Sequence[bytes], now_ns: int) -> list[Command]:
        """Subscribe to more topics, also on later connections, and pass the barrier."""
        return [*self._route.hold(topics), *self._begin_barrier(now_ns)]

    def release(self, topics: Sequence[bytes]) -> list[Command]:
        """Unsubscribe from topics."""
        return self._route.release(topics)

    def pass_again(self, commands: Sequence[Command], now_ns: int, *, was_cut: bool = False) -> list[Command]:
        """Pass the barrier again, after a change of route or a disconnect."""
        self._was_cut = self._was_cut or was_cut
        # Restarting a barrier at every disconnect could keep it from ever completing.
        if commands or (was_cut and self.in_force):
            return [*commands, *self._begin_barrier(now_ns)]
        return []

    def due_ns(self) -> int:
        """Return when the next timer call is due."""
        silent_ns = self._last_seen_ns + self._times.heartbeat_ns
        return silent_ns if self.in_force else min(self._probe_due_ns, silent_ns)

    def on_received(self, now_ns: int) -> None:
        """Note that the relay is alive."""
        self._last_seen_ns = now_ns

    def on_epoch(self, epoch: int, now_ns: int) -> list[Command]:
        """Record the relay's epoch. A restarted relay needs a new barrier."""
        known = self._epoch
        self._epoch = epoch
        if known is None or known == epoch:
            return []
        self._was_cut = True
        return [*self._route.on_cut(), *self._begin_barrier(now_ns)]

    def on_probe_reply(self, reply: request_pb2.ProbeReply, now_ns: int) -> list[Command]:
        """Take the relay's probe reply."""
        self._reply = reply
        self._reply_ns = now_ns
        commands = self.on_epoch(reply.relay_epoch, now_ns)
        self._route.on_offer(reply.relay_epoch, reply.transports)
        return [*commands, *self._route.join()] if self.in_force else commands

    def reported(self, now_ns: int) -> request_pb2.ProbeReply | None:
        """Return the last probe reply with its server time advanced to the present; None before the first."""
        if self._reply is None:
            return None
        reported = request_pb2.ProbeReply()
        reported.CopyFrom(self._reply)
        reported.server_time += now_ns - self._reply_ns
        return reported

    def on_echo(self, topic: bytes) -> list[Command]:
        """Handle a probe that came back on the subscribe socket; an old nonce proves nothing."""
        if not self._nonce or topic != _topic(self._nonce):
            return []
        self._nonce = ""
        self.in_force = True
        was_cut = self._was_cut
        self._was_cut = False
        return [Unsubscribe(topic), InForce(was_cut), *self._route.on_in_force(), *self._route.join()]

    def on_unsent(self, now_ns: int) -> None:
        """A probe could not go out: the connection is not there yet."""
        self._probe_due_ns = now_ns + self._times.unsent_ns
        self._probe_wait_ns = _PROBE_NS

    def on_timer(self, now_ns: int) -> list[Command]:
        """Reconnect after silence; repeat the probe while its echo is awaited."""
        if now_ns - self._last_seen_ns >= self._times.heartbeat_ns:
            self._was_cut = True
            return [RelayAway(), Reconnect(), *self.start(now_ns)]
        if self.in_force or now_ns < self._probe_due_ns:
            return []
        self._probe_due_ns = now_ns + self._probe_wait_ns
        self._probe_wait_ns = min(2 * self._probe_wait_ns, _PROBE_MAX_NS)
        return [Send(PROBE_CORRELATION, self._route.probe(self._nonce))]

    def _begin_barrier(self, now_ns: int) -> list[Command]:
        commands: list[Command] = [Unsubscribe(_topic(self._nonce))] if self._nonce else []
        self._nonce = self._new_nonce()
        self.in_force = False
        self._probe_due_ns = now_ns
        self._probe_wait_ns = _PROBE_NS
        return [*commands, Subscribe(_topic(self._nonce))]


def _topic(nonce: str) -> bytes:
    return probe_topic(nonce).encode()
