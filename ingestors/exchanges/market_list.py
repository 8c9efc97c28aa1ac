"""A cache of the exchange's market list, which maps between native symbols and tickers."""

from __future__ import annotations

import asyncio
import unicodedata
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Any

from ingestors.clock import Clock
from ingestors.engine.markets.names import MarketNames, StoredName
from ingestors.engine.outcomes import CallOutcome, ExchangeError, OutcomeKind
from ingestors.engine.values import Listing
from ingestors.exchanges.activity import taking_turns
from relay.errors import PeerError
from relay.model.kinds.feeds import unserved_text
from relay.model.market_names import did_you_mean_hint
from relay.model.periods import HOUR_NS, SECOND_NS
from relay.model.tickers import Ticker, parse_ticker
from relay.protocol.codes import ErrorCode

__all__ = ["FRESH_NS", "REFRESH_FLOOR_NS", "LeftOutError", "Listings", "MarketList", "make_ticker", "read_listings"]

FRESH_NS = HOUR_NS
REFRESH_FLOOR_NS = 60 * SECOND_NS
"""An unknown ticker triggers a new fetch of the list, but at most this often."""


_NAMES_SHOWN_MAX = 3
_NOTES_MAX = 2
_NO_TICKER = "no valid ticker"


class LeftOutError(Exception):
    """Raised for a market that the exchange lists but the adapter does not support. The text is a brief reason."""


class Listings(dict[str, Listing]):
    """Markets by ticker.

    Attributes:
        reasons: why each omitted market is not offered, by the exchange's symbol.
        twins: markets whose ticker collides with an earlier market's. :class:`MarketList` renames them.
        notes: an explanation for each market that did not get its usual ticker.
        with_aliases: two tickers of one market can be live at once.
    """

    def __init__(self) -> None:
        super().__init__()
        self.reasons: dict[str, str] = {}
        self.twins: list[Listing] = []
        self.notes: list[str] = []
        self.with_aliases = False

    @property
    def left_out(self) -> list[str]:
        """The exchange's names of the markets that are not offered."""
        return list(self.reasons)

    @property
    def notice(self) -> str:
        """A summary for the user of the omitted and the renamed markets; empty if there are none."""
        by_reason: dict[str, list[str]] = {}
        for name, reason in self.reasons.items():
            by_reason.setdefault(reason, []).append(name)
        sentences = self.notes[:_NOTES_MAX]
        if len(self.notes) > _NOTES_MAX:
            sentences.append(f"{len(self.notes) - _NOTES_MAX} more markets have another name than usual")
        if by_reason:
            total = len(self.reasons) + len({one.native_symbol for one in self.values()})
            groups = ", ".join(
                f"{len(names)} {reason} ({_format_truncated_names(names)})" for reason, names in by_reason.items()
            )
            sentences.insert(0, f"{len(self.reasons)} of {total} listed markets left out: {groups}")
        return "; ".join(sentences)

    def read(self, entries: Iterable[Any], read: Callable[[Any], Listing | None], *, name_key: str) -> None:
        """Add the entries of a market list.

        An unsupported one goes into ``reasons``, named by its field ``name_key``.
        """
        for entry in entries:
            name = str(entry.get(name_key) if isinstance(entry, dict) else entry)
            try:
                listing = read(entry)
            except LeftOutError as error:
                self.reasons[name] = str(error)
            except PeerError, LookupError, TypeError, AttributeError, ValueError, ArithmeticError:
                self.reasons[name] = "unreadable"
            else:
                self._add(name, listing)

    def _add(self, name: str, listing: Listing | None) -> None:
        if listing is None:
            self.reasons[name] = _NO_TICKER
        elif self.setdefault(str(listing.ticker), listing).native_symbol != listing.native_symbol:
            self.twins.append(listing)


def _format_truncated_names(names: Sequence[str]) -> str:
    shown = ", ".join(repr(name[:40]) for name in names[:_NAMES_SHOWN_MAX])
    return f"{shown}, ..." if len(names) > _NAMES_SHOWN_MAX else shown


