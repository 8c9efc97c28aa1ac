"""Binds sockets that require keys, identifies each message's sender, and disconnects revoked or abusive peers.

One thread answers libzmq's authentication requests (ZAP, RFC 27) and watches the connections, so none of this is on the
path of published messages. It ends when the context is terminated.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Sequence
from typing import NamedTuple

import structlog
import zmq
from zmq.utils.monitor import parse_monitor_message

from relay.access.folder import KeysFolder
from relay.access.rates import TokenBucket
from relay.access.table import LOCAL, AccessTable, Caller, Role
from relay.errors import SettingsError
from relay.observability.hosts import exposure_warning
from relay.transport.connections import AcceptedConnection, Connections, PortRules
from relay.transport.curve import server_options
from relay.transport.sockets import (
    Context,
    Socket,
    SocketKind,
    SocketLimits,
    bind_socket,
    key_of,
    open_socket,
    receive,
    send,
)

__all__ = ["Authenticator", "PortRules", "ReceivedMessage"]

_LOG = structlog.get_logger(__name__)
_WATCH_MS = 50
_SUSPENSION_S = 60
_REFUSALS_PER_SECOND = 1_000
_REFUSALS_BURST = 10_000
_ADMITTED = b"200"
_REFUSED = b"400"
_OVER_LIMIT = b"500"
"""The ZAP status for a key over its limit. libzmq sends the peer no reason text, and for 300 not even the status."""


class ReceivedMessage(NamedTuple):
    """A message and its sender. ``caller`` is None if the key is no longer valid, or if no peer sent the message."""

    frames: list[bytes]
    caller: Caller | None
    address: str = ""
    public: str = ""
    connection: AcceptedConnection | None = None


class Authenticator:
    """Authenticates the peers of one ZeroMQ context. Without keys it starts no thread, and every caller is ``LOCAL``.

    Args:
        context: from ``new_context(key=...)``; end it with ``term``.
        keys: the keys folder, a fixed table, or None for no keys.
        trusted_network: allow ports beyond loopback without keys.

    Attributes:
        table: the access table in force.
        warnings: a message for each port that is exposed without keys.
    """

    def __init__(
        self, context: Context, keys: KeysFolder | AccessTable | None = None, *, trusted_network: bool = False
    ) -> None:
        self._context = context
        self._is_trusted = trusted_network
        self._folder = keys if isinstance(keys, KeysFolder) else None
        self.table = keys.table() if isinstance(keys, KeysFolder) else keys or AccessTable()
        self.has_keys = keys is not None
        self.warnings: list[str] = []
        self._lock = threading.RLock()
        self._ports: dict[Socket, Connections] = {}
        self._monitors: dict[Socket, Connections] = {}
        self._admitted: dict[str, Caller] = {}
        self._suspended_until: dict[str, float] = {}
        self._refusals: dict[str, TokenBucket] = {}
        self._serial = 0
        if self.has_keys:
            handler = open_socket(context, SocketKind.ROUTER, bind=["inproc://zeromq.zap.01"])
            threading.Thread(target=self._run, args=(handler,), name="authenticator", daemon=True).start()

    def bind(
        self,
        kind: SocketKind,
        endpoint: str,
        rules: PortRules,
        *,
        limits: SocketLimits | None = None,
        options: Sequence[tuple[int, int | bytes]] = (),
    ) -> Socket:
        """Open a server socket, which the caller closes.

        Raises:
            SettingsError: the endpoint cannot be bound, or would be exposed without keys.
        """
        if not self.has_keys:
            if not self._is_trusted and (warning := exposure_warning(endpoint)):
                if not rules.warns_only:
                    raise SettingsError(warning)
                self.warnings.append(warning)
                _LOG.warning("port_without_keys", advice=warning)
            return open_socket(self._context, kind, bind=[endpoint], limits=limits, options=options)
        key = key_of(self._context)
        if key is None or not endpoint.startswith("tcp://"):
            raise SettingsError(f"with keys, expected a key file and a tcp:// endpoint, got {endpoint}")
        socket = open_socket(self._context, kind, limits=limits, options=[*options, *server_options(key, rules.name)])
        try:
            with self._lock:
                events = zmq.EVENT_ACCEPTED | zmq.EVENT_DISCONNECTED
                monitor = socket.get_monitor_socket(events, f"inproc://connections-{len(self._monitors)}")
                self._ports[socket] = self._monitors[monitor] = Connections(rules)
            bind_socket(socket, endpoint)
        except BaseException:
            socket.close(0)
            raise
        return socket

    def receive(self, socket: Socket) -> ReceivedMessage | None:
        """Receive from a socket of :meth:`bind` without blocking; None when there is no message."""
        try:
            frame = socket.recv(zmq.DONTWAIT, copy=False)
        except zmq.Again:
            return None
        frames = [frame.bytes, *((receive(socket) or ()) if frame.more else ())]
        try:
            address = str(frame["Peer-Address"])
            if not self.has_keys:
                return ReceivedMessage(frames, LOCAL, address)
            public, serial = str(frame["User-Id"]).split()
            descriptor = int(frame[zmq.SRCFD])
        except zmq.ZMQError:
            return ReceivedMessage(frames, None if self.has_keys else LOCAL)
        port = self._ports[socket]
        caller = self.table.by_key(public, time.time_ns())
        connection = port.open.get(descriptor)
        if connection is not None and connection.serial >= int(serial):
            connection = None  # The sender has left, and a later connection has its descriptor.
        if connection is not None:
            connection.unfinished = None
        if caller is None or public in self._suspended_until or not caller.has_any(port.rules.roles):
            return ReceivedMessage(frames, None, address, public, connection)
        if connection is not None and not connection.public:
            with self._lock:
                if port.count(public) >= caller.user.limits.connections:
                    connection.disconnect()
                    caller = None
                connection.public = public
        return ReceivedMessage(frames, caller, address, public, connection)

    def refused(self, socket: Socket, message: ReceivedMessage, reason: object) -> None:
        """Write a refusal to the audit log, and suspend a key that causes refusals at too high a rate."""
        if not self.has_keys:
            return
        who = message.caller or self.table.key_names.get(message.public, message.public)
        self._write_audit_entry("refused", who, message.address, self._ports[socket], reason)
        if message.caller is not None and Role.PROXY not in message.caller.user.roles:
            budget = self._refusals.setdefault(message.public, TokenBucket(_REFUSALS_PER_SECOND, _REFUSALS_BURST))
            if budget.take(time.monotonic_ns()):
                self.suspend(socket, message, "kept sending despite refusals")

    def refused_later(self, socket: Socket, user: str, reason: object) -> None:
        """Put the refusal of a queued request into the audit log."""
        self._write_audit_entry("refused", user, "", self._ports.get(socket), reason)

    def suspend(self, socket: Socket, message: ReceivedMessage, reason: str) -> None:
        """Disconnect the sender's key from all ports of this process, and refuse it for a minute."""
        with self._lock:
            self._suspend(message.public, message.address, self._ports[socket], reason)

    def disconnect(self, connection: AcceptedConnection) -> None:
        """Drop one connection; the peer may reconnect."""
        with self._lock:
            connection.disconnect()

    def status(self, *other_versions: int) -> dict[str, object]:
        """Return the fields for ``/status``, including the oldest access table version in use in this process."""
        if self.has_keys:
            return {"access_version": min([self.table.version, *other_versions])}
        return {"warnings": self.warnings} if self.warnings else {}

    def _suspend(self, public: str, address: str, port: Connections, reason: str) -> None:
        self._suspended_until[public] = time.monotonic() + _SUSPENSION_S
        self._write_audit_entry("suspended", self._admitted.get(public, public), address, port, reason)
        for one in self._ports.values():
            one.disconnect_key(public)

    def _write_audit_entry(
        self, action: str, who: object, address: str, port: Connections | None, detail: object = ""
    ) -> None:
        if self._folder is not None:
            name = port.rules.name if port else ""
            self._folder.audit.report(action, who=str(who), address=address, port=name, detail=str(detail))

    def _run(self, handler: Socket) -> None:
        watch_at = 0.0
        while not handler.closed:
            try:
                zmq.zmq_poll([(one, zmq.POLLIN) for one in (handler, *self._monitors)], _WATCH_MS)
                request = receive(handler)
                with self._lock:
                    # Read the monitors after receiving the request, so that a connection is always tracked before it is
                    # admitted.
                    self._read_monitors()
                    if request is not None:
                        send(handler, [*request[:4], *self._answer_handshake(request), b""])
                if time.monotonic() >= watch_at:
                    watch_at = time.monotonic() + _WATCH_MS / 1000
                    self._enforce_access_and_limits()
            except zmq.ContextTerminated:
                self._close(handler)
            except Exception:  # noqa: BLE001 - a handshake without an answer fails, and the next one must be served
                _LOG.exception("authenticator_failed")

    def _close(self, handler: Socket) -> None:
        if self._folder is not None:
            self._folder.audit.flush(is_final=True)
        for monitor, port in self._monitors.items():
            for descriptor in list(port.open):
                port.remove(descriptor)
            monitor.close(0)
        handler.close(0)

    def _read_monitors(self) -> None:
        for monitor, port in self._monitors.items():
            while (frames := receive(monitor)) is not None:
                event = parse_monitor_message(frames)
                descriptor = int(event["value"])
                if event["event"] == zmq.EVENT_DISCONNECTED:
                    port.remove(descriptor)
                elif address := port.accept(descriptor, int(event["endpoint"].rpartition(b":")[2] or 0), self._serial):
                    limit = f"over the setting connections_per_address={port.rules.connections_per_address}"
                    self._write_audit_entry("disconnected", "", address, port, limit)

    def _answer_handshake(self, request: list[bytes]) -> tuple[bytes, bytes, bytes]:
        """Return status, text and user id for a handshake."""
        domain = request[4].decode()
        address = request[5].decode()
        public = request[8].hex()
        port = next(one for one in reversed(self._ports.values()) if one.rules.name == domain)
        caller = self.table.by_key(public, time.time_ns())
        if caller is None:
            status = _REFUSED
            reason = f"unknown, revoked or expired key {public}"
        elif not caller.has_any(port.rules.roles):
            status = _REFUSED
            reason = f"needs one of the roles {', '.join(port.rules.roles)}"
        elif public in self._suspended_until:
            status = _OVER_LIMIT
            reason = "the key is suspended"
        elif port.count(public) >= caller.user.limits.connections:
            status = _OVER_LIMIT
            reason = str(caller.over_limit_error("connections", "close a client"))
        else:
            self._serial += 1
            self._admitted.setdefault(public, caller)
            port.keys_at.setdefault(address, set()).add(public)
            self._write_audit_entry("connected", caller, address, port)
            return _ADMITTED, b"", f"{public} {self._serial}".encode()
        self._write_audit_entry("connection_refused", self.table.key_names.get(public, ""), address, port, reason)
        return status, b"", b""

    def _enforce_access_and_limits(self) -> None:
        if self._folder is not None:
            self.table = self._folder.table()
            self._folder.audit.flush()
        with self._lock:
            self._suspended_until = {key: end for key, end in self._suspended_until.items() if end > time.monotonic()}
            for public, known in list(self._admitted.items()):
                if _subscription_rights(self.table.by_key(public, time.time_ns())) != _subscription_rights(known):
                    del self._admitted[public]
                    self._write_audit_entry(
                        "disconnected", known, "", None, "the key was revoked, expired or changed its rights"
                    )
                    for port in self._ports.values():
                        port.disconnect_key(public)
            metered = [port for port in self._ports.values() if port.rules.bytes_per_second]
        now_ns = time.monotonic_ns()
        for port in metered:
            for connection in port.open.values():
                if connection.is_open and connection.is_flooding(now_ns):
                    self._stop_flood(port, connection)

    def _stop_flood(self, port: Connections, connection: AcceptedConnection) -> None:
        reason = f"sent more than {port.rules.bytes_burst} bytes at once or {port.rules.bytes_per_second} a second"
        with self._lock:
            connection.disconnect()
            caller = self._admitted.get(connection.public)
            # Suspending the web server's key would lock out all of its users.
            if caller is not None and Role.PROXY not in caller.user.roles:
                self._suspend(connection.public, connection.address, port, reason)
            else:
                self._write_audit_entry("disconnected", caller or "", connection.address, port, reason)


def _subscription_rights(caller: Caller | None) -> object:
    """Return the rights on which a caller's subscriptions depend."""
    return caller and (caller.user.mark, caller.user.roles, caller.user.tickers, caller.user.recipients)
