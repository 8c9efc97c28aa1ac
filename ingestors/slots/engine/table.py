"""The slots of one ingestor: which are free, on offer, parked or retired."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import islice

from ingestors.slots.engine.job_state import ExchangeSlots, JobKey, WorkerSlot
from relay.protocol.v1.work_pb2 import WorkerReady

__all__ = ["LIVE_OFFERS_MAX", "OFFERS_MAX", "SlotTable"]

OFFERS_MAX = 50
LIVE_OFFERS_MAX = 8
"""Free live slots of an exchange that are kept on offer. Each that is taken makes room for the next."""


@dataclass(slots=True)
class _SlotGroup:
    """The slots of one exchange and type, by number.

    Attributes:
        taken: how many were taken since one was last released, or an offer had to be repeated.
    """

    slot_type: WorkerReady.SlotType
    wanted: int = 0
    taken: int = 0
    free: dict[int, WorkerSlot] = field(default_factory=dict)
    busy: dict[int, WorkerSlot] = field(default_factory=dict)

    @property
    def offers(self) -> int:
        """How many free slots are on offer: more live ones while many feeds start, since a batch takes a round trip."""
        if self.slot_type == WorkerReady.HISTORICAL:
            return self.wanted
        if self.slot_type == WorkerReady.RESERVED:
            return 1
        return min(max(LIVE_OFFERS_MAX, self.taken // LIVE_OFFERS_MAX), OFFERS_MAX)


class SlotTable:
    """Slots by number; a number is never used for another exchange.

    Live slots are made as they are needed, so that thousands of free ones cost nothing.

    Args:
        slots: the slot counts of each exchange.
    """

    def __init__(self, slots: Iterable[ExchangeSlots]) -> None:
        self._slots: dict[int, WorkerSlot] = {}
        self._kinds: dict[tuple[str, int], _SlotGroup] = {}
        self._released: dict[int, WorkerSlot] = {}
        self._reserved_counts: dict[str, int] = {}
        self._next_slot_id = 0
        self._parked_until_ns: dict[str, int] = {}
        for wanted in slots:
            self.resize(wanted)

    @property
    def free(self) -> int:
        """The number of slots without a job, apart from the reserved ones."""
        groups = (group for group in self._kinds.values() if group.slot_type != WorkerReady.RESERVED)
        return sum(group.wanted - len(group.busy) for group in groups)

    def count_slots_in_group(self, slot: WorkerSlot) -> int:
        """Return how many slots of this one's exchange and type there are, busy or free."""
        return self._group_of(slot).wanted

    def get(self, slot_id: int) -> WorkerSlot | None:
        """Return a slot by its number."""
        return self._slots.get(slot_id)

    def free_slot_for_offer(self, slot_id: int, offer_sequence: int) -> WorkerSlot | None:
        """Return the free slot that made this very offer, or None."""
        slot = self._slots.get(slot_id)
        if slot is None or slot.job is not None or slot.offer_sequence != offer_sequence:
            return None
        return slot

    def take(self, slot: WorkerSlot, job: JobKey) -> None:
        """Give a job to a free slot."""
        slot.job = job
        group = self._group_of(slot)
        group.taken += 1
        group.busy[slot.slot_id] = group.free.pop(slot.slot_id)
        self._released.pop(slot.slot_id, None)

    def release(self, slot_id: int) -> None:
        """Free a slot under its next offer, or drop it when there are to be fewer."""
        slot = self._slots.get(slot_id)
        if slot is None:
            return
        if slot.is_retired:
            del self._slots[slot_id]
            return
        slot.renew()
        group = self._group_of(slot)
        group.taken = 0
        group.busy.pop(slot_id, None)
        group.free[slot_id] = slot
        self._released[slot_id] = slot

    def park(self, exchange: str, until_ns: int) -> None:
        """Offer no slot of an exchange before this time."""
        self._parked_until_ns[exchange] = max(self._parked_until_ns.get(exchange, 0), until_ns)

    def suspension_remaining_ns(self, exchange: str, now_ns: int) -> int:
        """Return how long an exchange stays parked, 0 when it is not."""
        return max(0, self._parked_until_ns.get(exchange, 0) - now_ns)

    def forget_offers(self) -> None:
        """Let every free slot be offered again: the broker has forgotten the offers."""
        for slot in self._slots.values():
            slot.offered_ns = None

    def due_offers(self, now_ns: int, *, every_ns: int) -> list[WorkerSlot]:
        """Return the free slots whose offer is due, and record them as offered.

        At most ``OFFERS_MAX`` at once, historical slots before live ones; the rest is due at the next call. A released
        slot is always offered once, which tells the broker that its job has ended.
        """
        for exchange in [name for name in self._parked_until_ns if not self.suspension_remaining_ns(name, now_ns)]:
            del self._parked_until_ns[exchange]
            for slot in self._slots.values():
                if slot.exchange == exchange and slot.job is None:
                    slot.renew()
        offered = dict(self._released)
        for (exchange, _), group in self._kinds.items():
            self._make_slots(exchange, group)
            offered.update(islice(group.free.items(), group.offers))
        due = [
            slot
            for slot in offered.values()
            if slot.exchange not in self._parked_until_ns
            and (slot.offered_ns is None or now_ns - slot.offered_ns >= every_ns)
        ]
        due.sort(key=lambda slot: (slot.is_realtime, slot.offered_ns or 0))
        for slot in due[:OFFERS_MAX]:
            if slot.offered_ns is not None:
                self._group_of(slot).taken = 0
            slot.offered_ns = now_ns
            if slot.first_offered_ns is None:
                slot.first_offered_ns = now_ns
            self._released.pop(slot.slot_id, None)
        return due[:OFFERS_MAX]

    def resize(self, wanted: ExchangeSlots) -> None:
        """Make as many slots of an exchange as wanted; a running job is never taken away."""
        self._resize(wanted.exchange, wanted.historical_slots, WorkerReady.HISTORICAL)
        self._resize(wanted.exchange, wanted.realtime_slots, WorkerReady.REALTIME)
        # The broker's messages do not name reserved slots, so their first count lasts.
        reserved = self._reserved_counts.setdefault(wanted.exchange, wanted.reserved_slots)
        self._resize(wanted.exchange, reserved if wanted.historical_slots else 0, WorkerReady.RESERVED)

    def _group_of(self, slot: WorkerSlot) -> _SlotGroup:
        return self._kinds[slot.exchange, slot.slot_type]

    def _resize(self, exchange: str, count: int, slot_type: WorkerReady.SlotType) -> None:
        group = self._kinds.setdefault((exchange, slot_type), _SlotGroup(slot_type))
        group.wanted = count
        self._make_slots(exchange, group)
        slots = [*group.free.values(), *group.busy.values()]
        for slot in slots[: max(0, len(slots) - count)]:
            if slot.job is None:
                del group.free[slot.slot_id]
                del self._slots[slot.slot_id]
                self._released.pop(slot.slot_id, None)
            else:
                del group.busy[slot.slot_id]
                slot.is_retired = True

    def _make_slots(self, exchange: str, group: _SlotGroup) -> None:
        free = group.wanted - len(group.busy)
        for _ in range(min(free, group.offers) - len(group.free)):
            slot = WorkerSlot(self._next_slot_id, exchange, group.slot_type)
            self._slots[slot.slot_id] = slot
            group.free[slot.slot_id] = slot
            self._next_slot_id += 1
