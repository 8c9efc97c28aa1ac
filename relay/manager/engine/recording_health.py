"""What keeps a standing recording from being complete, and for how long. No I/O."""

from __future__ import annotations

import json
import uuid
from collections.abc import Iterable, Iterator, Mapping
from enum import StrEnum
from typing import NamedTuple, Protocol

from relay.manager.engine.promises import Series
from relay.manager.engine.recordings import Entry
from relay.manager.engine.sink_watch import SinkWatch
from relay.protocol.periods import NANOSECONDS
from relay.protocol.recordings import BARS, has_fetched_series, live_kinds
from relay.protocol.times import format_ns
from relay.protocol.topics import feed_name
from relay.protocol.user_events import LOCAL_USER
from relay.protocol.v1.recording_pb2 import RecordingProblem, RecordingState
from relay.protocol.v1.user_event_pb2 import EVENT_ERROR, DeliverySpec, UserEvent

__all__ = ["STALL_NS", "Cause", "FeedStates", "Problem", "RecordingHealth", "restart_event"]

STALL_NS = 120 * NANOSECONDS
"""Longer than a restart of the platform or a reconnect takes."""
_PROBLEMS_MAX = 100
_REASON_MAX = 500


class Cause(StrEnum):
    """Where a recording's data are held up."""

    STUCK = "stuck"
    """The feed receives nothing."""
    REFUSED = "refused"
    """The event log does not take its records."""
    BEHIND = "behind"
    """What it has received is not in the tables."""
    UNFETCHED = "unfetched"
    """Markets, bars or past rows cannot be fetched."""


class _Place(NamedTuple):
    """Where a problem is. All fields are empty for a problem of the whole entry."""

    ticker: str = ""
    kind: str = ""
    period_seconds: int = 0


class Problem(NamedTuple):
    """One thing that is wrong with a recording."""

    place: _Place
    cause: Cause
    reason: str
    since_ns: int

    def is_failure(self, now_ns: int) -> bool:
        """Return whether it is more than the wait that a start or a reconnect brings."""
        return self.cause in (Cause.REFUSED, Cause.BEHIND) or now_ns - self.since_ns >= STALL_NS


class FeedStates(Protocol):
    """What the ingestors have reported, by the name of a feed."""

    def problem_of(self, feed: str) -> str:
        """Return why a feed receives nothing; empty if it runs."""

    def log_error_of(self, feed: str) -> str:
        """Return why the event log refuses its records; empty if it takes them."""

    def newest_of(self, feed: str) -> int:
        """Return the time of its newest message; 0 if there is none."""

    def has_standby(self, feed: str) -> bool:
        """Return whether another ingestor holds its recent messages."""


