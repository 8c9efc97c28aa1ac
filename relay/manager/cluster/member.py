"""The loop of a manager in a cluster: follow, lead, follow again."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Container, Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict

import structlog

from relay.manager.cluster.folder import open_replica, start_node, translated_errors
from relay.manager.cluster.follower import Follower
from relay.manager.cluster.removal import serve_removal
from relay.manager.cluster.replica import Applied, Replica, ReplicatedJobStore
from relay.manager.loop import TICK_MS, Resources, turn
from relay.manager.publisher import Publisher
from relay.manager.service import Leadership
from relay.transport import Poller
from relay_accel.raft import LeadershipLostError, Node, NotLeaderError

__all__ = ["ClusterMember", "open_member"]

_log = structlog.get_logger(__name__)
_REPORT_NS = 250_000_000
_APPLY_EVERY_MS = 25
"""Followers apply entries in batches, since nobody waits for their table. Raft's threads acknowledge at once."""


@contextmanager
def open_member(resources: Resources, is_stopping: Callable[[], bool]) -> Iterator[ClusterMember | None]:
    """Create, join or resume a cluster.

    Yields None if the process is stopped first. On exit, a leader hands its leadership over.
    """
    with translated_errors(resources.settings), open_replica(resources.settings) as replica:
        node = start_node(resources.settings, replica, is_stopping)
        if node is None:
            yield None
            return
        with node:
            yield ClusterMember(resources, node, replica)


class ClusterMember:
    """Each term of leadership gets a new service, which starts from the job table as a restarted manager does."""

    def __init__(self, resources: Resources, node: Node[Applied], replica: Replica) -> None:
        self._resources = resources
        self._node = node
        self._replica = replica
        sockets = resources.sockets
        self._publisher = Publisher(sockets.publish, epoch=1, counters=resources.counters)
        self._follower = Follower(sockets, self._publisher)
        inputs = sockets.requests, sockets.work, sockets.notifications, sockets.publish
        self._poller = Poller([*inputs, resources.waker.fileno(), node.fileno()])
        self._sockets_poller = Poller(inputs)
        self._service_status: Callable[[], dict[str, object]] = dict
        self._report_due_ns = 0
        self._refusal = ""

    def run(self, is_stopping: Callable[[], bool]) -> None:
        """Serve until told to stop."""
        while not is_stopping():
            self._poll_and_tick()
            self._follower.turn()
            if self._node.leader_term is not None:
                with suppress(NotLeaderError, LeadershipLostError):
                    self._serve_as_leader(is_stopping)
            else:
                self._sockets_poller.wait(_APPLY_EVERY_MS)

    def status(self) -> dict[str, object]:
        """Return what ``/status`` shows; called from another thread."""
        status = self._node.status()
        is_ready = status.role in ("leader", "follower") and status.leader is not None
        return self._service_status() | {
            "ready": is_ready,
            "part": "manager",
            "role": status.role,
            "cluster": asdict(status),
        }

    def _serve_as_leader(self, is_stopping: Callable[[], bool]) -> None:
        resources = self._resources
        store = ReplicatedJobStore(self._node, self._replica)
        pool = resources.new_pool()
        service = None
        _log.info("leadership_won", term=store.term)
        try:
            service = resources.new_service(store, pool, Leadership(store.term, store.confirm, self._publisher))
            self._service_status = service.status
            self._follower.promote(service, now_ns=time.time_ns())
            ready = None
            while not is_stopping() and self._node.leader_term == store.term:
                # Confirm leadership after a long pause. Another manager may have been elected, and this one must then
                # not publish its backlog.
                if time.monotonic_ns() - store.confirmed_ns > resources.settings.election_timeout_ms * 10**6:
                    store.confirm()
                turn(service, resources.sockets, ready)
                ready = self._poll_and_tick()
        finally:
            self._service_status = dict
            if service is not None:
                service.clear_gauges()
            _log.info("leadership_ended", term=store.term)
            # Close the pool on a thread. Closing waits for running reads, which must not delay this node in becoming a
            # follower.
            threading.Thread(target=pool.close, name="pool-close", daemon=not is_stopping()).start()

    def _poll_and_tick(self) -> Container[object]:
        ready = self._poller.wait(TICK_MS)
        self._resources.waker.drain()
        self._node.tick()
        if time.monotonic_ns() >= self._report_due_ns:
            self._report_due_ns = time.monotonic_ns() + _REPORT_NS
            serve_removal(self._resources.settings.raft_folder, self._node)
            self._report_cluster_status()
        return ready

    def _report_cluster_status(self) -> None:
        status = self._node.status()
        counters = self._resources.counters
        counters.set("manager.leader", int(status.role == "leader"))
        counters.set("manager.cluster.term", status.term)
        counters.set("manager.cluster.lag", max((member.lag or 0 for member in status.members), default=0))
        counters.set("manager.cluster.refused", status.refused)
        if (reason := status.last_refusal.partition(": ")[2]) != self._refusal:
            self._refusal = reason
            _log.warning("cluster_peer_refused", reason=status.last_refusal)
