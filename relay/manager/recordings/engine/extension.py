"""What a recording becomes when its name is added again. No I/O."""

from __future__ import annotations

from relay.protocol.recordings import (
    checked_series,
    recorded_series,
    series_added_ns,
    set_series_since,
    since_by_series,
)
from relay.protocol.v1.recording_pb2 import Recording, RecordingAddition

__all__ = ["carry_over_state", "extended", "recording_key"]


def recording_key(recording: Recording) -> str:
    """Return what identifies a recording: its name and its owner."""
    return f"{recording.name} {recording.owner_mark}"


def extended(old: Recording, new: Recording) -> Recording:
    """Return a recording that has all that either has.

    Raises:
        PeerError: together they have too many periods.
    """
    since = since_by_series(old)
    for series, since_ns in since_by_series(new).items():
        # Adding never narrows a recording, so a time after the series was added changes nothing.
        if series not in since or since_ns < series_added_ns(old, *series):
            since[series] = min(filter(None, (since.get(series), since_ns)), default=0)
    # The starts are left out: each has been checked with its own periods, and may be too early for a shorter one.
    both = Recording(
        kinds=[*old.kinds, *new.kinds],
        periods=[*old.periods, *new.periods],
        owner_mark=new.owner_mark,
        notify_user=new.notify_user,
        standby=old.standby or new.standby,
    )
    both = checked_series(both, new.name, now_ns=new.added_at)
    both.asset = new.asset or old.asset
    both.only_contracts = old.only_contracts and new.only_contracts
    both.added_tickers.extend(old.added_tickers)
    set_series_since(both, since)
    carry_over_state(both, old)
    return both


def carry_over_state(new: Recording, old: Recording) -> None:
    """Copy the start times and the notification state from a recording's old version to its new one."""
    known = recorded_series(old)
    additions = []
    for kind, period in recorded_series(new):
        added_ns = series_added_ns(old, kind, period) if (kind, period) in known else new.added_at
        if added_ns != old.added_at:
            additions.append(RecordingAddition(kind=kind, period_seconds=period, added_at=added_ns))
    new.ClearField("additions")
    new.additions.extend(additions)
    new.added_at = old.added_at
    new.stalled_since = old.stalled_since
    new.losses_told_until = old.losses_told_until
    new.ClearField("faults")
    new.faults.extend(old.faults)
