"""A running or waiting fetch, as the manager reports it."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import Literal

from relay.protocol.fetches import series_words
from relay.protocol.v1.fetch_pb2 import FetchState
from relay_client.common.times import from_ns

__all__ = ["Fetch"]

Purpose = Literal["request", "repair", "update", "backfill"]
State = Literal["waiting", "running", "storing"]
_PURPOSES: dict[int, Purpose] = {
    FetchState.REQUEST: "request",
    FetchState.REPAIR: "repair",
    FetchState.UPDATE: "update",
    FetchState.BACKFILL: "backfill",
}
_STATES: dict[int, State] = {
    FetchState.WAITING: "waiting",
    FetchState.RUNNING: "running",
    FetchState.STORING: "storing",
}


@dataclass(frozen=True, slots=True)
class Fetch:
    """Data that the platform is fetching from an exchange, or is about to.

    Attributes:
        purpose: a client's "request"; the "repair" of time that a recorded feed has missed; an "update" that keeps
            data current; or the "backfill" of a recording, from its ``since`` until it was added.
        name: the ticker. A back-fill has its recording's name, and a market list or statistics the exchange's.
        kind: a data kind, "ohlc" for bars, "symbols" or "statistics".
        start, end: its range; None for a market list and statistics.
        state: "waiting", "running", or "storing" while its last rows are on their way to the tables.
        progress: the share of its range that is done, from 0 to 1; None if that is unknown.
        seconds_left: how long the rest takes at its pace so far; None until it has a pace.
        reason: what it waits for, or why it is slow.
        request_ids: the first ten of your requests that it answers.
    """

    fetch_id: str
    purpose: Purpose
    name: str
    kind: str
    period_seconds: int
    start: datetime | None
    end: datetime | None
    state: State
    progress: float | None
    seconds_left: int | None
    reason: str
    created_at: datetime
    request_ids: tuple[str, ...]

    @classmethod
    def of(cls, state: FetchState) -> Fetch:
        """Convert a protobuf message."""
        return cls(
            fetch_id=state.fetch_id,
            purpose=_PURPOSES[state.purpose],
            name=state.name,
            kind=state.kind,
            period_seconds=state.period_seconds,
            start=from_ns(state.start) if state.end else None,
            end=from_ns(state.end) if state.end else None,
            state=_STATES[state.state],
            progress=state.progress if state.HasField("progress") else None,
            seconds_left=state.seconds_left if state.HasField("seconds_left") else None,
            reason=state.reason,
            created_at=from_ns(state.created_at),
            request_ids=tuple(state.request_ids),
        )

    def __str__(self) -> str:
        text = f"{series_words(self.kind, self.period_seconds)} of {self.name}"
        return f"{text}, {self.start:%Y-%m-%d %H:%M} to {self.end:%Y-%m-%d %H:%M}" if self.end else text
