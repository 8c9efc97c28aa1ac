"""The gateway's request sockets: one to each manager."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence

from relay.gateway.engine.commands import Command
from relay.gateway.engine.router import GatewayEngine
from relay.observability import Counters
from relay.protocol.envelope import EnvelopeError, decode, encode
from relay.protocol.leader import LeaderTracker
from relay.protocol.registry import Channel
from relay.protocol.v1 import work_pb2
from relay.transport import SendOutcome, Socket, reconnect, send
from relay.transport.reconnect import ReconnectTimer

__all__ = ["ManagerLinks"]

_QUERY_NS = 250_000_000
_SILENCE_NS = 3_000_000_000
_RECONNECT_NS = 5_000_000_000


class ManagerLinks:
    """Sends requests to the only manager, or to the leader of several.

    Args:
        sockets: a connected DEALER for each endpoint. The caller closes them.
    """

    def __init__(self, sockets: Mapping[str, Socket], engine: GatewayEngine, counters: Counters) -> None:
        self._endpoints = list(sockets)
        self.sockets = list(sockets.values())
        self._engine = engine
        self._counters = counters
        self._timers = [ReconnectTimer(_RECONNECT_NS) for _ in sockets]
        self._tracker = LeaderTracker(_SILENCE_NS)
        self._query_due_ns = 0
        self._is_cluster = len(sockets) > 1

    def send(self, frames: Sequence[bytes]) -> bool:
        """Send a request to the leading manager; return whether it was sent."""
        leader = self._tracker.leader(time.monotonic_ns()) if self._is_cluster else 0
        return leader is not None and self._send(leader, frames)

    def poll(self) -> None:
        """Periodically ask the managers which one leads. A new leader also notifies all earlier askers at once."""
        if self._is_cluster and time.monotonic_ns() >= self._query_due_ns:
            self._query_due_ns = time.monotonic_ns() + _QUERY_NS
            for manager in range(len(self.sockets)):
                self._send(manager, encode(work_pb2.LeaderQuery()))

    def on_message(self, manager: int, frames: list[bytes]) -> list[Command]:
        """Handle a reply. One without routing frames is for the gateway itself."""
        try:
            reply = decode(frames, Channel.MANAGER_REPLY).message if self._is_cluster and len(frames) == 2 else None
        except EnvelopeError:
            reply = None
        if not isinstance(reply, work_pb2.LeaderReply):
            return self._engine.on_reply(frames)
        if not reply.is_leader:
            self._tracker.on_not_leader(manager)
            return []
        self._tracker.claim(manager, reply.term, time.monotonic_ns())
        return self._engine.on_manager_term(self._tracker.term, time.time_ns())

    def _send(self, manager: int, frames: Sequence[bytes]) -> bool:
        if send(self.sockets[manager], frames) is SendOutcome.SENT:
            self._timers[manager].record_success()
            return True
        if self._timers[manager].failed(time.monotonic_ns()):
            self._counters.add("manager.reconnects")
            reconnect(self.sockets[manager], self._endpoints[manager])
        return False
