"""Remembers what recorded feeds have reported, to name the cause of the holes that are found later. No I/O."""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from relay.manager.recordings.engine.recording_health import HealthProblem, ProblemCause
from relay.manager.recordings.engine.required_ranges import RecordedSeries
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range
from relay.protocol.reasons import is_startup_status, reason_grouping_key
from relay.protocol.topics import split_feed

__all__ = ["LossCause", "LossCauses"]

_EPISODES_MAX = 8
_REASON_MAX = 500
_REPORT_DELAY_NS = 10 * SECOND_NS
"""A problem may have begun this long before it is seen, because it waits for a heartbeat and then for a check."""
_PAUSE_NS = 20 * SECOND_NS
_NOT_RUNNING = "the platform or its manager was stopped or paused"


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
    """The last few problems of each feed, and the times in which the manager was not running."""

    def __init__(self) -> None:
        self._feeds: defaultdict[RecordedSeries, list[_ProblemPeriod]] = defaultdict(list)
        self._absences: deque[_ProblemPeriod] = deque(maxlen=_EPISODES_MAX)
        self._noted_ns = 0

    def note(self, problems: Iterable[HealthProblem], faults: Mapping[str, str], now_ns: int) -> None:
        """Record the current problems, and each feed's faults since the last call. Call it every few seconds."""
        if now_ns - self._noted_ns > _PAUSE_NS:
            self._absences.append(_ProblemPeriod(LossCause(_NOT_RUNNING, _NOT_RUNNING), self._noted_ns, now_ns))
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

    def _extend_or_start_episode(self, series: RecordedSeries, reason: str, now_ns: int, *, is_indirect: bool) -> None:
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
