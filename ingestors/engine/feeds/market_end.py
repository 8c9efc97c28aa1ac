"""When a market ceases to exist. Its channel only falls silent, which would look like a quiet market."""

from __future__ import annotations

from ingestors.engine.values import Listing, ListingStatus
from relay.protocol.books.validity import DELISTED

__all__ = ["EXPIRED", "end_of"]

EXPIRED = "the contract has expired"


def end_of(listing: Listing, *, started_ns: int, now_ns: int, exchange_ns: int) -> str:
    """Return why a market has ended, or an empty text.

    Args:
        started_ns, now_ns: by the local clock. It does not count for a feed that began after the expiry, which may
            be playing a recording.
        exchange_ns: the exchange's present time; 0 if it is not known.
    """
    expires_ns = listing.expires_ns
    if expires_ns is not None and (exchange_ns >= expires_ns or started_ns < expires_ns <= now_ns):
        return EXPIRED
    return DELISTED if listing.status is ListingStatus.DELISTED else ""
