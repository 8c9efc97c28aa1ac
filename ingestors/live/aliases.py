"""Live feeds of a market that has two tickers."""

from __future__ import annotations

from ingestors.engine.values import Listing
from ingestors.live.connections import EventConsumer, LiveConnections

__all__ = ["AliasedConnections"]


class AliasedConnections:
    """A connection knows one ticker for each market, so a market's second ticker goes to other connections."""

    lanes = None

    def __init__(self, first: LiveConnections, second: LiveConnections) -> None:
        self._first = first
        self._second = second
        self._markets: dict[str, str] = {}
        """By ticker, the native symbols on the first connections."""

    def add(self, listing: Listing, consumer: EventConsumer) -> None:
        if listing.native_symbol not in self._markets.values():
            self._markets[str(listing.ticker)] = listing.native_symbol
        self._of(str(listing.ticker)).add(listing, consumer)

    def remove(self, ticker: str) -> None:
        self._of(ticker).remove(ticker)
        self._markets.pop(ticker, None)

    def resubscribe(self, ticker: str) -> None:
        self._of(ticker).resubscribe(ticker)

    def alive_ns(self, ticker: str) -> int:
        return self._of(ticker).alive_ns(ticker)

    def lag_ns(self, ticker: str) -> int:
        return self._of(ticker).lag_ns(ticker)

    def fault(self, ticker: str) -> str:
        return self._of(ticker).fault(ticker)

    async def close(self) -> None:
        await self._first.close()
        await self._second.close()

    def _of(self, ticker: str) -> LiveConnections:
        return self._first if ticker in self._markets else self._second
