"""The manager's four sockets, and who may send what to them."""

from __future__ import annotations

from contextlib import ExitStack
from dataclasses import dataclass, field

from relay.access.table import Caller, Role
from relay.manager.engine.quotas import Quotas
from relay.manager.settings import ManagerSettings
from relay.protocol.envelope import EnvelopeError, decode
from relay.protocol.registry import Channel, MessageType
from relay.protocol.v1 import work_pb2
from relay.transport import VERBOSE_SUBSCRIPTIONS, Context, Socket, SocketKind, SocketLimits, receive
from relay.transport.authenticator import Authenticator, PortRules

__all__ = ["ManagerSockets", "open_sockets"]

_TURN_MESSAGES_MAX = 256


@dataclass(frozen=True, slots=True)
class ManagerSockets:
    """The four bound sockets, and the limits of the users behind them."""

    requests: Socket
    work: Socket
    notifications: Socket
    publish: Socket
    authenticator: Authenticator | None = None
    quotas: Quotas = field(default_factory=Quotas)

    def receive(self, socket: Socket) -> list[list[bytes]]:
        """Return a batch of waiting messages, without those that their sender has no right to send."""
        messages: list[list[bytes]] = []
        authenticator = self.authenticator
        if authenticator is None or not authenticator.has_keys or socket is self.notifications:
            while len(messages) < _TURN_MESSAGES_MAX and (frames := receive(socket)) is not None:
                messages.append(frames)
            return messages
        is_allowed = _may_request if socket is self.requests else _may_send_work_message
        for _ in range(_TURN_MESSAGES_MAX):
            if (received := authenticator.receive(socket)) is None:
                break
            if received.caller is not None and is_allowed(received.caller, received.frames):
                messages.append(received.frames)
            else:
                authenticator.refused(socket, received, "a message outside the key's role or exchanges")
        return messages


def _may_request(caller: Caller, frames: list[bytes]) -> bool:
    """Return whether a caller may send a request. Gateways may send any; a Spark job may only ask for its lease."""
    return Role.GATEWAY in caller.user.roles or frames[-1][:1] == bytes([MessageType.LEADER_QUERY])


def _may_send_work_message(caller: Caller, frames: list[bytes]) -> bool:
    """Return whether an ingestor may send a message.

    Only offers need a check: the other messages name a job id, which an ingestor learns by being given the job.
    """
    if caller.has_all_tickers:
        return True
    try:
        message = decode(frames, Channel.WORK_TO_BROKER).message
    except EnvelopeError:
        return False
    return not isinstance(message, work_pb2.WorkerReady) or caller.may_use_exchange(message.exchange)


def open_sockets(context: Context, settings: ManagerSettings) -> ManagerSockets:
    """Bind the four sockets.

    Raises:
        SettingsError: an endpoint is taken or wrong.
    """
    # The socket accepts larger frames than requests may have. libzmq disconnects a peer that exceeds its limit, and
    # here that is a gateway with all its clients, so an oversized request gets an error reply instead.
    limits = SocketLimits(settings.queue_max, settings.queue_max, settings.message_bytes_max)
    keys = settings.open_keys()
    authenticator = Authenticator(context, keys, trusted_network=settings.trusted_network)

    def audit(owner: Caller, error: Exception) -> None:
        if keys is not None:
            keys.audit.report("refused", who=owner.name, port="manager_requests", detail=str(error))

    with ExitStack() as opened:

        def bind(kind: SocketKind, endpoint: str, name: str, *roles: Role) -> Socket:
            options = [VERBOSE_SUBSCRIPTIONS] if kind is SocketKind.XPUB else []
            rules = PortRules(name, roles, bytes_per_second=0, warns_only=True)
            return opened.enter_context(authenticator.bind(kind, endpoint, rules, limits=limits, options=options))

        sockets = ManagerSockets(
            bind(SocketKind.ROUTER, settings.request_endpoint, "manager_requests", Role.GATEWAY, Role.JOB),
            bind(SocketKind.ROUTER, settings.work_endpoint, "work", Role.INGEST),
            bind(SocketKind.PULL, settings.notification_endpoint, "notifications", Role.JOB),
            bind(SocketKind.XPUB, settings.publish_endpoint, "manager_publish", Role.GATEWAY),
            authenticator,
            Quotas(lambda: authenticator.table, audit),
        )
        opened.pop_all()
    return sockets
