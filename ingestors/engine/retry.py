"""How a job continues after a failed call: again, later, not at all, or elsewhere."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from ingestors.engine.outcomes import CallOutcome, OutcomeKind
from relay.model.periods import SECOND_NS
from relay.protocol.backoff import backoff_ns

__all__ = ["GiveUp", "RetryPolicy", "ReturnJobUntilUnbanned", "TryAgain"]

_TRIES_MAX = {OutcomeKind.TRANSIENT: 5, OutcomeKind.MAINTENANCE: 10, OutcomeKind.UNKNOWN: 2}
_FIRST_WAIT_NS = {OutcomeKind.MAINTENANCE: 10 * SECOND_NS}
_WAIT_NS = SECOND_NS // 2
_WAIT_NS_MAX = 60 * SECOND_NS


@dataclass(frozen=True, slots=True)
class TryAgain:
    """Make the same call again after this time."""

    wait_ns: int


@dataclass(frozen=True, slots=True)
class GiveUp:
    """End the job with this error."""

    code: str
    message: str


@dataclass(frozen=True, slots=True)
class ReturnJobUntilUnbanned:
    """Give the job back: the exchange has banned this address for this time."""

    duration_ns: int


class RetryPolicy:
    """Decides how to handle the failures of one call. Throttling never ends a job; the host's budget sets the wait.

    Args:
        jitter: returns a whole number of [0, n).
    """

    def __init__(self, *, jitter: Callable[[int], int]) -> None:
        self._jitter = jitter
        self._failures = 0

    def judge(self, outcome: CallOutcome) -> TryAgain | GiveUp | ReturnJobUntilUnbanned:
        """Return whether to retry, give up, or return the job to the manager."""
        if outcome.kind is OutcomeKind.THROTTLED:
            return TryAgain(0)
        if outcome.kind is OutcomeKind.BANNED:
            return ReturnJobUntilUnbanned(outcome.wait_ns or SECOND_NS)
        self._failures += 1
        if self._failures >= _TRIES_MAX.get(outcome.kind, 1):
            return GiveUp(outcome.code, outcome.message)
        if outcome.wait_ns is not None:
            return TryAgain(outcome.wait_ns)
        step_ns = backoff_ns(_FIRST_WAIT_NS.get(outcome.kind, _WAIT_NS), self._failures - 1, max_ns=_WAIT_NS_MAX)
        return TryAgain(step_ns + self._jitter(step_ns))
