"""The transports: ZeroMQ sockets with bounded queues and heartbeats, shared memory and UDP."""

from relay.transport.broadcast import BroadcastReader, ClientBroadcast, split_record
from relay.transport.canary import SubscriptionCanary
from relay.transport.connection_watch import ConnectionWatch
from relay.transport.cpu_affinity import pin_loop, shorten_time_slice
from relay.transport.forwarder import SocketForwarder
from relay.transport.poller import Poller
from relay.transport.sockets import (
    MANUAL_SUBSCRIPTIONS,
    VERBOSE_SUBSCRIPTIONS,
    AsyncSocket,
    Context,
    SendOutcome,
    Socket,
    SocketKind,
    SocketLimits,
    accept_subscription,
    new_context,
    open_async_socket,
    open_socket,
    receive,
    reconnect,
    send,
    subscribe,
    try_send,
    unsubscribe,
)
from relay.transport.tick_ring import RingReader, RingReceiver, RingWriter
from relay.transport.waker import Waker

__all__ = [
    "MANUAL_SUBSCRIPTIONS",
    "VERBOSE_SUBSCRIPTIONS",
    "AsyncSocket",
    "BroadcastReader",
    "ClientBroadcast",
    "ConnectionWatch",
    "Context",
    "Poller",
    "RingReader",
    "RingReceiver",
    "RingWriter",
    "SendOutcome",
    "Socket",
    "SocketForwarder",
    "SocketKind",
    "SocketLimits",
    "SubscriptionCanary",
    "Waker",
    "accept_subscription",
    "new_context",
    "open_async_socket",
    "open_socket",
    "pin_loop",
    "receive",
    "reconnect",
    "send",
    "shorten_time_slice",
    "split_record",
    "subscribe",
    "try_send",
    "unsubscribe",
]

# Aliases that keep the names of earlier releases importable.
Passage = SocketForwarder
RingIntake = RingReceiver
redial = reconnect
__all__ += ["Passage", "RingIntake", "redial"]
