"""Tells a user once about each stall of their recordings, also while another one stands, and about its end. No I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from relay.manager.recordings.engine.recording_events import RecordingNotice, by_user, joint_events
from relay.manager.recordings.engine.recording_health import STALL_NS, Cause, HealthProblem, Place
from relay.manager.recordings.engine.recordings import Entry
from relay.model.periods import SECOND_NS
from relay.model.times import format_ns
from relay.protocol.alarms import Alarm
from relay.protocol.reasons import general_reason
from relay.protocol.v1.user_event_pb2 import CUSTOM, UserEvent

__all__ = ["StallAlarms"]

_CALM_NS = 180 * SECOND_NS
"""Longer than a new manager takes to find a stall again."""
_TOGETHER_NS = 60 * SECOND_NS
"""Recordings that stall or recover within this time share one notice."""
_SPREAD_NS = 3_600 * SECOND_NS
"""A fault reaches quiet feeds one by one. Unless they double its size, they are told at most this often."""

_Subject = Place | str
"""A series, which recordings may share, or the key of an entry for a problem of its own."""
_Problems = Mapping[_Subject, HealthProblem]


@dataclass(slots=True)
class _Told:
    alarm: Alarm = field(default_factory=lambda: Alarm(_CALM_NS))
    causes: set[Cause] = field(default_factory=set)


class _KnownProblems:
    """The problems that one user has been told about."""

    def __init__(self) -> None:
        self._told: dict[_Subject, _Told] = {}
        self._told_ns = 0

    def take_news(self, present: _Problems, now_ns: int) -> set[_Subject]:
        """Return the stalls that deserve a notice now. It also stands for younger problems of the same fault."""
        stalls = {subject: one for subject, one in present.items() if one.is_stall(now_ns)}
        self._age(present, now_ns, has_stall=bool(stalls))
        news = {subject for subject, one in stalls.items() if self._is_untold(subject, one, now_ns)}
        if news and abs(now_ns - self._told_ns) < _SPREAD_NS:
            reasons = {subject: _fault_of(one) for subject, one in stalls.items()}
            counts = Counter(reasons.values())
            untold = Counter(reasons[subject] for subject in news)
            news = {subject for subject in news if 2 * untold[reasons[subject]] >= counts[reasons[subject]]}
        if news:
            self.add(_of_same_faults(present, [stalls[subject] for subject in news]), now_ns)
        return news

    def add(self, problems: _Problems, now_ns: int) -> None:
        """Count problems as told."""
        self._told_ns = now_ns
        for subject, problem in problems.items():
            told = self._told.setdefault(subject, _Told())
            told.alarm.sound(now_ns)
            told.causes.add(problem.cause)

    def keep_only(self, present: _Problems) -> None:
        """Forget what has ended, because after an all-clear its return is news."""
        self._told = {subject: told for subject, told in self._told.items() if subject in present}

    def _age(self, present: _Problems, now_ns: int, *, has_stall: bool) -> None:
        """Forget problems that have ended beside a standing stall. Without one, the all-clear does that."""
        for subject, told in self._told.items():
            if subject in present:
                told.alarm.disturb()
            elif told.alarm.rest(now_ns, may_clear=has_stall) is not None:
                told.causes.clear()

    def _is_untold(self, subject: _Subject, problem: HealthProblem, now_ns: int) -> bool:
        told = self._told.get(subject)
        if told is None or not told.causes:
            return True
        return problem.cause not in told.causes and now_ns - problem.changed_ns >= STALL_NS


class _UserAlarms:
    """The alarms of one user's recordings."""

    def __init__(self, now_ns: int) -> None:
        self._started_ns = now_ns
        self._alarms: dict[str, Alarm] = {}
        self._known = _KnownProblems()

    def check(self, entries: Sequence[Entry], problems: Mapping[str, _Problems], now_ns: int) -> list[UserEvent]:
        self._alarms = {
            entry.key: self._alarms.get(entry.key) or Alarm(_CALM_NS, is_raised=entry.recording.stalled_since > 0)
            for entry in entries
        }
        present = self._gather(entries, problems, now_ns)
        untold = self._known.take_news(present, now_ns)
        stalls = [one for entry in entries if (one := self._stall(entry, problems[entry.key], untold, now_ns))]
        stalls.sort(key=lambda one: -len(untold & problems[one.entry.key].keys()))
        recoveries = self._recoveries(entries, problems, now_ns, early_ns=0)
        if recoveries:
            recoveries += self._recoveries(entries, problems, now_ns, early_ns=_TOGETHER_NS)
        if recoveries or not any(alarm.is_raised for alarm in self._alarms.values()):
            self._known.keep_only(present)
        return [*joint_events(stalls, now_ns, is_known=not untold), *joint_events(recoveries, now_ns, kind=CUSTOM)]

    def _gather(self, entries: Sequence[Entry], problems: Mapping[str, _Problems], now_ns: int) -> _Problems:
        """Return each problem once, with its earliest start. Those of an earlier manager's alarms count as told."""
        present: dict[_Subject, HealthProblem] = {}
        for entry in entries:
            for subject, problem in problems[entry.key].items():
                if subject not in present or problem.overdue_ns < present[subject].overdue_ns:
                    present[subject] = problem
            if 0 < entry.recording.stalled_since < self._started_ns and now_ns - self._started_ns < _CALM_NS:
                self._known.add(problems[entry.key], now_ns)
        return present

    def _stall(self, entry: Entry, problems: _Problems, untold: set[_Subject], now_ns: int) -> RecordingNotice | None:
        stalls = {subject: one for subject, one in problems.items() if one.is_stall(now_ns)}
        if not stalls:
            return None
        new = [one for subject, one in stalls.items() if subject in untold]
        first = _most_common(new) if new else next(iter(stalls.values()))
        if self._alarms[entry.key].sound(now_ns):
            since_ns = entry.recording.stalled_since = first.since_ns
        elif new:
            since_ns = max(first.since_ns, first.changed_ns)
        else:
            return None
        payload = {
            "stalled_recording": entry.recording.name,
            "since": format_ns(since_ns),
            "ticker": first.place.ticker or None,
            "kind": first.place.kind or None,
            "reason": first.reason,
            "problems": len(problems),
        }
        return RecordingNotice(entry, f"stalled {now_ns}", payload)

    def _recoveries(
        self, entries: Sequence[Entry], problems: Mapping[str, _Problems], now_ns: int, *, early_ns: int
    ) -> list[RecordingNotice]:
        found = []
        for entry in entries:
            alarm = self._alarms[entry.key]
            own = problems[entry.key].values()
            if any(one.is_failure(now_ns) or now_ns - one.since_ns >= STALL_NS for one in own):
                alarm.disturb()
            elif (until_ns := alarm.rest(now_ns, may_clear=not own, early_ns=early_ns)) is not None:
                found.append(_recovery(entry, until_ns))
                entry.recording.stalled_since = 0
        return found


