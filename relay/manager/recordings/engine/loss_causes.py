"""Remembers what recorded feeds have reported, to name the cause of the holes that are found later. No I/O.

Each recording stores its newest faults, because a loss may be told only after a restart of the manager.
"""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from relay.manager.recordings.engine.recording_health import HealthProblem, ProblemCause
from relay.manager.recordings.engine.recordings import RecordingEntry
from relay.manager.recordings.engine.required_ranges import RecordedSeries
from relay.model.periods import MINUTE_NS, SECOND_NS
from relay.model.ranges import Range
from relay.protocol.reasons import is_startup_status, reason_grouping_key
from relay.protocol.topics import split_feed
from relay.protocol.v1.recording_pb2 import RecordingFault

__all__ = ["LossCause", "LossCauses"]

_EPISODES_MAX = 8
_STORED_FAULTS_MAX = 16
_STORED_TICKERS_MAX = 200
"""A notice names one cause for all its feeds, so some of the feeds of a whole exchange are enough."""
_REASON_MAX = 500
_REPORT_DELAY_NS = 10 * SECOND_NS
"""A problem may have begun this long before it is seen, because it waits for a heartbeat and then for a check."""
_PAUSE_NS = 20 * SECOND_NS
_NOT_RUNNING = "the platform or its manager was stopped or paused"
_MANAGER = RecordedSeries("", "")
_STORED_LAG_NS = 30 * SECOND_NS
_STORED_LAG_SHARE = 8
"""A stored fault may lack these seconds or an eighth of its length, so that a long outage costs few writes."""


class LossCause(NamedTuple):
    """Why data were lost.

    ``key`` identifies equal causes across feeds. Both fields are empty if the cause is unknown.
    """

    key: str = ""
    text: str = ""


@dataclass(slots=True)
class _ProblemPeriod:
    """A period in which a feed had one problem.

    ``is_indirect`` marks problems that usually follow from another, or seldom lose rows.
    """

    cause: LossCause
    start_ns: int
    end_ns: int
    is_indirect: bool = False

    def overlap_ns(self, span: Range) -> int:
        return min(self.end_ns, span.end_ns) - max(self.start_ns, span.start_ns)


