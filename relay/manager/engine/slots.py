"""Tracks the offered slots, the attempts that use them, and the slots that are paused ("parked").

========  =====================================  ==============================
state     event                                  next
========  =====================================  ==============================
(none)    offer                                  FREE
FREE      dispatch                               BUSY
BUSY      complete                               SPENT
BUSY      reject, or the broker ended the lease  LAPSED
BUSY      offer with a higher sequence           FREE (its job was lost)
BUSY      the same sequence after the last resend LAPSED and parked (its job was lost)
SPENT     offer with a higher sequence           FREE
LAPSED    the same sequence (after ``repeat``)   FREE
LAPSED    offer with a higher sequence           FREE
FREE      no repeat for ``offer_ttl``            (none)
========  =====================================  ==============================

A LAPSED slot accepts the same sequence again, because an ingestor whose DataRequest was lost keeps repeating that
offer. A SPENT slot does not: its ingestor has finished the attempt, so a repeat is a delayed duplicate.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from enum import Enum

from relay.manager.engine.model import Assignment, Route
from relay.protocol.v1 import work_pb2

__all__ = ["Slot", "SlotKey", "SlotRegistry", "SlotState", "parse_offer"]

SlotKey = tuple[str, int]
"""(ingestor_id, slot_id)."""


class SlotState(Enum):
    """The state of a slot; the module's docstring has the transitions."""

    FREE = "free"
    BUSY = "busy"
    SPENT = "spent"
    LAPSED = "lapsed"


def parse_offer(message: work_pb2.WorkerReady) -> Assignment:
    """Read the slot and the sequence of an offer from its wire message."""
    return Assignment(
        message.ingestor_id,
        message.ingestor_epoch,
        message.slot_id,
        message.offer_sequence,
        message.exchange,
        message.slot_type,
    )


@dataclass(frozen=True, slots=True)
class Slot:
    """One slot as last offered.

    Attributes:
        route: the routing frames of its ingestor; empty from the manager's restart until the ingestor's next message.
        since_ns: when the present state began.
        dispatched_ns: when the offer was consumed, or its DataRequest sent again.
        job_id, attempt: who consumed the offer, while BUSY.
        resends: how often its DataRequest was sent again.
        takes_over: it can run a shadow attempt.
    """

    assignment: Assignment
    route: Route
    state: SlotState
    since_ns: int
    last_seen_ns: int
    dispatched_ns: int = 0
    job_id: str = ""
    attempt: int = 0
    parked_until_ns: int = 0
    resends: int = 0
    takes_over: bool = False

    @property
    def key(self) -> SlotKey:
        """Name of the slot."""
        return self.assignment.ingestor_id, self.assignment.slot_id

    @property
    def kind(self) -> tuple[str, int]:
        """Its exchange and slot type."""
        return self.assignment.exchange, self.assignment.slot_type

    @property
    def active_ns(self) -> int:
        """When it was last offered or changed its state."""
        return max(self.last_seen_ns, self.since_ns)


