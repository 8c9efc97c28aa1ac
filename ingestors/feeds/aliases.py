"""Live feeds of a market that has several tickers."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Mapping

from ingestors.engine.values import Listing
from ingestors.feeds.connections import EventConsumer, LiveConnections, ReachedId
from ingestors.feeds.engine.lane_share import MessageCounts
from ingestors.feeds.lanes import Lane

__all__ = ["AliasedConnections"]


class AliasedConnections:
    """Subscribes each alias ticker of a market on separate connections.

    One connection can deliver a market's messages under only one ticker.
    """

    def __init__(self, first: LiveConnections, open_more: Callable[[], LiveConnections]) -> None:
        self._groups = [first]
        self._open_more = open_more
        self._assignments: dict[str, tuple[str, int]] = {}
        """By ticker, its native symbol and the index of its group."""
        self._taken: set[tuple[str, int]] = set()

    @property
    def message_counts(self) -> MessageCounts:
        return self._groups[0].message_counts

    def lane_of(self, listing: Listing) -> Lane | None:
        return self._assign_group(listing).lane_of(listing)

    def add(
        self,
        listing: Listing,
        consumer: EventConsumer,
        reached: ReachedId | None = None,
        count: Callable[[], int] = int,
        sequence: Callable[[], int | None] = lambda: None,
    ) -> None:
        self._assign_group(listing).add(listing, consumer, reached, count, sequence)

    def remove(self, ticker: str) -> None:
        self._connections_for_ticker(ticker).remove(ticker)
        self._taken.discard(self._assignments.pop(ticker, ("", 0)))

    def set_urgent(self, ticker: str, *, is_urgent: bool) -> None:
        self._connections_for_ticker(ticker).set_urgent(ticker, is_urgent=is_urgent)

    def process_batches(self) -> None:
        for group in self._groups:
            group.process_batches()

    def after_reads(self, ticker: str, call: Callable[[], None]) -> None:
        self._connections_for_ticker(ticker).after_reads(ticker, call)

    def resubscribe(self, ticker: str) -> None:
        self._connections_for_ticker(ticker).resubscribe(ticker)

    def note(self, ticker: str, fields: Mapping[str, object]) -> None:
        self._connections_for_ticker(ticker).note(ticker, fields)

    def alive_ns(self, ticker: str) -> int:
        return self._connections_for_ticker(ticker).alive_ns(ticker)

    def connection_key(self, ticker: str) -> int | None:
        return self._connections_for_ticker(ticker).connection_key(ticker)

    def lag_ns(self, ticker: str) -> int:
        return self._connections_for_ticker(ticker).lag_ns(ticker)

    def is_stale(self, ticker: str) -> bool:
        return self._connections_for_ticker(ticker).is_stale(ticker)

    def is_silent(self, ticker: str) -> bool:
        return self._connections_for_ticker(ticker).is_silent(ticker)

    def passed_ns(self, ticker: str) -> int:
        return self._connections_for_ticker(ticker).passed_ns(ticker)

    def quiet_ns(self, ticker: str) -> int:
        return self._connections_for_ticker(ticker).quiet_ns(ticker)

    def fault(self, ticker: str) -> str:
        return self._connections_for_ticker(ticker).fault(ticker)

    async def close(self) -> None:
        for group in self._groups:
            await group.close()

    def _assign_group(self, listing: Listing) -> LiveConnections:
        ticker = str(listing.ticker)
        if ticker not in self._assignments:
            free = next(index for index in itertools.count() if (listing.native_symbol, index) not in self._taken)
            if free == len(self._groups):
                self._groups.append(self._open_more())
            self._assignments[ticker] = listing.native_symbol, free
            self._taken.add(self._assignments[ticker])
        return self._connections_for_ticker(ticker)

    def _connections_for_ticker(self, ticker: str) -> LiveConnections:
        _, index = self._assignments.get(ticker, ("", 0))
        return self._groups[index]
