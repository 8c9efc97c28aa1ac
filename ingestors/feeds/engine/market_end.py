"""Detects a halted, expired or delisted market, whose channel just falls silent like that of a quiet one."""

from __future__ import annotations

from ingestors.engine.values import Listing, ListingStatus
from relay.model.books.validity import DELISTED
from relay.protocol.recordings import EXPIRED

__all__ = ["LISTING_CHECK_NS", "MarketWatch"]

LISTING_CHECK_NS = 60_000_000_000
"""After this long without a message, the market list is asked whether the market is halted."""


class MarketWatch:
    """Tracks the status and expiry of one feed's market.

    Args:
        started_ns: the feed's start by the local clock. If that is after the expiry, the feed may be replaying a
            capture, and only the exchange's time ends it.

    Attributes:
        listing: the market's latest entry in the exchange's market list.
    """

    def __init__(self, listing: Listing, started_ns: int) -> None:
        self.listing = listing
        self._started_ns = started_ns
        self._exchange_ns = 0

    @property
    def may_end(self) -> bool:
        """Whether :meth:`end` can give a reason, with the present listing."""
        return self.listing.expires_ns is not None or self.listing.status is ListingStatus.DELISTED

    def end(self, exchange_ns: int, wall_ns: int) -> str:
        """Return why the market has ended, or an empty text. ``exchange_ns`` is its present time, or 0 if unknown."""
        self._exchange_ns = exchange_ns or self._exchange_ns
        expires_ns = self.listing.expires_ns
        if expires_ns is not None and (self._exchange_ns >= expires_ns or self._started_ns < expires_ns <= wall_ns):
            return EXPIRED
        return DELISTED if self.listing.status is ListingStatus.DELISTED else ""

    def status(self, newest_ns: int, wall_ns: int) -> ListingStatus:
        """Return the market's status. The market list may be an hour old, so a recent message overrules it."""
        return ListingStatus.ACTIVE if wall_ns - newest_ns < LISTING_CHECK_NS else self.listing.status
