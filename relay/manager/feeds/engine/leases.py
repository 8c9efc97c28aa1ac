"""Handles the lease events of live feeds and of their shadows."""

from __future__ import annotations

from relay.manager.engine.broker import Broker, Lease
from relay.manager.engine.commands import Command
from relay.manager.engine.lease_owner import LeaseOwner, rejection_code
from relay.manager.engine.model import Assignment, Route
from relay.manager.feeds.engine.handovers import Handovers
from relay.manager.feeds.engine.realtime import RealtimeTable
from relay.protocol.v1 import work_pb2

__all__ = ["FeedLeases", "ShadowLeases"]


class FeedLeases(LeaseOwner):
    """The leases of the attempts that publish a feed."""

    def __init__(self, broker: Broker, realtime: RealtimeTable, handovers: Handovers, *, lease_ms: int) -> None:
        self._broker = broker
        self._realtime = realtime
        self._handovers = handovers
        self._lease_ms = lease_ms

    def on_assigned(self, lease: Lease, slot: Assignment, *, now_ns: int) -> list[Command]:
        """Store a new attempt, and send its DataRequest."""
        return self._realtime.assigned(lease, slot, lease_ms=self._lease_ms, now_ns=now_ns)

    def resend(self, lease: Lease) -> list[Command]:
        job = self._realtime.jobs[lease.job_id]
        if job.assignment is None:
            return []
        return [self._realtime.data_request(job, job.assignment, lease, lease_ms=self._lease_ms)]

    def on_heartbeat(self, message: work_pb2.WorkHeartbeat, route: Route, *, now_ns: int) -> list[Command]:
        commands = self._realtime.on_heartbeat(message, route, now_ns=now_ns)
        return commands + self._handovers.on_heartbeat(message, now_ns=now_ns)

    def on_completed(self, name: str, message: work_pb2.WorkComplete, *, now_ns: int) -> list[Command]:  # noqa: ARG002
        return self._realtime.completed(message, now_ns=now_ns)

    def on_rejected(self, name: str, message: work_pb2.WorkReject, *, now_ns: int) -> list[Command]:
        if message.HasField("cut"):
            promotion = self._handovers.on_cut(name, message.attempt, message.cut, now_ns=now_ns)
            if promotion:
                return promotion
        is_failure = message.reason != work_pb2.WorkReject.SHUTTING_DOWN
        return self._realtime.rejected(name, code=rejection_code(message), is_failure=is_failure, now_ns=now_ns)

    def on_unreachable(self, name: str, attempt: int, *, now_ns: int) -> list[Command]:
        if self._broker.unreachable(name, attempt, now_ns=now_ns) is None:
            return []
        return self._realtime.lost(name, now_ns=now_ns)

    def on_lost(self, name: str, why: str, *, now_ns: int) -> list[Command]:
        promotion = self._handovers.on_lost(name, now_ns=now_ns)
        return promotion or self._realtime.lost(name, why, now_ns=now_ns)


class ShadowLeases(LeaseOwner):
    """The leases of the attempts that wait to take a feed over. The end of one does not interrupt the feed."""

    def __init__(self, broker: Broker, handovers: Handovers) -> None:
        self._broker = broker
        self._handovers = handovers

    def resend(self, lease: Lease) -> list[Command]:
        return self._handovers.resend_shadow_request(lease)

    def on_heartbeat(self, message: work_pb2.WorkHeartbeat, route: Route, *, now_ns: int) -> list[Command]:
        return self._handovers.on_shadow_heartbeat(message, route, now_ns=now_ns)

    def on_completed(self, name: str, message: work_pb2.WorkComplete, *, now_ns: int) -> list[Command]:
        self._broker.complete(name, message.attempt, now_ns=now_ns)
        return self._handovers.on_shadow_ended(name, now_ns=now_ns)

    def on_rejected(self, name: str, message: work_pb2.WorkReject, *, now_ns: int) -> list[Command]:  # noqa: ARG002
        return self._handovers.on_shadow_ended(name, now_ns=now_ns)

    def on_unreachable(self, name: str, attempt: int, *, now_ns: int) -> list[Command]:
        self._broker.unreachable(name, attempt, now_ns=now_ns)
        return self._handovers.on_shadow_ended(name, now_ns=now_ns)

    def on_lost(self, name: str, why: str, *, now_ns: int) -> list[Command]:  # noqa: ARG002
        return self._handovers.on_shadow_ended(name, now_ns=now_ns)