class LossCauses:
    """The last few problems of each feed, and the times in which the manager was not running.

    Args:
        entries: the recordings, with the faults that earlier manager processes have stored.
    """

    def __init__(self, entries: Iterable[RecordingEntry] = ()) -> None:
        self._feeds: defaultdict[RecordedSeries, list[_ProblemPeriod]] = defaultdict(list)
        self._absences: deque[_ProblemPeriod] = deque(maxlen=_EPISODES_MAX)
        self._noted_ns = 0
        self._changed: set[RecordedSeries] = set()
        self._restore(fault for entry in entries for fault in entry.recording.faults)

    def note(self, problems: Iterable[HealthProblem], faults: Mapping[str, str], now_ns: int) -> None:
        """Record the current problems, and each feed's faults since the last call. Call it every few seconds."""
        if not self._noted_ns:
            self._add_absence(self._last_known_ns(now_ns), now_ns)
            # No restored fault may be extended over the time in which nobody has watched it.
            self._noted_ns = now_ns
        elif now_ns - self._noted_ns > _PAUSE_NS:
            self._add_absence(self._noted_ns, now_ns)
        for feed, reason in faults.items():
            self._extend_or_start_episode(RecordedSeries(*split_feed(feed)), reason, now_ns, is_indirect=False)
        for problem in problems:
            if problem.cause is not ProblemCause.UNFETCHED:
                is_indirect = problem.cause is ProblemCause.BEHIND or is_startup_status(problem.reason)
                self._extend_or_start_episode(
                    RecordedSeries(*problem.place), problem.reason, now_ns, is_indirect=is_indirect
                )
        self._noted_ns = now_ns

    def of(self, spans: Mapping[RecordedSeries, Sequence[Range]]) -> LossCause:
        """Return the cause that accounts for the most of some lost time."""
        lengths_ns: Counter[tuple[bool, str]] = Counter()
        causes: dict[str, LossCause] = {}
        for series, own in spans.items():
            for span in own:
                for episode in self._overlapping_episodes(series, span):
                    lengths_ns[not episode.is_indirect, episode.cause.key] += episode.overlap_ns(span)
                    causes.setdefault(episode.cause.key, episode.cause)
        if not causes:
            return LossCause()
        _, key = max(lengths_ns, key=lambda one: (one[0], lengths_ns[one]))
        return causes[key]

    def update_recordings(self, entries: Iterable[RecordingEntry]) -> set[str]:
        """Write the newest faults into the recordings that lack them, and return the keys of those."""
        changed = self._changed
        self._changed = set()
        updated: set[str] = set()
        if not changed:
            return updated
        for entry in entries:
            feeds = [RecordedSeries(ticker, kind) for ticker in entry.tickers for kind in entry.recording.kinds]
            # An entry has no tickers until the markets are read, and must keep its faults meanwhile.
            if not feeds or changed.isdisjoint([_MANAGER, *feeds]):
                continue
            faults = self._newest_faults(feeds, after_ns=entry.recording.added_at)
            if _is_outdated(entry.recording.faults, faults):
                entry.recording.ClearField("faults")
                entry.recording.faults.extend(faults)
                updated.add(entry.key)
        return updated

    def _newest_faults(self, feeds: Iterable[RecordedSeries], *, after_ns: int) -> list[RecordingFault]:
        """Return the faults to store, oldest first. Feeds with one cause in the same minutes share a fault."""
        periods = [(_MANAGER, one) for one in self._absences]
        periods += [(feed, one) for feed in feeds for one in self._feeds.get(feed, ()) if not one.is_indirect]
        groups: defaultdict[tuple[int, int, str, str], list[tuple[str, _ProblemPeriod]]] = defaultdict(list)
        for feed, one in periods:
            if one.end_ns > after_ns:
                key = one.end_ns // MINUTE_NS, one.start_ns // MINUTE_NS, feed.kind, one.cause.key
                groups[key].append((feed.ticker, one))
        faults = [_as_fault(key[2], groups[key]) for key in sorted(groups)[-_STORED_FAULTS_MAX:]]
        return sorted(faults, key=lambda one: (one.start, one.kind))

    def _restore(self, faults: Iterable[RecordingFault]) -> None:
        # Several recordings may have stored one fault, each up to another time.
        latest: dict[tuple[RecordedSeries, int], RecordingFault] = {}
        for fault in sorted(faults, key=lambda one: one.end):
            for ticker in fault.tickers or [_MANAGER.ticker]:
                latest[RecordedSeries(ticker, fault.kind), fault.start] = fault
        for (feed, _), fault in latest.items():
            if feed == _MANAGER:
                self._add_absence(fault.start, fault.end)
            else:
                # The reason may name the first ticker, whose feed has reported it.
                cause = LossCause(reason_grouping_key(fault.reason, fault.tickers[0]), fault.reason)
                self._feeds[feed].append(_ProblemPeriod(cause, fault.start, fault.end))

    def _last_known_ns(self, now_ns: int) -> int:
        """Return the last time at which an earlier manager process is known to have run, or 0."""
        periods = [*self._absences, *(one for own in self._feeds.values() for one in own)]
        return max((one.end_ns for one in periods if one.end_ns < now_ns), default=0)

    def _add_absence(self, start_ns: int, end_ns: int) -> None:
        self._absences.append(_ProblemPeriod(LossCause(_NOT_RUNNING, _NOT_RUNNING), start_ns, end_ns))
        self._changed.add(_MANAGER)

    def _extend_or_start_episode(self, series: RecordedSeries, reason: str, now_ns: int, *, is_indirect: bool) -> None:
        if not is_indirect:
            self._changed.add(series)
        episodes = self._feeds[series]
        is_repeated = bool(episodes) and episodes[-1].cause.text == reason
        key = episodes[-1].cause.key if is_repeated else reason_grouping_key(reason, series.ticker)
        if episodes and episodes[-1].cause.key == key and episodes[-1].end_ns >= self._noted_ns:
            episodes[-1].end_ns = now_ns
            return
        episodes.append(
            _ProblemPeriod(LossCause(key, reason[:_REASON_MAX]), now_ns - _REPORT_DELAY_NS, now_ns, is_indirect)
        )
        del episodes[:-_EPISODES_MAX]

    def _overlapping_episodes(self, series: RecordedSeries, span: Range) -> list[_ProblemPeriod]:
        # The manager's downtime does not explain a hole that ended well before the manager came back.
        absences = [one for one in self._absences if one.end_ns <= span.end_ns + _PAUSE_NS]
        return [one for one in (*self._feeds.get(series, ()), *absences) if one.overlap_ns(span) > 0]


def _as_fault(kind: str, members: Sequence[tuple[str, _ProblemPeriod]]) -> RecordingFault:
    tickers = dict.fromkeys(ticker for ticker, _ in members if ticker)
    periods = [period for _, period in members]
    return RecordingFault(
        tickers=list(tickers)[:_STORED_TICKERS_MAX],
        kind=kind,
        reason=periods[0].cause.text,
        start=min(one.start_ns for one in periods),
        end=max(one.end_ns for one in periods),
    )


def _is_outdated(stored: Sequence[RecordingFault], faults: Sequence[RecordingFault]) -> bool:
    if len(stored) != len(faults):
        return True
    for old, new in zip(stored, faults, strict=True):
        lag_ns = max(_STORED_LAG_NS, (new.end - new.start) // _STORED_LAG_SHARE)
        if new.tickers != old.tickers or abs(new.start - old.start) > _STORED_LAG_NS or abs(new.end - old.end) > lag_ns:
            return True
    return False
