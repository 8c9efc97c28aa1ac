"""Groups one user's lost time into incidents, and decides when to send a notice of each. No I/O.

An incident is a set of holes that overlap in time, in any feeds. It is reported once it has stopped growing. An
incident that repeats an earlier one, with the same cause and a similar size, is delayed and reported with the next
ones.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import NamedTuple

from relay.manager.recordings.engine.loss_causes import LossCause
from relay.manager.recordings.engine.required_ranges import RecordedSeries
from relay.model.periods import MINUTE_NS, SECOND_NS
from relay.model.ranges import Range, length_ns, union
from relay.protocol.backoff import backoff_ns

__all__ = ["LossNotice", "LossNoticeThrottle", "Spans", "joined", "total_ns"]

_APART_NS = 5 * SECOND_NS
_STEADY_NS = 80 * SECOND_NS
"""How long an incident must stay unchanged before its notice.

One fault hits many feeds, whose holes are found over several table reads, a minute apart.
"""
_GATHER_MAX_NS = 10 * MINUTE_NS
_PAUSE_NS = 5 * MINUTE_NS
_PAUSE_MAX_NS = 60 * MINUTE_NS
_LENGTH_MIN_NS = SECOND_NS

Spans = dict[RecordedSeries, list[Range]]


class LossNotice(NamedTuple):
    """The lost time and the cause that one notice reports."""

    spans: Spans
    cause: str


@dataclass(slots=True)
class _Incident:
    spans: Spans
    cause: LossCause
    found_ns: int
    changed_ns: int

    def is_whole(self, now_ns: int, compared_ns: int) -> bool:
        is_steady = now_ns - self.changed_ns >= _STEADY_NS and compared_ns >= self.found_ns
        return is_steady or now_ns - self.found_ns >= _GATHER_MAX_NS


class _RepeatedNotices(NamedTuple):
    """The notices of one cause that have followed each other closely."""

    reported_ns: int
    in_a_row: int
    largest_ns: int


class LossNoticeThrottle:
    """One user's incidents.

    Attributes:
        waiting: the lost time that will be reported later.
    """

    def __init__(self, cause_of: Callable[[Spans], LossCause]) -> None:
        self._cause_of = cause_of
        self._incidents: dict[int, _Incident] = {}
        self._repeats: dict[str, _RepeatedNotices] = {}
        self.waiting: Spans = {}

    def take_due(self, unreported: Spans, now_ns: int, compared_ns: int) -> list[LossNotice]:
        """Given all unreported lost time, return the notices that are due now."""
        self._incidents = {
            start: self._updated_incident(start, spans, now_ns)
            for start, spans in _split_into_incidents(unreported).items()
        }
        self._repeats = {key: one for key, one in self._repeats.items() if now_ns - one.reported_ns < 2 * _PAUSE_MAX_NS}
        waiting = []
        by_cause: defaultdict[str, list[_Incident]] = defaultdict(list)
        for incident in self._incidents.values():
            if incident.is_whole(now_ns, compared_ns):
                by_cause[incident.cause.key].append(incident)
            else:
                waiting.append(incident)
        groups = [own for own in by_cause.values() if sum(total_ns(one.spans) for one in own) >= _LENGTH_MIN_NS]
        # All finished incidents are reported together. A recording stores only the time up to which losses were
        # reported, so it cannot skip an earlier one.
        if not any(self._is_due(own, now_ns) for own in groups):
            waiting += [one for own in groups for one in own]
            groups = []
        self.waiting = joined(one.spans for one in waiting)
        return [self._make_notice(own, now_ns) for own in groups]

    def _updated_incident(self, start_ns: int, spans: Spans, now_ns: int) -> _Incident:
        known = self._incidents.get(start_ns)
        if known is not None and known.spans == spans:
            return known
        return _Incident(spans, self._cause_of(spans), now_ns if known is None else known.found_ns, now_ns)

    def _is_due(self, incidents: list[_Incident], now_ns: int) -> bool:
        before = self._repeats.get(incidents[0].cause.key)
        if before is None or any(total_ns(one.spans) > 2 * before.largest_ns for one in incidents):
            return True
        return abs(now_ns - before.reported_ns) >= backoff_ns(_PAUSE_NS, before.in_a_row, max_ns=_PAUSE_MAX_NS)

    def _make_notice(self, incidents: list[_Incident], now_ns: int) -> LossNotice:
        first = incidents[0]
        before = self._repeats.get(first.cause.key)
        in_a_row = 0
        if before is not None and first.found_ns - before.reported_ns < _PAUSE_MAX_NS:
            in_a_row = before.in_a_row + 1
        self._repeats[first.cause.key] = _RepeatedNotices(
            now_ns, in_a_row, max(total_ns(one.spans) for one in incidents)
        )
        return LossNotice(joined(one.spans for one in incidents), first.cause.text)


def joined(parts: Iterable[Spans]) -> Spans:
    """Return the union of several sets of ranges, by series."""
    found: defaultdict[RecordedSeries, list[Range]] = defaultdict(list)
    for part in parts:
        for series, own in part.items():
            found[series] += own
    return {series: union(own) for series, own in found.items()}


def total_ns(spans: Spans) -> int:
    """Return the lost time of all series."""
    return sum(map(length_ns, spans.values()))


def _split_into_incidents(spans: Spans) -> dict[int, Spans]:
    """Return the spans of each incident, by its start."""
    times = union(Range(one.start_ns, one.end_ns + _APART_NS) for own in spans.values() for one in own)
    starts_ns = [one.start_ns for one in times]
    found: dict[int, Spans] = {start_ns: {} for start_ns in starts_ns}
    for series, own in spans.items():
        for span in own:
            start_ns = starts_ns[bisect_right(starts_ns, span.start_ns) - 1]
            found[start_ns].setdefault(series, []).append(span)
    return found
