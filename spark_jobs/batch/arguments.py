"""Checks the arguments that the batch commands and the library share."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing

from relay.errors import PeerError, SettingsError
from relay.model.assets import is_asset_name
from relay.model.periods import align_up_ns, format_period, parse_period
from relay.model.ranges import Range
from relay.model.tickers import check_ticker_pattern, upper_case, wide_pattern
from relay.tables import TableSettings
from relay.tables.assets.names import stored_tickers
from relay.tables.filters import stored_time
from relay.tables.reader import open_tables

__all__ = ["bar_range", "expand_tickers", "ticker_pattern"]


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


def expand_tickers(settings: TableSettings, names: Sequence[str], *, keeps_patterns: bool) -> tuple[str, ...]:
    """Replace assets, and the patterns that a job cannot match by itself, with their stored markets."""
    found = []
    for name in map(upper_case, names):
        if not is_asset_name(name) and ("*" not in name or keeps_patterns):
            found.append(name)
            continue
        with closing(open_tables(settings)) as tables:
            matches = stored_tickers(tables, ticker_pattern(name) if "*" in name else name)
        if not matches:
            raise SettingsError(
                f"expected a ticker such as BTC/USDT.BINANCE, or a pattern or an asset with stored markets, "
                f"got {name!r}; `relay data list` shows what is stored"
            )
        found += matches
    return tuple(dict.fromkeys(found))
