"""The leases of the running attempts, and when they expire. No I/O.

The steady feeds of an ingestor share one lease, so neither its renewal nor the search for expired leases visits them.
Specification: ``proto/spec/0006-work.md``.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace

from relay.manager.engine.model import Route
from relay.manager.engine.slots import SlotKey
from relay.protocol.v1 import work_pb2

__all__ = ["Lease", "LeaseTable", "SharedLease"]


@dataclass(frozen=True, slots=True)
class Lease:
    """A running attempt: where it runs and until when it is trusted without a heartbeat."""

    job_id: str
    attempt: int
    slot_key: SlotKey
    route: Route
    expires_ns: int


@dataclass(slots=True)
class SharedLease:
    """The lease of the steady feeds of one ingestor process.

    Attributes:
        sequence: of the last renewal.
        job_ids: the feeds, by slot id.
        declined: the slots that the manager has taken out, and that its next answer names.
    """

    route: Route = ()
    expires_ns: int = 0
    sequence: int = 0
    job_ids: dict[int, str] = field(default_factory=dict)
    declined: set[int] = field(default_factory=set)


class LeaseTable:
    """Leases by job id."""

    def __init__(self) -> None:
        self._single: dict[str, Lease] = {}
        self._members: dict[str, tuple[Lease, SharedLease]] = {}
        self._shared: dict[tuple[str, int], SharedLease] = {}
        """By ingestor id and epoch."""
        self._first_end_ns = 0
        """No single lease expires before this time, so :meth:`expired` need not look at them until then."""

    def __len__(self) -> int:
        return len(self._single) + len(self._members)

    def __getitem__(self, job_id: str) -> Lease:
        if job_id in self._single:
            return self._single[job_id]
        lease, shared = self._members[job_id]
        return Lease(job_id, lease.attempt, lease.slot_key, shared.route, shared.expires_ns)

    def get(self, job_id: str) -> Lease | None:
        """Return a job's lease, if it has one."""
        return self[job_id] if job_id in self._members else self._single.get(job_id)

    def put(self, lease: Lease) -> None:
        """Add or replace a job's own lease."""
        if lease.job_id in self._members:
            self.pop(lease.job_id)
        self._single[lease.job_id] = lease
        self._first_end_ns = min(self._first_end_ns, lease.expires_ns)

    def pop(self, job_id: str) -> Lease:
        """Remove and return a job's lease."""
        lease = self[job_id]
        if self._single.pop(job_id, None) is None:
            _, shared = self._members.pop(job_id)
            _, slot_id = lease.slot_key
            del shared.job_ids[slot_id]
            shared.declined.add(slot_id)
        return lease

    def share(self, job_id: str, shared: SharedLease) -> None:
        """Make a feed part of its ingestor's shared lease."""
        lease = self.pop(job_id)
        _, slot_id = lease.slot_key
        self.unshare(shared.job_ids.get(slot_id, ""))
        self._members[job_id] = lease, shared
        shared.job_ids[slot_id] = job_id
        shared.declined.discard(slot_id)

    def unshare(self, job_id: str) -> None:
        """Take a feed out of the shared lease, so that the answer to the next renewal asks for its heartbeat."""
        if job_id in self._members:
            self.put(self[job_id])

    def renew_shared(self, renewal: work_pb2.LeaseRenewal, route: Route, *, expires_ns: int) -> SharedLease | None:
        """Renew a shared lease, without the feeds that have left. Return None if the message is out of sequence."""
        sender = renewal.ingestor_id, renewal.ingestor_epoch
        shared = self._shared.get(sender)
        if renewal.is_first and (shared is None or renewal.sequence > shared.sequence):
            self._end_shared(sender)
            shared = self._shared[sender] = SharedLease()
        elif shared is None or renewal.sequence != shared.sequence + 1:
            return None
        for slot_id in renewal.left_slots:
            self.unshare(shared.job_ids.get(slot_id, ""))
            shared.declined.discard(slot_id)
        shared.route = route
        shared.expires_ns = expires_ns
        shared.sequence = renewal.sequence
        return shared

    def expired(self, now_ns: int) -> list[Lease]:
        """Return the expired leases, which the caller removes."""
        for sender in [sender for sender, shared in self._shared.items() if shared.expires_ns <= now_ns]:
            self._end_shared(sender)
        if now_ns < self._first_end_ns:
            return []
        leases = self._single.values()
        self._first_end_ns = min((lease.expires_ns for lease in leases if lease.expires_ns > now_ns), default=0)
        return [lease for lease in leases if lease.expires_ns <= now_ns]

    def extend(self, duration_ns: int) -> None:
        """Extend all leases."""
        for lease in self._single.values():
            self._single[lease.job_id] = replace(lease, expires_ns=lease.expires_ns + duration_ns)
        for shared in self._shared.values():
            shared.expires_ns += duration_ns

    def _end_shared(self, sender: tuple[str, int]) -> None:
        if (shared := self._shared.pop(sender, None)) is not None:
            for job_id in list(shared.job_ids.values()):
                self.unshare(job_id)
