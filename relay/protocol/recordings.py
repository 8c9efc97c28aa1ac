"""Validation of recordings, and the status texts of their feeds (spec 0031)."""

from __future__ import annotations

import re
from collections.abc import Mapping

from relay.errors import PeerError
from relay.model.books.validity import DELISTED
from relay.model.kinds.feeds import market_fault
from relay.model.kinds.registry import KINDS, TICK, kind_word, series_kind
from relay.model.periods import HOUR_NS, SECOND_NS, WANTED_PERIODS_MAX, check_bar_count, check_period
from relay.model.tickers import check_ticker_pattern
from relay.model.times import check_time_ns, format_ns
from relay.protocol.codes import ErrorCode
from relay.protocol.user_events import check_user
from relay.protocol.v1.recording_pb2 import Recording
from relay.protocol.v1.work_pb2 import ChannelChange

__all__ = [
    "BARS",
    "CHECK_PERIOD_SECONDS",
    "CHECK_REACH_NS",
    "EXPIRED",
    "FEED_STARTING",
    "FROM_SETTINGS",
    "STARTING_NS",
    "changed_channel",
    "checked_recording",
    "checked_series",
    "has_fetched_series",
    "is_market_ended_notice",
    "is_no_history_error",
    "live_kinds",
    "no_history_error_prefix",
    "planned_wait_seconds",
    "recorded_series",
    "series_added_ns",
    "series_since_ns",
    "set_series_since",
    "since_by_series",
    "snapshot_wait_notice",
]

BARS = "ohlc"
"""The name for bars where a data kind is expected."""
CHECK_PERIOD_SECONDS = 60
"""The period of the candles that recorded trades with local numbers are checked against."""
CHECK_REACH_NS = 2 * HOUR_NS
"""How far back such a check catches up. One page has that many candles at most exchanges."""
EXPIRED = "the contract has expired"
FEED_STARTING = "starting"
"""A feed's status text until its attempt has reported whether it works."""
FROM_SETTINGS = "settings"
"""The owner tag of recordings that are defined in the manager's settings."""
STARTING_NS = 30 * SECOND_NS
"""The time at the start of a new feed that need not be complete.

A feed proves nothing before its first record, and that short wait is not worth fetching a day's archive file.
"""
_SNAPSHOT_WAIT = "no book: waiting for a snapshot; the exchange's rate limit allows the rest in about {} {}"
_SNAPSHOT_WAIT_PATTERN = re.compile(_SNAPSHOT_WAIT.format(r"(\d{1,4})", "(min|s)"))
_IN_MINUTES_SECONDS = 180
"""Waits from this length on are shown in minutes; rounding would distort shorter ones."""


def snapshot_wait_notice(seconds: int) -> str:
    """Return the status text of a book whose snapshot request is queued behind the exchange's rate limit."""
    if seconds < _IN_MINUTES_SECONDS:
        return _SNAPSHOT_WAIT.format(seconds + -seconds % 5, "s")
    return _SNAPSHOT_WAIT.format(round(seconds / 60), "min")


def planned_wait_seconds(notice: str) -> int:
    """Return the wait in a :func:`snapshot_wait_notice`; 0 for any other text."""
    found = _SNAPSHOT_WAIT_PATTERN.match(notice)
    if found is None:
        return 0
    return int(found[1]) * (60 if found[2] == "min" else 1)


def is_market_ended_notice(notice: str) -> bool:
    """Return whether a feed receives nothing because its market has ceased to exist."""
    return notice.endswith((DELISTED, EXPIRED))


def no_history_error_prefix(exchange: str, noun: str) -> str:
    """Return the start of the error text for a data kind whose history is not served for a whole market type."""
    return f"{exchange} serves no past {noun} here; load its files with `relay import`"


def is_no_history_error(text: str) -> bool:
    """Return whether a refusal begins with a :func:`no_history_error_prefix`."""
    return re.match(no_history_error_prefix(r"\S+", ".+"), text) is not None


def checked_recording(entry: Recording, *, now_ns: int) -> Recording:
    """Validate and normalize a recording. If it names neither kinds nor periods, it records trades.

    Raises:
        PeerError: with the code of the first field that is wrong.
    """
    name = check_ticker_pattern(entry.name)
    for kind in sorted({series_kind(kind).name for kind in entry.kinds}):
        if fault := market_fault(name, kind):
            raise PeerError(fault, code=ErrorCode.INVALID_TOPIC)
    return checked_series(entry, name, now_ns=now_ns)


