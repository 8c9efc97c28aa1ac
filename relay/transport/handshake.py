"""Finds out why a server does not admit us. To its owner, a refused ZeroMQ socket just looks silent."""

from __future__ import annotations

import socket
import threading
import time
from collections.abc import Callable
from urllib.parse import urlsplit

import zmq
from zmq.utils.monitor import recv_monitor_message

from relay.access.key_file import KeyFile
from relay.errors import AccessError
from relay.protocol.codes import ErrorCode
from relay.transport.sockets import SocketKind, new_context, open_socket

__all__ = ["RefusalCheck", "refusal_of"]

_GREETING_START = b"\xff" + bytes(8) + b"\x7f\x03"
"""Signature and major version (RFC 23), to which a server answers with its security mechanism."""
_TIMEOUT_S = 2
_FIRST_CHECK_DELAY_S = 0.3
_REPEAT_S = 1.0
_ATTEMPTS = 3
_OVER_LIMIT = 500
_FAILED = zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL | zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL


def refusal_of(endpoint: str, key: KeyFile | None, server: str, *, is_part: bool = False) -> AccessError | None:
    """Try a handshake with a ROUTER; return None if it succeeds or the server is unreachable. Blocks."""
    mechanism = _probe_security_mechanism(endpoint)
    if key is None:
        advice = "get a key file (`relay keys add`) and name it in RELAY_CLIENT_KEY or Client(key=...)"
        if is_part:
            advice = "set RELAY_KEYS to a folder with access.toml and this part's key"
        return AccessError(f"{endpoint} expects a key; {advice}") if mechanism == b"CURVE" else None
    if mechanism == b"NULL":
        for_clients = "set RELAY_CLIENT_KEY=off, or restart the platform if it started before `relay keys init`"
        advice = "set RELAY_KEYS for both or for neither" if is_part else for_clients
        return AccessError(f"{endpoint} has no keys, but this client uses {key.name}; {advice}")
    if mechanism != b"CURVE":
        return None
    event, status = _handshake(endpoint, key, server)
    if event == zmq.EVENT_HANDSHAKE_FAILED_AUTH:
        return _refusal_error(endpoint, key, status)
    # Probe again to rule out a server that is shutting down: it also fails handshakes, but then sends no greeting.
    if event & _FAILED and _probe_security_mechanism(endpoint) == b"CURVE":
        return AccessError(
            f"expected the {server} of the key {key.name} at {endpoint}, found another server: the port belongs to "
            "another part, or the key was made for another relay; check host, port and key file"
        )
    return None


def _refusal_error(endpoint: str, key: KeyFile, status: int) -> AccessError:
    if status == _OVER_LIMIT:
        return AccessError(
            f"{key.name} has reached the limit connections at {endpoint}, or is suspended for 60 s after flooding it; "
            f"close a client, or ask an operator to run: relay keys limit {key.user} connections=N",
            code=ErrorCode.QUOTA,
        )
    return AccessError(
        f"{endpoint} refused the key {key.name}: it is revoked, expired, or lacks the role for this port; "
        "an operator sees which with `relay keys audit`"
    )


def _probe_security_mechanism(endpoint: str) -> bytes:
    try:
        parts = urlsplit(endpoint)
        if parts.scheme != "tcp" or not parts.port:
            return b""
        with socket.create_connection((parts.hostname, parts.port), _TIMEOUT_S) as peer, peer.makefile("rb") as answer:
            peer.sendall(_GREETING_START)
            return answer.read(32)[12:].rstrip(b"\0")
    except OSError, ValueError:
        return b""


def _handshake(endpoint: str, key: KeyFile, server: str) -> tuple[int, int]:
    """Return the monitor event that ends a handshake, and its value; zeros on a timeout."""
    with (
        new_context(sockets_max=8, key=key) as context,
        open_socket(context, SocketKind.DEALER, server=server) as dealer,
        dealer.get_monitor_socket(_FAILED | zmq.EVENT_HANDSHAKE_FAILED_AUTH | zmq.EVENT_HANDSHAKE_SUCCEEDED) as monitor,
    ):
        dealer.connect(endpoint)
        for _ in range(_ATTEMPTS):
            found = recv_monitor_message(monitor) if monitor.poll(_TIMEOUT_S * 1000) else None
            if found is None or not found["event"] & _FAILED:
                break
        dealer.disable_monitor()
    return (found["event"], found["value"]) if found else (0, 0)


class RefusalCheck:
    """Runs :func:`refusal_of` in the background while sends keep failing. Used by one thread."""

    def __init__(self, endpoint: str, key: KeyFile | None, server: str) -> None:
        self._check_refusal: Callable[[], AccessError | None] = lambda: refusal_of(endpoint, key, server)
        self._due_at: float | None = None
        self._check_result: list[AccessError | None] = [None]

    def on_sent(self) -> None:
        """Record a successful send, which makes any running check obsolete."""
        self._due_at = None

    def on_unsent(self) -> AccessError | None:
        """Record a failed send; return the server's refusal once a background check has found one."""
        if self._due_at is None:
            self._due_at = time.monotonic() + _FIRST_CHECK_DELAY_S
            self._check_result = [None]
        if not self._check_result:
            return None
        error = self._check_result[0]
        self._check_result = [None]
        if time.monotonic() >= self._due_at:
            self._due_at = time.monotonic() + _REPEAT_S
            found = self._check_result = []
            threading.Thread(
                target=lambda: found.append(self._check_refusal()), name="refusal-check", daemon=True
            ).start()
        return error
