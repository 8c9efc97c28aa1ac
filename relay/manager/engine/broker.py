"""The slot broker: matches queued jobs with offered slots, one lease for each running attempt.

The broker does not know what a job fetches. An attempt that :meth:`Broker.assign` returns must be stored before its
DataRequest is sent. Specification: ``proto/spec/0006-work.md``.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace

from relay.manager.engine.fair_queue import FairQueue
from relay.manager.engine.lease_table import Lease, LeaseTable
from relay.manager.engine.model import Assignment, Route
from relay.manager.engine.placement import LiveFeed, Placement
from relay.manager.engine.slots import Slot, SlotKey, SlotRegistry, SlotState
from relay.model.periods import SECOND_NS
from relay.protocol.deadlines import LEASE_NS
from relay.protocol.fetches import RUNNING_MIN, FetchPriority
from relay.protocol.v1 import work_pb2

__all__ = ["Attempt", "Broker", "BrokerLimits", "Lease", "OfferResult"]

_SUPERSEDED_MAX = 16
_INGESTORS_MAX = 4_096
"""The number of ingestors whose epochs are remembered. The one that started longest ago is forgotten first."""

Attempt = tuple[str, int]
"""(job_id, attempt)."""
_QueueKey = tuple[FetchPriority, str, int]
"""(priority, exchange, slot type)."""


@dataclass(frozen=True, slots=True)
class BrokerLimits:
    """The broker's timeouts and limits.

    Attributes:
        lease_ns: an attempt that was silent for so long is lost (three heartbeats of 5 s).
        repeat_ns: if an ingestor still repeats an offer this long after it was used, the DataRequest was lost.
        offer_ttl_ns: a free slot that was not offered again for so long is forgotten.
        spent_ttl_ns: how long a slot is remembered after its attempt has ended, so that a delayed repeat of its old
            offer is recognized.
        slots_max: slots that are known at once; offers of more are refused and counted.
        resends_max: how often a DataRequest is resent. A slot that still repeats its offer then loses the attempt.
        unresponsive_park_ns: how long a slot stays unused after it has ignored all resends.
        park_max_ns: the longest pause that an ingestor can request for a slot; it equals the longest ban that exchanges
            impose.
    """

    lease_ns: int = LEASE_NS
    repeat_ns: int = 5_000_000_000
    offer_ttl_ns: int = 16_000_000_000
    spent_ttl_ns: int = 3_600_000_000_000
    slots_max: int = 2_000_000
    resends_max: int = 2
    unresponsive_park_ns: int = 60_000_000_000
    park_max_ns: int = 3 * 86_400_000_000_000


@dataclass(frozen=True, slots=True)
class OfferResult:
    """What the broker has concluded from an ingestor's offer of a slot.

    Attributes:
        accepted: False for an offer of an older process or sequence.
        lost: attempts that cannot be running any more.
        resend: the attempt whose DataRequest never arrived.
    """

    accepted: bool = True
    lost: tuple[Attempt, ...] = ()
    resend: Lease | None = None


class Broker:
    """Slots, leases and the queue of one broker epoch."""

    def __init__(self, limits: BrokerLimits) -> None:
        self._limits = limits
        self._slots = SlotRegistry()
        self._leases = LeaseTable()
        self._queues: dict[_QueueKey, FairQueue] = {}
        """Sorted, so that a free slot goes to the highest priority."""
        self._queue_of: dict[str, _QueueKey] = {}
        self._fetching: dict[str, dict[str, FetchPriority]] = {}
        """The running fetches, by exchange and job id."""
        self._feeds: dict[str, LiveFeed] = {}
        """The feed of each queued live job, by job id."""
        self._has_room: dict[str, bool] = {}
        self._placement = Placement()
        self._epochs: dict[str, int] = {}
        self._superseded: dict[str, tuple[int, ...]] = {}
        self._revoked: dict[str, tuple[int, int]] = {}
        self._revoked_pruned_ns = 0
        self.offers_superseded = 0
        self.offers_over_bound = 0

    @property
    def slots(self) -> SlotRegistry:
        """All known slots."""
        return self._slots

    @property
    def leases(self) -> LeaseTable:
        """The leases of the running attempts."""
        return self._leases

    @property
    def running_count(self) -> int:
        """How many attempts hold a lease."""
        return len(self._leases)

    @property
    def queued_count(self) -> int:
        """How many jobs wait for a slot."""
        return sum(map(len, self._queues.values()))

    def enqueue(
        self,
        job_id: str,
        *,
        attempt: int,
        exchange: str,
        slot_type: int,
        client_id: str,
        created_ns: int,
        not_before_ns: int = 0,
        priority: FetchPriority = FetchPriority.REQUEST,
        feed: LiveFeed | None = None,
    ) -> None:
        """Let a job wait for a slot; ``attempt`` is the number that its next attempt gets."""
        if feed is not None:
            self._feeds[job_id] = feed
        self._register(job_id, (priority, exchange, slot_type)).push(
            job_id,
            attempt=attempt,
            client_id=client_id,
            created_ns=created_ns,
            not_before_ns=not_before_ns,
        )

    def _register(self, job_id: str, key: _QueueKey) -> FairQueue:
        self._queue_of[job_id] = key
        if key not in self._queues:
            self._queues = dict(sorted((self._queues | {key: FairQueue()}).items()))
        return self._queues[key]

    def running_fetches(self, exchange: str) -> Mapping[str, FetchPriority]:
        """Return the priority of each job that is fetching from an exchange, the longest running first."""
        return self._fetching.get(exchange, {})

    def count_ahead(self, job_id: str) -> int:
        """Return how many waiting jobs of its priority get a slot before this one."""
        return self._queues[self._queue_of[job_id]].count_ahead(job_id) if job_id in self._queue_of else 0

    def withdraw(self, job_id: str, *, now_ns: int) -> Lease | None:
        """Remove an ended job from the queue.

        If it runs, end its lease and return that, so that it can be cancelled.
        """
        self._feeds.pop(job_id, None)
        key = self._queue_of.pop(job_id, None)
        if key is not None:
            self._queues[key].forget(job_id)
        lease = self._leases.get(job_id)
        return self._end_lease_as_lapsed(lease, now_ns=now_ns) if lease is not None else None

    def offered(self, offer: Assignment, route: Route, *, now_ns: int, takes_over: bool = False) -> OfferResult:
        """Handle an ingestor's offer of a slot (WorkerReady)."""
        if self._is_refused(offer):
            return OfferResult(accepted=False)
        self._placement.absent.discard(offer.ingestor_id)
        lost = (
            self._supersede_ingestor_process(offer)
            if offer.ingestor_epoch != self._epochs.get(offer.ingestor_id)
            else ()
        )
        slot = self._slots.get((offer.ingestor_id, offer.slot_id))
        fresh = Slot(offer, route, SlotState.FREE, now_ns, now_ns, takes_over=takes_over)
        if slot is None:
            self._slots.put(fresh)
            return OfferResult(lost=lost)
        if offer.offer_sequence < slot.assignment.offer_sequence:
            return OfferResult(accepted=False)
        if slot.state is SlotState.BUSY:
            return self._on_busy_slot_offered(slot, fresh)
        if offer.offer_sequence == slot.assignment.offer_sequence:
            if slot.state is SlotState.SPENT or (
                slot.state is SlotState.LAPSED and now_ns - slot.dispatched_ns < self._limits.repeat_ns
            ):
                return OfferResult(accepted=False)
            fresh = replace(fresh, since_ns=slot.since_ns)
        self._slots.put(replace(fresh, parked_until_ns=slot.parked_until_ns))
        return OfferResult()

    def _is_refused(self, offer: Assignment) -> bool:
        if offer.ingestor_epoch in self._superseded.get(offer.ingestor_id, ()):
            # A replaced process is still offering slots, so two ingestors share one ingestor_id.
            self.offers_superseded += 1
            return True
        is_known = self._slots.get((offer.ingestor_id, offer.slot_id)) is not None
        if not is_known and len(self._slots) >= self._limits.slots_max:
            self.offers_over_bound += 1
            return True
        return False

    def _on_busy_slot_offered(self, slot: Slot, fresh: Slot) -> OfferResult:
        if fresh.assignment.offer_sequence > slot.assignment.offer_sequence:
            self._release_lease(slot.job_id)
            self._slots.put(fresh)
            return OfferResult(lost=((slot.job_id, slot.attempt),))
        if fresh.last_seen_ns - slot.dispatched_ns < self._limits.repeat_ns:
            return OfferResult()
        if slot.resends >= self._limits.resends_max:
            # The ingestor does not receive the requests or cannot answer. Endless resends would block the job.
            self._end_lease_as_lapsed(self._leases[slot.job_id], now_ns=fresh.last_seen_ns)
            self._slots.park_slot(slot.key, until_ns=fresh.last_seen_ns + self._limits.unresponsive_park_ns)
            return OfferResult(lost=((slot.job_id, slot.attempt),))
        lease = replace(
            self._leases[slot.job_id], route=fresh.route, expires_ns=fresh.last_seen_ns + self._limits.lease_ns
        )
        self._leases.put(lease)
        again = replace(slot, route=fresh.route, dispatched_ns=fresh.last_seen_ns, last_seen_ns=fresh.last_seen_ns)
        self._slots.put(replace(again, resends=slot.resends + 1))
        return OfferResult(resend=lease)

    def _supersede_ingestor_process(self, offer: Assignment) -> tuple[Attempt, ...]:
        """Register an ingestor's new process, drop the old one's slots, and return the attempts that are lost.

        Epochs are random and cannot be compared: the last new one to appear is the running process. Offers from a
        superseded epoch are refused.
        """
        before = self._epochs.pop(offer.ingestor_id, None)
        self._epochs[offer.ingestor_id] = offer.ingestor_epoch
        if len(self._epochs) > _INGESTORS_MAX:
            oldest = next(iter(self._epochs))
            del self._epochs[oldest]
            self._superseded.pop(oldest, None)
            self._placement.absent.discard(oldest)
        if before is not None:
            older = self._superseded.get(offer.ingestor_id, ())
            self._superseded[offer.ingestor_id] = (*older, before)[-_SUPERSEDED_MAX:]
        old = [s for s in self._slots if s.assignment.ingestor_id == offer.ingestor_id]
        lost = tuple((s.job_id, s.attempt) for s in old if s.state is SlotState.BUSY)
        for job_id, _ in lost:
            self._record_revoked_lease(self._release_lease(job_id), before or 0)
        for slot in old:
            self._slots.drop(slot.key)
        return lost

    def revoke(self, job_id: str, epoch: int, *, now_ns: int) -> Lease | None:
        """Take a lease from a process that may still run the job, and return it."""
        lease = self._leases.get(job_id)
        if lease is not None:
            self._record_revoked_lease(lease, epoch)
            self._end_lease_as_lapsed(lease, now_ns=now_ns)
        return lease

    def predecessor_epoch_and_lease(self, lease: Lease) -> tuple[int, int]:
        """Return the epoch of a superseded process that may still run the job, and how long its lease lasts.

        The epoch is 0 if there are several such processes. The remaining time counts from the start of ``lease``.
        """
        epoch, expires_ns = self._revoked.get(lease.job_id, (0, 0))
        return epoch, min(max(0, expires_ns - lease.expires_ns + self._limits.lease_ns), self._limits.lease_ns)

    def on_heartbeat(self, job_id: str, attempt: int, route: Route, *, now_ns: int) -> bool:
        """Renew an attempt's lease. Return False if the attempt holds none."""
        lease = self._leases.get(job_id)
        if lease is None or lease.attempt != attempt:
            return False
        self._leases.put(Lease(job_id, attempt, lease.slot_key, route, now_ns + self._limits.lease_ns))
        slot = self._slots.get(lease.slot_key)
        if slot is not None and slot.route != route:
            self._slots.put(replace(slot, route=route))
        return True

    def lease_for_attempt(self, job_id: str, attempt: int) -> Lease | None:
        """Return the lease of an attempt, None when it is stale."""
        lease = self._leases.get(job_id)
        return lease if lease is not None and lease.attempt == attempt else None

    def lease_for_offer(self, ingestor_id: str, ingestor_epoch: int, slot_id: int, offer_sequence: int) -> Lease | None:
        """Return the lease of the attempt that has consumed an offer; None if it has ended."""
        slot = self._slots.get((ingestor_id, slot_id))
        if slot is None or slot.state is not SlotState.BUSY:
            return None
        offer = slot.assignment
        is_same = offer.ingestor_epoch == ingestor_epoch and offer.offer_sequence == offer_sequence
        return self.lease_for_attempt(slot.job_id, slot.attempt) if is_same else None

    def complete(self, job_id: str, attempt: int, *, now_ns: int) -> Lease | None:
        """Release and return the lease of an attempt that its ingestor has ended; None if the attempt is stale."""
        lease = self.lease_for_attempt(job_id, attempt)
        return self._end_lease(lease, SlotState.SPENT, now_ns=now_ns) if lease is not None else None

    def reject(self, job_id: str, attempt: int, *, now_ns: int) -> Lease | None:
        """Release and return the lease of a rejected attempt; None if it is stale. The same offer may be made again."""
        lease = self.lease_for_attempt(job_id, attempt)
        return self._end_lease_as_lapsed(lease, now_ns=now_ns) if lease is not None else None

    def unreachable(self, job_id: str, attempt: int, *, now_ns: int) -> Lease | None:
        """End an attempt whose DataRequest could not be sent, and drop its slot until that is offered again."""
        lease = self.lease_for_attempt(job_id, attempt)
        if lease is not None:
            self._end_lease_as_lapsed(lease, now_ns=now_ns)
            self._slots.drop(lease.slot_key)
            self._placement.absent.add(lease.slot_key[0])
        return lease

    def park(self, slot_key: SlotKey, exchange: str, *, until_ns: int, now_ns: int, is_ban: bool) -> None:
        """Leave a slot unused until ``until_ns``; for a ban, all of its ingestor's slots for the exchange."""
        until_ns = min(until_ns, now_ns + self._limits.park_max_ns)
        if is_ban:
            self._slots.park(slot_key[0], exchange, until_ns=until_ns)
        else:
            self._slots.park_slot(slot_key, until_ns=until_ns)

    def drop_free_slots(self, ingestor_id: str) -> None:
        """Forget the free slots of an ingestor that shuts down."""
        self._placement.absent.add(ingestor_id)
        for slot in self._slots.free():
            if slot.assignment.ingestor_id == ingestor_id:
                self._slots.drop(slot.key)

    def expire(self, now_ns: int) -> list[Lease]:
        """End and return the expired leases, and forget the offers that are no longer repeated."""
        ended = self._leases.expired(now_ns)
        for lease in ended:
            self._placement.absent.add(lease.slot_key[0])
            self._end_lease_as_lapsed(lease, now_ns=now_ns)
        if abs(now_ns - self._revoked_pruned_ns) >= SECOND_NS:
            self._revoked_pruned_ns = now_ns
            self._revoked = {job_id: one for job_id, one in self._revoked.items() if one[1] > now_ns}
        self._slots.prune(now_ns=now_ns, free_ttl_ns=self._limits.offer_ttl_ns, spent_ttl_ns=self._limits.spent_ttl_ns)
        return ended

    def assign(self, now_ns: int) -> list[tuple[Lease, Assignment]]:
        """Match waiting jobs with free slots; every pair is a new lease and a consumed offer."""
        made: list[tuple[Lease, Assignment]] = []
        for (priority, exchange, slot_type), queue in self._queues.items():
            while (entry := queue.peek(now_ns)) is not None:
                feed = self._feeds.get(entry.job_id)
                if slot_type == work_pb2.WorkerReady.HISTORICAL:
                    slot = self._slot_for_fetch(exchange, priority, now_ns=now_ns)
                elif feed is None or feed.has_failed:
                    slot = next(self._slots.usable_slots(exchange, slot_type, now_ns=now_ns), None)
                else:
                    slot = self._best_slot_for_feed(feed, exchange, lambda _: True, now_ns=now_ns)
                if slot is None:
                    break
                queue.pop(now_ns)
                self._feeds.pop(entry.job_id, None)
                made.append(
                    (self._grant_lease(entry.job_id, entry.attempt, slot, feed, now_ns=now_ns), slot.assignment)
                )
            if slot_type == work_pb2.WorkerReady.REALTIME:
                self._has_room[exchange] = bool(queue) and len(queue) <= self._free_live_count(exchange)
        return made

    def _slot_for_fetch(self, exchange: str, priority: FetchPriority, *, now_ns: int) -> Slot | None:
        """Return a free slot for fetches, or a reserved one if too few fetches of this priority are running."""
        slot = next(self._slots.usable_slots(exchange, work_pb2.WorkerReady.HISTORICAL, now_ns=now_ns), None)
        running = sum(one is priority for one in self.running_fetches(exchange).values())
        if slot is not None or running >= RUNNING_MIN[priority]:
            return slot
        return next(self._slots.usable_slots(exchange, work_pb2.WorkerReady.RESERVED, now_ns=now_ns), None)

    def has_room_for_feeds(self, exchange: str) -> bool:
        """Return whether the ingestors that run feeds had a slot for each queued one at the last :meth:`assign`."""
        return self._has_room.get(exchange, False)

    def _free_live_count(self, exchange: str) -> int:
        free = 0
        for ingestor_id, count in self._slots.live_counts(exchange).items():
            busy = self._placement.feed_count(ingestor_id, exchange)
            if busy and ingestor_id not in self._placement.absent:
                free += max(0, count - busy)
        return free

    def lease_shadow(
        self, name: str, attempt: int, feed: LiveFeed, exchange: str, fits: Callable[[str], bool], *, now_ns: int
    ) -> tuple[Lease, Assignment] | None:
        """Lease a live slot for a shadow, bypassing the queue. ``fits`` says which ingestor ids are acceptable."""
        slot = self._best_slot_for_feed(feed, exchange, fits, now_ns=now_ns)
        return None if slot is None else (self._grant_lease(name, attempt, slot, feed, now_ns=now_ns), slot.assignment)

    def expects_offer(self, exchange: str, now_ns: int) -> bool:
        """Return whether an ingestor is about to offer another live slot."""
        return bool(self._placement.ingestors_about_to_offer(exchange, now_ns))

    def _best_slot_for_feed(
        self, feed: LiveFeed, exchange: str, fits: Callable[[str], bool], *, now_ns: int
    ) -> Slot | None:
        """Return a slot of the best ingestor; None if there is none, or if its next offer is still to come."""
        offers: dict[str, Slot] = {}
        for slot in self._slots.usable_slots(exchange, work_pb2.WorkerReady.REALTIME, now_ns=now_ns):
            if slot.takes_over or not feed.is_shadow:
                offers.setdefault(slot.assignment.ingestor_id, slot)
        candidates = [
            one for one in (*offers, *self._placement.ingestors_about_to_offer(exchange, now_ns)) if fits(one)
        ]
        return offers.get(self._placement.choose(feed, candidates)) if candidates else None

    def rename(self, name: str, job_id: str) -> Lease:
        """Move the lease held under ``name`` to a job that has no lease, and return it."""
        lease = replace(self._leases.pop(name), job_id=job_id)
        self._leases.put(lease)
        self._placement.promote(name, job_id)
        if (slot := self._slots.get(lease.slot_key)) is not None:
            self._slots.put(replace(slot, job_id=job_id))
        return lease

    def restore(
        self,
        job_id: str,
        attempt: int,
        assignment: Assignment,
        *,
        now_ns: int,
        feed: LiveFeed | None = None,
        priority: FetchPriority | None = None,
    ) -> None:
        """Give a stored attempt a new lease after the manager's restart, so that its ingestor has time to report."""
        if priority is not None:
            self._register(job_id, (priority, assignment.exchange, work_pb2.WorkerReady.HISTORICAL))
        self._epochs[assignment.ingestor_id] = assignment.ingestor_epoch
        self._grant_lease(job_id, attempt, Slot(assignment, (), SlotState.FREE, now_ns, now_ns), feed, now_ns=now_ns)

    def adopt(
        self, job_id: str, attempt: int, offer: Assignment, route: Route, *, now_ns: int, feed: LiveFeed | None = None
    ) -> bool:
        """Lease a job again to an attempt that has outlived its lease. Return False if its slot cannot be used."""
        slot = self._slots.get((offer.ingestor_id, offer.slot_id))
        is_known = self._epochs.get(offer.ingestor_id, offer.ingestor_epoch) == offer.ingestor_epoch
        if not is_known or self._is_refused(offer) or (slot is not None and slot.state is SlotState.BUSY):
            return False
        self.withdraw(job_id, now_ns=now_ns)
        self._epochs[offer.ingestor_id] = offer.ingestor_epoch
        self._grant_lease(job_id, attempt, Slot(offer, route, SlotState.FREE, now_ns, now_ns), feed, now_ns=now_ns)
        return True

    def extend_leases(self, pause_ns: int) -> None:
        """Extend all leases by the time for which the manager was paused, since it could receive no heartbeats."""
        self._leases.extend(pause_ns)

    def _grant_lease(self, job_id: str, attempt: int, slot: Slot, feed: LiveFeed | None, *, now_ns: int) -> Lease:
        if feed is not None:
            offer = slot.assignment
            self._placement.add(job_id, feed, offer)
            self._placement.on_taken(offer, slot_count=self._slots.reported_count(offer), now_ns=now_ns)
        elif job_id in self._queue_of:
            priority, exchange, _ = self._queue_of[job_id]
            self._fetching.setdefault(exchange, {})[job_id] = priority
        lease = Lease(job_id, attempt, slot.key, slot.route, now_ns + self._limits.lease_ns)
        self._leases.put(lease)
        self._slots.put(
            replace(
                slot,
                state=SlotState.BUSY,
                since_ns=now_ns,
                dispatched_ns=now_ns,
                job_id=job_id,
                attempt=attempt,
                resends=0,
            )
        )
        return lease

    def _record_revoked_lease(self, lease: Lease, epoch: int) -> None:
        has_several = lease.job_id in self._revoked
        self._revoked[lease.job_id] = (0 if has_several else epoch, lease.expires_ns)

    def _release_lease(self, job_id: str) -> Lease:
        self._placement.remove(job_id)
        for running in self._fetching.values():
            running.pop(job_id, None)
        return self._leases.pop(job_id)

    def _end_lease_as_lapsed(self, lease: Lease, *, now_ns: int) -> Lease:
        return self._end_lease(lease, SlotState.LAPSED, now_ns=now_ns)

    def _end_lease(self, lease: Lease, state: SlotState, *, now_ns: int) -> Lease:
        self._release_lease(lease.job_id)
        self._slots.spend(lease.slot_key, job_id=lease.job_id, attempt=lease.attempt, state=state, now_ns=now_ns)
        return lease
