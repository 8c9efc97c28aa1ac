"""Fetches the recent trades for a feed with local numbers, and older pages where the exchange has them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

import structlog

from ingestors.engine.outcomes import ExchangeError
from ingestors.engine.request_plan import Need
from ingestors.engine.values import Listing
from ingestors.exchanges.definition import LocalNumbers
from ingestors.exchanges.host_gate import needed_as
from ingestors.feeds.dependencies import FeedDependencies
from ingestors.feeds.engine.values import LiveTrade
from relay.model.periods import SECOND_NS
from relay.protocol.backoff import backoff_ns

__all__ = ["RecentTradeFetcher"]

_LOG = structlog.get_logger(__name__)
_RETRY_NS = SECOND_NS // 2
_RETRY_MAX_NS = 32 * SECOND_NS
_PAGED_TRADES_MAX = 20_000
"""The most trades that a repair pages back for. A recording fetches a longer outage by itself."""

Page = Sequence[LiveTrade]


class RecentTradeFetcher:
    """Runs one fetch at a time, each after a longer pause.

    Args:
        needs_older: returns whether a page should be extended into the past.
        on_fetched: gets the newest page after each fetch, which is empty if that has failed.

    Attributes:
        tries: how many fetches have ended since :meth:`schedule`.
    """

    def __init__(
        self,
        ordering: LocalNumbers,
        shared: FeedDependencies,
        *,
        needs_older: Callable[[Page], bool],
        on_fetched: Callable[[Page], None],
    ) -> None:
        self._ordering = ordering
        self._shared = shared
        self._needs_older = needs_older
        self._on_fetched = on_fetched
        self._task: asyncio.Task[None] | None = None
        self._due_ns = 0
        self._pages: list[Page] = []
        self.tries = 0

    @property
    def can_page(self) -> bool:
        """Whether the exchange serves older trades than the recent ones."""
        return self._ordering.older is not None

    def schedule(self, due_ns: int) -> None:
        """End a running fetch, and allow the next one from a time on."""
        self.cancel()
        self._due_ns = due_ns
        self.tries = 0

    def start_if_due(self, listing: Listing, need: Need, now_ns: int) -> None:
        """Start a fetch, unless one runs or the pause after the last one lasts."""
        if self._task is None and now_ns >= self._due_ns:
            self._task = asyncio.get_running_loop().create_task(self._run(listing, need))

    def cancel(self) -> None:
        """End a running fetch. What it has fetched so far is kept."""
        if self._task is not None:
            self._task.cancel()
            self._task = None

    def take_pages(self) -> list[Page]:
        """Return and forget what was fetched, oldest first. Pages that share a trade are joined."""
        pages = self._pages
        self._pages = []
        return pages

    async def _run(self, listing: Listing, need: Need) -> None:
        has_page = False
        try:
            with needed_as(need):
                if page := await self._ordering.recent(listing):
                    self._add(page)
                    has_page = True
                    await self._page_back(listing)
        except ExchangeError as error:
            self._shared.counters.add("live.fills.failed")
            _LOG.warning("recent_trades_failed", ticker=str(listing.ticker), reason=str(error))
        self._task = None
        self._due_ns = self._shared.monotonic_ns() + backoff_ns(_RETRY_NS, self.tries, max_ns=_RETRY_MAX_NS)
        self.tries += 1
        self._on_fetched(self._pages[-1] if has_page and self._pages else ())

    def _add(self, page: Page) -> None:
        ids = {trade.native_id for trade in page}
        known = self._pages[-1] if self._pages else ()
        if known and known[-1].native_id in ids:
            # The older page may be all that still reaches back to the last numbered trade.
            self._pages[-1] = [*(trade for trade in known if trade.native_id not in ids), *page]
        else:
            self._pages.append(page)

    async def _page_back(self, listing: Listing) -> None:
        older = self._ordering.older
        page = self._pages[-1]
        while older is not None and self._needs_older(page) and len(page) < _PAGED_TRADES_MAX:
            if not (trades := await older(listing, page)):
                return
            page = [*trades, *page]
            self._pages[-1] = page
