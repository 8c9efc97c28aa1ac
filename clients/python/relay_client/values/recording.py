"""A standing recording, as the manager reports it."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import Literal

from relay.model.periods import format_period
from relay.protocol.recordings import FROM_SETTINGS
from relay.protocol.v1 import recording_pb2
from relay.protocol.v1.recording_pb2 import RecordingState
from relay_client.common.times import from_ns

__all__ = ["HoleTotal", "Recording", "RecordingHole", "RecordingProblem"]


HoleState = Literal["fetching", "waiting", "lost"]
_STATES: dict[int, HoleState] = {
    recording_pb2.RecordingHole.FETCHING: "fetching",
    recording_pb2.RecordingHole.WAITING: "waiting",
    recording_pb2.RecordingHole.LOST: "lost",
}
_STATE_TEXTS = {
    "fetching": "being fetched",
    "waiting": "waiting for a source",
    "lost": "missing unless a source is added",
}


@dataclass(frozen=True, slots=True)
class RecordingHole:
    """A missing range of a recording: time that it should have stored, and that the tables do not prove.

    Attributes:
        state: "fetching", "waiting" for a source, or "lost" because it could not be fetched.
        expected: when a waiting range will be fetched again.
        reason: why it waits or is lost.
    """

    ticker: str
    kind: str
    period_seconds: int
    start: datetime
    end: datetime
    state: HoleState
    expected: datetime | None
    reason: str

    @classmethod
    def of(cls, hole: recording_pb2.RecordingHole) -> RecordingHole:
        """Convert a protobuf message."""
        return cls(
            hole.ticker,
            hole.kind,
            hole.period_seconds,
            from_ns(hole.start),
            from_ns(hole.end),
            _STATES[hole.state],
            from_ns(hole.expected_at) if hole.expected_at else None,
            hole.reason,
        )

    def __str__(self) -> str:
        what = f"bars of {format_period(self.period_seconds)}" if self.period_seconds else self.kind
        text = f"{self.ticker} {what}, {self.start:%Y-%m-%d %H:%M:%S} to {self.end:%Y-%m-%d %H:%M:%S}"
        text += f": {_STATE_TEXTS[self.state]}"
        if self.expected is not None:
            text += f" until {self.expected:%Y-%m-%d %H:%M}"
        return f"{text} ({self.reason})" if self.reason else text


@dataclass(frozen=True, slots=True)
class HoleTotal:
    """How many missing ranges of a recording are in one state, and their length summed over its tickers and kinds."""

    state: HoleState
    count: int
    seconds: float

    def __str__(self) -> str:
        return f"{self.count:,} {_STATE_TEXTS[self.state]}"


@dataclass(frozen=True, slots=True)
class RecordingProblem:
    """Why a part of a recording receives or stores nothing. ``ticker`` and ``kind`` are empty for all of it."""

    ticker: str
    kind: str
    period_seconds: int
    reason: str
    since: datetime


@dataclass(frozen=True, slots=True)
class Recording:
    """An entry of the list of standing recordings.

    Attributes:
        name: a ticker, or a pattern with ``*``.
        kinds: the data kinds that are recorded.
        periods: the periods of the fetched bars, in seconds.
        since: the earliest time from which any of its series is to be stored; see :meth:`since_of`.
        user: who added it and is notified when it stalls; empty for an entry of the settings.
        tickers: the markets that it matches now.
        problems: the oldest 100 of ``problem_count``.
        is_stalled: a problem has lasted for two minutes.
        holes: its missing ranges, the newest 20 of each state.
        hole_totals: the count and length of the missing ranges in each state.
        compared_at: when the missing ranges were found; None while they are unknown.
        standby: its feeds are to have a standby.
        feeds_without_standby: how many of them have none now.
        additions: the kind, period in seconds and time of each series that it has gained after ``added_at``.
        starts: the same for each series that does not reach back to ``since``, with its own time or None.
        asset: the asset with which this market was added, if any.
        unserved: the fetched kinds of such a market that its exchange has turned out not to serve.
    """

    name: str
    kinds: tuple[str, ...]
    periods: tuple[int, ...]
    since: datetime | None
    added_at: datetime
    user: str
    is_from_settings: bool
    tickers: tuple[str, ...]
    problems: tuple[RecordingProblem, ...]
    problem_count: int
    is_stalled: bool
    holes: tuple[RecordingHole, ...] = ()
    hole_totals: tuple[HoleTotal, ...] = ()
    compared_at: datetime | None = None
    standby: bool = False
    feeds_without_standby: int = 0
    additions: tuple[tuple[str, int, datetime], ...] = ()
    starts: tuple[tuple[str, int, datetime | None], ...] = ()
    asset: str = ""
    unserved: tuple[str, ...] = ()

    def added_at_of(self, kind: str, period_seconds: int = 0) -> datetime:
        """Return when a data kind was added to it. Bars have the kind "ohlc" and a period."""
        times = (added_at for *series, added_at in self.additions if series == [kind, period_seconds])
        return next(times, self.added_at)

    def since_of(self, kind: str, period_seconds: int = 0) -> datetime | None:
        """Return how far back the past of a data kind is fetched; None if it is recorded from when it was added."""
        times = (since for *series, since in self.starts if series == [kind, period_seconds])
        return next(times, self.since)

    @property
    def standby_notice(self) -> str:
        """Says how many feeds lack the standby that was asked for; empty if none does."""
        if not (count := self.feeds_without_standby):
            return ""
        feeds = "1 feed has" if count == 1 else f"{count:,} feeds have"
        return f"{feeds} no standby; that needs a second ingestor (relay up --ingestors 2), and a first message"

    @classmethod
    def of(cls, state: RecordingState) -> Recording:
        """Convert a protobuf message."""
        entry = state.recording
        return cls(
            entry.name,
            tuple(entry.kinds),
            tuple(entry.periods),
            from_ns(entry.since) if entry.since else None,
            from_ns(entry.added_at),
            entry.notify_user,
            entry.owner_mark == FROM_SETTINGS,
            tuple(state.tickers),
            tuple(
                RecordingProblem(one.ticker, one.kind, one.period_seconds, one.reason, from_ns(one.since))
                for one in state.problems
            ),
            state.problem_count,
            state.is_stalled,
            tuple(map(RecordingHole.of, state.holes.newest)),
            tuple(HoleTotal(_STATES[one.state], one.count, one.seconds) for one in state.holes.totals),
            from_ns(state.holes.compared_at) if state.holes.compared_at else None,
            entry.standby,
            state.feeds_without_standby,
            tuple((one.kind, one.period_seconds, from_ns(one.added_at)) for one in entry.additions),
            tuple((one.kind, one.period_seconds, from_ns(one.since) if one.since else None) for one in entry.starts),
            entry.asset,
            tuple(state.holes.unserved_kinds),
        )

    @property
    def hole_summary(self) -> str:
        """The totals in words, such as "2 being fetched, 1 waiting for a source"."""
        return ", ".join(map(str, self.hole_totals)) or ("none" if self.compared_at else "unknown")