class RecordingHealth:
    """Times each problem, and reports each stall once. Every view of a recording's health comes from here.

    Args:
        fetch_failures: why a series cannot be fetched.

    Attributes:
        problems: of each entry at the last :meth:`check`, by its key, oldest first.
        stalled: the keys of the entries with a problem that is older than ``STALL_NS``.
        read_error: why the tables could not tell what is to be fetched; empty if they could.
    """

    def __init__(self, feeds: FeedStates, sink: SinkWatch, fetch_failures: Mapping[Series, str]) -> None:
        self._feeds = feeds
        self._sink = sink
        self._fetch_failures = fetch_failures
        self.problems: dict[str, list[Problem]] = {}
        self.stalled: set[str] = set()
        self.read_error = ""

    def check(self, entries: Iterable[Entry], now_ns: int) -> list[UserEvent]:
        """Return an event for each entry that has stalled since the last call."""
        events: list[UserEvent] = []
        stalled: set[str] = set()
        found: dict[str, list[Problem]] = {}
        for entry in entries:
            problems = found[entry.key] = self._problems(entry, now_ns)
            if not _is_stalled(problems, now_ns):
                continue
            stalled.add(entry.key)
            if entry.key not in self.stalled:
                events.append(_stall_event(entry, problems, now_ns))
        self.problems = found
        self.stalled = stalled
        return events

    def state(self, entry: Entry, now_ns: int) -> RecordingState:
        """Return an entry as clients see it."""
        problems = self._problems(entry, now_ns)
        wanted = entry.feeds if entry.recording.standby else []
        shown = [
            RecordingProblem(**one.place._asdict(), reason=one.reason, since=one.since_ns)
            for one in problems[:_PROBLEMS_MAX]
        ]
        return RecordingState(
            recording=entry.recording,
            tickers=entry.tickers,
            problems=shown,
            problem_count=len(problems),
            is_stalled=_is_stalled(problems, now_ns),
            feeds_without_standby=sum(not self._feeds.has_standby(feed) for feed in wanted),
        )

    def _problems(self, entry: Entry, now_ns: int) -> list[Problem]:
        """Return an entry's problems, oldest first. A problem keeps its start time when only its cause changes."""
        known_ns = {one.place: one.since_ns for one in self.problems.get(entry.key, ())}
        problems = [
            one._replace(reason=one.reason[:_REASON_MAX], since_ns=min(one.since_ns, known_ns.get(one.place, now_ns)))
            for one in self._present(entry, now_ns)
        ]
        return sorted(problems, key=lambda problem: problem.since_ns)

    def _present(self, entry: Entry, now_ns: int) -> Iterator[Problem]:
        recording = entry.recording
        if entry.problem:
            yield Problem(_Place(), Cause.UNFETCHED, entry.problem, now_ns)
        elif self.read_error and (has_fetched_series(recording) or recording.since or "*" in recording.name):
            yield Problem(_Place(), Cause.UNFETCHED, f"the tables cannot be read: {self.read_error}", now_ns)
        live = live_kinds(recording)
        for ticker in entry.tickers:
            for kind in entry.kinds_of(ticker):
                place = _Place(ticker, kind)
                problem = self._of_feed(place, now_ns) if kind in live else None
                reason = self._fetch_failures.get(Series(ticker, kind))
                if problem is not None:
                    yield problem
                elif reason and (recording.since or kind not in live):
                    yield Problem(place, Cause.UNFETCHED, reason, now_ns)
            for period in entry.periods_of(ticker):
                if reason := self._fetch_failures.get(Series(ticker, BARS, period)):
                    yield Problem(_Place(ticker, BARS, period), Cause.UNFETCHED, reason, now_ns)

    def _of_feed(self, place: _Place, now_ns: int) -> Problem | None:
        feed = feed_name(place.ticker, place.kind)
        unstored = self._sink.unstored(feed, now_ns)
        since_ns = now_ns if unstored is None else unstored.since_ns
        if error := self._feeds.log_error_of(feed):
            return Problem(place, Cause.REFUSED, f"the event log does not take its records: {error}", since_ns)
        if reason := self._feeds.problem_of(feed):
            return Problem(place, Cause.STUCK, reason, since_ns)
        return None if unstored is None else Problem(place, Cause.BEHIND, unstored.reason, since_ns)


def restart_event(entry: Entry, ticker: str, number: str, now_ns: int) -> UserEvent:
    """Return the event that tells a recording's owner that a market's trade ids have started again."""
    payload = {
        "recording": entry.recording.name,
        "ticker": ticker,
        "reason": "the exchange's trade ids have started again; the time between the old and the new ones is missing",
        "trade_number": number,
    }
    return _event(entry, f"{entry.key} {ticker} {number}", payload, now_ns)


def _is_stalled(problems: list[Problem], now_ns: int) -> bool:
    return bool(problems) and now_ns - problems[0].since_ns >= STALL_NS


def _stall_event(entry: Entry, problems: list[Problem], now_ns: int) -> UserEvent:
    first = problems[0]
    payload = {
        "stalled_recording": entry.recording.name,
        "since": format_ns(first.since_ns),
        "ticker": first.place.ticker or None,
        "kind": first.place.kind or None,
        "reason": first.reason,
        "problems": len(problems),
    }
    return _event(entry, f"{entry.key} {first.since_ns}", payload, now_ns)


def _event(entry: Entry, name: str, payload: Mapping[str, object], now_ns: int) -> UserEvent:
    return UserEvent(
        user_id=entry.recording.notify_user or LOCAL_USER,
        event_id=str(uuid.uuid5(uuid.NAMESPACE_OID, name)),
        timestamp=now_ns // 1_000_000,
        event_type=EVENT_ERROR,
        payload=json.dumps(payload).encode(),
        delivery=DeliverySpec(priority=DeliverySpec.CRITICAL),
    )
