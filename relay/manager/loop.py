"""The poll loop: sockets in, service, time."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass

from relay.eventlog import EventLog
from relay.manager.ports import JobStore
from relay.manager.service import Leadership, ManagerService, ManagerSockets
from relay.manager.settings import ManagerSettings
from relay.manager.workers import WorkerPool
from relay.observability import Counters
from relay.tables.port import TableReader
from relay.transport import (
    VERBOSE_SUBSCRIPTIONS,
    Context,
    Poller,
    Socket,
    SocketKind,
    SocketLimits,
    Waker,
    open_socket,
    receive,
)

__all__ = ["TICK_MS", "Resources", "close_sockets", "open_sockets", "receive_some", "run_loop", "turn"]

_TURN_MESSAGES_MAX = 256
TICK_MS = 100
_GOODBYE_MS = 500


@dataclass(frozen=True, slots=True)
class Resources:
    """What lives as long as the process."""

    settings: ManagerSettings
    sockets: ManagerSockets
    waker: Waker
    counters: Counters
    open_tables: Callable[[], TableReader]
    open_log: Callable[[], EventLog] | None

    def new_pool(self) -> WorkerPool:
        """Start worker threads, which the caller closes."""
        return WorkerPool(self.open_log, self.waker.wake)

    def new_service(self, store: JobStore, pool: WorkerPool, leadership: Leadership | None = None) -> ManagerService:
        """Start the engines from a job table."""
        return ManagerService(
            self.settings,
            store=store,
            pool=pool,
            open_tables=self.open_tables,
            sockets=self.sockets,
            counters=self.counters,
            now_ns=time.time_ns(),
            leadership=leadership,
        )


def open_sockets(context: Context, settings: ManagerSettings) -> ManagerSockets:
    """Bind the four sockets.

    Raises:
        SettingsError: an endpoint is taken or wrong.
    """
    # The bound of a frame is wider than that of a request: libzmq drops the peer that exceeds it, and the peer
    # here is a relay with all of its clients, so a request that is too large is answered instead.
    limits = SocketLimits(settings.queue_max, settings.queue_max, settings.message_bytes_max)
    opened: list[Socket] = []
    try:
        for kind, endpoint, options in (
            (SocketKind.ROUTER, settings.request_endpoint, ()),
            (SocketKind.ROUTER, settings.work_endpoint, ()),
            (SocketKind.PULL, settings.notification_endpoint, ()),
            (SocketKind.XPUB, settings.publish_endpoint, (VERBOSE_SUBSCRIPTIONS,)),
        ):
            opened.append(open_socket(context, kind, bind=[endpoint], limits=limits, options=options))
    except BaseException:
        for socket in opened:
            socket.close(0)
        raise
    return ManagerSockets(*opened)


def close_sockets(sockets: ManagerSockets) -> None:
    """Close the sockets; answers on their way get half a second."""
    for socket in (sockets.requests, sockets.work, sockets.notifications, sockets.publish):
        socket.close(_GOODBYE_MS)


def run_loop(service: ManagerService, sockets: ManagerSockets, waker: Waker, is_stopping: Callable[[], bool]) -> None:
    """Serve until told to stop; what has arrived by then is still handled."""
    poller = Poller([sockets.requests, sockets.work, sockets.notifications, sockets.publish, waker.fileno()])
    while not is_stopping():
        poller.wait(TICK_MS)
        waker.drain()
        turn(service, sockets)
    turn(service, sockets)


def turn(service: ManagerService, sockets: ManagerSockets) -> None:
    """Handle what is there, a bounded number of messages from each socket, then what is due."""
    now_ns = time.time_ns()
    service.on_subscriptions(now_ns=now_ns)
    if requests := receive_some(sockets.requests):
        service.on_requests(requests, now_ns=now_ns)
    if work := receive_some(sockets.work):
        service.on_work(work, now_ns=now_ns)
    if notifications := receive_some(sockets.notifications):
        service.on_notifications(notifications, now_ns=now_ns)
    service.on_lookups(now_ns=now_ns)
    service.tick(now_ns=now_ns)


def receive_some(socket: Socket) -> list[list[bytes]]:
    """Return the messages that are waiting, up to the bound of a turn."""
    messages: list[list[bytes]] = []
    while len(messages) < _TURN_MESSAGES_MAX and (frames := receive(socket)) is not None:
        messages.append(frames)
    return messages
