"""Converts the times and durations that users give to nanoseconds. Ambiguous input is refused with a hint."""

from __future__ import annotations

import operator
import re
from datetime import UTC, date, datetime, timedelta
from typing import SupportsIndex

from relay.errors import PeerError, SettingsError
from relay.model.periods import SECOND_NS
from relay.model.times import TimeUnit, check_time_ns, from_unit, parse_iso_ns
from relay.protocol.codes import ErrorCode

__all__ = ["SpanLike", "TimeLike", "is_span", "parse_bounds_ns", "parse_interval_ns", "parse_span_ns", "parse_time_ns"]

TimeLike = datetime | date | timedelta | str | SupportsIndex
"""Aware datetime (pandas Timestamp too), date or ISO text, a span before now, or an integer whose unit is stated."""
SpanLike = str | timedelta

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_UNITS = ("s", "ms", "us", "ns")
_SPAN = re.compile(r"([0-9]{1,9})(s|m|min|[hH]|[dD]|[wW])", re.ASCII)
_COMPACT_DATE = re.compile(r"((?:19|20)[0-9]{2})([01][0-9])([0-3][0-9])", re.ASCII)
_SPAN_SECONDS = {"s": 1, "m": 60, "h": 3_600, "d": 86_400, "w": 604_800}
_SPAN_SECONDS_MAX = 36_525 * 86_400
"""The longest duration that is accepted: a hundred years. An exchange's history may be much shorter."""
_SHOWN_MAX = 80
_DIGITS = re.compile(r"[+-]?([0-9]+)(?:\.([0-9]*))?", re.ASCII)


def parse_time_ns(
    value: TimeLike, *, unit: TimeUnit | None = None, what: str = "time", now_ns: int | None = None
) -> int:
    """Return the nanoseconds of a time.

    Args:
        value: aware datetime or pandas Timestamp; ISO 8601 text with an offset or ``Z``; a date (midnight UTC); a
            span such as ``30d``, which means that long ago; or an integer with ``unit``.
        unit: of an integer: ``s``, ``ms``, ``us`` or ``ns``; times of other types have their own.
        what: name of the argument, for the error.
        now_ns: the time that a span counts back from. Without it, a span is refused.

    Raises:
        SettingsError: INVALID_TIME; naive, ambiguous, of an unsupported type, or outside 1985 to 2100.
    """
    try:
        if now_ns is not None and isinstance(value, timedelta | str) and is_span(value):
            return check_time_ns(now_ns - parse_span_ns(value, what=what), what=what)
        if isinstance(value, str):
            return _parse_text(value, what)
        if isinstance(value, datetime):
            return _datetime_to_ns(value, what)
        if isinstance(value, date):
            return parse_iso_ns(value.isoformat())
        return _integer_to_ns(value, unit, what)
    except PeerError as error:
        raise SettingsError(f"{what}: {error}", code=ErrorCode.INVALID_TIME) from error


def is_span(value: object) -> bool:
    """Return whether an argument has the form of a span, and not of a point in time."""
    return isinstance(value, timedelta) or (isinstance(value, str) and _SPAN.fullmatch(value.strip()) is not None)


def parse_span_ns(text: SpanLike, *, what: str = "last") -> int:
    """Return the nanoseconds of a span such as ``90s``, ``15m``, ``1h``, ``7d`` or ``2w``, or of a timedelta.

    Raises:
        SettingsError: INVALID_TIME.
    """
    if isinstance(text, timedelta) and timedelta(seconds=1) <= text <= timedelta(seconds=_SPAN_SECONDS_MAX):
        return text // timedelta(microseconds=1) * 1_000
    found = _SPAN.fullmatch(text.strip()) if isinstance(text, str) else None
    span_s = int(found[1]) * _SPAN_SECONDS[found[2][0].lower()] if found else 0
    if not 1 <= span_s <= _SPAN_SECONDS_MAX:
        raise _invalid_time_error(
            f"{what}: expected a span such as 15m, 1h, 7d, of 1s to {_SPAN_SECONDS_MAX // 86_400}d, got {text!a:.80}"
        )
    return span_s * SECOND_NS