def read_listings(entries: Sequence[Any], read: Callable[[Any], Listing | None], *, name_key: str) -> Listings:
    """Read an exchange's market list. ``read`` raises :class:`LeftOutError`, or returns None without a valid ticker."""
    found = Listings()
    found.read(entries, read, name_key=name_key)
    return found


class MarketList:
    """Listings of one exchange by ticker.

    Args:
        fetch: the adapter's ``markets``.
    """

    def __init__(self, fetch: Callable[[], Awaitable[Listings]], *, clock: Clock) -> None:
        self.fetch = fetch
        self._clock = clock
        self._listings: Listings = Listings()
        self._fetched_ns: int | None = None
        self._lock = asyncio.Lock()
        self._names = MarketNames()
        self._as_listed = Listings()

    def add_stored_names(self, names: Iterable[StoredName]) -> None:
        """Record which markets the stored tickers refer to."""
        if self._names.add_stored_names(names) and self._as_listed:
            self._listings = self._assign_tickers(self._as_listed)

    def _assign_tickers(self, listed: Listings) -> Listings:
        named = self._names.assign([*listed.values(), *listed.twins], with_aliases=listed.with_aliases)
        listings = Listings()
        listings.update((str(listing.ticker), listing) for listing in named.listings)
        listings.reasons = listed.reasons | {listing.exchange_id: _NO_TICKER for listing in named.nameless}
        listings.notes = named.notes
        return listings

    async def all(self) -> Listings:
        """Fetch the market list again and return it. Concurrent callers share one fetch.

        Raises:
            ExchangeError: the fetch failed or the list is empty, which is how ccxt reports an error page with status
                200.
        """
        before = self._as_listed
        async with taking_turns(self._lock, "another fetch's request for the market list"):
            return await self._refresh() if self._as_listed is before else self._listings

    async def _refresh(self) -> Listings:
        try:
            listings = await self.fetch()
        except ExchangeError as error:
            if error.outcome.kind is not OutcomeKind.BAD_SYMBOL:
                raise
            # Do not report a 404 as an unknown symbol, because this request names no market.
            text = f"expected the exchange's market list; check its URL in [ingestor.exchange]; {error}"
            raise ExchangeError(CallOutcome(OutcomeKind.UNKNOWN, text, status=error.outcome.status)) from error
        if not listings and not listings.left_out:
            raise ExchangeError(CallOutcome(OutcomeKind.TRANSIENT, "expected the exchange's markets, got none"))
        self._as_listed = listings
        self._listings = self._assign_tickers(listings)
        self._fetched_ns = self._clock.monotonic_ns()
        return self._listings

    async def recent(self) -> Listings:
        """Return the list, fetched again when it is old."""
        async with taking_turns(self._lock, "another fetch's request for the market list"):
            if self._fetched_ns is None or self._age_ns() > FRESH_NS:
                await self._refresh()
            return self._listings

    async def find(self, ticker: str, *, kind: str = "") -> Listing:
        """Return a ticker's listing, fetching the list when it is old or does not hold the ticker.

        Raises:
            PeerError: UNKNOWN_SYMBOL; NOT_IMPLEMENTED if the exchange does not serve ``kind`` for the market.
        """
        async with taking_turns(self._lock, "another fetch's request for the market list"):
            # Jobs that start together share one fetch.
            is_old = self._fetched_ns is None or self._age_ns() > FRESH_NS
            if is_old or (ticker not in self._listings and self._age_ns() > REFRESH_FLOOR_NS):
                await self._refresh()
        listing = self._listings.get(ticker)
        if listing is None:
            raise PeerError(
                f"{ticker} is not among the {len(self._listings)} markets that the exchange lists; "
                f"ask for its symbols to see which are{did_you_mean_hint(ticker, self._listings)}",
                code=ErrorCode.UNKNOWN_SYMBOL,
            )
        if reason := dict(listing.unserved).get(kind):
            raise PeerError(unserved_text(ticker, kind, reason), code=ErrorCode.NOT_IMPLEMENTED)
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
