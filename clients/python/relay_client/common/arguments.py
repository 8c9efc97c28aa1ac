"""Checks of a client's arguments. Errors name the argument, what was expected and what was found."""

from __future__ import annotations

import inspect
import math
import operator
import warnings
from collections.abc import Iterable, Iterator
from contextlib import suppress
from datetime import timedelta
from itertools import islice
from numbers import Real
from typing import Any, SupportsIndex

from relay.errors import PeerError, SettingsError
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import KINDS, LATE_KINDS, TICK, kind_name, series_kind
from relay.model.periods import PERIOD_SECONDS_MAX, parse_period
from relay.model.tickers import check_ticker_pattern, typed_ticker, upper_case
from relay.protocol.codes import ErrorCode

__all__ = [
    "TIMEOUT_SECONDS_MAX",
    "batch_kind",
    "callback",
    "canonical_kind_name",
    "check_choice",
    "checked_kind",
    "checked_pattern",
    "checked_period",
    "checked_stored_kind",
    "checked_ticker",
    "flag",
    "items",
    "seconds",
    "text",
    "upper_case",
    "whole",
]

TIMEOUT_SECONDS_MAX = 30 * 86_400
_SHOWN_MAX = 80
_ITEMS_MAX = 1_000_000


def text(name: str, value: Any, *, code: str = ErrorCode.INVALID_SETTINGS) -> str:
    """Return the argument if it is a string that can be encoded as UTF-8.

    Raises:
        SettingsError: with ``code``.
    """
    if isinstance(value, str):
        try:
            value.encode()
        except UnicodeEncodeError as error:
            raise SettingsError(
                f"expected {name} as text in Unicode, got {_describe_value(value)}", code=code
            ) from error
        return str(value)
    raise SettingsError(f"expected {name} as text, got {_describe_value(value)}", code=code)


def whole(name: str, value: Any, *, low: int, high: int, code: str = ErrorCode.INVALID_SETTINGS) -> int:
    """Return the argument if it is an integer within the bounds. Accepts numpy integers, but no booleans or floats.

    Raises:
        SettingsError: with ``code``.
    """
    if isinstance(value, SupportsIndex) and not isinstance(value, bool):
        try:
            number = operator.index(value)
        except Exception:  # noqa: BLE001 - a foreign number type may raise anything
            number = low - 1
        if low <= number <= high:
            return number
    raise SettingsError(
        f"expected {name} as a whole number of {low} to {high}, got {_describe_value(value)}", code=code
    )


def seconds(name: str, value: Any, default: float) -> float:
    """Return a timeout argument in seconds, or the default if it is None.

    Raises:
        SettingsError: it is not a finite number from 0 to TIMEOUT_SECONDS_MAX.
    """
    if value is None:
        return default
    if value is not True and value is not False and isinstance(value, Real):
        try:
            number = value.__float__()
        except Exception:  # noqa: BLE001 - a foreign number type may raise anything
            number = math.inf
        if 0 <= number <= TIMEOUT_SECONDS_MAX:
            return number
    raise SettingsError(f"expected {name} as seconds of 0 to {TIMEOUT_SECONDS_MAX}, got {_describe_value(value)}")


def flag(name: str, value: Any) -> bool:
    """Return the argument as a bool. Accepts only Python's and numpy's booleans.

    Raises:
        SettingsError: it is something else.
    """
    if isinstance(value, bool) or type(value).__name__ in ("bool_", "bool"):
        return bool(value)
    raise SettingsError(f"expected {name} to be True or False, got {_describe_value(value)}")


def callback(name: str, value: Any) -> None:
    """Check a callback, which may be None.

    Raises:
        SettingsError: it cannot be called, or a call would not run it.
    """
    if value is not None and not callable(value):
        raise SettingsError(f"expected {name} as a function, got {_describe_value(value)}")
    if any(map(_is_async_or_generator, (value, getattr(value, "__call__", None)))):  # noqa: B004
        raise SettingsError(
            f"expected {name} as a plain function, got an async or generator function, whose body would never run; "
            "in a coroutine, iterate with `async for` and AsyncClient instead"
        )


