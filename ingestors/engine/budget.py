"""Rate budget of one host, shared by all slots: whole numbers, weights learned from what the host reports."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

from relay.model.periods import MINUTE_NS, SECOND_NS
from relay.protocol.backoff import backoff_ns

__all__ = ["BACKOFF_FIRST_NS", "BACKOFF_MAX_NS", "BudgetLimits", "BudgetUse", "HostBudget", "Jitter"]

BACKOFF_FIRST_NS = 5 * SECOND_NS
BACKOFF_MAX_NS = 60 * SECOND_NS
_MARGIN_SHARE = 10
"""1/N of a minute's weight is left to other programs on the same address."""
_LEAD_SHARE = 4
"""1/N of the per-minute request weight is available as a minute starts. The rest is released evenly during it."""
_OBSERVED_NS = 15 * SECOND_NS
_CLOSE_NS = SECOND_NS // 2
"""The longest time between two responses for learning an endpoint's weight from the rise in reported usage.

Over a longer time, the requests of other programs distort that rise.
"""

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


class _UsedWeightReport(NamedTuple):
    minute: int
    weight: int
    time_ns: int


class BudgetUse(NamedTuple):
    """The budget state that other processes inherit: when the bucket is full, and when a pause and a ban end."""

    full_ns: int = 0
    paused_until_ns: int = 0
    banned_until_ns: int = 0

    def shifted(self, shift_ns: int) -> BudgetUse:
        """Return a copy with its times shifted."""
        return BudgetUse(*(time_ns and time_ns + shift_ns for time_ns in self))


