"""Prioritizes a host's requests by how much data a delay loses, without starving any class (decision 0088).

The classes that wait divide the budget by their shares (self-clocked fair queuing). Within a class the highest
priority is next, and of that the oldest request.
"""

from __future__ import annotations

import math
from collections import Counter, deque
from dataclasses import dataclass, field
from enum import Enum

from ingestors.engine.budget import HostBudget
from relay.model.periods import MINUTE_NS, SECOND_NS
from relay.protocol.fetches import FetchPriority

__all__ = ["Need", "RequestScheduler", "WaitingRequest"]


class Need(Enum):
    """What a request is for."""

    FEED = "feed"
    """A feed loses data while it waits: a book's snapshot, or recent trades that will soon be out of reach."""
    WITNESS = "witness"
    """A poll of best prices that confirms that a silent channel is only quiet."""
    POLL = "poll"
    """A recurring poll of many markets, such as each contract's open interest."""
    FETCH = "fetch"
    """The answer will still be there later: history, gap fills, market lists."""
    SPARE = "spare"
    """An optional request: a standby's snapshot, or a deeper snapshot of a quiet book."""


_SHARES = {Need.FEED: 10, Need.WITNESS: 4, Need.POLL: 6, Need.FETCH: 2, Need.SPARE: 1}
_TAG_UNIT = 60
"""A multiple of every share."""
_RECURRING = (Need.WITNESS, Need.POLL)
"""The recurring classes. Each uses at most two thirds of the budget, to leave room for the user's programs."""
_RECURRING_BURST_NS = SECOND_NS
_SPARE_SHARE = 6
"""Limits how long optional requests yield to other processes, so that they still get 1/N of the rate budget."""
_PASSES_MAX = dict.fromkeys(FetchPriority, 8) | {FetchPriority.REQUEST: 2, FetchPriority.CHECK: math.inf}
"""How many requests of higher priorities may go before one of each priority gets its turn.

A check waits until no other fetch does.
"""


@dataclass(slots=True, eq=False)
class WaitingRequest:
    """A request that waits."""

    need: Need
    weight: int
    priority: FetchPriority


class _Tickets:
    """The waiting requests of one class."""

    def __init__(self) -> None:
        self._by_priority: dict[FetchPriority, deque[WaitingRequest]] = {}
        self._passes = Counter[FetchPriority]()

    def __bool__(self) -> bool:
        return bool(self._by_priority)

    @property
    def first(self) -> WaitingRequest:
        """The request to send next."""
        overdue = [one for one in self._by_priority if self._passes[one] >= _PASSES_MAX[one]]
        return self._by_priority[min(overdue or self._by_priority)][0]

    @property
    def priorities(self) -> list[FetchPriority]:
        return sorted(self._by_priority)

    def append(self, ticket: WaitingRequest) -> None:
        self._by_priority.setdefault(ticket.priority, deque()).append(ticket)

    def remove(self, ticket: WaitingRequest) -> None:
        self._by_priority[ticket.priority].remove(ticket)
        if not self._by_priority[ticket.priority]:
            del self._by_priority[ticket.priority]
            del self._passes[ticket.priority]

    def count_sent(self, ticket: WaitingRequest) -> None:
        del self._passes[ticket.priority]
        self._passes.update(one for one in self._by_priority if one > ticket.priority)


@dataclass(slots=True)
class _Queue:
    """One class's requests. ``tag`` is the virtual time at which the first is due; ``since_ns`` is when it was set."""

    tickets: _Tickets = field(default_factory=_Tickets)
    head: WaitingRequest | None = None
    tag: int = 0
    since_ns: int = 0
    paced_until_ns: int = 0
    is_ready: bool = False
    """Whether the first request's pacing delay is over.

    It is not rechecked for that request, because other priority classes may already be waiting for it to be sent.
    """


