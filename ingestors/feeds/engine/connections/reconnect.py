"""When an address may connect: waits with jitter, one probe during an outage, and the exchange's window of attempts."""

from __future__ import annotations

from bisect import bisect_right
from collections import deque
from collections.abc import Hashable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from ingestors.engine.budget import Jitter
from ingestors.engine.outcomes import CallOutcome, OutcomeKind
from ingestors.feeds.engine.connections.commands import PlanRules
from ingestors.feeds.engine.values import LiveLimits
from relay.model.periods import SECOND_NS
from relay.protocol.backoff import backoff_ns

__all__ = ["ConnectGate", "ConnectPriority", "retry_wait_ns"]

_REFUSALS = (OutcomeKind.THROTTLED, OutcomeKind.BANNED, OutcomeKind.BLOCKED, OutcomeKind.MAINTENANCE)
_MARGIN_SHARE = 10
"""1/N of the attempts in a window is left to other programs at the address."""
_PROBE_SHARE = 4
"""Retries that reach the exchange use at most 1/N of its allowed connection attempts."""
_PROBE_NS = 5 * SECOND_NS
"""How long a pending probe blocks other connection attempts."""
_PROBE_EVERY_NS = 5 * SECOND_NS
"""The longest wait between probes that the exchange answers with an error, unless its limit allows fewer."""
_LOST_PROBE_NS = SECOND_NS
"""How long a pending probe blocks others while the exchange is unreachable, when it is probably lost."""
_ASKING_NS = SECOND_NS // 2
"""A waiting connection loses its place in the queue if it does not ask again within this time."""


def retry_wait_ns(failures: int, rules: PlanRules, jitter: Jitter) -> int:
    """Return the wait before the next attempt: almost none at first, then doubling, with half of it random."""
    if failures <= 1:
        return jitter(rules.retry_first_ns + 1)
    return _with_jitter(backoff_ns(rules.retry_ns, failures - 2, max_ns=rules.retry_max_ns), jitter)


class ConnectPriority(NamedTuple):
    """A waiting connection's priority; the highest connects first.

    Attributes:
        is_missed: its tickers have no working connection.
        has_no_books: books go last, because they need the most connections and also a snapshot.
        activity: messages a second on the previous connection.
    """

    is_missed: bool = True
    has_no_books: bool = True
    activity: int = 0


class _WaitingConnection(NamedTuple):
    endpoint: Hashable
    rank: ConnectPriority
    asked_ns: int


@dataclass(slots=True)
class _FailingEndpoint:
    """An endpoint whose last attempt has failed.

    Attributes:
        is_alone: only this endpoint fails: another one has connected between its failures.
        closed_until_ns: the end of the maintenance that it has announced.
        backoff_until_ns: the end of our own wait, after a maintenance without an announced end.
    """

    first_ns: int
    last_ns: int
    is_alone: bool = False
    closed_until_ns: int = 0
    backoff_until_ns: int = 0


