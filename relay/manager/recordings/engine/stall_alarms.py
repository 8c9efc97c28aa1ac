"""Notifies a user once of each stall of their recordings, even during another stall, and once of its end. No I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from relay.manager.recordings.engine.recording_events import RecordingNotice, group_entries_by_user, incident_events
from relay.manager.recordings.engine.recording_health import STALL_NS, HealthProblem, ProblemCause, ProblemScope
from relay.manager.recordings.engine.recordings import RecordingEntry
from relay.model.periods import HOUR_NS, SECOND_NS
from relay.model.times import format_ns
from relay.protocol.alarms import Alarm
from relay.protocol.reasons import reason_grouping_key
from relay.protocol.v1.user_event_pb2 import CUSTOM, UserEvent

__all__ = ["StallAlarms"]

_RECOVERY_NS = 180 * SECOND_NS
"""How long a recording must work before it counts as recovered.

This exceeds the time that a restarted manager needs to detect a continuing stall.
"""
_TOGETHER_NS = 60 * SECOND_NS
"""Recordings that stall or recover within this time share one notice."""
_SPREAD_NS = HOUR_NS
"""The minimum interval between notices that a known fault affects further feeds.

It is needed because quiet feeds reveal a fault one by one. A notice is sent sooner if the number of affected feeds
doubles.
"""

_Subject = ProblemScope | str
"""What a problem is about: a series, which recordings may share, or the key of a whole recording."""
_Problems = Mapping[_Subject, HealthProblem]


@dataclass(slots=True)
class _ReportedProblem:
    alarm: Alarm = field(default_factory=lambda: Alarm(_RECOVERY_NS))
    causes: set[ProblemCause] = field(default_factory=set)


class _KnownProblems:
    """The problems that one user has been told about."""

    def __init__(self) -> None:
        self._notified: dict[_Subject, _ReportedProblem] = {}
        self._reported_ns = 0

    def take_unreported(self, present: _Problems, now_ns: int) -> set[_Subject]:
        """Return the stalls to report now. Their notice also covers newer problems that have the same fault."""
        stalls = {subject: one for subject, one in present.items() if one.is_stall(now_ns)}
        self._forget_ended(present, now_ns, has_stall=bool(stalls))
        news = {subject for subject, one in stalls.items() if self._is_unreported(subject, one, now_ns)}
        if news and abs(now_ns - self._reported_ns) < _SPREAD_NS:
            reasons = {subject: _fault_key(one) for subject, one in stalls.items()}
            counts = Counter(reasons.values())
            unreported = Counter(reasons[subject] for subject in news)
            news = {subject for subject in news if 2 * unreported[reasons[subject]] >= counts[reasons[subject]]}
        if news:
            self.add(_problems_with_same_fault(present, [stalls[subject] for subject in news]), now_ns)
        return news

    def add(self, problems: _Problems, now_ns: int) -> None:
        """Record problems as reported."""
        self._reported_ns = now_ns
        for subject, problem in problems.items():
            reported = self._notified.setdefault(subject, _ReportedProblem())
            reported.alarm.raise_alarm(now_ns)
            reported.causes.add(problem.cause)

    def keep_only(self, present: _Problems) -> None:
        """Forget the problems that have ended, so that they are reported again if they return."""
        self._notified = {subject: reported for subject, reported in self._notified.items() if subject in present}

    def _forget_ended(self, present: _Problems, now_ns: int, *, has_stall: bool) -> None:
        """Forget the problems that have ended while another stall continues.

        If no stall remains, the problems are instead forgotten when the recovery notice is sent.
        """
        for subject, reported in self._notified.items():
            if subject in present:
                reported.alarm.on_unhealthy()
            elif reported.alarm.on_healthy(now_ns, may_clear=has_stall) is not None:
                reported.causes.clear()

    def _is_unreported(self, subject: _Subject, problem: HealthProblem, now_ns: int) -> bool:
        reported = self._notified.get(subject)
        if reported is None or not reported.causes:
            return True
        return problem.cause not in reported.causes and now_ns - problem.changed_ns >= STALL_NS


class _UserAlarms:
    """The alarms of one user's recordings."""

    def __init__(self, now_ns: int) -> None:
        self._started_ns = now_ns
        self._alarms: dict[str, Alarm] = {}
        self._known = _KnownProblems()

    def check(
        self, entries: Sequence[RecordingEntry], problems: Mapping[str, _Problems], now_ns: int
    ) -> list[UserEvent]:
        self._alarms = {
            entry.key: self._alarms.get(entry.key) or Alarm(_RECOVERY_NS, is_raised=entry.recording.stalled_since > 0)
            for entry in entries
        }
        present = self._merge_problems(entries, problems, now_ns)
        unreported = self._known.take_unreported(present, now_ns)
        stalls = [
            one for entry in entries if (one := self._stall_notice(entry, problems[entry.key], unreported, now_ns))
        ]
        stalls.sort(key=lambda one: -len(unreported & problems[one.entry.key].keys()))
        recoveries = self._recovery_notices(entries, problems, now_ns, early_ns=0)
        if recoveries:
            recoveries += self._recovery_notices(entries, problems, now_ns, early_ns=_TOGETHER_NS)
        if recoveries or not any(alarm.is_raised for alarm in self._alarms.values()):
            self._known.keep_only(present)
        return [
            *incident_events(stalls, now_ns, is_known=not unreported),
            *incident_events(recoveries, now_ns, kind=CUSTOM),
        ]

    def _merge_problems(
        self, entries: Sequence[RecordingEntry], problems: Mapping[str, _Problems], now_ns: int
    ) -> _Problems:
        """Return each problem once, with its earliest start.

        Stalls from before the manager's start count as reported.
        """
        present: dict[_Subject, HealthProblem] = {}
        for entry in entries:
            for subject, problem in problems[entry.key].items():
                if subject not in present or problem.overdue_ns < present[subject].overdue_ns:
                    present[subject] = problem
            if 0 < entry.recording.stalled_since < self._started_ns and now_ns - self._started_ns < _RECOVERY_NS:
                self._known.add(problems[entry.key], now_ns)
        return present

    def _stall_notice(
        self, entry: RecordingEntry, problems: _Problems, unreported: set[_Subject], now_ns: int
    ) -> RecordingNotice | None:
        stalls = {subject: one for subject, one in problems.items() if one.is_stall(now_ns)}
        if not stalls:
            return None
        new = [one for subject, one in stalls.items() if subject in unreported]
        first = _most_common_problem(new) if new else next(iter(stalls.values()))
        if self._alarms[entry.key].raise_alarm(now_ns):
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

    def _recovery_notices(
        self, entries: Sequence[RecordingEntry], problems: Mapping[str, _Problems], now_ns: int, *, early_ns: int
    ) -> list[RecordingNotice]:
        found = []
        for entry in entries:
            alarm = self._alarms[entry.key]
            own = problems[entry.key].values()
            if any(one.is_failure(now_ns) or now_ns - one.since_ns >= STALL_NS for one in own):
                alarm.on_unhealthy()
            elif (until_ns := alarm.on_healthy(now_ns, may_clear=not own, early_ns=early_ns)) is not None:
                found.append(_recovery_notice(entry, until_ns))
                entry.recording.stalled_since = 0
        return found


