"""Reads the fields of a pattern. An invalid field is refused with its path."""

from __future__ import annotations

import re

from relay.errors import PeerError
from relay.model.periods import MILLISECOND_NS, check_period
from relay.model.tickers import parse_ticker
from relay.patterns.values import LEVEL_DECIMALS, LEVEL_DIGITS
from relay.protocol.codes import ErrorCode

__all__ = ["PatternError", "choice", "duration_ns", "period", "ticker", "units", "whole"]


_DECIMAL = re.compile(r"(-?)([0-9]{1,60})(?:\.([0-9]{1,60}))?", re.ASCII)
_SHOWN_MAX = 80


class PatternError(PeerError):
    """A pattern is wrong; ``place`` says where, as ``steps[1].threshold.price``."""

    default_code = ErrorCode.INVALID_PATTERN

    def __init__(self, place: str, reason: str) -> None:
        super().__init__(f"{place}: {reason}")
        self.place = place
        self.reason = reason


def units(place: str, text: str, *, decimals: int = LEVEL_DECIMALS, scale: int, positive_max: int | None = None) -> int:
    """Return a decimal text in units of ``10^-scale``.

    Args:
        text: plain decimal notation.
        decimals: the maximum number of digits after the point.
        positive_max: when given, the number is above 0 and at most this.

    Raises:
        PatternError: the text is not a decimal number within these limits.
    """
    match = _DECIMAL.fullmatch(text)
    if match is None:
        raise PatternError(place, f"expected a plain decimal number such as 50000.5, got {_truncated_repr(text)}")
    sign = match[1]
    whole_digits = match[2].lstrip("0")
    fraction = (match[3] or "").rstrip("0")
    if len(whole_digits) > LEVEL_DIGITS or len(fraction) > decimals:
        raise PatternError(
            place,
            f"expected at most {LEVEL_DIGITS} digits before the point and {decimals} after, "
            f"got {_truncated_repr(text)}",
        )
    number: int = int((whole_digits + fraction) or "0") * 10 ** (scale - len(fraction))
    number = -number if sign else number
    if positive_max is not None and not 0 < number <= positive_max * 10**scale:
        raise PatternError(place, f"expected a number above 0 and up to {positive_max}, got {_truncated_repr(text)}")
    return number


def duration_ns(place: str, milliseconds: int, *, max_ms: int, is_optional: bool = False) -> int:
    """Validate a duration and return it in nanoseconds. If it is optional, 0 means no limit.

    Raises:
        PatternError: the duration is too long, or is 0 although it is required.
    """
    if not (is_optional or milliseconds > 0) or milliseconds > max_ms:
        low = "0 (no limit)" if is_optional else "1"
        raise PatternError(place, f"expected {low} to {max_ms} milliseconds, got {milliseconds}")
    return milliseconds * MILLISECOND_NS


def whole(place: str, number: int, *, low: int, high: int) -> int:
    """Return a whole number inside its bounds.

    Raises:
        PatternError: the number is out of bounds.
    """
    if not low <= number <= high:
        raise PatternError(place, f"expected a whole number of {low} to {high}, got {number}")
    return number


def ticker(place: str, text: str) -> str:
    """Return a ticker in its unified form.

    Raises:
        PatternError: the text is not a ticker.
    """
    try:
        return str(parse_ticker(text))
    except PeerError as error:
        raise PatternError(place, str(error)) from error


def period(place: str, seconds: int) -> int:
    """Return a bar's period.

    Raises:
        PatternError: the number is not a valid period.
    """
    try:
        return check_period(seconds)
    except PeerError as error:
        raise PatternError(place, str(error)) from error


def choice[E](place: str, kind: type[E], number: int) -> E:
    """Return the member of an enumeration; proto3 lets any number through.

    Raises:
        PatternError: the enumeration has no member with that number.
    """
    try:
        return kind(number)  # type: ignore[call-arg]
    except ValueError as error:
        names = ", ".join(f"{member.value} {member.name}" for member in kind)  # type: ignore[attr-defined]
        raise PatternError(place, f"expected one of {names}, got {number}") from error


def _truncated_repr(text: str) -> str:
    return repr(text[:_SHOWN_MAX])