class ConnectGate:
    """Admits connection attempts to one host. After a failure, it admits one probe at a time until one succeeds.

    One endpoint of a host can fail by itself, so the endpoints take turns to probe.

    Attributes:
        failure: why the last attempt has failed; empty after a success.
        paused_until_ns: the end of a pause that the exchange has imposed.
    """

    def __init__(self, limits: LiveLimits) -> None:
        self._limits = limits
        self._reached: deque[int] = deque()
        self._trying: dict[Hashable, int] = {}
        self._asking: dict[Hashable, _WaitingConnection] = {}
        self._endpoints: dict[Hashable, Hashable] = {}
        """The endpoint of each pending connection attempt."""
        self._failing: dict[Hashable, _FailingEndpoint] = {}
        self._others_ns: Sequence[int] = ()
        self._sharers = 1
        self._failures = 0
        self._refusals = 0
        self._failed_ns: int | None = None
        self._succeeded_ns = 0
        self._probe_ns = 0
        self._probe_timeout_ns = _PROBE_NS
        self.failure = ""
        self.paused_until_ns = 0

    @property
    def recent_attempt_times_ns(self) -> tuple[int, ...]:
        """The times of the recent attempts that the exchange has counted, or may yet count."""
        return (*self._reached, *self._trying.values())

    def share(self, others_ns: Sequence[int], *, sharers: int, paused_until_ns: int) -> None:
        """Record the attempts and pauses of the other processes at this address, including ended ones."""
        self._others_ns = sorted(others_ns)
        self._sharers = sharers
        self.paused_until_ns = max(self.paused_until_ns, paused_until_ns)

    def admits(
        self, key: Hashable, rank: ConnectPriority, now_ns: int, *, room: int, endpoint: Hashable = None
    ) -> bool:
        """Return whether an attempt may go now. Ask at every tick until it may; then :meth:`finished` must follow.

        Args:
            room: for how many attempts the address's other limits have room.
            endpoint: the same for the connections of one kind and segment.
        """
        failing = self._failing.get(endpoint)
        if failing is not None and now_ns < max(failing.closed_until_ns, failing.backoff_until_ns):
            return False
        self._asking[key] = _WaitingConnection(endpoint, rank, now_ns)
        room = min(room, self.remaining_attempts(now_ns))
        if self._failures:
            is_probing = any(now_ns - began_ns < self._probe_timeout_ns for began_ns in self._trying.values())
            room = min(room, 0 if is_probing or now_ns < self._probe_ns else 1)
        if room <= 0 or now_ns < self.paused_until_ns:
            return False
        place = self._priority(self._asking[key])
        ahead = sum(
            now_ns - other.asked_ns < _ASKING_NS and self._priority(other) > place for other in self._asking.values()
        )
        if ahead >= room:
            return False
        del self._asking[key]
        self._trying[key] = now_ns
        self._endpoints[key] = endpoint
        return True

    def remaining_attempts(self, now_ns: int) -> int:
        """Return how many attempts the exchange's window has room for."""
        since_ns = now_ns - self._limits.connects_window_ns
        while self._reached and self._reached[0] <= since_ns:
            self._reached.popleft()
        own = len(self._reached) + sum(began_ns > since_ns for began_ns in self._trying.values())
        others = len(self._others_ns) - bisect_right(self._others_ns, since_ns)
        most = self._limits.connects_max - self._limits.connects_max // _MARGIN_SHARE
        # The other processes' reports lag, so each process also stays within an equal share.
        return min(most - own - others, max(1, most // self._sharers) - own)

    def finished(self, key: Hashable, now_ns: int) -> None:
        """Record a finished or cancelled attempt at the current time, since the exchange may only just have seen it."""
        self._asking.pop(key, None)
        self._endpoints.pop(key, None)
        if self._trying.pop(key, None) is not None:
            self._reached.append(now_ns)

    def succeeded(self, key: Hashable, now_ns: int) -> None:
        """Record a successful attempt, and end the back-off of the other connections."""
        self._failing.pop(self._endpoints.get(key), None)
        for other in self._failing.values():
            if not other.is_alone:
                other.backoff_until_ns = 0
        self.finished(key, now_ns)
        self._failures = 0
        self._refusals = 0
        self._succeeded_ns = now_ns
        self.failure = ""

    def failed(self, key: Hashable, outcome: CallOutcome, now_ns: int, *, rules: PlanRules, jitter: Jitter) -> None:
        """Back off after a failed attempt. One that never reached the exchange uses no quota and is retried soon."""
        began_ns = self._trying.pop(key, now_ns)
        if not outcome.is_unreachable:
            self._reached.append(now_ns)
        elif began_ns < self._succeeded_ns:
            # Ignore the failure, because another attempt has succeeded since this one began.
            return
        self.failure = outcome.message
        failing = self._failing.setdefault(self._endpoints.get(key), _FailingEndpoint(now_ns, now_ns))
        failing.last_ns = now_ns
        failing.is_alone = failing.first_ns < self._succeeded_ns
        # Attempts that were under way together are one failure, not many.
        is_new = not self._failures or self._failed_ns is None or began_ns > self._failed_ns
        self._failed_ns = now_ns
        self._failures += is_new
        sustained_ns = _PROBE_SHARE * self._limits.connects_window_ns // self._limits.connects_max
        probe_every_ns = max(_PROBE_EVERY_NS, sustained_ns)
        if outcome.kind in _REFUSALS:
            self._refusals += is_new or not self._refusals
            longest_ns = backoff_ns(rules.refused_ns, self._refusals - 1, max_ns=rules.retry_max_ns)
            wait_ns = _with_jitter(longest_ns, jitter) if outcome.wait_ns is None else outcome.wait_ns
            if outcome.kind is not OutcomeKind.MAINTENANCE:
                self.paused_until_ns = max(self.paused_until_ns, now_ns + wait_ns)
            elif outcome.wait_ns is None:
                failing.backoff_until_ns = now_ns + min(wait_ns, probe_every_ns)
            else:
                failing.closed_until_ns = now_ns + wait_ns
        retry_ns = retry_wait_ns(self._failures, rules, jitter)
        if outcome.is_unreachable:
            self._probe_timeout_ns = _LOST_PROBE_NS
            self._probe_ns = began_ns + min(retry_ns, rules.retry_ns)
        else:
            self._probe_timeout_ns = _PROBE_NS
            self._probe_ns = now_ns + min(retry_ns, probe_every_ns)

    def _priority(self, asking: _WaitingConnection) -> tuple[int, ConnectPriority]:
        """Return a waiting connection's sort key; the highest goes first."""
        failing = self._failing.get(asking.endpoint)
        if failing is not None and (failing.is_alone or self._failures):
            return -1 - failing.last_ns, asking.rank
        return 0, asking.rank


def _with_jitter(wait_ns: int, jitter: Jitter) -> int:
    half = wait_ns // 2
    return half + jitter(half + 1)
