"""The manager's poll loop, which passes socket messages and the time to the service."""

from __future__ import annotations

import time
from collections.abc import Callable, Container
from dataclasses import dataclass

from relay.eventlog import EventLog
from relay.manager.ports import JobStore
from relay.manager.service import Leadership, ManagerService
from relay.manager.settings import ManagerSettings
from relay.manager.sockets import ManagerSockets, open_sockets
from relay.manager.workers import WorkerPool
from relay.observability import Counters
from relay.tables.port import TableReader
from relay.transport import (
    Poller,
    Waker,
)

__all__ = ["TICK_MS", "Resources", "close_sockets", "open_sockets", "run_loop", "turn"]

TICK_MS = 100
_LINGER_MS = 500


@dataclass(frozen=True, slots=True)
class Resources:
    """The sockets and other resources that last as long as the process, across terms of leadership."""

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


def close_sockets(sockets: ManagerSockets) -> None:
    """Close the sockets; answers on their way get half a second."""
    for socket in (sockets.requests, sockets.work, sockets.notifications, sockets.publish):
        socket.close(_LINGER_MS)


def run_loop(service: ManagerService, sockets: ManagerSockets, waker: Waker, is_stopping: Callable[[], bool]) -> None:
    """Serve until told to stop; what has arrived by then is still handled."""
    poller = Poller([sockets.requests, sockets.work, sockets.notifications, sockets.publish, waker.fileno()])
    while not is_stopping():
        ready = poller.wait(TICK_MS)
        if waker.fileno() in ready:
            waker.drain()
        turn(service, sockets, ready)
    turn(service, sockets)


def turn(service: ManagerService, sockets: ManagerSockets, ready: Container[object] | None = None) -> None:
    """Handle a bounded number of messages from each socket that is ``ready`` (None: all), then what is due."""
    now_ns = time.time_ns()
    service.on_clock(now_ns=now_ns, monotonic_ns=time.monotonic_ns())
    service.on_subscriptions(now_ns=now_ns)
    for socket, handle in (
        (sockets.requests, service.on_requests),
        (sockets.work, service.on_work),
        (sockets.notifications, service.on_notifications),
    ):
        if (ready is None or socket in ready) and (messages := sockets.receive(socket)):
            handle(messages, now_ns=now_ns)
    service.on_lookups(now_ns=now_ns)
    service.tick(now_ns=now_ns)