class StallAlarms:
    """Keeps each entry's ``stalled_since``, from which the next manager goes on."""

    def __init__(self) -> None:
        self._users: dict[str, _UserAlarms] = {}

    def check(
        self, entries: Iterable[Entry], found: Mapping[str, Sequence[HealthProblem]], now_ns: int
    ) -> list[UserEvent]:
        """Return the events of the entries that have stalled or recovered, given their problems by their keys."""
        users = by_user(entries)
        self._users = {user: self._users.get(user) or _UserAlarms(now_ns) for user in users}
        problems = {key: _by_subject(key, own) for key, own in found.items()}
        return [event for user, own in users.items() for event in self._users[user].check(own, problems, now_ns)]


def _by_subject(key: str, problems: Iterable[HealthProblem]) -> _Problems:
    return {one.place if one.place.ticker else key: one for one in problems if one.cause is not Cause.ENDED}


def _fault_of(problem: HealthProblem) -> tuple[str, str]:
    """Return the exchange, and the reason without what is particular to one feed."""
    ticker = problem.place.ticker
    return ticker.rpartition(".")[2], general_reason(problem.reason, ticker)


def _of_same_faults(present: _Problems, stalls: Sequence[HealthProblem]) -> _Problems:
    """Return the problems with a stall's exchange and reason. If they began together, one of the two suffices."""
    faults = set(map(_fault_of, stalls))
    until_ns = max(max(one.since_ns, one.changed_ns) for one in stalls) + _TOGETHER_NS
    found = {}
    for subject, problem in present.items():
        exchange, reason = _fault_of(problem)
        is_similar = any(exchange == one or reason == other for one, other in faults)
        if (exchange, reason) in faults or (is_similar and problem.since_ns <= until_ns):
            found[subject] = problem
    return found


def _most_common(problems: Sequence[HealthProblem]) -> HealthProblem:
    """Return the first problem of those with the most frequent reason."""
    reasons = [general_reason(one.reason, one.place.ticker) for one in problems]
    [(reason, _)] = Counter(reasons).most_common(1)
    return problems[reasons.index(reason)]


def _recovery(entry: Entry, until_ns: int) -> RecordingNotice:
    since_ns = entry.recording.stalled_since
    payload = {"recovered_recording": entry.recording.name, "since": format_ns(since_ns), "until": format_ns(until_ns)}
    return RecordingNotice(entry, f"{since_ns} ended", payload)
