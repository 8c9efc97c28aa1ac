"""What keeps a standing recording from being complete, and for how long. No I/O."""

from __future__ import annotations

import heapq
from collections.abc import Iterable, Iterator, Mapping
from enum import StrEnum
from typing import NamedTuple, Protocol

from relay.manager.recordings.engine.recordings import RecordingEntry
from relay.manager.recordings.engine.required_ranges import RecordedSeries
from relay.manager.recordings.engine.sink_watch import SinkWatch
from relay.model.periods import SECOND_NS
from relay.protocol.codes import ErrorCode
from relay.protocol.recordings import (
    BARS,
    FEED_STARTING,
    has_fetched_series,
    is_market_ended_notice,
    live_kinds,
    planned_wait_seconds,
    series_since_ns,
)
from relay.protocol.topics import feed_name, split_feed
from relay.protocol.v1.recording_pb2 import RecordingProblem, RecordingState

__all__ = ["STALL_NS", "FeedStates", "HealthProblem", "ProblemCause", "ProblemScope", "RecordingHealth"]

STALL_NS = 120 * SECOND_NS
"""A problem becomes a stall after this time, which exceeds a restart of the platform or a reconnect."""
_PLAN_FACTOR = 2
"""A planned wait may take this many times its estimate, because other requests share the rate limit."""
_PROBLEMS_MAX = 100
_FRESH_PROBLEMS_MAX = 1_000
_REASON_MAX = 500


class ProblemCause(StrEnum):
    """Where a recording's data are held up."""

    STUCK = "stuck"
    """The feed receives nothing."""
    REFUSED = "refused"
    """The event log rejects the feed's records."""
    BEHIND = "behind"
    """The feed's messages do not reach the tables."""
    UNFETCHED = "unfetched"
    """Markets, bars or past rows cannot be fetched."""
    ENDED = "ended"
    """The market is no longer traded. That is listed, but it is no failure."""


class ProblemScope(NamedTuple):
    """The series that has a problem. All fields are empty for a problem of the whole recording."""

    ticker: str = ""
    kind: str = ""
    period_seconds: int = 0


class HealthProblem(NamedTuple):
    """One problem of a recording. Until ``overdue_ns`` it counts as a planned wait."""

    place: ProblemScope
    cause: ProblemCause
    reason: str
    since_ns: int
    overdue_ns: int = 0
    changed_ns: int = 0
    """When its cause last changed; 0 if it never has."""

    @property
    def suggests_delisting(self) -> bool:
        """Whether the problem may be due to a delisting, so that the market list should be fetched."""
        return self.cause is ProblemCause.ENDED or self.reason.startswith(ErrorCode.UNKNOWN_SYMBOL)

    def is_stall(self, now_ns: int) -> bool:
        """Return whether the problem has outlasted any planned wait by enough to be reported as a stall."""
        return self.cause is not ProblemCause.ENDED and now_ns - self.overdue_ns >= STALL_NS

    def is_failure(self, now_ns: int) -> bool:
        """Return whether the problem is more than the usual wait after a start or a reconnect."""
        return self.cause in (ProblemCause.REFUSED, ProblemCause.BEHIND) or self.is_stall(now_ns)


class FeedStates(Protocol):
    """What the ingestors have reported, by the name of a feed."""

    def troubled(self, feeds: frozenset[str]) -> frozenset[str]:
        """Return those of some feeds that may have a problem or a log error."""

    def problem_of(self, feed: str) -> str:
        """Return why a feed receives nothing; empty if it runs."""

    def take_faults(self) -> Mapping[str, str]:
        """Return why feeds were interrupted since the last call, also those that work again."""

    def log_error_of(self, feed: str) -> str:
        """Return why the event log refuses its records; empty if it takes them."""

    def newest_of(self, feed: str) -> int:
        """Return the time of its newest message; 0 if there is none."""

    def has_standby(self, feed: str) -> bool:
        """Return whether another ingestor holds its recent messages."""


