"""``relay job --standby``: of several drivers, only the one that holds the manager's lease runs."""

from __future__ import annotations

import signal
import threading
import time
import uuid
from collections.abc import Callable, Sequence
from contextlib import closing, suppress

import structlog

from relay.access.key_file import KeyFile
from relay.config.forms import split_endpoints
from relay.observability import Counters, StatusServer
from relay.protocol.envelope import EnvelopeError, decode, encode
from relay.protocol.registry import Channel
from relay.protocol.v1 import work_pb2
from relay.transport import Poller, SocketKind, SocketLimits, new_context, open_socket, receive, send
from spark_jobs.runtime.settings import JobSettings

__all__ = ["DriverLease", "run_with_lease"]

_LOG = structlog.get_logger()
_QUERY_NS = 250_000_000


class DriverLease:
    """Acquires and renews the leases of some jobs on a thread, and calls ``on_lost`` if they expire."""

    def __init__(
        self, endpoints: str, jobs: Sequence[str], on_lost: Callable[[], None], key: KeyFile | None = None
    ) -> None:
        self._jobs = jobs
        self._on_lost = on_lost
        self._holder = str(uuid.uuid4())
        self.acquired = threading.Event()
        self.is_lost = False
        self._is_closing = False
        self._until_ns = 0
        self._context = new_context(key=key)
        limits = SocketLimits(send_queue_max=8, immediate=True)
        self._sockets = [
            open_socket(self._context, SocketKind.DEALER, connect=[one], limits=limits, server="manager")
            for one in split_endpoints(endpoints)
        ]
        self._thread = threading.Thread(target=self._run, name="driver-lease", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Release the leases, so that a standby takes over at once."""
        self._is_closing = True
        self._thread.join()
        for socket in self._sockets:
            send(socket, encode(work_pb2.LeaderQuery(holder=self._holder, release=True)))
            socket.close(500)
        self._context.term()

    def _run(self) -> None:
        poller = Poller(self._sockets)
        due_ns = 0
        while not self._is_closing:
            now_ns = time.monotonic_ns()
            if now_ns < self._until_ns:
                self.acquired.set()
            elif self.acquired.is_set():
                self.is_lost = True
                _LOG.error("lease_lost", jobs=list(self._jobs))
                self._on_lost()
                return
            if now_ns >= due_ns:
                due_ns = now_ns + _QUERY_NS
                query = work_pb2.LeaderQuery(
                    holder=self._holder, leases=self._jobs, is_renewal=self.acquired.is_set(), sent_at=now_ns
                )
                for socket in self._sockets:
                    send(socket, encode(query))
            poller.wait(100)
            for frames in filter(None, map(receive, self._sockets)):
                with suppress(EnvelopeError):
                    reply = decode(frames, Channel.MANAGER_REPLY).message
                    if isinstance(reply, work_pb2.LeaderReply):
                        # Count the lease from when the request was sent, and use only two thirds of it, so that this
                        # driver stops before another starts.
                        self._until_ns = max(self._until_ns, reply.sent_at + reply.lease_ms * 10**6 * 2 // 3)


def run_with_lease(
    settings: JobSettings, jobs: Sequence[str], run: Callable[[], int], *, stopping: threading.Event
) -> int:
    """Wait for the lease, then run until ``stopping`` is set; return the exit code, 1 if the lease was lost."""
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: stopping.set())
    status = StatusServer(
        address=settings.status_address,
        hosts=settings.status_hosts,
        keys=settings.open_keys(),
        port=settings.status_port,
        counters=Counters(),
        status=lambda: {"ready": True, "role": "standby", "jobs": list(jobs)},
    )
    with closing(DriverLease(settings.manager_request_endpoint, jobs, stopping.set, settings.own_key())) as lease:
        _LOG.info("standing_by", jobs=list(jobs), managers=settings.manager_request_endpoint)
        with closing(status):
            while not lease.acquired.wait(0.1):
                if stopping.is_set():
                    return 0
        _LOG.info("lease_acquired", jobs=list(jobs))
        return run() or int(lease.is_lost)
