"""Drives a book's engine: gives it the socket's events, fetches its snapshots and subscribes again."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager, nullcontext

import structlog

from ingestors.engine.values import Listing, ListingStatus
from ingestors.exchanges.definition import BookSync
from ingestors.exchanges.host_gate import needed_as
from ingestors.exchanges.snapshot_turns import BookDemand
from ingestors.exchanges.trade_parsing import Scale
from ingestors.feeds.dependencies import FeedDependencies
from ingestors.feeds.engine.books.engine import BookEngine
from ingestors.feeds.engine.books.schedule import BookAction
from ingestors.feeds.engine.values import (
    BadMessage,
    BookChange,
    Connected,
    ConnectionAssigned,
    Disconnected,
    SocketEvent,
    Stalled,
)
from relay.errors import RelayError
from relay.model.books.evidence import BookEvidence
from relay.model.books.journal import BookJournal
from relay.model.books.levels import UNBOUNDED

__all__ = ["BookDriver"]

_LOG = structlog.get_logger(__name__)
_AHEAD_NS_MAX = 600 * 10**9


class BookDriver:
    """Performs the I/O for one book's engine.

    Args:
        resubscribe: unsubscribes the ticker and subscribes it again.
        on_fetched: called when a fetch has ended, with or without success.
        is_shadow: returns whether another attempt has the book.
        lane_closed: returns a context in which the lane is closed, so that the engine may be changed.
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
        lane_closed: Callable[[], AbstractContextManager[None]] = nullcontext,
    ) -> None:
        self._lane_closed = lane_closed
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
            is_unchecked=sync.evidence is BookEvidence.NONE,
            count=lambda name: shared.counters.add(f"live.book.{name}"),
            on_gap=lambda within: shared.book_gaps.append((str(listing.ticker), within)),
        )
        self._fetching: asyncio.Task[None] | None = None
        self._is_requesting = False
        self._usual_size = 0
        self._demand = BookDemand(shared.monotonic_ns(), is_shadow)
        if sync.fetch is not None:
            sync.turns.add(self._demand)

    @property
    def is_due(self) -> bool:
        """Whether :meth:`on_timer` may have something to do."""
        return self.engine.has_deadline or self._may_fetch_deeper_snapshot()

    def on_taken(self, count: int) -> None:
        """Add the deltas that a lane has applied to the book's measured traffic."""
        self._demand.size += count * self._usual_size

    def on_event(self, event: SocketEvent) -> None:
        """Pass a socket event to the engine."""
        engine = self.engine
        if type(event) is BookChange:
            size = len(event.bids) + len(event.asks or b"")
            self._demand.size += size
            self._usual_size = (7 * (self._usual_size or size) + size) // 8
            if event.time_ns - event.received_ns > _AHEAD_NS_MAX:
                engine.fail("the exchange's time is more than 10 minutes ahead of this clock", event.received_ns)
            else:
                engine.on_change(event)
            return
        now_ns = self._shared.wall_ns()
        match event:
            case Connected():
                engine.on_connected(now_ns)
            case ConnectionAssigned(_, freshness, is_continued):
                engine.on_connection_assigned(freshness, is_continued=is_continued)
            case Disconnected(_, cause):
                engine.on_disconnected(f"the connection to the exchange ended ({cause.value.lower()})", now_ns)
            case Stalled():
                engine.on_disconnected("the exchange's channel is silent", now_ns)
            case BadMessage(_, text):
                engine.fail(text, now_ns)

    def on_timer(self, status: ListingStatus) -> None:
        """Start the snapshot fetch or resubscription that is due."""
        if self.engine.has_deadline:
            self._run_due_snapshot_action(status)
        if not self.engine.has_deadline and self._may_fetch_deeper_snapshot():
            self._begin_fetch(is_deepening=True)

    def stop(self) -> None:
        """Cancel any fetch, and invalidate the book."""
        if self._fetching is not None:
            self._fetching.cancel()
        self._sync.turns.remove(self._demand)
        self.engine.on_disconnected("the feed has ended", self._shared.wall_ns())

    def _may_fetch_deeper_snapshot(self) -> bool:
        """Return whether to fetch a snapshot with more levels now.

        The book must have an exchange time first, or the snapshot would interrupt its run of consecutive rows.
        """
        is_idle = self._fetching is None or self._fetching.done()
        return is_idle and self._is_shallow() and self.engine.journal.is_dated

    def _is_shallow(self) -> bool:
        """Return whether the book is valid, and a deeper snapshot would widen its price range."""
        shallow = self._sync.shallow
        journal = self.engine.journal
        is_cut = shallow is not None and self.engine.limit == shallow.levels and journal.bounds != UNBOUNDED
        return is_cut and journal.levels is not None

    def _run_due_snapshot_action(self, status: ListingStatus) -> None:
        now_ns = self._shared.wall_ns()
        if not self._is_requesting:
            self.engine.drop_stale_deltas(now_ns)
        action = self.engine.on_timer(now_ns, is_trading=status is ListingStatus.ACTIVE)
        if action is BookAction.RESUBSCRIBE:
            self._resubscribe()
        elif action is BookAction.FETCH:
            self._begin_fetch(is_deepening=False)

    def _begin_fetch(self, *, is_deepening: bool) -> None:
        earlier = self._fetching
        if earlier is not None:
            # A pending fetch was only for more depth, so replace it with this more urgent one.
            earlier.cancel()
        self._demand.is_deepening = is_deepening
        self._demand.has_depth = self.engine.journal.levels is not None and not self._is_shallow()
        self._fetching = asyncio.get_running_loop().create_task(self._fetch_snapshot_when_admitted(earlier))
        self._fetching.add_done_callback(self._forget_fetch)

    def _forget_fetch(self, ended: asyncio.Task[None]) -> None:
        """Release an ended task, whose objects would lengthen every full garbage collection."""
        if self._fetching is ended:
            self._fetching = None

    async def _fetch_snapshot_when_admitted(self, earlier: asyncio.Task[None] | None) -> None:
        if earlier is not None and not earlier.done():
            await asyncio.wait([earlier])
        demand = self._demand
        turns = self._sync.turns
        fetch = self._sync.fetch
        async with turns.turn(demand, self._shared.monotonic_ns) as need:
            if demand.is_deepening:
                with self._lane_closed():
                    if not self._is_shallow() or not self.engine.begin_refresh():
                        return
            if self._sync.shallow is not None and not turns.is_full_depth(demand):
                fetch = self._sync.shallow.fetch
            if fetch is not None:
                with needed_as(need):
                    await self._fetch_snapshot(fetch)

    async def _fetch_snapshot(self, fetch: Callable[[Listing], Awaitable[BookChange]]) -> None:
        self._is_requesting = True
        try:
            snapshot = await fetch(self._listing)
        except Exception as error:  # noqa: BLE001 - the engine must hear of every failure, or it would wait for ever
            _LOG.warning(
                "book_snapshot_failed",
                ticker=str(self._listing.ticker),
                reason=str(error),
                exc_info=not isinstance(error, RelayError),
            )
            self.engine.on_fetch_failed(f"no snapshot from the exchange: {error}", self._shared.wall_ns())
        else:
            self._sync.turns.on_fetched(self._shared.monotonic_ns())
            self.engine.on_fetched(snapshot)
        finally:
            self._is_requesting = False
            self._on_fetched()
