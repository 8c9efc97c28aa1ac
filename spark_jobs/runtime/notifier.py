"""Notifications to the manager. They only speed things up: the tables and the log hold the same facts."""

from __future__ import annotations

import threading

from google.protobuf.message import Message

from relay.config.forms import split_endpoints
from relay.observability import Counters
from relay.protocol.envelope import encode
from relay.transport import Context, SendOutcome, SocketKind, SocketLimits, open_socket, send

__all__ = ["ManagerNotifier"]


class ManagerNotifier:
    """Sends notifications without ever blocking the job; what cannot be queued is counted. Thread-safe.

    Args:
        context: ZeroMQ context of the process.
        endpoint: the manager's PULL socket, or those of a cluster: all get every message, and followers drop it.
        counters: ``notifications.sent`` and ``notifications.dropped``.
    """

    def __init__(self, context: Context, endpoint: str, counters: Counters) -> None:
        endpoints = split_endpoints(endpoint)
        # Queue nothing for a member that is down: by the time it returns, the leader has published the message.
        limits = SocketLimits(send_queue_max=10_000, immediate=len(endpoints) > 1)
        self._sockets = [
            open_socket(context, SocketKind.PUSH, connect=[one], limits=limits, server="manager") for one in endpoints
        ]
        self._counters = counters
        self._lock = threading.Lock()

    def send(self, topic: bytes, message: Message) -> None:
        """Queue one message for the manager."""
        frames = [topic, *encode(message)]
        # A restarted job shares the socket with threads of its predecessor that may still run.
        with self._lock:
            outcomes = [send(socket, frames) for socket in self._sockets]
        self._counters.add("notifications.sent" if SendOutcome.SENT in outcomes else "notifications.dropped")

    def close(self) -> None:
        """Close; what is still queued is dropped."""
        for socket in self._sockets:
            socket.close(0)
