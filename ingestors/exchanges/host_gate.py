"""Admission to one host for all jobs: its rate budget, pauses, bans and blocks."""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import replace

from ingestors.clock import Clock
from ingestors.engine.budget import MINUTE_NS, HostBudget
from ingestors.engine.outcomes import UNEXPLAINED_403_MAX, CallOutcome, ExchangeError, OutcomeKind, blocked
from relay.observability import Counters

__all__ = ["HostGate", "optional_endpoint"]


_BACKGROUND_SHARE = 3
"""Background requests get 1/N of the budget."""


class HostGate:
    """Every request to a host passes :meth:`admit`, and every outcome :meth:`check`.

    Args:
        name: of the exchange; the prefix of its counters.
        budget: shared by all slots.
        setting: the setting that holds the host's URL; empty when there is none.
    """

    def __init__(self, name: str, budget: HostBudget, *, clock: Clock, counters: Counters, setting: str = "") -> None:
        self._name = name.lower()
        self._clock = clock
        self._counters = counters
        self._setting = setting
        self._queue = asyncio.Lock()
        self._background_queue = asyncio.Lock()
        self._background_due_ns = 0
        self.background_pause_ns = 0
        """The longest pause that a background request has called for."""
        self._unexplained = Counter[str]()
        self.budget = budget
        self.host = name
        self.url = ""
        self.advice = ""
        """Extra advice for when the host blocks this location or cannot be reached."""
        self.on_answer: Callable[[str, bytes], None] | None = None
        """Called with the URL and body of every answer."""

    async def admit(self, weight: int, *, is_background: bool = False) -> None:
        """Wait for the budget, first come first served.

        Raises:
            ExchangeError: BANNED, without a request, for as long as a ban lasts.
        """
        if is_background:
            await self._pace_background(weight)
        async with self._queue:
            while True:
                now_ns = self._clock.monotonic_ns()
                if banned_ns := self.budget.banned_ns(now_ns):
                    raise ExchangeError(
                        CallOutcome(OutcomeKind.BANNED, f"{self.host} has banned this address", banned_ns)
                    )
                wait_ns = self.budget.wait_ns(weight, now_ns)
                if wait_ns == 0:
                    self.budget.take(weight, now_ns)
                    return
                self._counters.add(f"{self._name}.waits")
                await self._clock.sleep_ns(wait_ns)

    def check(self, outcome: CallOutcome, endpoint: str = "") -> None:
        """Apply an outcome to the whole host.

        Raises:
            ExchangeError: unless the outcome is OK.
        """
        now_ns = self._clock.monotonic_ns()
        # Counted for the host ("") and for the endpoint, which a firewall may refuse while the others answer.
        scopes = {"", endpoint}
        if not outcome.is_unexplained_403:
            for scope in scopes:
                del self._unexplained[scope]
        elif not self.budget.is_paused(now_ns):
            self._unexplained.update(scopes)
        if outcome.kind is OutcomeKind.BLOCKED or any(self._unexplained[one] > UNEXPLAINED_403_MAX for one in scopes):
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

    async def _pace_background(self, weight: int) -> None:
        async with self._background_queue:
            if (wait_ns := self._background_due_ns - self._clock.monotonic_ns()) > 0:
                await self._clock.sleep_ns(wait_ns)
            interval_ns = _BACKGROUND_SHARE * weight * MINUTE_NS // self.budget.limits.weight_per_minute
            self.background_pause_ns = max(self.background_pause_ns, interval_ns)
            self._background_due_ns = self._clock.monotonic_ns() + interval_ns


@contextlib.contextmanager
def optional_endpoint() -> Iterator[None]:
    """Suppress the failure of a request that the caller can do without, unless it concerns the whole host."""
    try:
        yield
    except ExchangeError as error:
        if error.outcome.kind in (OutcomeKind.THROTTLED, OutcomeKind.BANNED, OutcomeKind.BLOCKED):
            raise
