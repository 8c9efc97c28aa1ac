"""The connection to a gateway's event port, which is looked up with a probe."""

from __future__ import annotations

import time
import uuid
from collections import deque
from collections.abc import Sequence
from concurrent.futures import Future
from typing import cast

from google.protobuf.message import Message

from relay.errors import PeerError, RelayError, RetryableError, SettingsError
from relay.protocol.envelope import decode, encode
from relay.protocol.registry import Channel
from relay.protocol.user_events import LOCAL_USER, check_user
from relay.protocol.v1.request_pb2 import Probe, ProbeReply
from relay.transport import Poller, Socket, SocketKind, SocketLimits, Waker, new_context, open_socket, receive, send
from relay.transport.handshake import RefusalCheck
from relay.transport.sockets import key_of, random_routing_id
from relay_client.common.arguments import text
from relay_client.connection.context import ClientContext

__all__ = ["EventLink", "resolve_user"]

_PAUSE_S = 0.05
_PAUSE_MAX_S = 2.0


def resolve_user(context: ClientContext, user: str | None = None) -> str:
    """Return the checked user, or else the client's own."""
    if user is None:
        return key.user if (key := context.settings.own_key()) else LOCAL_USER
    try:
        check_user(text("user", user))
    except PeerError as error:
        raise SettingsError(str(error)) from error
    return user


class EventLink:
    """Connects to one gateway after another. Only ``waker`` and ``error`` may be used from other threads.

    Attributes:
        error: why the last attempt failed; None once one has succeeded.
    """

    def __init__(self, gateways: Sequence[ClientContext]) -> None:
        self._gateways = deque(gateways)
        self.reply_s = gateways[0].settings.reply_timeout_ms / 1000
        self.error: RelayError | None = None
        self.context = new_context(sockets_max=16, key=gateways[0].settings.own_key())
        self.waker = Waker()
        self.poller = Poller([self.waker.fileno()])
        self._socket: Socket | None = None
        self._refusal: RefusalCheck | None = None
        self._probe: Future[Message] | None = None
        self._pause_s = _PAUSE_S
        self._retry_at_s = 0.0

    @property
    def is_open(self) -> bool:
        return self._socket is not None

    def send(self, message: Message) -> None:
        """Send if possible. The caller notices a loss by the missing reply."""
        if self._socket is not None:
            send(self._socket, encode(message))

    def wait(self) -> list[Message]:
        """Wait briefly for messages or a wake, connecting as needed."""
        messages: list[Message] = []
        try:
            if self._socket is None and time.monotonic() >= self._retry_at_s:
                self._connect()
            self.poller.wait(100)
            self.waker.drain()
            while self._socket is not None and len(messages) < 256 and (frames := receive(self._socket)):
                messages.append(decode(frames, Channel.USER_EVENT).message)
                self._refusal = None
            if self._refusal is not None and (refusal := self._refusal.on_unsent()):
                self.failed(refusal)
        except RelayError as error:
            self.failed(error)
        return messages

    def succeeded(self) -> None:
        self.error = None
        self._pause_s = _PAUSE_S

    def failed(self, error: RelayError | None = None) -> None:
        """Move to the next gateway after a growing pause."""
        self.error = error or RetryableError(
            "no answer on the gateway's event port; check that the manager runs (relay status), and that the port "
            "(events_endpoint, 5571 by default) is reachable; without keys it is bound to loopback"
        )
        self._disconnect()
        self._gateways.rotate(-1)
        self._retry_at_s = time.monotonic() + self._pause_s
        self._pause_s = min(2 * self._pause_s, _PAUSE_MAX_S)

    def close(self) -> None:
        self._disconnect()
        self.context.term()
        self.waker.close()

    def _connect(self) -> None:
        gateway = self._gateways[0]
        if self._probe is None:
            self._probe = gateway.ask(Probe(nonce=str(uuid.uuid4())), self.reply_s).future
            self._probe.add_done_callback(lambda _: self.waker.wake())
        if not self._probe.done():
            return
        announced = cast("ProbeReply", self._probe.result()).events_port
        if not (port := gateway.settings.events_port or announced):
            raise RelayError("this gateway does not serve user events; upgrade it", code="NOT_IMPLEMENTED")
        endpoint = f"tcp://{gateway.settings.gateway_host}:{port}"
        limits = SocketLimits(frame_bytes_max=1024 * 1024)
        self._socket = open_socket(
            self.context,
            SocketKind.DEALER,
            connect=[endpoint],
            limits=limits,
            options=[random_routing_id()],
            server="gateway",
        )
        self._refusal = RefusalCheck(endpoint, key_of(self.context), "gateway")
        self.poller.add(self._socket)
        self.waker.wake()

    def _disconnect(self) -> None:
        if self._socket is not None:
            self.poller.remove(self._socket)
            self._socket.close(0)
        self._socket = self._probe = self._refusal = None