class SlotRegistry:
    """All slots, and which ingestors' exchanges are parked."""

    def __init__(self) -> None:
        self._slots: dict[SlotKey, Slot] = {}
        # Free slots have their own index, so that the loop need not scan hundreds of busy ones.
        self._free: dict[tuple[str, int], dict[SlotKey, Slot]] = {}
        """The free slots by exchange and slot type, the longest free first."""
        self._without_feed: dict[SlotKey, Slot] = {}
        self._counts: dict[tuple[str, str, int], int] = {}
        self._quiet_since_ns = 0
        self._parked: dict[tuple[str, str], int] = {}

    def __iter__(self) -> Iterator[Slot]:
        return iter(self._slots.values())

    def __len__(self) -> int:
        return len(self._slots)

    def get(self, key: SlotKey) -> Slot | None:
        """Return a slot by name."""
        return self._slots.get(key)

    def without_feed(self) -> Iterable[Slot]:
        """Return all slots except the busy live ones, of which there may be tens of thousands."""
        return self._without_feed.values()

    def counts(self, slot_type: int) -> Counter[str]:
        """Return how many slots of a type each exchange has, in any state."""
        offers = (slot.assignment for slot in self._slots.values())
        known = Counter((offer.ingestor_id, offer.exchange, offer.slot_type) for offer in offers)
        counts = Counter[str]()
        for (ingestor_id, exchange, its_type), count in known.items():
            if its_type == slot_type:
                counts[exchange] += max(count, self._counts.get((ingestor_id, exchange, its_type), 0))
        return counts

    def set_count(self, offer: Assignment, count: int) -> None:
        """Record how many slots of this exchange and type the ingestor has, including those not offered yet."""
        self._counts[offer.ingestor_id, offer.exchange, offer.slot_type] = count

    def reported_count(self, offer: Assignment) -> int:
        """Return how many slots of this exchange and type the ingestor has; 0 if it has not reported that."""
        return self._counts.get((offer.ingestor_id, offer.exchange, offer.slot_type), 0)

    def live_counts(self, exchange: str) -> dict[str, int]:
        """Return how many live slots of an exchange each ingestor has reported."""
        kind = exchange, work_pb2.WorkerReady.REALTIME
        return {key[0]: count for key, count in self._counts.items() if key[1:] == kind}

    def put(self, slot: Slot) -> None:
        """Add or replace a slot."""
        listed = self._free.get(slot.kind, {}).get(slot.key)
        if listed is None or slot.state is not SlotState.FREE or slot.since_ns != listed.since_ns:
            self._remove_from_free_list(slot.key)
        self._slots[slot.key] = slot
        if slot.state is SlotState.BUSY and slot.assignment.slot_type == work_pb2.WorkerReady.REALTIME:
            self._without_feed.pop(slot.key, None)
        else:
            self._without_feed[slot.key] = slot
        self._quiet_since_ns = min(self._quiet_since_ns, slot.active_ns)
        if slot.state is SlotState.FREE:
            self._free.setdefault(slot.kind, {})[slot.key] = slot

    def drop(self, key: SlotKey) -> None:
        """Forget a slot until it is offered again."""
        self._remove_from_free_list(key)
        self._slots.pop(key, None)
        self._without_feed.pop(key, None)

    def _remove_from_free_list(self, key: SlotKey) -> None:
        if (slot := self._slots.get(key)) is not None and slot.state is SlotState.FREE:
            del self._free[slot.kind][key]
            if not self._free[slot.kind]:
                del self._free[slot.kind]

    def spend(self, key: SlotKey, *, job_id: str, attempt: int, state: SlotState, now_ns: int) -> None:
        """End an attempt, as reported by its worker (SPENT) or decided here (LAPSED).

        The slot awaits its next offer.
        """
        slot = self._slots.get(key)
        if slot is not None and slot.state is SlotState.BUSY and (slot.job_id, slot.attempt) == (job_id, attempt):
            self.put(replace(slot, state=state, since_ns=now_ns, job_id="", attempt=0))

    def park(self, ingestor_id: str, exchange: str, *, until_ns: int) -> None:
        """Use no slot of that exchange on that ingestor until then (a ban counts for its whole address)."""
        key = (ingestor_id, exchange)
        self._parked[key] = max(until_ns, self._parked.get(key, 0))

    def banned_until_ns(self, exchange: str) -> int:
        """Return when the first of an exchange's bans ends; 0 if it has banned no ingestor."""
        return min((until_ns for (_, name), until_ns in self._parked.items() if name == exchange), default=0)

    def park_slot(self, key: SlotKey, *, until_ns: int) -> None:
        """Do not use this slot before a time."""
        slot = self._slots.get(key)
        if slot is not None:
            self.put(replace(slot, parked_until_ns=until_ns))

    def free(self) -> list[Slot]:
        """Return the slots that are on offer."""
        return [slot for slots in self._free.values() for slot in slots.values()]

    def usable_slots(self, exchange: str, slot_type: int, *, now_ns: int) -> Iterator[Slot]:
        """Yield the slots that a job may take: its exact type before ANY, then the longest free."""
        for wanted in (slot_type, work_pb2.WorkerReady.ANY):
            free = self._free.get((exchange, wanted), {}).values()
            for slot in free:
                if not self.is_parked(slot, now_ns=now_ns):
                    yield slot

    def is_parked(self, slot: Slot, *, now_ns: int) -> bool:
        """Return whether the slot may not be used yet."""
        key = (slot.assignment.ingestor_id, slot.assignment.exchange)
        return max(slot.parked_until_ns, self._parked.get(key, 0)) > now_ns

    def prune(self, *, now_ns: int, free_ttl_ns: int, spent_ttl_ns: int) -> list[Slot]:
        """Drop and return the slots that have not been offered for too long, and end the pauses that have expired."""
        self._parked = {key: until for key, until in self._parked.items() if until > now_ns}
        shortest_ns = min(free_ttl_ns, spent_ttl_ns)
        if now_ns - self._quiet_since_ns <= shortest_ns:
            return []
        ttl = {SlotState.FREE: free_ttl_ns, SlotState.SPENT: spent_ttl_ns, SlotState.LAPSED: spent_ttl_ns}
        slots = self.without_feed()
        silent = [s for s in slots if s.state in ttl and now_ns - s.active_ns > ttl[s.state]]
        for slot in silent:
            self.drop(slot.key)
        if silent:
            known = {(slot.assignment.ingestor_id, *slot.kind) for slot in self}
            self._counts = {key: count for key, count in self._counts.items() if key in known}
        due_ns = min((s.active_ns + ttl[s.state] for s in slots if s.state in ttl), default=now_ns + shortest_ns)
        self._quiet_since_ns = due_ns - shortest_ns
        return silent
