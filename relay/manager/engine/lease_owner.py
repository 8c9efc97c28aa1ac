"""The interface through which the work channel reports the events of a lease to its fetch, feed or shadow."""

from __future__ import annotations

from typing import Protocol

from relay.manager.engine.broker import Lease
from relay.manager.engine.commands import Command
from relay.manager.engine.model import Route
from relay.protocol.v1 import work_pb2

__all__ = ["NAME_BYTES_MAX", "LeaseOwner", "rejection_code"]

NAME_BYTES_MAX = 128
"""The longest id or code that the manager accepts from an ingestor."""


class LeaseOwner(Protocol):
    """Handles the leases of one type of job. ``name`` is the lease's name in the broker."""

    def resend(self, lease: Lease) -> list[Command]:
        """Send the attempt's DataRequest again, because the ingestor has not received it."""

    def on_heartbeat(self, message: work_pb2.WorkHeartbeat, route: Route, *, now_ns: int) -> list[Command]:
        """Renew the lease, or stop the attempt if it is outdated."""

    def on_completed(self, name: str, message: work_pb2.WorkComplete, *, now_ns: int) -> list[Command]:
        """Release the lease of an attempt that has succeeded or failed."""

    def on_rejected(self, name: str, message: work_pb2.WorkReject, *, now_ns: int) -> list[Command]:
        """Reschedule a job that the ingestor has given back. The lease is already released."""

    def on_unreachable(self, name: str, attempt: int, *, now_ns: int) -> list[Command]:
        """Release the lease of an attempt whose DataRequest could not be sent."""

    def on_lost(self, name: str, why: str, *, now_ns: int) -> list[Command]:
        """Reschedule a job whose lease has expired or whose ingestor has restarted."""


def rejection_code(message: work_pb2.WorkReject) -> str:
    """Return the name of a rejection's reason, or an empty string if this release does not know it."""
    reasons = work_pb2.WorkReject.Reason
    return reasons.Name(message.reason) if message.reason in reasons.values() else ""
