"""JSON text to exact numbers: a number keeps its digits as text until it becomes a Decimal or whole nanoseconds."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Sequence
from decimal import Decimal
from typing import Any

from ingestors.engine.outcomes import CallOutcome, ExchangeError, OutcomeKind
from ingestors.engine.values import EXACT, BadRow, BarsPage, FetchedBar, Trade
from relay.errors import PeerError
from relay.model.scaled import parse_number
from relay.model.times import TIME_NS_MAX, TIME_NS_MIN

__all__ = [
    "as_list",
    "as_object",
    "decode_json",
    "decode_large_json",
    "increment",
    "number",
    "optional_number",
    "plain_numbers",
    "read_bars",
    "read_trades",
    "seconds_ns",
    "stated_time_ns",
    "whole",
]

_NANOSECONDS = Decimal(10**9)
_WHOLE = re.compile(r"-?[0-9]{1,30}", re.ASCII)
_PLAIN_COLUMN = re.compile(r"(?:[0-9]{1,30}+(?:\.[0-9]{1,30}+)?+,)*+", re.ASCII)


def decode_json(text: str | bytes, *, object_hook: Callable[[Any], Any] | None = None) -> object:
    """Decode JSON; numbers with a fraction or an exponent stay text, so that no digit is lost.

    Raises:
        ValueError: the text is no JSON.
    """
    try:
        decoded: object = json.loads(text, parse_float=str, parse_constant=str, object_hook=object_hook)
    except RecursionError as error:
        raise ValueError("nested too deeply") from error
    return decoded


def decode_large_json(text: bytes) -> object:
    """Decode JSON for a worker thread. The no-op hook lets other threads run, since the C decoder holds the GIL."""
    return decode_json(text, object_hook=lambda entry: entry)


def number(value: object) -> Decimal:
    """Return the exact number of a JSON string or number.

    Raises:
        PeerError: BAD_ANSWER.
    """
    return parse_number(str(value) if isinstance(value, str | int) and not isinstance(value, bool) else repr(value))


def optional_number(value: object) -> Decimal | None:
    """Return the number, or None when the exchange sent none."""
    return None if value is None or value == "" else number(value)


def plain_numbers(texts: Sequence[str]) -> list[Decimal]:
    """Parse a column of plain decimals such as ``12.50``, like :func:`number` but much faster.

    Raises:
        ValueError, TypeError: a value has another form, and the column must be read value by value.
    """
    joined = ",".join([*texts, ""])
    if joined.count(",") != len(texts) or _PLAIN_COLUMN.fullmatch(joined) is None:
        raise ValueError("expected numbers without sign or exponent")
    return list(map(Decimal, texts))


def increment(value: object) -> Decimal | None:
    """Return a price or amount step, or None when it is absent, zero or unreadable."""
    try:
        step = optional_number(value)
    except PeerError:
        return None
    return step or None


def stated_time_ns(milliseconds: object) -> int | None:
    """Convert a market list's time to ns; None for placeholders, which are empty, 0, or in the year 2100 or later."""
    text = str(milliseconds)
    time_ns = int(text) * 10**6 if _WHOLE.fullmatch(text) else 0
    return time_ns if TIME_NS_MIN <= time_ns < TIME_NS_MAX else None


def whole(value: object) -> int:
    """Return a whole number sent as a number or as text.

    Raises:
        PeerError: BAD_ANSWER.
    """
    if isinstance(value, int) and not isinstance(value, bool):
        return value
    if isinstance(value, str) and _WHOLE.fullmatch(value):
        return int(value)
    exact = number(value)
    if exact != exact.to_integral_value():
        raise PeerError(f"expected a whole number, got {value!r}")
    return int(exact)


def seconds_ns(value: object) -> int:
    """Return nanoseconds of a time in seconds with any fraction, exactly; digits below a nanosecond are cut."""
    return int(EXACT.multiply(number(value), _NANOSECONDS))


def as_list(value: object, what: str) -> list[Any]:
    """Return a JSON array, or raise :class:`ExchangeError` that says what was expected."""
    if isinstance(value, list):
        return value
    raise _wrong_type_error(f"expected {what} as an array", value)


def as_object(value: object, what: str) -> dict[str, Any]:
    """Return a JSON object, or raise :class:`ExchangeError` that says what was expected."""
    if isinstance(value, dict):
        return value
    raise _wrong_type_error(f"expected {what} as an object", value)


def read_bars(rows: Sequence[Any], read: Callable[[Any], FetchedBar], *, start_ns: Callable[[Any], int]) -> BarsPage:
    """Read rows one by one. A row that does not parse becomes a bad row of its bucket, and the others are kept."""
    bars = []
    bad = []
    for row in rows:
        try:
            bars.append(read(row))
        except (PeerError, LookupError, TypeError) as error:
            bad.append(BadRow(_time_or_none(row, start_ns), f"unreadable row {str(row)[:80]}: {error}"))
    return BarsPage(tuple(bars), tuple(bad))


def read_trades(
    rows: Sequence[Any], read: Callable[[Any], Trade], *, time_ns: Callable[[Any], int]
) -> tuple[tuple[Trade, ...], tuple[BadRow, ...]]:
    """Read trades one by one, like :func:`read_bars`."""
    trades = []
    bad = []
    for row in rows:
        try:
            trades.append(read(row))
        except (PeerError, LookupError, TypeError) as error:
            bad.append(BadRow(_time_or_none(row, time_ns), f"unreadable trade {str(row)[:80]}: {error}"))
    return tuple(trades), tuple(bad)


def _time_or_none(row: object, read_ns: Callable[[Any], int]) -> int | None:
    try:
        return read_ns(row)
    except PeerError, LookupError, TypeError:
        return None


def _wrong_type_error(expected: str, value: object) -> ExchangeError:
    return ExchangeError(CallOutcome(OutcomeKind.TRANSIENT, f"{expected}, got {str(value)[:120]!r}"))