def parse_bounds_ns(
    start: TimeLike | None, end: TimeLike | None, last: SpanLike | None, *, now_ns: int, prefix: str = ""
) -> tuple[int | None, int | None]:
    """Return the start and the end of a range that may be open on either side.

    Args:
        last: instead of ``start``: this long before the end, or before now.
        prefix: of the arguments' names in an error, such as ``--``.

    Raises:
        SettingsError: INVALID_TIME, or INVALID_RANGE if both ``start`` and ``last`` are given.
    """
    if start is not None and last is not None:
        raise SettingsError(
            f"expected either {prefix}start or {prefix}last, got both; leave one out", code=ErrorCode.INVALID_RANGE
        )
    end_ns = None if end is None else parse_time_ns(end, what=f"{prefix}end", now_ns=now_ns)
    if last is not None:
        return max(0, (end_ns or now_ns) - parse_span_ns(last, what=f"{prefix}last")), end_ns
    start_ns = None if start is None else parse_time_ns(start, what=f"{prefix}start", now_ns=now_ns)
    return start_ns, end_ns


def parse_interval_ns(every: SpanLike) -> int:
    """Return the nanoseconds of a span, which may also be whole milliseconds."""
    if isinstance(every, str) and (found := re.fullmatch(r"([1-9][0-9]{0,8})ms", every.strip())):
        return int(found[1]) * 10**6
    if isinstance(every, timedelta) and timedelta(milliseconds=1) <= every < timedelta(seconds=1):
        return every // timedelta(microseconds=1) * 1_000
    return parse_span_ns(every, what="every")


def _parse_text(text: str, what: str) -> int:
    if day := _COMPACT_DATE.fullmatch(text.strip()):
        return parse_iso_ns("-".join(day.groups()))
    if number := _DIGITS.fullmatch(text.strip()):
        raise _invalid_time_error(
            f"{what}: {text[:_SHOWN_MAX]!a} has no unit; {_unit_hint(*number.groups())}, or ISO text"
        )
    return parse_iso_ns(text)


def _unit_hint(whole: str, fraction: str | None) -> str:
    """Show how to pass a number, with an example."""
    digits = (fraction or "").rstrip("0")
    if not digits:
        return f"pass {whole[:_SHOWN_MAX]} as an integer with unit='s'"
    unit, width = next(((u, w) for u, w in (("ms", 3), ("us", 6)) if len(digits) <= w), ("ns", 9))
    return f"pass {(whole + digits[:width].ljust(width, '0'))[:_SHOWN_MAX]} as an integer with unit={unit!r}"


def _datetime_to_ns(value: datetime, what: str) -> int:
    # pandas' NaT is the only datetime that does not equal itself.
    if value != value:  # noqa: PLR0124
        raise _invalid_time_error(f"{what}: expected a time, got NaT")
    if value.tzinfo is None or value.utcoffset() is None:
        raise _invalid_time_error(
            f"{what}: {value} has no zone; make it aware, such as {type(value).__name__}(…, tzinfo=UTC)"
        )
    nanosecond = int(getattr(value, "nanosecond", 0))
    if hasattr(value, "to_pydatetime"):
        value = value.to_pydatetime(warn=False)
    microseconds = (value - _EPOCH) // timedelta(microseconds=1)
    return check_time_ns(microseconds * 1000 + nanosecond, what=what)


def _integer_to_ns(value: object, unit: TimeUnit | None, what: str) -> int:
    if isinstance(value, bool) or not isinstance(value, SupportsIndex):
        raise _invalid_time_error(
            f"{what}: expected an aware datetime, ISO text such as 2026-01-31T12:00:00Z, or an integer with its unit, "
            f"got {type(value).__name__} {value!r}"
        )
    if unit is None:
        raise _invalid_time_error(f"{what}: the integer {value!r} has no unit; add unit='s', 'ms', 'us' or 'ns'")
    if not isinstance(unit, str) or unit not in _UNITS:
        raise _invalid_time_error(f"expected unit 's', 'ms', 'us' or 'ns', got {unit!r}")
    try:
        number = operator.index(value)
    except Exception as error:
        raise _invalid_time_error(f"{what}: expected an integer, got an invalid {type(value).__name__}") from error
    return from_unit(number, unit)


def _invalid_time_error(text: str) -> SettingsError:
    return SettingsError(text, code=ErrorCode.INVALID_TIME)