class StallAlarms:
    """Creates the notices of stalls. It updates each recording's ``stalled_since``, so that a restart repeats none."""

    def __init__(self) -> None:
        self._users: dict[str, _UserAlarms] = {}

    def check(
        self, entries: Iterable[RecordingEntry], found: Mapping[str, Sequence[HealthProblem]], now_ns: int
    ) -> list[UserEvent]:
        """Return the events of the entries that have stalled or recovered, given their problems by their keys."""
        users = group_entries_by_user(entries)
        self._users = {user: self._users.get(user) or _UserAlarms(now_ns) for user in users}
        problems = {key: _problems_by_subject(key, own) for key, own in found.items()}
        return [event for user, own in users.items() for event in self._users[user].check(own, problems, now_ns)]


def _problems_by_subject(key: str, problems: Iterable[HealthProblem]) -> _Problems:
    return {one.place if one.place.ticker else key: one for one in problems if one.cause is not ProblemCause.ENDED}


def _fault_key(problem: HealthProblem) -> tuple[str, str]:
    """Return the exchange, and the reason without what is particular to one feed."""
    ticker = problem.place.ticker
    return ticker.rpartition(".")[2], reason_grouping_key(problem.reason, ticker)


def _problems_with_same_fault(present: _Problems, stalls: Sequence[HealthProblem]) -> _Problems:
    """Return the problems that share a stall's exchange and reason, or that began with it and share one of the two."""
    faults = set(map(_fault_key, stalls))
    until_ns = max(max(one.since_ns, one.changed_ns) for one in stalls) + _TOGETHER_NS
    found = {}
    for subject, problem in present.items():
        exchange, reason = _fault_key(problem)
        is_similar = any(exchange == one or reason == other for one, other in faults)
        if (exchange, reason) in faults or (is_similar and problem.since_ns <= until_ns):
            found[subject] = problem
    return found


def _most_common_problem(problems: Sequence[HealthProblem]) -> HealthProblem:
    """Return the first problem of those with the most frequent reason."""
    reasons = [reason_grouping_key(one.reason, one.place.ticker) for one in problems]
    [(reason, _)] = Counter(reasons).most_common(1)
    return problems[reasons.index(reason)]


def _recovery_notice(entry: RecordingEntry, until_ns: int) -> RecordingNotice:
    since_ns = entry.recording.stalled_since
    payload = {"recovered_recording": entry.recording.name, "since": format_ns(since_ns), "until": format_ns(until_ns)}
    return RecordingNotice(entry, f"{since_ns} ended", payload)
