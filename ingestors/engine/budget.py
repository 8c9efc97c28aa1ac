"""Rate budget of one host, shared by all slots: whole numbers, weights learned from what the host reports."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from relay.protocol.backoff import backoff_ns
from relay.protocol.periods import NANOSECONDS

__all__ = ["BACKOFF_FIRST_NS", "BACKOFF_MAX_NS", "MINUTE_NS", "BudgetLimits", "HostBudget", "Jitter"]

MINUTE_NS = 60 * NANOSECONDS
BACKOFF_FIRST_NS = 5 * NANOSECONDS
BACKOFF_MAX_NS = 60 * NANOSECONDS
_MARGIN_SHARE = 10
"""1/N of a minute's weight is left to other programs on the same address."""

Jitter = Callable[[int], int]
"""Returns a whole number of [0, n)."""


@dataclass(frozen=True, slots=True)
class BudgetLimits:
    """How much a host allows: a bucket of ``burst_weight`` that fills by ``weight_per_minute``."""

    weight_per_minute: int
    burst_weight: int

    def __post_init__(self) -> None:
        assert self.burst_weight > 0  # noqa: S101 - relations of bounds
        assert self.weight_per_minute > 0  # noqa: S101 - relations of bounds


class HostBudget:
    """Token bucket with one shared pause.

    A refused request (429) pauses every caller until the time that the host named, or a growing back-off with
    jitter; afterwards the bucket starts empty, so that waiting callers go one by one. A ban (418) is kept apart:
    callers ask :meth:`banned_ns` and give their jobs back instead of waiting.

    Args:
        limits: until the host reports its own.

    Attributes:
        sharers: the processes at this address. They split the rate, unless the host reports what all have used.
    """

    def __init__(self, limits: BudgetLimits, *, jitter: Jitter) -> None:
        self._limits = limits
        self._jitter = jitter
        # In units of weight x MINUTE_NS, so that refilling is exact.
        self._tokens = limits.burst_weight * MINUTE_NS
        self._refilled_ns: int | None = None
        self._paused_until_ns = 0
        self._banned_until_ns = 0
        self._refusals = 0
        self._weights: dict[str, int] = {}
        self._in_flight = 0
        self._was_alone = False
        self._used: tuple[int, int] | None = None
        self._minute_end_ns: int | None = None
        self._minute_weight = 0
        self.sharers = 1

    @property
    def limits(self) -> BudgetLimits:
        """The limits in force."""
        return self._limits

    def set_limits(self, limits: BudgetLimits) -> None:
        """Take limits that the host or the settings give."""
        self._limits = limits
        self._tokens = min(self._tokens, limits.burst_weight * MINUTE_NS)

    def weight_of(self, endpoint: str, default: int) -> int:
        """Return the weight of an endpoint as learned, else the default."""
        return self._weights.get(endpoint, default)

    def wait_ns(self, weight: int, now_ns: int) -> int:
        """Return how long a request of this weight must wait; 0 when it may go now."""
        self._refill(now_ns)
        pause_ns = max(0, self._paused_until_ns - now_ns)
        allowed = self._limits.weight_per_minute - self._limits.weight_per_minute // _MARGIN_SHARE
        if self._minute_end_ns is not None and self._minute_weight and self._minute_weight + weight > allowed:
            pause_ns = max(pause_ns, self._minute_end_ns - now_ns)
        lacking = min(weight, self._burst()) * MINUTE_NS - self._tokens
        if lacking <= 0:
            return pause_ns
        return max(pause_ns, -(-lacking // self._rate()))

    def take(self, weight: int, now_ns: int) -> None:
        """Spend the weight of a request that goes now."""
        self._refill(now_ns)
        self._tokens -= weight * MINUTE_NS
        self._minute_weight += weight
        self._was_alone = self._in_flight == 0
        self._in_flight += 1

    def answered(self, endpoint: str, *, used_weight: int | None, now_ns: int, host_ns: int | None = None) -> None:
        """Take note of an answer and of the weight that the host says was used in this minute.

        ``host_ns`` is the answer's time by the host's clock, whose calendar minutes it counts in.
        """
        self._in_flight = max(0, self._in_flight - 1)
        alone = self._was_alone and self._in_flight == 0
        self._was_alone = False
        if used_weight is None:
            return
        minute = (now_ns if host_ns is None else host_ns) // MINUTE_NS
        if host_ns is not None:
            self._count_minute(used_weight, end_ns=now_ns + MINUTE_NS - host_ns % MINUTE_NS)
        if alone and self._used is not None and self._used[0] == minute and used_weight > self._used[1]:
            self._weights[endpoint] = used_weight - self._used[1]
        self._used = (minute, used_weight)
        left = max(0, self._limits.weight_per_minute - used_weight)
        self._tokens = min(self._tokens, left * MINUTE_NS)

    def succeeded(self) -> None:
        """Forget earlier refusals."""
        self._refusals = 0

    def refused(self, retry_after_ns: int | None, now_ns: int) -> int:
        """Pause all callers; return until when (same clock as ``now_ns``)."""
        if now_ns < self._paused_until_ns and retry_after_ns is None:
            # Requests that were in progress when the pause began are one refusal, not many.
            return self._paused_until_ns
        own_pause_ns = backoff_ns(BACKOFF_FIRST_NS, self._refusals, max_ns=BACKOFF_MAX_NS)
        self._refusals += 1
        pause_ns = own_pause_ns if retry_after_ns is None else retry_after_ns
        until_ns = now_ns + pause_ns + self._jitter(NANOSECONDS)
        self._paused_until_ns = max(self._paused_until_ns, until_ns)
        self._refill(self._paused_until_ns)
        self._tokens = min(self._tokens, 0)
        return self._paused_until_ns

    def is_paused(self, now_ns: int) -> bool:
        """Return whether a refusal's pause is in force."""
        return now_ns < self._paused_until_ns

    def ban(self, duration_ns: int, now_ns: int) -> None:
        """Note a ban of this length."""
        self._banned_until_ns = max(self._banned_until_ns, now_ns + duration_ns)

    def banned_ns(self, now_ns: int) -> int:
        """Return how long the host's ban still lasts, 0 when there is none."""
        return max(0, self._banned_until_ns - now_ns)

    def _rate(self) -> int:
        return self._share_of(self._limits.weight_per_minute)

    def _burst(self) -> int:
        return self._share_of(self._limits.burst_weight)

    def _share_of(self, weight: int) -> int:
        return weight if self._used is not None else max(1, weight // self.sharers)

    def _count_minute(self, used_weight: int, *, end_ns: int) -> None:
        ahead_ns = MINUTE_NS if self._minute_end_ns is None else end_ns - self._minute_end_ns
        if ahead_ns > MINUTE_NS // 2:
            self._minute_end_ns = end_ns
            self._minute_weight = used_weight
        elif ahead_ns > -MINUTE_NS // 2:
            # Our own count includes requests that are still on their way.
            self._minute_end_ns = end_ns
            self._minute_weight = max(self._minute_weight, used_weight)

    def _refill(self, now_ns: int) -> None:
        if self._minute_end_ns is not None and now_ns >= self._minute_end_ns:
            self._minute_end_ns = now_ns + MINUTE_NS - (now_ns - self._minute_end_ns) % MINUTE_NS
            self._minute_weight = 0
        if self._refilled_ns is None:
            self._refilled_ns = now_ns
        elapsed_ns = max(0, now_ns - self._refilled_ns)
        self._tokens = min(self._tokens + elapsed_ns * self._rate(), self._burst() * MINUTE_NS)
        self._refilled_ns = max(self._refilled_ns, now_ns)