class RecordingHealth:
    """Tracks each recording's problems and their duration. Status, lists and notices all use it.

    Args:
        fetch_failures: why a series cannot be fetched.

    Attributes:
        problems: of each entry at the last :meth:`check`, by its key, oldest first.
        stalled: the keys of the entries with a problem that has been overdue for ``STALL_NS``.
        read_error: why the tables could not tell what is to be fetched; empty if they could.
    """

    def __init__(self, feeds: FeedStates, sink: SinkWatch, fetch_failures: Mapping[RecordedSeries, str]) -> None:
        self._feeds = feeds
        self._sink = sink
        self._fetch_failures = fetch_failures
        self.problems: dict[str, list[HealthProblem]] = {}
        self._listed: dict[str, tuple[RecordingEntry, list[HealthProblem]]] = {}
        self.stalled: set[str] = set()
        self.read_error = ""

    def check(self, entries: Iterable[RecordingEntry], now_ns: int) -> None:
        """Find the present problems."""
        self._listed = {entry.key: (entry, self._problems(entry, now_ns)) for entry in entries}
        self.problems = {key: problems for key, (_, problems) in self._listed.items()}
        self.stalled = {key for key, found in self.problems.items() if any(one.is_stall(now_ns) for one in found)}

    def state(self, entry: RecordingEntry, now_ns: int) -> RecordingState:
        """Return an entry as clients see it."""
        problems = self._recent_problems(entry, now_ns)
        # Feeds that are only starting come last, so that thousands of them hide no limit and no failure.
        first = heapq.nsmallest(_PROBLEMS_MAX, problems, key=lambda one: one.reason == FEED_STARTING)
        wanted = entry.feeds if entry.recording.standby else []
        shown = [RecordingProblem(**one.place._asdict(), reason=one.reason, since=one.since_ns) for one in first]
        return RecordingState(
            recording=entry.recording,
            tickers=entry.tickers,
            problems=shown,
            problem_count=len(problems),
            is_stalled=any(one.is_stall(now_ns) for one in problems),
            feeds_without_standby=sum(not self._feeds.has_standby(feed) for feed in wanted),
        )

    def _recent_problems(self, entry: RecordingEntry, now_ns: int) -> list[HealthProblem]:
        """Return an entry's problems. Very many are found once between checks, since clients poll while feeds start."""
        known, problems = self._listed.get(entry.key, (None, []))
        if known is not entry or len(problems) <= _FRESH_PROBLEMS_MAX:
            problems = self._problems(entry, now_ns)
            self._listed[entry.key] = entry, problems
        return problems

    def _problems(self, entry: RecordingEntry, now_ns: int) -> list[HealthProblem]:
        """Return an entry's problems, oldest first."""
        known = {one.place: one for one in self.problems.get(entry.key, ())}
        problems = [
            _merged_with_previous(one, known.get(one.place), now_ns) for one in self._current_problems(entry, now_ns)
        ]
        return sorted(problems, key=lambda problem: problem.since_ns)

    def _current_problems(self, entry: RecordingEntry, now_ns: int) -> Iterator[HealthProblem]:
        recording = entry.recording
        if entry.problem:
            yield HealthProblem(ProblemScope(), ProblemCause.UNFETCHED, entry.problem, now_ns)
        elif self.read_error and (has_fetched_series(recording) or recording.since or "*" in recording.name):
            yield HealthProblem(
                ProblemScope(), ProblemCause.UNFETCHED, f"the tables cannot be read: {self.read_error}", now_ns
            )
        live = live_kinds(recording)
        for ticker in self._tickers_to_check(entry, now_ns):
            for kind in entry.kinds_of(ticker):
                place = ProblemScope(ticker, kind)
                problem = self._feed_problem(entry, place, now_ns) if kind in live else None
                is_fetched = series_since_ns(recording, kind) or kind not in live
                if problem is not None:
                    yield problem
                elif is_fetched and (reason := self._fetch_failures.get(RecordedSeries(ticker, kind))):
                    yield HealthProblem(place, ProblemCause.UNFETCHED, reason, now_ns)
            for period in entry.periods_of(ticker):
                if reason := self._fetch_failures.get(RecordedSeries(ticker, BARS, period)):
                    yield HealthProblem(ProblemScope(ticker, BARS, period), ProblemCause.UNFETCHED, reason, now_ns)

    def _tickers_to_check(self, entry: RecordingEntry, now_ns: int) -> list[str]:
        """Return the tickers of a recording that may have a problem, so that the healthy ones need no check."""
        if len(entry.tickers) == 1:
            return entry.tickers
        feeds = self._feeds.troubled(entry.feeds) | (entry.feeds & self._sink.overdue(now_ns))
        tickers = {split_feed(feed)[0] for feed in feeds}
        tickers.update(series.ticker for series in self._fetch_failures)
        return [ticker for ticker in entry.tickers if ticker in tickers]

    def _feed_problem(self, entry: RecordingEntry, place: ProblemScope, now_ns: int) -> HealthProblem | None:
        feed = feed_name(place.ticker, place.kind)
        unstored = self._sink.unstored(feed, now_ns)
        since_ns = now_ns if unstored is None else unstored.since_ns
        if error := self._feeds.log_error_of(feed):
            return HealthProblem(
                place, ProblemCause.REFUSED, f"the event log does not take its records: {error}", since_ns
            )
        if reason := self._feeds.problem_of(feed):
            has_ended = is_market_ended_notice(reason)
            if not has_ended and place.ticker in entry.ended:
                return HealthProblem(place, ProblemCause.ENDED, f"the market is halted or delisted; {reason}", since_ns)
            return HealthProblem(place, ProblemCause.ENDED if has_ended else ProblemCause.STUCK, reason, since_ns)
        return None if unstored is None else HealthProblem(place, ProblemCause.BEHIND, unstored.reason, since_ns)


def _merged_with_previous(new: HealthProblem, old: HealthProblem | None, now_ns: int) -> HealthProblem:
    """Merge a problem with its state at the last check. It keeps its start time when only its cause changes."""
    if old is not None and old.reason == new.reason and old.cause is new.cause and new.since_ns == now_ns:
        return old
    if old is not None and old.cause is ProblemCause.ENDED and new.cause is not ProblemCause.ENDED:
        # After a market's end, new attempts fail with UNKNOWN_SYMBOL. The first reason is more useful, so it is kept.
        return old if new.suggests_delisting else _merged_with_previous(new, None, now_ns)
    changed_ns = new.changed_ns
    if old is not None:
        changed_ns = old.changed_ns if new.cause is old.cause else now_ns
    since_ns = min(new.since_ns, now_ns if old is None else old.since_ns)
    overdue_ns = since_ns if old is None else old.overdue_ns
    if planned_seconds := planned_wait_seconds(new.reason):
        overdue_ns = max(overdue_ns, since_ns + _PLAN_FACTOR * planned_seconds * SECOND_NS)
    else:
        overdue_ns = min(overdue_ns, new.since_ns)
    return HealthProblem(new.place, new.cause, new.reason[:_REASON_MAX], since_ns, overdue_ns, changed_ns)
