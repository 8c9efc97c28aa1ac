"""Quotes of an exchange that has no channel for them."""

from __future__ import annotations

from relay.model.books.journal import BookJournal
from relay.model.books.levels import is_best_within_bounds
from relay.model.scaled import INT64_MAX
from relay.protocol.v1.book_pb2 import Quote

__all__ = ["BookQuotes"]


class BookQuotes:
    """Follows the best levels of a book."""

    def __init__(self, ticker: str, journal: BookJournal) -> None:
        self._ticker = ticker
        self._journal = journal
        self._shown: object = None
        self._runs = journal.runs

    @property
    def has_gap(self) -> bool:
        """Whether the book has begun a new run since the last quote, so that changes may have been missed."""
        return self._shown is not None and self._runs != self._journal.runs

    @property
    def is_known(self) -> bool:
        """Whether the book's best levels are certainly the exchange's."""
        levels = self._journal.levels
        return levels is not None and is_best_within_bounds(levels.best(), self._journal.bounds)

    @property
    def is_shown(self) -> bool:
        """Whether the last quote shows the book as it is."""
        return self._shown is not None and not self.has_gap and self._shown == self._state()

    def known_within(self, prices: tuple[int, int]) -> tuple[int, int]:
        """Narrow a range of best prices to those that would be known."""
        low, high = self._journal.bounds
        return max(prices[0], low or 0), min(prices[1], INT64_MAX if high is None else high)

    def follow(self) -> None:
        """Note that a lane has published the quotes up to now."""
        self._shown = self._state()

    def take(self) -> Quote | None:
        """Return a quote if the best levels have changed since the last call."""
        journal = self._journal
        before = None if self.has_gap else self._shown
        self._runs = journal.runs
        levels = journal.levels
        self._shown = self._state()
        if levels is None or self._shown is None or self._shown == before:
            return None
        bid_price, bid_amount, ask_price, ask_amount = levels.best()
        return Quote(
            ticker=self._ticker,
            timestamp=journal.time_ns,
            received_at=journal.received_ns,
            sequence=journal.sequence,
            price_decimals=levels.decimals[0],
            amount_decimals=levels.decimals[1],
            bid_price=bid_price,
            bid_amount=bid_amount,
            ask_price=ask_price,
            ask_amount=ask_amount,
        )

    def _state(self) -> object:
        """Return what a quote would show; None if that is not known."""
        levels = self._journal.levels
        if levels is None or not self.is_known:
            return None
        # Include `is_dated`, so that a quote from a snapshot without an exchange time is emitted again once the book
        # has one. Only the quote with the exchange's time is stored.
        return levels.best(), levels.decimals, self._journal.is_dated