def checked_series(entry: Recording, name: str, *, now_ns: int) -> Recording:
    """Like :func:`checked_recording`, for a name that has been checked."""
    kinds = sorted({series_kind(kind).name for kind in entry.kinds})
    periods = sorted(set(entry.periods))
    if len(periods) > WANTED_PERIODS_MAX:
        raise PeerError(
            f"expected at most {WANTED_PERIODS_MAX} periods, got {len(periods)}", code=ErrorCode.INVALID_PERIOD
        )
    for period in periods:
        check_period(period)
    if entry.since:
        _check_since(
            entry.since, [one for one in periods if series_since_ns(entry, BARS, one) == entry.since], now_ns=now_ns
        )
    if entry.notify_user:
        check_user(entry.notify_user)
    checked = Recording(
        name=name,
        kinds=kinds if kinds or periods else [TICK.name],
        periods=periods,
        since=entry.since,
        added_at=now_ns,
        owner_mark=entry.owner_mark[:32],
        notify_user=entry.notify_user,
        standby=entry.standby,
    )
    if entry.starts:
        since = {series: series_since_ns(entry, *series) for series in recorded_series(checked)}
        for (_, period), since_ns in since.items():
            if since_ns:
                _check_since(since_ns, [period] if period else [], now_ns=now_ns)
        set_series_since(checked, since)
    if checked.standby and not live_kinds(checked):
        raise PeerError(
            "expected a kind with a live feed for a standby, got only data that is fetched; add one, such as trades",
            code=ErrorCode.INVALID_TOPIC,
        )
    return checked


def recorded_series(entry: Recording) -> list[tuple[str, int]]:
    """Return a recording's data kinds, each with the period 0, and then its periods of bars."""
    return [*((kind, 0) for kind in entry.kinds), *((BARS, period) for period in entry.periods)]


def series_added_ns(entry: Recording, kind: str, period_seconds: int = 0) -> int:
    """Return when a data kind or a period of bars was added to a recording."""
    for addition in entry.additions:
        if addition.kind == kind and addition.period_seconds == period_seconds:
            return addition.added_at
    return entry.added_at


def series_since_ns(entry: Recording, kind: str, period_seconds: int = 0) -> int:
    """Return how far back a recording wants a data kind or a period of bars; 0 if it wants none of its past."""
    for start in entry.starts:
        if start.kind == kind and start.period_seconds == period_seconds:
            return start.since
    return entry.since


def since_by_series(entry: Recording) -> dict[tuple[str, int], int]:
    """Return :func:`series_since_ns` for each of :func:`recorded_series`."""
    return {series: series_since_ns(entry, *series) for series in recorded_series(entry)}


def set_series_since(entry: Recording, since: Mapping[tuple[str, int], int]) -> None:
    """Store how far back each series reaches. The field ``since`` gets the earliest time, as older clients expect."""
    entry.since = min(filter(None, since.values()), default=0)
    entry.ClearField("starts")
    for (kind, period), since_ns in sorted(since.items()):
        if since_ns != entry.since:
            entry.starts.add(kind=kind, period_seconds=period, since=since_ns)


def live_kinds(entry: Recording) -> list[str]:
    """Return a recording's data kinds that have a live feed. Unknown kinds are included, and refused later."""
    return [kind for kind in entry.kinds if kind not in KINDS or not KINDS[kind].no_feed]


def has_fetched_series(entry: Recording) -> bool:
    """Return whether a recording includes data that can only be fetched: bars, or a kind without a live feed."""
    return bool(entry.periods) or len(live_kinds(entry)) < len(entry.kinds)


def _check_since(since_ns: int, periods: list[int], *, now_ns: int) -> None:
    if check_time_ns(since_ns, what="since") > now_ns:
        raise PeerError(f"expected since in the past, got {format_ns(since_ns)}", code=ErrorCode.INVALID_RANGE)
    for period in periods[:1]:
        check_bar_count(since_ns, now_ns, period)


def changed_channel(change: ChannelChange) -> str:
    """Return a change's exchange, segment and data kind, as a correction begins."""
    segment = f":{change.segment}" if change.segment else ""
    return f"{change.exchange}{segment} {kind_word(change.kind)}"
