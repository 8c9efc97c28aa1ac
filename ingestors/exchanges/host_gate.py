"""Admission to one host for all jobs: its rate budget, pauses, bans and blocks."""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from dataclasses import replace
from functools import partial
from itertools import product

from ingestors.clock import Clock
from ingestors.engine.budget import HostBudget
from ingestors.engine.outcomes import UNEXPLAINED_403_MAX, CallOutcome, ExchangeError, OutcomeKind, blocked
from ingestors.engine.request_plan import Need, RequestScheduler, WaitingRequest
from ingestors.exchanges.activity import current_activity
from relay.observability import Counters
from relay.protocol.fetches import FetchPriority

__all__ = ["HostGate", "needed_as", "optional_endpoint"]

_NEED = ContextVar("need", default=Need.FETCH)
_REQUESTS_AT_ONCE = 16
"""For each class and priority. Slots keep fetches below it, so all fit into the HTTP pools of 100 connections."""
_WORK_AHEAD = {
    FetchPriority.REPAIR: "repairs of live feeds",
    FetchPriority.REQUEST: "short requests",
    FetchPriority.LONG_REQUEST: "long requests",
    FetchPriority.UPDATE: "updates of recordings",
    FetchPriority.BACKFILL: "back-fills",
}


class HostGate:
    """A host's rate limiter. Call :meth:`admit` before every request, and :meth:`check` with its outcome.

    Args:
        name: the exchange's name, which prefixes its counters.
        budget: the rate budget, shared by all slots.
        setting: the setting that holds the host's URL; empty when there is none.
    """

    def __init__(self, name: str, budget: HostBudget, *, clock: Clock, counters: Counters, setting: str = "") -> None:
        self._name = name.lower()
        self._clock = clock
        self._counters = counters
        self._setting = setting
        self.plan = RequestScheduler(budget)
        self._waiters: dict[WaitingRequest, asyncio.Event] = {}
        self._slots = {key: asyncio.Semaphore(_REQUESTS_AT_ONCE) for key in product(Need, FetchPriority)}
        self._unexplained_403s = Counter[str]()
        self.budget = budget
        self.host = name
        self.url = ""
        self.advice = ""
        """Extra advice for when the host blocks this location or cannot be reached."""
        self.on_answer: Callable[[str, bytes], None] | None = None
        """Called with the URL and body of every answer."""

    def request_slot(self) -> contextlib.AbstractAsyncContextManager[None]:
        """Return the context to hold from before :meth:`admit` until the answer, which limits concurrent requests.

        After a crash, a thousand feeds fill their gaps at once. Waiting in the HTTP library's pool would time them out,
        and httpcore visits all waiting requests at each change, which can take the whole event loop.
        """
        return self._slots[_NEED.get(), current_activity().priority]

    async def admit(self, weight: int) -> None:
        """Wait until the rate budget allows a request, in the priority class that :func:`needed_as` has set.

        Raises:
            ExchangeError: BANNED, without a request, for as long as a ban lasts.
        """
        activity = current_activity()
        ticket = self.plan.add(_NEED.get(), weight, self._clock.monotonic_ns(), activity.priority)
        try:
            if (wait_ns := self._wait_ns(ticket)) != 0:
                self._counters.add(f"{self._name}.waits")
                with activity.waiting(partial(self._describe_wait, ticket)):
                    await self._wait_for_turn(ticket, wait_ns)
            self.plan.take(ticket, self._clock.monotonic_ns())
        finally:
            self._waiters.pop(ticket, None)
            self.plan.remove(ticket, self._clock.monotonic_ns())
            self._wake_queue_heads()

    def check(self, outcome: CallOutcome, endpoint: str = "") -> None:
        """Update the host's back-off, ban and block state from a request's outcome.

        Raises:
            ExchangeError: unless the outcome is OK.
        """
        now_ns = self._clock.monotonic_ns()
        # Unexplained 403s are counted for the host ("") and for the endpoint, because a firewall may block a single
        # endpoint.
        scopes = {"", endpoint}
        if not outcome.is_unexplained_403:
            for scope in scopes:
                del self._unexplained_403s[scope]
        elif not self.budget.is_paused(now_ns):
            self._unexplained_403s.update(scopes)
        if outcome.kind is OutcomeKind.BLOCKED or any(
            self._unexplained_403s[one] > UNEXPLAINED_403_MAX for one in scopes
        ):
            outcome = blocked(outcome, host=self.host, setting=self._setting, advice=self.advice)
        elif outcome.is_unreachable and self.advice:
            outcome = replace(outcome, message=f"{outcome.message}; {self.advice}")
        self._counters.add(f"{self._name}.answers.{outcome.kind}")
        if outcome.kind is OutcomeKind.OK:
            self.budget.succeeded()
            return
        if outcome.kind is OutcomeKind.THROTTLED:
            # "Retry-After: 0" must not turn into a tight loop.
            self.budget.refused(outcome.wait_ns or None, now_ns)
        if outcome.kind is OutcomeKind.BANNED:
            self.budget.ban(outcome.wait_ns or 0, now_ns)
        raise ExchangeError(outcome)

    async def _wait_for_turn(self, ticket: WaitingRequest, wait_ns: int | None) -> None:
        while wait_ns != 0:
            if wait_ns is None:
                await self._waiters.setdefault(ticket, asyncio.Event()).wait()
            else:
                await self._clock.sleep_ns(wait_ns)
            wait_ns = self._wait_ns(ticket)

    def _describe_wait(self, ticket: WaitingRequest) -> str:
        exchange = self._name.upper()
        if self.budget.is_paused(self._clock.monotonic_ns()):
            return f"the end of a pause, because {exchange} has refused requests as too frequent"
        ahead = [_WORK_AHEAD[one] for one in self.plan.waiting_fetches if one < ticket.priority]
        if any(one.need in (Need.FEED, Need.POLL) and one is not ticket for one in self.plan.firsts):
            ahead.insert(0, "snapshots and polls")
        behind = f", behind {' and '.join(ahead)}" if ahead else ""
        return f"the rate limit of {exchange}{behind}"

    def _wait_ns(self, ticket: WaitingRequest) -> int | None:
        now_ns = self._clock.monotonic_ns()
        if banned_ns := self.budget.ban_remaining_ns(now_ns):
            raise ExchangeError(CallOutcome(OutcomeKind.BANNED, f"{self.host} has banned this address", banned_ns))
        return self.plan.wait_ns(ticket, now_ns)

    def _wake_queue_heads(self) -> None:
        for first in self.plan.firsts:
            if (event := self._waiters.pop(first, None)) is not None:
                event.set()


@contextlib.contextmanager
def needed_as(need: Need) -> Iterator[None]:
    """Set the priority class of all requests inside the ``with`` block, so that adapters need not pass it on."""
    token = _NEED.set(need)
    try:
        yield
    finally:
        _NEED.reset(token)


@contextlib.contextmanager
def optional_endpoint() -> Iterator[None]:
    """Suppress the failure of a request that the caller can do without, unless it concerns the whole host."""
    try:
        yield
    except ExchangeError as error:
        if error.outcome.kind in (OutcomeKind.THROTTLED, OutcomeKind.BANNED, OutcomeKind.BLOCKED):
            raise
