"""Reconnects a socket that libzmq has given up on.

libzmq tries again after every network error, but never after a peer that speaks another protocol or is a socket of
another kind. A PUB hears nothing from its peer, so only the socket's monitor tells that nobody is there any more.
"""

from __future__ import annotations

import zmq
from zmq.utils.monitor import recv_monitor_message

from relay.transport.reconnect import ReconnectTimer
from relay.transport.sockets import Socket, connect_socket, reconnect

__all__ = ["ConnectionWatch"]

_ENDED = frozenset(
    (
        zmq.EVENT_DISCONNECTED,
        zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL,
        zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL,
        zmq.EVENT_HANDSHAKE_FAILED_AUTH,
    )
)
_RECONNECT_NS = 5_000_000_000
"""The wait before a connection is reopened. It exceeds the interval between libzmq's own reconnection attempts."""


class ConnectionWatch:
    """Watches the one connection of a socket; used and closed in the socket's own thread.

    Args:
        socket: opened and not connected yet, so that nothing of its connection is missed.
        endpoint: the socket's only endpoint, which the constructor connects to.
        after_ns: a connection that has ended is reopened after this long without a new attempt.

    Raises:
        SettingsError: the endpoint is invalid.
    """

    def __init__(self, socket: Socket, endpoint: str, *, after_ns: int = _RECONNECT_NS) -> None:
        self._socket = socket
        self._endpoint = endpoint
        self._reconnect = ReconnectTimer(after_ns)
        self._has_ended = False
        self._monitor: Socket = socket.get_monitor_socket(zmq.EVENT_ALL)
        try:
            connect_socket(socket, endpoint)
        except BaseException:
            self.close()
            raise

    def turn(self, now_ns: int) -> bool:
        """Read the socket's monitor events, and reconnect if libzmq has given up; return whether it reconnected.

        Args:
            now_ns: monotonic time.
        """
        while self._monitor.poll(0):
            # If libzmq will reconnect, a retry event follows the disconnect.
            self._has_ended = recv_monitor_message(self._monitor)["event"] in _ENDED
        if not self._has_ended:
            self._reconnect.record_success()
            return False
        if not self._reconnect.failed(now_ns):
            return False
        self._has_ended = False
        reconnect(self._socket, self._endpoint)
        return True

    def close(self) -> None:
        """Stop watching. Call this before closing the socket."""
        self._socket.disable_monitor()
        self._monitor.close(0)
