"""Units of time, and bar periods. A period is aligned to the epoch, except that whole weeks start on Monday."""

from __future__ import annotations

import re

from relay.errors import PeerError
from relay.protocol.codes import ErrorCode

__all__ = [
    "BARS_MAX",
    "DAY_MS",
    "DAY_NS",
    "DAY_SECONDS",
    "DAY_US",
    "HOUR_MS",
    "HOUR_NS",
    "HOUR_SECONDS",
    "HOUR_US",
    "MICROSECOND_NS",
    "MILLISECOND_NS",
    "MINUTE_MS",
    "MINUTE_NS",
    "MINUTE_SECONDS",
    "PERIOD_SECONDS_MAX",
    "SECOND_NS",
    "WANTED_PERIODS_MAX",
    "WEEK_ORIGIN_SECONDS",
    "WEEK_SECONDS",
    "align_down_ns",
    "align_up_ns",
    "bar_count",
    "check_bar_count",
    "check_period",
    "format_duration",
    "format_period",
    "origin_seconds",
    "parse_period",
]

MICROSECOND_NS = 1_000
MILLISECOND_NS = 1_000_000
SECOND_NS = 1_000_000_000
MINUTE_NS = 60 * SECOND_NS
HOUR_NS = 60 * MINUTE_NS
DAY_NS = 24 * HOUR_NS

HOUR_US = HOUR_NS // MICROSECOND_NS
DAY_US = DAY_NS // MICROSECOND_NS

MINUTE_MS = MINUTE_NS // MILLISECOND_NS
HOUR_MS = HOUR_NS // MILLISECOND_NS
DAY_MS = DAY_NS // MILLISECOND_NS

MINUTE_SECONDS = 60
HOUR_SECONDS = 3_600
DAY_SECONDS = 86_400
WEEK_SECONDS = 604_800

WEEK_ORIGIN_SECONDS = 345_600
PERIOD_SECONDS_MAX = 52 * WEEK_SECONDS
BARS_MAX = 100_000_000
"""The most bars of one ticker in a read or a recording: three years of 1 s bars, or two centuries of 1 min bars."""
_SECONDS_SHOWN_MAX = 120
WANTED_PERIODS_MAX = 64
"""The most periods of one ticker's bars that can be subscribed at once (0010). Each costs work at every trade."""

_UNITS = {"s": 1, "m": 60, "h": 3600, "d": 86_400, "w": WEEK_SECONDS}
_TEXT = re.compile(r"([1-9][0-9]{0,8})(s|m|min|[hH]|[dD]|[wW])", re.ASCII)
"""A period as ccxt and pandas write it. ``M`` is excluded, because both use it for a month."""


def check_period(period_seconds: int) -> int:
    """Return the period, or raise when it is no whole positive number of seconds in range.

    Raises:
        PeerError: INVALID_PERIOD.
    """
    if isinstance(period_seconds, bool) or not 1 <= period_seconds <= PERIOD_SECONDS_MAX:
        raise PeerError(
            f"expected a period of 1 to {PERIOD_SECONDS_MAX} seconds, got {period_seconds}",
            code=ErrorCode.INVALID_PERIOD,
        )
    return period_seconds


def parse_period(value: str | int) -> int:
    """Parse ``1m``, ``4h``, ``1d``, ``1w`` or whole seconds into seconds.

    Raises:
        PeerError: INVALID_PERIOD; calendar months (``1M``, ``1mo``) are refused because they are no fixed time.
    """
    if isinstance(value, int):
        return check_period(value)
    text = value.strip()
    match = _TEXT.fullmatch(text)
    if match is not None:
        return check_period(int(match[1]) * _UNITS[match[2][0].lower()])
    if text.isascii() and text.isdigit():
        return check_period(int(text))
    if re.fullmatch(r"[0-9]*\s*(M|mo|mon|month|months|y|Y|year)", text):
        raise PeerError(
            f"calendar months and years are no fixed number of seconds: {value!r} is refused; "
            "ask for 1d bars and group them by month",
            code=ErrorCode.INVALID_PERIOD,
        )
    raise PeerError(
        f"expected a period such as 1s, 1m, 4h, 1d, 1w or whole seconds, got {value!r}", code=ErrorCode.INVALID_PERIOD
    )


def format_period(period_seconds: int) -> str:
    """Return the shortest text of a period (60 is ``1m``, 90 is ``90s``)."""
    for unit in ("w", "d", "h", "m"):
        if period_seconds % _UNITS[unit] == 0:
            return f"{period_seconds // _UNITS[unit]}{unit}"
    return f"{period_seconds}s"


def origin_seconds(period_seconds: int) -> int:
    """Return the origin of a period's grid: Monday 1970-01-05 for whole weeks, else the epoch."""
    return WEEK_ORIGIN_SECONDS if period_seconds % WEEK_SECONDS == 0 else 0


def align_down_ns(time_ns: int, period_seconds: int) -> int:
    """Return the start of the bucket that holds a time (nanoseconds)."""
    period_ns = period_seconds * SECOND_NS
    origin_ns = origin_seconds(period_seconds) * SECOND_NS
    return (time_ns - origin_ns) // period_ns * period_ns + origin_ns


def align_up_ns(time_ns: int, period_seconds: int) -> int:
    """Return the first bucket start that is not before a time (nanoseconds)."""
    return align_down_ns(time_ns + period_seconds * SECOND_NS - 1, period_seconds)


def bar_count(start_ns: int, end_ns: int, period_seconds: int) -> int:
    """Return how many bucket starts are in [start, end)."""
    first = align_up_ns(start_ns, period_seconds)
    if end_ns <= first:
        return 0
    return (end_ns - 1 - first) // (period_seconds * SECOND_NS) + 1


def check_bar_count(start_ns: int, end_ns: int, period_seconds: int) -> None:
    """Refuse a range that no exchange would deliver in reasonable time.

    Raises:
        PeerError: TOO_MANY_ROWS.
    """
    if (count := bar_count(start_ns, end_ns, period_seconds)) > BARS_MAX:
        raise PeerError(
            f"expected at most {BARS_MAX:,} bars, got a range of {count:,} bars of {format_period(period_seconds)}; "
            "choose a later start or a longer period",
            code=ErrorCode.TOO_MANY_ROWS,
        )


def format_duration(seconds: int) -> str:
    """Return a duration for people to read, such as "40 s" or "2 h 5 min"."""
    if seconds < _SECONDS_SHOWN_MAX:
        return f"{seconds} s"
    hours, minutes = divmod(seconds // 60, 60)
    return f"{hours} h {minutes} min" if hours else f"{minutes} min"
