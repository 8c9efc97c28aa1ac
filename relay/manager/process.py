"""The manager process: opens everything, runs the loop, closes everything."""

from __future__ import annotations

import signal
import sys
from collections.abc import Callable
from contextlib import ExitStack, closing
from importlib import import_module
from types import FrameType

import structlog

from relay.errors import SettingsError
from relay.eventlog import EventLog
from relay.manager.loop import Resources, close_sockets, open_sockets, run_loop
from relay.manager.settings import ManagerSettings
from relay.manager.store_sqlite import SqliteJobStore
from relay.observability import StatusServer, is_orphaned, new_counters
from relay.tables.port import TableReader
from relay.transport import Waker, new_context

__all__ = ["StopFlag", "require_accelerator", "run_manager"]

_log = structlog.get_logger(__name__)


class StopFlag:
    """Set by SIGTERM and SIGINT, and when the parent process is gone.

    Args:
        parent_pid: process whose end stops this one, or None.
    """

    def __init__(self, waker: Waker, *, parent_pid: int | None) -> None:
        self._waker = waker
        self._parent_pid = parent_pid
        self._is_set = False

    def install(self) -> None:
        """Install the signal handlers. Call it only in the main thread."""
        signal.signal(signal.SIGTERM, self._stop)
        signal.signal(signal.SIGINT, self._stop)

    def __call__(self) -> bool:
        return self._is_set or is_orphaned(self._parent_pid)

    def _stop(self, _signal: int, _frame: FrameType | None) -> None:
        self._is_set = True
        self._waker.wake()


def run_manager(
    settings: ManagerSettings,
    *,
    open_tables: Callable[[], TableReader],
    open_log: Callable[[], EventLog] | None = None,
    parent_pid: int | None = None,
) -> None:
    """Serve until SIGTERM, SIGINT or the parent's end.

    Args:
        open_tables: opens the tables; called on the thread that reads them.
        open_log: opens the event log, for replays; called on the thread that reads it.
        parent_pid: process whose end stops this one.

    Raises:
        SettingsError: an endpoint or the job table is taken, or the job table is of a newer version.
        StorageError: the job table cannot be read.
    """
    waker = Waker()
    context = new_context(key=settings.own_key())
    # Switch threads more often. Each SQLite call releases the GIL, and a thread that reads tables would then hold it
    # for the default 5 ms.
    sys.setswitchinterval(0.000_2)
    counters, shared = new_counters("manager", shared_memory=settings.shared_memory)
    stop = StopFlag(waker, parent_pid=parent_pid)
    stop.install()
    with ExitStack() as opened:
        opened.callback(waker.close)
        opened.callback(context.term)
        if shared is not None:
            opened.callback(shared.close)
        store = (
            None if settings.cluster or settings.cluster_join else opened.enter_context(closing(_open_store(settings)))
        )
        sockets = open_sockets(context, settings)
        opened.callback(close_sockets, sockets)
        resources = Resources(settings, sockets, waker, counters, open_tables, open_log)
        if store is not None:
            service = resources.new_service(store, opened.enter_context(closing(resources.new_pool())))
            with closing(_serve_status(resources, service.status)):
                run_loop(service, sockets, waker, stop)
        else:
            require_accelerator()
            from relay.manager.cluster.member import open_member

            # Import the table reader now. After an election, the import would delay the new leader by a second.
            import_module("relay.tables.reader")
            if member := opened.enter_context(open_member(resources, stop)):
                with closing(_serve_status(resources, member.status)):
                    member.run(stop)
    _log.info("manager_stopped")


def require_accelerator() -> None:
    """Refuse to go on without the Raft implementation."""
    try:
        import_module("relay_accel.raft")
    except ImportError as error:
        raise SettingsError(
            "a cluster of managers needs the accelerator; install Rust and run `make accelerator`"
        ) from error


def _open_store(settings: ManagerSettings) -> SqliteJobStore:
    if settings.is_member:
        raise SettingsError(
            f"{settings.raft_folder} belongs to a cluster; start with --cluster or --join, "
            "or turn it into a single manager's table with --leave-cluster"
        )
    return SqliteJobStore(settings.store_path)


def _serve_status(resources: Resources, status: Callable[[], dict[str, object]]) -> StatusServer:
    settings = resources.settings
    authenticator = resources.sockets.authenticator
    server = StatusServer(
        address=settings.status_address,
        hosts=settings.status_hosts,
        keys=settings.open_keys(),
        port=settings.status_port,
        counters=resources.counters,
        status=lambda: status() | (authenticator.status() if authenticator else {}),
    )
    _log.info("manager_started", status_port=server.port, requests=settings.request_endpoint)
    return server
