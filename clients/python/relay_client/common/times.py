"""The times and ranges that a client's calls take."""

from __future__ import annotations

import time
from datetime import UTC, datetime, timedelta

from relay.errors import PeerError, SettingsError
from relay.model import time_arguments
from relay.model.time_arguments import SpanLike, TimeLike, parse_span_ns
from relay.model.times import TimeUnit, check_time_ns, format_ns
from relay.protocol.codes import ErrorCode

__all__ = ["PeriodLike", "SpanLike", "TimeLike", "from_ns", "parse_range", "parse_span_ns", "parse_time_ns"]

PeriodLike = str | int | timedelta

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def parse_time_ns(
    value: TimeLike, *, unit: TimeUnit | None = None, what: str = "time", now_ns: int | None = None
) -> int:
    """Return the nanoseconds of a time. A span such as ``30d`` counts back from ``now_ns``, by default the clock's."""
    return time_arguments.parse_time_ns(value, unit=unit, what=what, now_ns=now_ns or time.time_ns())


def parse_range(
    *,
    start: TimeLike | None,
    end: TimeLike | None,
    last: SpanLike | None,
    unit: TimeUnit | None,
    now_ns: int,
) -> tuple[int, int]:
    """Return start and end in nanoseconds; the end defaults to now.

    Raises:
        SettingsError: INVALID_TIME or INVALID_RANGE; neither or both of ``start`` and ``last`` were given.
    """
    if (start is None) == (last is None):
        raise SettingsError(
            "expected either start or last (such as last='1h'), got "
            + ("neither" if start is None else "both; leave one out"),
            code=ErrorCode.INVALID_RANGE,
        )
    end_ns = now_ns if end is None else parse_time_ns(end, unit=unit, what="end", now_ns=now_ns)
    if start is not None:
        start_ns = parse_time_ns(start, unit=unit, what="start", now_ns=now_ns)
    else:
        start_ns = end_ns - parse_span_ns("" if last is None else last)
        try:
            check_time_ns(start_ns, what="start")
        except PeerError as error:
            text = f"last: {last} before {format_ns(end_ns)} is before 1985; ask for less"
            raise SettingsError(text, code=ErrorCode.INVALID_TIME) from error
    if end_ns <= start_ns:
        later = "; a start without an end must lie in the past" if end is None else ""
        raise SettingsError(
            f"expected end after start, got start {format_ns(start_ns)} and end {format_ns(end_ns)}"
            f"{' (now)' if end is None else ''}{later}",
            code=ErrorCode.INVALID_RANGE,
        )
    return start_ns, end_ns


def from_ns(time_ns: int) -> datetime:
    """Return the aware datetime of nanoseconds, at microsecond resolution."""
    return _EPOCH + timedelta(microseconds=time_ns // 1000)
