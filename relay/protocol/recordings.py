"""What a standing recording may name (spec 0031)."""

from __future__ import annotations

from relay.errors import PeerError
from relay.protocol.codes import ErrorCode
from relay.protocol.kinds.feeds import feed_fault
from relay.protocol.kinds.registry import TICK, series_kind
from relay.protocol.periods import WANTED_PERIODS_MAX, check_bar_count, check_period
from relay.protocol.tickers import check_ticker_pattern
from relay.protocol.times import check_time_ns, format_ns
from relay.protocol.user_events import check_user
from relay.protocol.v1.recording_pb2 import Recording

__all__ = ["BARS", "FEED_STARTING", "FROM_SETTINGS", "checked_recording"]

BARS = "ohlc"
"""Stands for bars where a data kind is expected."""
FEED_STARTING = "starting"
"""The problem of a feed until its attempt has said whether it works."""
FROM_SETTINGS = "settings"
"""The owner of the entries in the manager's settings."""


def checked_recording(entry: Recording, *, now_ns: int) -> Recording:
    """Return an entry in its normal form. One that names neither kinds nor periods records trades.

    Raises:
        PeerError: with the code of the first field that is wrong.
    """
    name = check_ticker_pattern(entry.name)
    kinds, periods = sorted({series_kind(kind).name for kind in entry.kinds}), sorted(set(entry.periods))
    for kind in kinds:
        if fault := feed_fault(name, kind):
            raise PeerError(fault, code=ErrorCode.INVALID_TOPIC)
    if len(periods) > WANTED_PERIODS_MAX:
        raise PeerError(
            f"expected at most {WANTED_PERIODS_MAX} periods, got {len(periods)}", code=ErrorCode.INVALID_PERIOD
        )
    for period in periods:
        check_period(period)
    if entry.since:
        _check_since(entry.since, periods, has_trades=TICK.name in kinds or not (kinds or periods), now_ns=now_ns)
    if entry.notify_user:
        check_user(entry.notify_user)
    return Recording(
        name=name,
        kinds=kinds if kinds or periods else [TICK.name],
        periods=periods,
        since=entry.since,
        added_at=now_ns,
        owner_mark=entry.owner_mark[:32],
        notify_user=entry.notify_user,
    )


def _check_since(since_ns: int, periods: list[int], *, has_trades: bool, now_ns: int) -> None:
    if not (periods or has_trades):
        raise PeerError(
            "since applies to trades and bars, but the entry has neither. Other kinds are recorded from now on, and "
            "earlier data come from files with `relay import`",
            code=ErrorCode.INVALID_RANGE,
        )
    if check_time_ns(since_ns, what="since") > now_ns:
        raise PeerError(f"expected since in the past, got {format_ns(since_ns)}", code=ErrorCode.INVALID_RANGE)
    for period in periods[:1]:
        check_bar_count(since_ns, now_ns, period)
