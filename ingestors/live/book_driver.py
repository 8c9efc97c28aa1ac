"""Drives a book's engine: gives it the socket's events, fetches its snapshots and subscribes again."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import structlog

from ingestors.engine.feeds.books import BookAction, BookEngine
from ingestors.engine.feeds.values import BadTrade, BookChange, Carried, Connected, Disconnected, SocketEvent, Stalled
from ingestors.engine.values import Listing, ListingStatus
from ingestors.exchanges.definition import BookSync
from ingestors.exchanges.trade_parsing import Scale
from ingestors.live.feed import FeedDependencies
from relay.errors import RelayError
from relay.protocol.books.journal import BookJournal

__all__ = ["BookDriver"]

_LOG = structlog.get_logger(__name__)
_AHEAD_NS_MAX = 600 * 10**9


class BookDriver:
    """One book.

    Args:
        resubscribe: makes the exchange start the ticker again.
        on_fetched: called when a fetch has ended, with or without success.
        is_shadow: returns whether another attempt has the book.
    """

    def __init__(
        self,
        listing: Listing,
        journal: BookJournal,
        sync: BookSync,
        shared: FeedDependencies,
        resubscribe: Callable[[], None],
        on_fetched: Callable[[], None] = lambda: None,
        *,
        is_shadow: Callable[[], bool] = lambda: False,
    ) -> None:
        self._is_shadow = is_shadow
        self._on_fetched = on_fetched
        scale = Scale.of(listing)
        self._listing = listing
        self._sync = sync
        self._shared = shared
        self._resubscribe = resubscribe
        self.engine = BookEngine(
            journal,
            (scale.price_decimals, scale.amount_decimals),
            is_fetched=sync.fetch is not None,
            count=lambda name: shared.counters.add(f"live.book.{name}"),
        )
        self._fetching: asyncio.Task[None] | None = None
        self._is_requesting = False
        self._missed = 0

    def on_event(self, event: SocketEvent) -> None:
        """Take what the ticker's socket delivered."""
        engine = self.engine
        if type(event) is BookChange:
            self._missed = self._missed + 1 if engine.journal.levels is None else 0
            if event.time_ns - event.received_ns > _AHEAD_NS_MAX:
                engine.fail("the exchange's time is more than 10 minutes ahead of this clock", event.received_ns)
            else:
                engine.on_change(event)
            return
        now_ns = self._shared.wall_ns()
        match event:
            case Connected():
                engine.on_connected(now_ns)
            case Carried(_, proof):
                engine.on_carried(proof)
            case Disconnected(_, cause):
                engine.on_disconnected(f"the connection to the exchange ended ({cause.value.lower()})", now_ns)
            case Stalled():
                engine.on_disconnected("the exchange's channel is silent", now_ns)
            case BadTrade(_, text):
                engine.fail(text, now_ns)

    def on_timer(self, status: ListingStatus) -> None:
        """Do what is due."""
        if not self.engine.has_deadline:
            return
        now_ns = self._shared.wall_ns()
        if not self._is_requesting:
            self.engine.on_unrequested(now_ns)
        action = self.engine.on_timer(now_ns, is_trading=status is ListingStatus.ACTIVE)
        if action is BookAction.RESUBSCRIBE:
            self._resubscribe()
        elif action is BookAction.FETCH:
            self._fetching = asyncio.get_running_loop().create_task(self._fetch())

    def stop(self) -> None:
        """End the book."""
        if self._fetching is not None:
            self._fetching.cancel()
        self.engine.on_disconnected("the feed has ended", self._shared.wall_ns())

    async def _fetch(self) -> None:
        if self._sync.fetch is None:
            return
        try:
            async with self._sync.turns.turn(lambda: (not self._is_shadow(), self._missed)):
                self._is_requesting = True
                snapshot = await self._sync.fetch(self._listing)
        except Exception as error:  # noqa: BLE001 - the engine must hear of every failure, or it would wait for ever
            _LOG.warning(
                "book_snapshot_failed",
                ticker=str(self._listing.ticker),
                reason=str(error),
                exc_info=not isinstance(error, RelayError),
            )
            self.engine.on_fetch_failed(f"no snapshot from the exchange: {error}", self._shared.wall_ns())
        else:
            self.engine.on_fetched(snapshot)
        finally:
            self._is_requesting = False
            self._on_fetched()