def _is_async_or_generator(function: Any) -> bool:
    checks = inspect.iscoroutinefunction, inspect.isasyncgenfunction, inspect.isgeneratorfunction
    return any(check(function) for check in checks)


def items(name: str, value: Any, *, code: str = ErrorCode.INVALID_SETTINGS) -> list[Any]:
    """Return the items of an iterable other than a string.

    Raises:
        SettingsError: with ``code``.
    """
    found: Iterator[Any] | None = None
    if isinstance(value, Iterable) and not isinstance(value, str | bytes):
        with suppress(TypeError):  # a 0-dimensional numpy array is an Iterable, but iter() fails
            found = iter(value)
    if found is None:
        raise SettingsError(f"expected {name} as a list, got {_describe_value(value)}", code=code)
    return list(islice(found, _ITEMS_MAX))


def _describe_value(value: Any) -> str:
    try:
        shown = ascii(value)
    except Exception:  # noqa: BLE001 - the text of an error must not be another error
        shown = "something that cannot be shown"
    return f"{type(value).__name__} {shown[:_SHOWN_MAX]}"


def batch_kind(kind: object, topics: Iterable[str]) -> Kind:
    """Return the kind that ``batches`` yields: the named one, else the only one among the topics, else ticks."""
    if kind is not None:
        return checked_kind(kind)
    names = {topic.partition("|")[2] for topic in topics}
    kinds = [one for one in KINDS.values() if one.name in names and one.storage.number]
    if len(kinds) == 1:
        return kinds[0]
    if names and not names & {TICK.name, ""}:
        # Only warn, because a topic of ticks may be added later.
        choices = " or ".join(f"kind={one.name!r}" for one in kinds)
        advice = f"pass {choices}" if kinds else "iterate over the subscription instead"
        warnings.warn(f"batches() yields ticks, but no topic has any; {advice}", stacklevel=3)
    return TICK


def canonical_kind_name(kind: Any) -> Any:
    """Return the kind's name for a synonym such as "trades". Other values are returned unchanged."""
    return kind_name(kind) if isinstance(kind, str) else kind


def checked_kind(kind: object) -> Kind:
    """Return the data kind of a name.

    Raises:
        SettingsError: INVALID_TOPIC, listing the known kinds.
    """
    try:
        return series_kind(canonical_kind_name(kind))
    except PeerError as error:
        raise SettingsError(str(error), code=error.code) from error


def checked_stored_kind(kind: object) -> Kind:
    """Like :func:`checked_kind`, but also accept the kinds that only store late rows, such as late quotes."""
    return LATE_KINDS.get(str(canonical_kind_name(kind))) or checked_kind(kind)


def checked_ticker(ticker: object) -> str:
    """Return a ticker in the unified form.

    Raises:
        SettingsError: INVALID_TICKER.
    """
    return typed_ticker(text("ticker", ticker, code=ErrorCode.INVALID_TICKER))


def checked_pattern(pattern: object) -> str:
    """Return a ticker in the unified form, or a pattern such as ``*/USDT.BINANCE``.

    Raises:
        SettingsError: INVALID_TICKER.
    """
    try:
        return check_ticker_pattern(upper_case(text("ticker", pattern, code=ErrorCode.INVALID_TICKER)))
    except PeerError as error:
        raise SettingsError(str(error), code=error.code) from error


def checked_period(period: object) -> int:
    """Return the seconds of a period.

    Raises:
        SettingsError: INVALID_PERIOD.
    """
    if isinstance(period, timedelta) and not period % timedelta(seconds=1):
        period = period // timedelta(seconds=1)
    if not isinstance(period, str):
        return whole("period", period, low=1, high=PERIOD_SECONDS_MAX, code=ErrorCode.INVALID_PERIOD)
    try:
        return parse_period(period)
    except PeerError as error:
        raise SettingsError(str(error), code=error.code) from error


def check_choice(name: str, value: str, choices: tuple[str, ...]) -> None:
    """Raise if an argument is not one of its choices.

    Raises:
        SettingsError: lists the choices.
    """
    if not isinstance(value, str) or value not in choices:
        raise SettingsError(f"expected {name} to be {' or '.join(map(repr, map(str, choices)))}, got {value!r}")