class HostBudget:
    """Token bucket with one shared pause.

    A refused request (429) pauses every caller until the time that the host named, or a growing back-off with
    jitter; afterwards the bucket starts empty, so that waiting callers go one by one. A ban (418) is kept apart:
    callers ask :meth:`ban_remaining_ns` and give their jobs back instead of waiting.

    If the host reports the address's use in the current minute, requests are paced so that this total rises linearly.
    So no request waits for the next minute, and other programs' use reduces ours.

    Args:
        limits: the limits to use until the host reports its own.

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
        self._used: _UsedWeightReport | None = None
        self._differences: dict[str, int] = {}
        self._reported_weight = 0
        self._own_weight = 0
        self._first_report: _UsedWeightReport | None = None
        """The host's first usage report of this minute, minus this process's own use."""
        self._others_per_minute = 0
        self._minute_end_ns: int | None = None
        self._minute_weight = 0
        self.sharers = 1

    @property
    def limits(self) -> BudgetLimits:
        """The limits in force."""
        return self._limits

    @property
    def usable_per_minute(self) -> int:
        """The weight that this process can use in a minute, if no other program takes any."""
        return self._refill_per_minute() if self._minute_end_ns is None else self._allowed_weight_per_minute()

    @property
    def process_share_per_minute(self) -> int:
        """The weight of a minute, split evenly among the processes at this address."""
        return max(1, self._limits.weight_per_minute // self.sharers)

    @property
    def free_per_minute(self) -> int:
        """:attr:`usable_per_minute` minus the recent usage of other programs, but at least a tenth of it."""
        return max(self.usable_per_minute - self._others_per_minute, self.usable_per_minute // 10)

    @property
    def use(self) -> BudgetUse:
        """The budget state to share with other processes, which outlasts this one."""
        lacking = max(0, self._burst_weight_share() * MINUTE_NS - self._tokens)
        full_ns = 0 if self._refilled_ns is None else self._refilled_ns + lacking // self._refill_per_minute()
        return BudgetUse(full_ns, self._paused_until_ns, self._banned_until_ns)

    def inherit(self, use: BudgetUse, now_ns: int, *, has_ended: bool) -> None:
        """Adopt the pause and ban of another process at this address, and its token count if it has ended."""
        self._paused_until_ns = max(self._paused_until_ns, use.paused_until_ns)
        self._banned_until_ns = max(self._banned_until_ns, use.banned_until_ns)
        if has_ended and use.full_ns > now_ns and self._used is None:
            self._refill(now_ns)
            left = self._burst_weight_share() * MINUTE_NS - (use.full_ns - now_ns) * self._refill_per_minute()
            self._tokens = min(self._tokens, max(0, left))

    def set_limits(self, limits: BudgetLimits) -> None:
        """Replace the limits with those from the host or the settings."""
        self._limits = limits
        self._tokens = min(self._tokens, limits.burst_weight * MINUTE_NS)

    def weight_of(self, endpoint: str, default: int) -> int:
        """Return the weight of an endpoint as learned, else the default."""
        return self._weights.get(endpoint, default)

    def wait_ns(self, weight: int, now_ns: int) -> int:
        """Return how long a request of this weight must wait; 0 when it may go now."""
        self._refill(now_ns)
        pause_ns = max(0, self._paused_until_ns - now_ns)
        if self._minute_weight:
            pause_ns = max(
                pause_ns, self._linear_wait_ns(weight, now_ns, lead=self._allowed_weight_per_minute() // _LEAD_SHARE)
            )
        lacking = min(weight, self._burst_weight_share()) * MINUTE_NS - self._tokens
        if lacking <= 0:
            return pause_ns
        return max(pause_ns, -(-lacking // self._refill_per_minute()))

    def low_priority_wait_ns(self, weight: int, now_ns: int) -> int:
        """Return how long a low-priority request must wait, so that it uses only budget that no process has needed."""
        self._refill(now_ns)
        return self._linear_wait_ns(weight, now_ns, lead=0)

    def take(self, weight: int, now_ns: int) -> None:
        """Spend the weight of a request that goes now."""
        self._refill(now_ns)
        self._tokens -= weight * MINUTE_NS
        self._minute_weight += weight
        self._own_weight += weight
        self._was_alone = self._in_flight == 0
        self._in_flight += 1

    def answered(self, endpoint: str, *, used_weight: int | None, now_ns: int, host_ns: int | None = None) -> None:
        """Record an answer, and the weight that the host reports as used in this minute.

        ``host_ns`` is the answer's time by the host's clock, whose calendar minutes it counts in.
        """
        self._in_flight = max(0, self._in_flight - 1)
        alone = self._was_alone and self._in_flight == 0
        self._was_alone = False
        if used_weight is None:
            return
        if host_ns is not None and host_ns % MINUTE_NS < SECOND_NS and self._minute_end_ns is not None:
            # Ignore a report in a minute's first second. It may be the previous minute's total, which would block all
            # requests.
            return
        minute = (now_ns if host_ns is None else host_ns) // MINUTE_NS
        if host_ns is not None:
            self._record_minute_usage(used_weight, end_ns=now_ns + MINUTE_NS - host_ns % MINUTE_NS)
        self._estimate_external_usage(_UsedWeightReport(minute, used_weight - self._own_weight, now_ns))
        last = self._used
        if alone and last is not None and last.minute == minute and used_weight > last.weight:
            self._learn_endpoint_weight(
                endpoint, used_weight - last.weight, is_close=now_ns - last.time_ns <= _CLOSE_NS
            )
        self._used = _UsedWeightReport(minute, used_weight, now_ns)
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
        until_ns = now_ns + pause_ns + self._jitter(SECOND_NS)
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

    def ban_remaining_ns(self, now_ns: int) -> int:
        """Return how long the host's ban still lasts, 0 when there is none."""
        return max(0, self._banned_until_ns - now_ns)

    def _learn_endpoint_weight(self, endpoint: str, difference: int, *, is_close: bool) -> None:
        """Learn an endpoint's weight from the rise in reported use, an upper bound that includes other programs."""
        is_repeated = is_close and self._differences.get(endpoint) == difference
        if is_repeated or difference < self._weights.get(endpoint, 0):
            self._weights[endpoint] = difference
        if is_close:
            self._differences[endpoint] = difference

    def _estimate_external_usage(self, report: _UsedWeightReport) -> None:
        first = self._first_report
        if first is None or first.minute != report.minute:
            self._first_report = report
        elif (elapsed_ns := report.time_ns - first.time_ns) >= _OBSERVED_NS:
            self._others_per_minute = max(0, report.weight - first.weight) * MINUTE_NS // elapsed_ns

    def _allowed_weight_per_minute(self) -> int:
        return self._limits.weight_per_minute - self._limits.weight_per_minute // _MARGIN_SHARE

    def _linear_wait_ns(self, weight: int, now_ns: int, *, lead: int) -> int:
        """Return the wait until a request fits an allowance that rises linearly over the minute from ``lead``."""
        if self._minute_end_ns is None:
            return 0
        allowed = self._allowed_weight_per_minute()
        left = max(0, allowed - self._minute_weight - weight)
        return max(0, self._minute_end_ns - left * MINUTE_NS // (allowed - lead) - now_ns)

    def _refill_per_minute(self) -> int:
        return self._per_process_share(self._limits.weight_per_minute)

    def _burst_weight_share(self) -> int:
        return self._per_process_share(self._limits.burst_weight)

    def _per_process_share(self, weight: int) -> int:
        return weight if self._used is not None else max(1, weight // self.sharers)

    def _record_minute_usage(self, used_weight: int, *, end_ns: int) -> None:
        ahead_ns = MINUTE_NS if self._minute_end_ns is None else end_ns - self._minute_end_ns
        if ahead_ns > MINUTE_NS // 2:
            self._minute_end_ns = end_ns
            self._minute_weight = self._reported_weight = used_weight
        elif ahead_ns > -MINUTE_NS // 2:
            self._minute_end_ns = end_ns
            self._reported_weight = max(self._reported_weight, used_weight)
            # Our own count includes requests that are still on their way.
            self._minute_weight = max(self._reported_weight, self._minute_weight if self._in_flight else 0)

    def _refill(self, now_ns: int) -> None:
        if self._minute_end_ns is not None and now_ns >= self._minute_end_ns:
            self._minute_end_ns = now_ns + MINUTE_NS - (now_ns - self._minute_end_ns) % MINUTE_NS
            self._minute_weight = self._reported_weight = 0
        if self._refilled_ns is None:
            self._refilled_ns = now_ns
        elapsed_ns = max(0, now_ns - self._refilled_ns)
        self._tokens = min(
            self._tokens + elapsed_ns * self._refill_per_minute(), self._burst_weight_share() * MINUTE_NS
        )
        self._refilled_ns = max(self._refilled_ns, now_ns)
