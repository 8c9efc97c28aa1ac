"""Checks the arguments that the batch commands and the library share."""

from __future__ import annotations

from relay.errors import PeerError, SettingsError
from relay.model.periods import align_up_ns, format_period, parse_period
from relay.model.ranges import Range
from relay.model.tickers import check_ticker_pattern, wide_pattern
from relay.tables.filters import stored_time

__all__ = ["bar_range", "ticker_pattern"]


def ticker_pattern(text: str) -> str:
    """Return a checked ticker pattern. As in the SDK, ``*/USDT`` without an exchange matches every exchange."""
    try:
        pattern = check_ticker_pattern(text)
    except PeerError as error:
        raise SettingsError(str(error)) from error
    return wide_pattern(pattern)


def bar_range(period: str | int, given: Range, *, prefix: str = "") -> tuple[int, Range]:
    """Return a period in seconds, and the buckets that start in a range.

    Args:
        prefix: stands before the names of the arguments in an error.
    """
    try:
        seconds = parse_period(period)
    except PeerError as error:
        raise SettingsError(str(error)) from error
    within = Range(align_up_ns(given.start_ns, seconds), align_up_ns(given.end_ns, seconds))
    if not within:
        raise SettingsError(
            f"no {format_period(seconds)} bar starts between {prefix}start and {prefix}end; the next one starts at "
            f"{stored_time(within.start_ns).isoformat()}. Widen the range or shorten {prefix}period"
        )
    return seconds, within
