"""Prioritizes a host's requests by how much data a delay loses, without starving any class (decision 0088).

The classes that wait divide the budget by their shares (self-clocked fair queuing). Within a class the oldest is next.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field
from enum import Enum

from ingestors.engine.budget import HostBudget
from relay.model.periods import MINUTE_NS, SECOND_NS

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


@dataclass(slots=True, eq=False)
class WaitingRequest:
    """A request that waits."""

    need: Need
    weight: int


@dataclass(slots=True)
class _Queue:
    """One class's requests. ``tag`` is the virtual time at which the first is due; ``since_ns`` is when it was set."""

    tickets: deque[WaitingRequest] = field(default_factory=deque)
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
        """The oldest request of each priority class: the only candidates to be sent next when a request is removed."""
        return [queue.tickets[0] for queue in self._queues.values() if queue.tickets]

    def allotted_weight_per_minute(self, need: Need) -> int:
        """Return the weight per minute that a class gets, given the classes that are waiting now."""
        # Do not count WITNESS requests as competitors, since they use little weight, nor SPARE ones, since they give
        # way.
        competing = {need, *(one.need for one in self.firsts if one.need in (Need.FEED, Need.POLL, Need.FETCH))}
        return max(1, self._budget.free_per_minute * _SHARES[need] // sum(_SHARES[one] for one in competing))

    def add(self, need: Need, weight: int, now_ns: int) -> WaitingRequest:
        """Queue a request. :meth:`remove` must follow."""
        ticket = WaitingRequest(need, weight)
        queue = self._queues[need]
        queue.tickets.append(ticket)
        if len(queue.tickets) == 1:
            self._schedule_queue_head(queue, now_ns)
        return ticket

    def wait_ns(self, ticket: WaitingRequest, now_ns: int) -> int | None:
        """Return how long a request must wait before checking again.

        0 means that it may be sent now, and None that another request is ahead of it.
        """
        queue = self._queues[ticket.need]
        if queue.tickets[0] is not ticket:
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
        if ticket.need in _RECURRING:
            pause_ns = 3 * ticket.weight * MINUTE_NS // (2 * self._budget.process_share_per_minute)
            queue.paced_until_ns = max(queue.paced_until_ns, now_ns - _RECURRING_BURST_NS) + pause_ns

    def remove(self, ticket: WaitingRequest, now_ns: int) -> None:
        """Remove a request that was sent or cancelled."""
        queue = self._queues[ticket.need]
        was_first = queue.tickets[0] is ticket
        queue.tickets.remove(ticket)
        if was_first and queue.tickets:
            self._schedule_queue_head(queue, now_ns)

    def _schedule_queue_head(self, queue: _Queue, now_ns: int) -> None:
        first = queue.tickets[0]
        queue.tag = self._tag + first.weight * _TAG_UNIT // _SHARES[first.need]
        queue.since_ns = now_ns
        queue.is_ready = not self._pacing_wait_ns(first, now_ns)

    def _pacing_wait_ns(self, first: WaitingRequest, now_ns: int) -> int:
        """Return a class's remaining pacing delay, which applies even if no other class waits."""
        queue = self._queues[first.need]
        if first.need is not Need.SPARE:
            return max(0, queue.paced_until_ns - now_ns)
        wait_max_ns = _SPARE_SHARE * first.weight * MINUTE_NS // self._budget.usable_per_minute
        return max(
            0, min(queue.since_ns + wait_max_ns - now_ns, self._budget.low_priority_wait_ns(first.weight, now_ns))
        )