class RequestScheduler:
    """The requests that wait for one budget; times are monotonic."""

    def __init__(self, budget: HostBudget) -> None:
        self._budget = budget
        self._queues = {need: _Queue() for need in Need}
        self._tag = 0

    @property
    def firsts(self) -> list[WaitingRequest]:
        """The first request of each class: the only candidates to be sent next when a request is removed."""
        return [queue.head for queue in self._queues.values() if queue.head is not None]

    @property
    def waiting_fetches(self) -> list[FetchPriority]:
        """The priorities of the fetches that wait, the highest first."""
        return self._queues[Need.FETCH].tickets.priorities

    def allotted_weight_per_minute(self, need: Need) -> int:
        """Return the weight per minute that a class gets, given the classes that are waiting now."""
        # Do not count WITNESS requests as competitors, since they use little weight, nor SPARE ones, since they give
        # way.
        competing = {need, *(one.need for one in self.firsts if one.need in (Need.FEED, Need.POLL, Need.FETCH))}
        return max(1, self._budget.free_per_minute * _SHARES[need] // sum(_SHARES[one] for one in competing))

    def add(
        self, need: Need, weight: int, now_ns: int, priority: FetchPriority = FetchPriority.REPAIR
    ) -> WaitingRequest:
        """Queue a request. :meth:`remove` must follow."""
        ticket = WaitingRequest(need, weight, priority)
        queue = self._queues[need]
        queue.tickets.append(ticket)
        if queue.head is None:
            self._schedule_queue_head(queue, now_ns)
        else:
            # A request that overtakes the head inherits its turn, for which the other classes may be waiting.
            queue.head = queue.tickets.first
        return ticket

    def wait_ns(self, ticket: WaitingRequest, now_ns: int) -> int | None:
        """Return how long a request must wait before checking again.

        0 means that it may be sent now, and None that another request is ahead of it.
        """
        queue = self._queues[ticket.need]
        if queue.head is not ticket:
            return None
        if not queue.is_ready and (held_ns := self._pacing_wait_ns(ticket, now_ns)):
            return held_ns
        queue.is_ready = True
        ready = (one for one in self._queues.values() if one.tickets and one.is_ready)
        if min(ready, key=lambda one: one.tag) is not queue:
            return None
        return self._budget.wait_ns(ticket.weight, now_ns)

    def take(self, ticket: WaitingRequest, now_ns: int) -> None:
        """Spend the weight of the request that goes now."""
        queue = self._queues[ticket.need]
        self._budget.take(ticket.weight, now_ns)
        self._tag = max(self._tag, queue.tag)
        queue.tickets.count_sent(ticket)
        if ticket.need in _RECURRING:
            pause_ns = 3 * ticket.weight * MINUTE_NS // (2 * self._budget.process_share_per_minute)
            queue.paced_until_ns = max(queue.paced_until_ns, now_ns - _RECURRING_BURST_NS) + pause_ns

    def remove(self, ticket: WaitingRequest, now_ns: int) -> None:
        """Remove a request that was sent or cancelled."""
        queue = self._queues[ticket.need]
        queue.tickets.remove(ticket)
        if not queue.tickets:
            queue.head = None
        elif queue.head is ticket:
            self._schedule_queue_head(queue, now_ns)

    def _schedule_queue_head(self, queue: _Queue, now_ns: int) -> None:
        first = queue.head = queue.tickets.first
        queue.tag = self._tag + first.weight * _TAG_UNIT // _SHARES[first.need]
        queue.since_ns = now_ns
        queue.is_ready = not self._pacing_wait_ns(first, now_ns)

    def _pacing_wait_ns(self, first: WaitingRequest, now_ns: int) -> int:
        """Return a class's remaining pacing delay, which applies even if no other class waits."""
        queue = self._queues[first.need]
        if first.need is not Need.SPARE and first.priority is not FetchPriority.CHECK:
            return max(0, queue.paced_until_ns - now_ns)
        wait_max_ns = _SPARE_SHARE * first.weight * MINUTE_NS // self._budget.usable_per_minute
        return max(
            0, min(queue.since_ns + wait_max_ns - now_ns, self._budget.low_priority_wait_ns(first.weight, now_ns))
        )
