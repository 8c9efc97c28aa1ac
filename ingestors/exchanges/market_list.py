"""The exchange's own list of markets, kept for a while: native symbols and tickers both ways."""

from __future__ import annotations

import asyncio
import unicodedata
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from ingestors.clock import Clock
from ingestors.engine.outcomes import CallOutcome, ExchangeError, OutcomeKind
from ingestors.engine.values import Listing
from relay.errors import PeerError
from relay.protocol.codes import ErrorCode
from relay.protocol.market_names import suggestion
from relay.protocol.periods import NANOSECONDS
from relay.protocol.tickers import Ticker, parse_ticker

__all__ = ["FRESH_NS", "REFRESH_FLOOR_NS", "Listings", "MarketList", "make_ticker", "read_listings"]

FRESH_NS = 3_600 * NANOSECONDS
REFRESH_FLOOR_NS = 60 * NANOSECONDS
"""An unknown ticker makes the list be fetched again, but not more often than this."""


_NAMED_MAX = 5


class Listings(dict[str, Listing]):
    """Markets by ticker; ``left_out`` has the exchange's names of those that are listed but not offered."""

    def __init__(self) -> None:
        super().__init__()
        self.left_out: list[str] = []

    @property
    def notice(self) -> str:
        """A sentence about what is left out; empty when nothing is."""
        if not self.left_out:
            return ""
        count = len(self.left_out)
        names = ", ".join(repr(name[:40]) for name in self.left_out[:_NAMED_MAX])
        return (
            f"{count} of {count + len(self)} listed markets left out (not spot, unreadable, or no valid and unique "
            f"ticker): {names}{', ...' if count > _NAMED_MAX else ''}"
        )


def read_listings(entries: Sequence[Any], read: Callable[[Any], Listing | None], *, name_key: str) -> Listings:
    """Read an exchange's market list; an entry that cannot be offered is noted under its ``name_key``."""
    found = Listings()
    for entry in entries:
        try:
            listing = read(entry)
        except (PeerError, LookupError, TypeError, AttributeError):
            listing = None
        if listing is None or found.setdefault(str(listing.ticker), listing).native_symbol != listing.native_symbol:
            found.left_out.append(str(entry.get(name_key) if isinstance(entry, dict) else entry))
    return found


class MarketList:
    """Listings of one exchange by ticker.

    Args:
        fetch: the adapter's ``markets``.
    """

    def __init__(self, fetch: Callable[[], Awaitable[Listings]], *, clock: Clock) -> None:
        self._fetch = fetch
        self._clock = clock
        self._listings: Listings = Listings()
        self._fetched_ns: int | None = None
        self._turn = asyncio.Lock()

    async def all(self) -> Listings:
        """Fetch the list again and return it; callers that come during a fetch share it.

        Raises:
            ExchangeError: also for an empty list, which is what ccxt makes of an error page with status 200.
        """
        before = self._listings
        async with self._turn:
            return await self._refresh() if self._listings is before else self._listings

    async def _refresh(self) -> Listings:
        try:
            listings = await self._fetch()
        except ExchangeError as error:
            if error.outcome.kind is not OutcomeKind.BAD_SYMBOL:
                raise
            # No market was asked for, so a 404 says nothing about the user's symbol.
            text = f"expected the exchange's market list; check its URL in [ingestor.exchange]; {error}"
            raise ExchangeError(CallOutcome(OutcomeKind.UNKNOWN, text, status=error.outcome.status)) from error
        if not listings and not listings.left_out:
            raise ExchangeError(CallOutcome(OutcomeKind.TRANSIENT, "expected the exchange's markets, got none"))
        self._listings = listings
        self._fetched_ns = self._clock.monotonic_ns()
        return self._listings

    async def recent(self) -> Listings:
        """Return the list, fetched again when it is old."""
        async with self._turn:
            if self._fetched_ns is None or self._age_ns() > FRESH_NS:
                await self._refresh()
            return self._listings

    async def find(self, ticker: str) -> Listing:
        """Return a ticker's listing, fetching the list when it is old or does not hold the ticker.

        Raises:
            PeerError: UNKNOWN_SYMBOL.
        """
        async with self._turn:
            # Jobs that start together share one fetch.
            is_old = self._fetched_ns is None or self._age_ns() > FRESH_NS
            if is_old or (ticker not in self._listings and self._age_ns() > REFRESH_FLOOR_NS):
                await self._refresh()
        listing = self._listings.get(ticker)
        if listing is None:
            raise PeerError(
                f"{ticker} is not among the {len(self._listings)} markets that the exchange lists; "
                f"ask for its symbols to see which are{suggestion(ticker, self._listings)}",
                code=ErrorCode.UNKNOWN_SYMBOL,
            )
        return listing

    def _age_ns(self) -> int:
        return self._clock.monotonic_ns() - (self._fetched_ns or 0)


def make_ticker(base: str, quote: str, exchange: str, settle: str = "") -> Ticker | None:
    """Return the ticker of two assets, or None when the ticker grammar cannot express them."""
    suffix = f":{settle}" if settle else ""
    try:
        return parse_ticker(unicodedata.normalize("NFC", f"{base}/{quote}{suffix}.{exchange}".upper()))
    except PeerError:
        return None
