"""Tells a recording's owner, once, about time that its feeds have missed and that no source has. No I/O.

The holes come from the tables, so it does not matter why the time is missing, or whether any process was running.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field

from relay.manager.engine.holes import Hole, HoleState
from relay.manager.engine.promises import Series
from relay.manager.engine.recording_events import recording_event
from relay.manager.engine.recordings import Entry
from relay.protocol.backoff import backoff_ns
from relay.protocol.periods import NANOSECONDS
from relay.protocol.ranges import Range, intersect, subtract, union
from relay.protocol.times import format_ns
from relay.protocol.v1.user_event_pb2 import UserEvent

__all__ = ["LostTime"]

_MINUTE_NS = 60 * NANOSECONDS
_HORIZON_NS = 7 * 1_440 * _MINUTE_NS
"""An archive takes days to show that it lacks a hole."""
_UNSETTLED_NS = 30 * _MINUTE_NS
_STEADY_NS = _MINUTE_NS
"""One fault hits many feeds, whose holes are found over several comparisons."""
_GATHER_MAX_NS = 5 * _MINUTE_NS
_PAUSE_NS = 5 * _MINUTE_NS
_PAUSE_MAX_NS = 60 * _MINUTE_NS
_LENGTH_MIN_NS = NANOSECONDS

_Holes = Mapping[Series, Iterable[Hole]]
_Spans = dict[Series, list[Range]]


@dataclass(slots=True)
class _Waiting:
    """Losses that are not told yet."""

    spans: _Spans
    found_ns: int
    changed_ns: int


@dataclass(slots=True)
class _Account:
    """What one entry's owner knows.

    Attributes:
        earlier_ns: an earlier process has told the losses that end by this time, except those in ``awaited``.
        awaited: holes of that time for which a source was still hoped for.
    """

    earlier_ns: int
    awaited: _Spans = field(default_factory=dict)
    told: _Spans = field(default_factory=dict)
    waiting: _Waiting | None = None
    told_ns: int = 0
    in_a_row: int = 0

    def untold(self, holes: _Holes, *, after_ns: int) -> _Spans:
        """Return the lost time that is news, and forget what has ended before a time."""
        for known in (self.awaited, self.told):
            for series in list(known):
                known[series] = [one for one in known[series] if one.end_ns > after_ns]
        found: _Spans = {}
        for series, own in holes.items():
            lost = [span for hole in own for span in self._news_of(series, hole)]
            if lost:
                found[series] = union(lost)
        return found

    def is_due(self, spans: _Spans, now_ns: int, compared_ns: int) -> bool:
        """Note the untold losses; return whether it is time to tell them."""
        if sum(map(_length_ns, spans.values())) < _LENGTH_MIN_NS:
            self.waiting = None
            return False
        waiting = self.waiting = self.waiting or _Waiting(spans, now_ns, now_ns)
        if spans != waiting.spans:
            waiting.spans = spans
            waiting.changed_ns = now_ns
        is_steady = now_ns - waiting.changed_ns >= _STEADY_NS and compared_ns >= waiting.found_ns
        is_whole = is_steady or now_ns - waiting.found_ns >= _GATHER_MAX_NS
        pause_ns = backoff_ns(_PAUSE_NS, self.in_a_row, max_ns=_PAUSE_MAX_NS)
        return is_whole and abs(now_ns - self.told_ns) >= pause_ns

    def tell(self, spans: _Spans, now_ns: int) -> None:
        """Note that losses were told."""
        is_soon = self.waiting is not None and self.waiting.found_ns - self.told_ns < _PAUSE_MAX_NS
        self.in_a_row = self.in_a_row + 1 if is_soon else 0
        self.told_ns = now_ns
        self.waiting = None
        for series, own in spans.items():
            self.told[series] = union([*self.told.get(series, ()), *own])

    def _news_of(self, series: Series, hole: Hole) -> list[Range]:
        is_earlier = hole.span.end_ns <= self.earlier_ns
        if is_earlier and hole.state is HoleState.WAITING:
            self.awaited[series] = union([*self.awaited.get(series, ()), hole.span])
        if hole.state is not HoleState.LOST:
            return []
        spans = intersect(hole.span, self.awaited.get(series, ())) if is_earlier else [hole.span]
        return [rest for span in spans for rest in subtract(span, self.told.get(series, ()))]


class LostTime:
    """Keeps each entry's ``losses_told_until``, which spares the owner a repeat after a restart.

    Args:
        interruptions: returns the holes of an entry's feeds that end after a time.
    """

    def __init__(self, interruptions: Callable[[Entry, int], _Holes]) -> None:
        self._interruptions = interruptions
        self._accounts: dict[str, _Account] = {}

    def check(self, entries: Mapping[str, Entry], now_ns: int, *, compared_ns: int) -> list[UserEvent]:
        """Return an event for each entry that has new losses to tell. All series are compared up to ``compared_ns``."""
        self._accounts = {
            key: self._accounts.get(key) or _Account(entry.recording.losses_told_until)
            for key, entry in entries.items()
        }
        events = []
        for key, account in self._accounts.items():
            entry = entries[key]
            holes = self._interruptions(entry, now_ns - _HORIZON_NS)
            spans = account.untold(holes, after_ns=now_ns - _HORIZON_NS)
            if account.is_due(spans, now_ns, compared_ns):
                account.tell(spans, now_ns)
                events.append(_loss_event(entry, spans, now_ns))
                spans = {}
            told_ns = min(_told_until_ns(account, holes, spans, now_ns), compared_ns)
            entry.recording.losses_told_until = max(entry.recording.losses_told_until, told_ns)
        return events


def _told_until_ns(account: _Account, holes: _Holes, untold: _Spans, now_ns: int) -> int:
    """Return the end of the newest told loss, but stay before those that are untold, or may soon prove lost."""
    newest_ns = max((own[-1].end_ns for own in account.told.values() if own), default=0)
    ends_ns = [span.end_ns for own in untold.values() for span in own]
    unsettled = (hole.span for own in holes.values() for hole in own if hole.state is not HoleState.LOST)
    ends_ns += [span.end_ns for span in unsettled if now_ns - span.end_ns < _UNSETTLED_NS]
    return min([newest_ns, *(end_ns - 1 for end_ns in ends_ns)])


def _loss_event(entry: Entry, spans: _Spans, now_ns: int) -> UserEvent:
    worst = max(spans, key=lambda series: _length_ns(spans[series]))
    start_ns = min(own[0].start_ns for own in spans.values())
    end_ns = max(own[-1].end_ns for own in spans.values())
    total_ns = sum(map(_length_ns, spans.values()))
    payload = {
        "incomplete_recording": entry.recording.name,
        "start": format_ns(start_ns),
        "end": format_ns(end_ns),
        "feeds": len(spans),
        "kinds": sorted({series.kind for series in spans}),
        "total_seconds": round(total_ns / NANOSECONDS, 1),
        "ticker": worst.ticker,
        "kind": worst.kind,
        "seconds": round(_length_ns(spans[worst]) / NANOSECONDS, 1),
    }
    return recording_event(entry, f"lost {start_ns} {end_ns} {total_ns}", payload, now_ns)


def _length_ns(spans: Iterable[Range]) -> int:
    return sum(span.end_ns - span.start_ns for span in spans)
