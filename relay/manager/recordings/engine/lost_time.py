"""Tells a recording's owner, once, about time that its feeds have missed and that no source has. No I/O.

The holes come from the tables, so a loss is told even if its cause is unknown, or no process was running.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from operator import attrgetter

from relay.manager.recordings.engine.holes import Hole, HoleState
from relay.manager.recordings.engine.loss_causes import LossCauses
from relay.manager.recordings.engine.loss_pacing import LossNotice, LossPacer, Spans, joined, length_ns, total_ns
from relay.manager.recordings.engine.recording_events import RecordingNotice, by_user, joint_events
from relay.manager.recordings.engine.recordings import Entry
from relay.manager.recordings.engine.required_ranges import RecordedSeries
from relay.model.periods import MINUTE_NS, SECOND_NS
from relay.model.ranges import Range, intersect, subtract, union
from relay.model.times import format_ns
from relay.protocol.v1.user_event_pb2 import UserEvent

__all__ = ["LostTime"]

_HORIZON_NS = 7 * 1_440 * MINUTE_NS
"""An archive takes days to show that it lacks a hole."""
_UNSETTLED_NS = 30 * MINUTE_NS

_Holes = Mapping[RecordedSeries, Iterable[Hole]]


@dataclass(slots=True)
class _Account:
    """What one entry's owner knows.

    Attributes:
        earlier_ns: an earlier process has told the losses that end by this time, except those in ``awaited``.
        awaited: holes of that time for which a source was still hoped for.
    """

    earlier_ns: int
    awaited: Spans = field(default_factory=dict)
    told: Spans = field(default_factory=dict)

    def untold(self, holes: _Holes, *, after_ns: int) -> Spans:
        """Return the lost time that is news, and forget what has ended before a time."""
        for known in (self.awaited, self.told):
            for series in list(known):
                known[series] = [one for one in known[series] if one.end_ns > after_ns]
        found: Spans = {}
        for series, own in holes.items():
            lost = [span for hole in own for span in self._news_of(series, hole)]
            if lost:
                found[series] = union(lost)
        return found

    def tell(self, untold: Spans, loss: LossNotice) -> Spans:
        """Note that a loss is told, and return the entry's part of it."""
        spans = _common(untold, loss.spans)
        for series, own in spans.items():
            self.told[series] = union([*self.told.get(series, ()), *own])
        return spans

    def _news_of(self, series: RecordedSeries, hole: Hole) -> list[Range]:
        is_earlier = hole.span.end_ns <= self.earlier_ns
        awaited = _near(hole.span, self.awaited.get(series, ()))
        if is_earlier and hole.state is HoleState.WAITING and subtract(hole.span, awaited):
            self.awaited[series] = union([*self.awaited.get(series, ()), hole.span])
        told = _near(hole.span, self.told.get(series, ()))
        if hole.state is not HoleState.LOST or hole.span in told:
            return []
        spans = intersect(hole.span, awaited) if is_earlier else [hole.span]
        return [rest for span in spans for rest in subtract(span, told)]


class LostTime:
    """Keeps each entry's ``losses_told_until``, which spares the owner a repeat after a restart.

    Args:
        interruptions: returns the holes of an entry's feeds that end after a time.
    """

    def __init__(self, interruptions: Callable[[Entry, int], _Holes]) -> None:
        self._interruptions = interruptions
        self._accounts: dict[str, _Account] = {}
        self._pacers: dict[str, LossPacer] = {}
        self.causes = LossCauses()

    def check(self, entries: Mapping[str, Entry], now_ns: int, *, compared_ns: int) -> list[UserEvent]:
        """Return an event for each entry that has new losses to tell. All series are compared up to ``compared_ns``."""
        self._accounts = {
            key: self._accounts.get(key) or _Account(entry.recording.losses_told_until)
            for key, entry in entries.items()
        }
        users = by_user(entries.values())
        self._pacers = {user: self._pacers.get(user) or LossPacer(self.causes.of) for user in users}
        events = []
        for user, own in users.items():
            events += self._check_user(self._pacers[user], own, now_ns, compared_ns)
        return events

    def _check_user(self, pacer: LossPacer, entries: Sequence[Entry], now_ns: int, compared_ns: int) -> list[UserEvent]:
        after_ns = now_ns - _HORIZON_NS
        holes = {entry.key: self._interruptions(entry, after_ns) for entry in entries}
        untold = {key: self._accounts[key].untold(own, after_ns=after_ns) for key, own in holes.items()}
        events = []
        for loss in pacer.take_due(joined(untold.values()), now_ns, compared_ns):
            parts = [(entry, self._accounts[entry.key].tell(untold[entry.key], loss)) for entry in entries]
            parts.sort(key=lambda part: -total_ns(part[1]))
            events += joint_events([_loss_news(entry, spans, loss) for entry, spans in parts if spans], now_ns)
        for entry in entries:
            waiting = _common(untold[entry.key], pacer.waiting)
            told_ns = min(_told_until_ns(self._accounts[entry.key], holes[entry.key], waiting, now_ns), compared_ns)
            entry.recording.losses_told_until = max(entry.recording.losses_told_until, told_ns)
        return events


def _told_until_ns(account: _Account, holes: _Holes, untold: Spans, now_ns: int) -> int:
    """Return the end of the newest told loss, but stay before those that are untold, or may soon prove lost."""
    newest_ns = max((own[-1].end_ns for own in account.told.values() if own), default=0)
    ends_ns = [span.end_ns for own in untold.values() for span in own]
    unsettled = (hole.span for own in holes.values() for hole in own if hole.state is not HoleState.LOST)
    ends_ns += [span.end_ns for span in unsettled if now_ns - span.end_ns < _UNSETTLED_NS]
    return min([newest_ns, *(end_ns - 1 for end_ns in ends_ns)])


def _loss_news(entry: Entry, spans: Spans, loss: LossNotice) -> RecordingNotice:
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
    if spans != loss.spans:
        payload["all_feeds"] = len(loss.spans)
        payload["all_seconds"] = round(total_ns(loss.spans) / SECOND_NS, 1)
    return RecordingNotice(entry, f"lost {start_ns} {end_ns} {lost_ns}", payload)


def _common(spans: Spans, others: Spans) -> Spans:
    found = {}
    for series, own in spans.items():
        if shared := [part for span in own for part in intersect(span, _near(span, others.get(series, ())))]:
            found[series] = shared
    return found


def _near(span: Range, united: Sequence[Range]) -> Sequence[Range]:
    """Return the ranges that overlap a span, so that a week's holes are not each compared with all the others."""
    first = bisect_right(united, span.start_ns, key=attrgetter("end_ns"))
    return united[first : bisect_left(united, span.end_ns, first, key=attrgetter("start_ns"))]
