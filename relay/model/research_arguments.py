"""Validates the size and markout arguments that the SDK and the batch jobs share."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import timedelta
from decimal import Decimal, InvalidOperation

from relay.errors import SettingsError
from relay.model.scaled import is_storable
from relay.model.time_arguments import SpanLike, parse_interval_ns
from relay.protocol.codes import ErrorCode

__all__ = ["checked_markouts", "checked_size"]

_MARKOUTS_MAX = 32


def checked_size(name: str, size: object, *, is_whole: bool = False) -> Decimal:
    """Return the size of a bar or an order as a decimal. A float is converted through its printed digits."""
    try:
        exact = Decimal(str(size))
        is_valid = exact > 0 and is_storable(exact) and not (is_whole and exact % 1)
    except InvalidOperation:
        is_valid = False
    if not is_valid:
        what = "a whole number of trades" if is_whole else "a number with at most 18 decimals"
        raise SettingsError(f"{name}: expected {what}, above 0 and below 10^20, got {size!a:.80}")
    return exact


def checked_markouts(given: Sequence[SpanLike]) -> dict[str, int]:
    """Return each markout's offset in nanoseconds, keyed by its column name."""
    if len(given) > _MARKOUTS_MAX:
        raise SettingsError(f"expected at most {_MARKOUTS_MAX} markouts, got {len(given)}; ask for the others later")
    return dict(map(_parse_markout, given))


def _parse_markout(given: SpanLike) -> tuple[str, int]:
    """Return a markout's column name and its offset in nanoseconds."""
    if isinstance(given, timedelta) and not given % timedelta(milliseconds=1):
        milliseconds = given // timedelta(milliseconds=1)
        given = f"{milliseconds}ms" if milliseconds % 1_000 else f"{milliseconds // 1_000}s"
    text = given.strip() if isinstance(given, str) else ""
    try:
        offset_ns = parse_interval_ns(text.removeprefix("-"))
    except SettingsError:
        raise SettingsError(
            f"markouts: expected whole milliseconds or more, such as 100ms, 1s, 5m or -1s, got {given!a:.80}",
            code=ErrorCode.INVALID_TIME,
        ) from None
    return f"mid_{text}", -offset_ns if text.startswith("-") else offset_ns
