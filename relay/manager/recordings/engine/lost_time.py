"""Tells a recording's owner, once, about time that its feeds have missed and that could not be fetched. No I/O.

The holes come from the tables, so a loss is reported even if its cause is unknown or no process was running.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from operator import attrgetter

from relay.manager.recordings.engine.holes import Hole, HoleState
from relay.manager.recordings.engine.loss_causes import LossCauses
from relay.manager.recordings.engine.loss_pacing import LossNotice, LossNoticeThrottle, Spans, joined, total_ns
from relay.manager.recordings.engine.recording_events import RecordingNotice, group_entries_by_user, incident_events
from relay.manager.recordings.engine.recordings import RecordingEntry
from relay.manager.recordings.engine.required_ranges import RecordedSeries
from relay.model.periods import DAY_NS, MINUTE_NS, SECOND_NS
from relay.model.ranges import Range, intersect, length_ns, subtract, union
from relay.model.times import format_ns
from relay.protocol.v1.user_event_pb2 import UserEvent

__all__ = ["LostTimeNotifier"]

_HORIZON_NS = 7 * DAY_NS
"""How far back losses are reported. It can take days to learn that an archive cannot fill a hole."""
_UNSETTLED_NS = 30 * MINUTE_NS

_Holes = Mapping[RecordedSeries, Iterable[Hole]]


@dataclass(slots=True)
class _ReportedLosses:
    """The losses of one recording that its owner has been notified of.

    Attributes:
        earlier_ns: an earlier manager process has reported the losses that end by this time, except those in
            ``pending``.
        pending: the holes before ``earlier_ns`` that were still waiting for a source.
    """

    earlier_ns: int
    pending: Spans = field(default_factory=dict)
    reported: Spans = field(default_factory=dict)

    def unreported(self, holes: _Holes, *, after_ns: int) -> Spans:
        """Return the lost time that is not yet reported, and forget the losses that ended before ``after_ns``."""
        for known in (self.pending, self.reported):
            for series in list(known):
                known[series] = [one for one in known[series] if one.end_ns > after_ns]
        found: Spans = {}
        for series, own in holes.items():
            lost = [span for hole in own for span in self._unreported_parts(series, hole)]
            if lost:
                found[series] = union(lost)
        return found

    def mark_reported(self, unreported: Spans, loss: LossNotice) -> Spans:
        """Record a notice as sent, and return the part of its lost time that belongs to this recording."""
        spans = _intersect_by_series(unreported, loss.spans)
        for series, own in spans.items():
            self.reported[series] = union([*self.reported.get(series, ()), *own])
        return spans

    def _unreported_parts(self, series: RecordedSeries, hole: Hole) -> list[Range]:
        is_earlier = hole.span.end_ns <= self.earlier_ns
        pending = _overlapping_ranges(hole.span, self.pending.get(series, ()))
        if is_earlier and hole.state is HoleState.WAITING and subtract(hole.span, pending):
            self.pending[series] = union([*self.pending.get(series, ()), hole.span])
        reported = _overlapping_ranges(hole.span, self.reported.get(series, ()))
        if hole.state is not HoleState.LOST or hole.span in reported:
            return []
        spans = intersect(hole.span, pending) if is_earlier else [hole.span]
        return [rest for span in spans for rest in subtract(span, reported)]


class LostTimeNotifier:
    """Creates the notices of lost time.

    It updates each recording's ``losses_told_until``, so that a restart repeats none.

    Args:
        interruptions: returns the holes of an entry's feeds that end after a time.
        entries: the recordings at the manager's start.
    """

    def __init__(
        self, interruptions: Callable[[RecordingEntry, int], _Holes], entries: Iterable[RecordingEntry] = ()
    ) -> None:
        self._interruptions = interruptions
        self._reported: dict[str, _ReportedLosses] = {}
        self._pacers: dict[str, LossNoticeThrottle] = {}
        self.causes = LossCauses(entries)

    def check(self, entries: Mapping[str, RecordingEntry], now_ns: int, *, compared_ns: int) -> list[UserEvent]:
        """Return an event for each recording with new losses. The holes are known up to ``compared_ns``."""
        self._reported = {
            key: self._reported.get(key) or _ReportedLosses(entry.recording.losses_told_until)
            for key, entry in entries.items()
        }
        users = group_entries_by_user(entries.values())
        self._pacers = {user: self._pacers.get(user) or LossNoticeThrottle(self.causes.of) for user in users}
        events = []
        for user, own in users.items():
            events += self._check_user(self._pacers[user], own, now_ns, compared_ns)
        return events

    def _check_user(
        self, pacer: LossNoticeThrottle, entries: Sequence[RecordingEntry], now_ns: int, compared_ns: int
    ) -> list[UserEvent]:
        after_ns = now_ns - _HORIZON_NS
        holes = {entry.key: self._interruptions(entry, after_ns) for entry in entries}
        unreported = {key: self._reported[key].unreported(own, after_ns=after_ns) for key, own in holes.items()}
        events = []
        for loss in pacer.take_due(joined(unreported.values()), now_ns, compared_ns):
            parts = [(entry, self._reported[entry.key].mark_reported(unreported[entry.key], loss)) for entry in entries]
            parts.sort(key=lambda part: -total_ns(part[1]))
            notices = [_loss_notice(entry, spans, loss, holes[entry.key]) for entry, spans in parts if spans]
            events += incident_events(notices, now_ns)
        for entry in entries:
            waiting = _intersect_by_series(unreported[entry.key], pacer.waiting)
            reported_ns = min(
                _reported_until_ns(self._reported[entry.key], holes[entry.key], waiting, now_ns), compared_ns
            )
            entry.recording.losses_told_until = max(entry.recording.losses_told_until, reported_ns)
        return events


def _reported_until_ns(account: _ReportedLosses, holes: _Holes, unreported: Spans, now_ns: int) -> int:
    """Return the end of the newest reported loss, but stay before unreported losses and holes that may soon be lost."""
    newest_ns = max((own[-1].end_ns for own in account.reported.values() if own), default=0)
    ends_ns = [span.end_ns for own in unreported.values() for span in own]
    unsettled = (hole.span for own in holes.values() for hole in own if hole.state is not HoleState.LOST)
    ends_ns += [span.end_ns for span in unsettled if now_ns - span.end_ns < _UNSETTLED_NS]
    return min([newest_ns, *(end_ns - 1 for end_ns in ends_ns)])


def _loss_notice(entry: RecordingEntry, spans: Spans, loss: LossNotice, holes: _Holes) -> RecordingNotice:
    worst = max(spans, key=lambda series: length_ns(spans[series]))
    start_ns = min(own[0].start_ns for own in spans.values())
    end_ns = max(own[-1].end_ns for own in spans.values())
    lost_ns = total_ns(spans)
    payload = {
        "incomplete_recording": entry.recording.name,
        "start": format_ns(start_ns),
        "end": format_ns(end_ns),
        "feeds": len(spans),
        "kinds": sorted({series.kind for series in spans}),
        "total_seconds": round(lost_ns / SECOND_NS, 1),
        "ticker": worst.ticker,
        "kind": worst.kind,
        "seconds": round(length_ns(spans[worst]) / SECOND_NS, 1),
        "cause": loss.cause or None,
    }
    unfetched = (hole for hole in holes.get(worst, ()) if intersect(hole.span, spans[worst]))
    if reason := next((hole.reason for hole in unfetched), ""):
        payload["not_fetched"] = reason
    if spans != loss.spans:
        payload["all_feeds"] = len(loss.spans)
        payload["all_seconds"] = round(total_ns(loss.spans) / SECOND_NS, 1)
    return RecordingNotice(entry, f"lost {start_ns} {end_ns} {lost_ns}", payload)


def _intersect_by_series(spans: Spans, others: Spans) -> Spans:
    found = {}
    for series, own in spans.items():
        if shared := [
            part for span in own for part in intersect(span, _overlapping_ranges(span, others.get(series, ())))
        ]:
            found[series] = shared
    return found


def _overlapping_ranges(span: Range, united: Sequence[Range]) -> Sequence[Range]:
    """Return the ranges that overlap a span, so that a week's holes are not each compared with all the others."""
    first = bisect_right(united, span.start_ns, key=attrgetter("end_ns"))
    return united[first : bisect_left(united, span.end_ns, first, key=attrgetter("start_ns"))]
