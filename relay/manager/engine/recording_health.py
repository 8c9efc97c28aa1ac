"""What keeps a standing recording from being complete, and for how long. No I/O."""

from __future__ import annotations

import json
import uuid
from collections.abc import Callable, Iterable, Iterator, Mapping

from relay.manager.engine.recordings import Entry
from relay.protocol.kinds.registry import TICK
from relay.protocol.periods import NANOSECONDS
from relay.protocol.recordings import BARS
from relay.protocol.times import format_ns
from relay.protocol.topics import feed_name
from relay.protocol.user_events import LOCAL_USER
from relay.protocol.v1.recording_pb2 import RecordingProblem, RecordingState
from relay.protocol.v1.user_event_pb2 import EVENT_ERROR, DeliverySpec, UserEvent

__all__ = ["STALL_NS", "RecordingHealth"]

STALL_NS = 120 * NANOSECONDS
"""Longer than a restart of the platform or a reconnect takes."""
_PROBLEMS_MAX, _REASON_MAX = 100, 500
_Place = tuple[str, str, int]


class RecordingHealth:
    """Times each problem, and reports each stall once.

    Args:
        feed_problem: returns why a feed receives nothing; empty if it runs.
        bar_failures: by ticker and period.

    Attributes:
        stalled: the keys of the entries with a problem that is older than ``STALL_NS``.
    """

    def __init__(self, feed_problem: Callable[[str], str], bar_failures: Mapping[tuple[str, int], str]) -> None:
        self._feed_problem, self._bar_failures = feed_problem, bar_failures
        self._since_ns: dict[str, dict[_Place, int]] = {}
        self.stalled: set[str] = set()

    def check(self, entries: Iterable[Entry], now_ns: int) -> list[UserEvent]:
        """Return an event for each entry that has stalled since the last call."""
        events, stalled, since_ns = [], set(), {}
        for entry in entries:
            problems = self._problems(entry, now_ns)
            since_ns[entry.key] = {(one.ticker, one.kind, one.period_seconds): one.since for one in problems}
            if problems and now_ns - problems[0].since >= STALL_NS:
                stalled.add(entry.key)
                events += [_event(entry, problems, now_ns)] * (entry.key not in self.stalled)
        self._since_ns, self.stalled = since_ns, stalled
        return events

    def state(self, entry: Entry, now_ns: int) -> RecordingState:
        """Return an entry as clients see it."""
        problems = self._problems(entry, now_ns)
        return RecordingState(
            recording=entry.recording,
            tickers=entry.tickers,
            problems=problems[:_PROBLEMS_MAX],
            problem_count=len(problems),
            is_stalled=bool(problems) and now_ns - problems[0].since >= STALL_NS,
        )

    def _problems(self, entry: Entry, now_ns: int) -> list[RecordingProblem]:
        """Oldest first."""
        since_ns = self._since_ns.get(entry.key, {})
        problems = [
            RecordingProblem(
                ticker=place[0],
                kind=place[1],
                period_seconds=place[2],
                reason=reason[:_REASON_MAX],
                since=since_ns.get(place, now_ns),
            )
            for place, reason in self._reasons(entry)
            if reason
        ]
        return sorted(problems, key=lambda problem: problem.since)

    def _reasons(self, entry: Entry) -> Iterator[tuple[_Place, str]]:
        yield ("", "", 0), entry.problem
        for ticker in entry.tickers:
            past = self._bar_failures.get((ticker, 0), "") if entry.recording.since else ""
            for kind in entry.recording.kinds:
                yield (ticker, kind, 0), self._feed_problem(feed_name(ticker, kind)) or past * (kind == TICK.name)
            for period in entry.recording.periods:
                yield (ticker, BARS, period), self._bar_failures.get((ticker, period), "")


def _event(entry: Entry, problems: list[RecordingProblem], now_ns: int) -> UserEvent:
    first = problems[0]
    payload = {
        "stalled_recording": entry.recording.name,
        "since": format_ns(first.since),
        "ticker": first.ticker or None,
        "reason": first.reason,
        "problems": len(problems),
    }
    return UserEvent(
        user_id=entry.recording.notify_user or LOCAL_USER,
        event_id=str(uuid.uuid5(uuid.NAMESPACE_OID, f"{entry.key} {first.since}")),
        timestamp=now_ns // 1_000_000,
        event_type=EVENT_ERROR,
        payload=json.dumps(payload).encode(),
        delivery=DeliverySpec(priority=DeliverySpec.CRITICAL),
    )
