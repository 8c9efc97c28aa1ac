"""A standing recording, as the manager reports it."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime

from relay.protocol.recordings import FROM_SETTINGS
from relay.protocol.v1.recording_pb2 import RecordingState
from relay_client.common.times import from_ns

__all__ = ["Recording", "RecordingProblem"]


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
        kinds: the data kinds that are recorded live.
        periods: of the bars that are fetched, in seconds.
        since: the first bar; None for ``added_at``.
        user: who added it and is notified when it stalls; empty for an entry of the settings.
        tickers: the markets that it matches now.
        problems: the oldest 100 of ``problem_count``.
        is_stalled: a problem has lasted for two minutes.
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
        )
