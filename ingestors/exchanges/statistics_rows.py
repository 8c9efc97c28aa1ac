"""Validation of 24 h statistics rows, shared by all adapters.

A field that is absent, null or empty is None. What an exchange sends as zero stays zero.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import TypeVar

from ingestors.engine.markets.day_statistics import DayStatistics, StatisticsPage
from ingestors.engine.values import Listing, ListingStatus
from ingestors.exchanges.numbers import whole
from relay.errors import PeerError
from relay.model.periods import DAY_NS

__all__ = ["Read", "by_native_symbol", "read_statistics", "trade_count"]

R = TypeVar("R")
Read = Callable[[R, Listing], DayStatistics]


def by_native_symbol(listings: Mapping[str, Listing]) -> Mapping[str, Listing]:
    """Return listings by the exchange's own symbols."""
    return {listing.native_symbol: listing for listing in listings.values()}


def read_statistics[R](
    entries: Iterable[tuple[str, R]], listings: Mapping[str, Listing], read: Read[R]
) -> StatisticsPage:
    """Read entries one by one. One that does not parse or has no listed market is counted and skipped.

    Args:
        entries: native symbol and row.
        listings: by native symbol.
    """
    rows = []
    bad_count = 0
    for symbol, entry in entries:
        listing = listings.get(symbol)
        try:
            if listing is None:
                raise PeerError(f"{symbol} is not listed")
            if listing.status is not ListingStatus.DELISTED:
                rows.append(_require_non_negative(read(entry, listing)))
        except PeerError, LookupError, TypeError, AttributeError, ArithmeticError:
            bad_count += 1
    # Drop stale rows: markets that have stopped trading stay in the response with their last day's numbers.
    active = {listing.ticker for listing in listings.values() if listing.status is ListingStatus.ACTIVE}
    times = sorted(row.time_ns for row in rows if row.ticker in active)
    since_ns = times[len(times) // 2] - DAY_NS if times else 0
    return StatisticsPage(tuple(row for row in rows if row.time_ns > since_ns), bad_count)


def _require_non_negative(row: DayStatistics) -> DayStatistics:
    for number in (row.last, row.volume, row.quote_volume):
        if number is not None and number < 0:
            raise PeerError(f"expected no negative price or volume, got {number}")
    return row


def trade_count(value: object) -> int | None:
    """Return a number of trades, or None when the exchange sent none."""
    if value is None:
        return None
    count = whole(value)
    if not 0 <= count < 2**63:
        raise PeerError(f"expected a count of trades, got {count}")
    return count
