"""The feed of quotes that are read off a book.

While updates come in order, its lane applies them to the book, and publishes each change of the best levels.
"""

from __future__ import annotations

from collections.abc import Callable

from ingestors.engine.values import Listing
from ingestors.exchanges.definition import BookSync
from ingestors.feeds.dependencies import FeedDependencies
from ingestors.feeds.engine.books.quotes import BookQuotes
from ingestors.feeds.engine.commands import FeedPhase
from ingestors.feeds.engine.messages.engine import MessageEngine
from ingestors.feeds.engine.ordering import InOrder
from ingestors.feeds.engine.records import FeedRecordEncoder
from ingestors.feeds.engine.values import ConnectionAssigned, Messages, SocketEvent
from ingestors.feeds.kinds.book_driver import BookDriver
from ingestors.feeds.kinds.messages import MessageFeed
from ingestors.feeds.lanes import Lane
from relay.model.books.journal import BookJournal, RunState

__all__ = ["BookQuoteFeed"]


class BookQuoteFeed(MessageFeed):
    """Keeps a book of its own, so that quotes do not depend on where the book's feed runs."""

    def __init__(
        self,
        listing: Listing,
        sync: BookSync,
        records: FeedRecordEncoder,
        shared: FeedDependencies,
        resubscribe: Callable[[], None],
        *,
        quiet_ns: int,
        lane: Lane | None = None,
    ) -> None:
        engine = MessageEngine(InOrder, quiet_ns=quiet_ns, attempt=records.attempt)
        super().__init__(listing, engine, records, shared, resubscribe, lane=lane)
        self._journal = BookJournal(records.ticker, store=lambda _: None)
        self._driver = BookDriver(
            listing, self._journal, sync, shared, resubscribe, self._wake, lane_closed=self.gate.closed
        )
        self._quotes = BookQuotes(records.ticker, self._journal)

    def on_event(self, event: SocketEvent) -> None:
        with self.gate.closed():
            if type(event) is ConnectionAssigned:
                super().on_event(event)
            self._driver.on_event(event)
            self._derive_quote_from_book()
            self._wake()

    def on_timer(self, now_ns: int) -> None:
        book = self._driver.engine
        with self.gate.closed():
            book.check(now_ns, self._shared.wall_ns())
            self._driver.on_timer(self.market.listing.status)
            super().on_timer(now_ns)
            if self._engine.state is not FeedPhase.DOWN:
                self._derive_quote_from_book()
        if book.has_deadline and not book.is_fetching:
            self._wake()

    def on_alive(self, wall_ns: int, *, lag_ns: int = 0) -> None:
        super().on_alive(wall_ns, lag_ns=lag_ns)
        # The book is neither published nor stored, so this only follows the clocks, and the lane can stay open.
        self._driver.engine.check(self._shared.monotonic_ns(), self._shared.wall_ns())
        if self._driver.is_due:
            self._wake()

    def stop(self) -> None:
        with self.gate.closed():
            self._driver.stop()
        super().stop()

    def heard(self) -> int | None:
        """Any update of the book shows that the channel works."""
        if self._engine.heard is None:
            return None
        if (lane := self.gate.opened) is not None and (received_ns := lane.native.book_received_ns(lane.symbol)):
            return received_ns
        return self._journal.received_ns

    def reason(self, phase: FeedPhase) -> str:
        return "" if phase is FeedPhase.UP else self.fault or self._journal.reason or self._engine.reason

    def _open(self, lane: Lane) -> bool:
        book = self._driver.engine
        if (expected := book.expected) is None or not self._quotes.is_shown:
            return False
        return lane.native.open_book_quotes(
            lane.symbol,
            self._records.ticker,
            self._journal.levels,
            self._quotes.known_within(book.refresh_prices),
            self.output.next_stamp,
            self._lane_terms(is_suppressed=bool(self._engine.staleness.reason)),
            expected,
            self._unit,
            self._engine.expected,
        )

    def _drain(self, lane: Lane) -> bool:
        if (run := lane.native.drain_book(lane.symbol)) is None:
            return False
        _, numbers, received_ns = run
        state = RunState._make(numbers)
        self._driver.on_taken(state.number - self._journal.last_row[0])
        self._driver.engine.advance(state, received_ns)
        self._quotes.follow()
        super()._drain(lane)
        self.on_heard()
        return True

    def _derive_quote_from_book(self) -> None:
        if self._quotes.has_gap:
            self._interrupt()
        if (quote := self._quotes.take()) is not None:
            self._engine.on_connected()
            self._on_messages(Messages(quote.ticker, (quote,)), is_stored=self._journal.is_dated)
        elif self._engine.is_subscribed and not self._quotes.is_known:
            self._interrupt()
