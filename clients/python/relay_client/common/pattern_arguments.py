"""Converts the arguments of the pattern builder; each error names the method that was called."""

from __future__ import annotations

import operator
import re
from datetime import timedelta
from decimal import Decimal
from typing import Any, SupportsIndex

from relay.errors import PeerError
from relay.model.periods import parse_period
from relay.model.scaled import plain_text
from relay.patterns.compile import PatternError

__all__ = ["checked_count", "checked_text", "milliseconds", "number_text", "period_seconds", "shown"]

_UNITS_MS = {"ms": 1, "s": 1_000, "m": 60_000, "h": 3_600_000, "d": 86_400_000, "w": 604_800_000}
_DURATION = re.compile(r"([1-9][0-9]{0,8})(ms|s|m|h|d|w)", re.ASCII)
_SHOWN_MAX = 80
_DIGITS_MAX = 60
_WHOLE_MAX = 10**_DIGITS_MAX


def number_text(method: str, value: Any) -> str:
    """Return an exact number as text; its range is checked when the pattern is built."""
    if isinstance(value, str):
        return checked_text(method, value)
    if isinstance(value, Decimal) and value.is_finite() and abs(value.adjusted()) <= _DIGITS_MAX:
        return plain_text(value)
    if isinstance(value, SupportsIndex) and not isinstance(value, bool) and abs(operator.index(value)) < _WHOLE_MAX:
        return str(operator.index(value))
    advice = '; a float is not exact: write it as text, for example "0.1"' if isinstance(value, float) else ""
    raise PatternError(method, f"expected a number as text, Decimal or whole number, got {shown(value)}{advice}")


def checked_text(name: str, value: Any) -> str:
    """Return the argument if it is a string that can be encoded as UTF-8."""
    if isinstance(value, str):
        try:
            value.encode()
        except UnicodeEncodeError as error:
            raise PatternError(name, f"expected text in Unicode, got {shown(value)}") from error
        return str(value)
    raise PatternError(name, f"expected text, got {shown(value)}")


def period_seconds(name: str, value: Any) -> int:
    """Return the seconds of a period."""
    if isinstance(value, str | int):
        try:
            return parse_period(value)
        except PeerError as error:
            raise PatternError(name, str(error)) from error
    raise PatternError(name, f"expected a period such as 1m or whole seconds, got {shown(value)}")


def checked_count(name: str, value: Any) -> int:
    """Return an integer that fits its protobuf field."""
    if isinstance(value, SupportsIndex) and not isinstance(value, bool) and 0 <= operator.index(value) < 1 << 32:
        return operator.index(value)
    raise PatternError(name, f"expected a whole number, got {shown(value)}")


def milliseconds(name: str, value: Any) -> int:
    """Return a duration in whole milliseconds."""
    if isinstance(value, timedelta):
        whole, rest = divmod(value, timedelta(milliseconds=1))
        if whole > 0 and not rest:
            return whole
    match = _DURATION.fullmatch(value) if isinstance(value, str) else None
    if match is not None:
        return int(match[1]) * _UNITS_MS[match[2]]
    raise PatternError(
        name, f"expected a time such as 500ms, 30s, 5m, 1h or a timedelta of whole milliseconds, got {shown(value)}"
    )


def shown(value: Any) -> str:
    """Return a value as an error message shows it."""
    return f"{type(value).__name__} {ascii(value)[:_SHOWN_MAX]}"
