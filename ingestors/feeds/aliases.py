"""Live feeds of a market that has several tickers."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from ingestors.engine.values import Listing
from ingestors.feeds.connections import EventConsumer, LiveConnections, ReachedId
from ingestors.feeds.lanes import Lane

__all__ = ["AliasedConnections"]


class AliasedConnections:
    """Gives each further ticker of a market other connections, since a connection has one ticker per market."""

    def __init__(self, first: LiveConnections, open_more: Callable[[], LiveConnections]) -> None:
        self._groups = [first]
        self._open_more = open_more
        self._places: dict[str, tuple[str, int]] = {}
        """By ticker, its native symbol and the index of its group."""

    def lane_of(self, listing: Listing) -> Lane | None:
        return self._placed(listing).lane_of(listing)

    def add(
        self,
        listing: Listing,
        consumer: EventConsumer,
        reached: ReachedId | None = None,
        count: Callable[[], int] = int,
        sequence: Callable[[], int | None] = lambda: None,
    ) -> None:
        self._placed(listing).add(listing, consumer, reached, count, sequence)

    def remove(self, ticker: str) -> None:
        self._of(ticker).remove(ticker)
        self._places.pop(ticker, None)

    def resubscribe(self, ticker: str) -> None:
        self._of(ticker).resubscribe(ticker)

    def note(self, ticker: str, fields: Mapping[str, object]) -> None:
        self._of(ticker).note(ticker, fields)

    def alive_ns(self, ticker: str) -> int:
        return self._of(ticker).alive_ns(ticker)

    def lag_ns(self, ticker: str) -> int:
        return self._of(ticker).lag_ns(ticker)

    def is_in_doubt(self, ticker: str) -> bool:
        return self._of(ticker).is_in_doubt(ticker)

    def passed_ns(self, ticker: str) -> int:
        return self._of(ticker).passed_ns(ticker)

    def fault(self, ticker: str) -> str:
        return self._of(ticker).fault(ticker)

    async def close(self) -> None:
        for group in self._groups:
            await group.close()

    def _placed(self, listing: Listing) -> LiveConnections:
        ticker = str(listing.ticker)
        if ticker not in self._places:
            taken = {index for native, index in self._places.values() if native == listing.native_symbol}
            free = min(set(range(len(taken) + 1)) - taken)
            if free == len(self._groups):
                self._groups.append(self._open_more())
            self._places[ticker] = listing.native_symbol, free
        return self._of(ticker)

    def _of(self, ticker: str) -> LiveConnections:
        _, index = self._places.get(ticker, ("", 0))
        return self._groups[index]
