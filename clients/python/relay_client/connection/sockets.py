"""A client's two sockets to the gateway."""

from __future__ import annotations

from relay.protocol.envelope import REPLY_BYTES_MAX
from relay.transport import Context, Socket, SocketKind, SocketLimits, open_socket
from relay.transport.forwarder import open_forwarder
from relay.transport.source import SocketReader
from relay_client.common.settings import ClientSettings

__all__ = ["open_sockets"]

_HEARTBEAT_MS = 1_000


def open_sockets(context: Context, settings: ClientSettings) -> tuple[Socket, SocketReader]:
    """Connect the request socket and the subscriber."""
    # IMMEDIATE: a request queued for an unavailable relay would arrive after its caller has given up.
    reply_bytes_max = max(settings.published_bytes_max, REPLY_BYTES_MAX)
    asking = SocketLimits(frame_bytes_max=reply_bytes_max, heartbeat_ms=_HEARTBEAT_MS, immediate=True)
    receiver = SocketLimits(
        receive_queue_max=settings.receive_queue_max,
        frame_bytes_max=settings.published_bytes_max,
    )
    dealer = open_socket(context, SocketKind.DEALER, connect=[settings.requests_at], limits=asking, server="gateway")
    try:
        sub = open_socket(context, SocketKind.SUB, connect=[settings.published_at], limits=receiver, server="gateway")
    except BaseException:
        dealer.close(0)
        raise
    return dealer, SocketReader(sub, open_forwarder())
