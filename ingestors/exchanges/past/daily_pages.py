"""Pages of trades from an API that serves one UTC day at a time, and names it by how many days ago it was."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from ingestors.engine.values import Listing
from ingestors.exchanges.past.trade_pages import Page, PageCursor
from relay.model.periods import DAY_NS
from relay.model.ranges import Range

__all__ = ["DailyPages"]


@dataclass(frozen=True, slots=True)
class DailyPages:
    """Joins the days, so that pages overlap across midnight as they do elsewhere.

    Attributes:
        read: returns the newest trades of the day so many days ago, before a time of day in nanoseconds.
        rows_max: a shorter page may have reached the start of its day.
    """

    read: Callable[[Listing, int, int, PageCursor | None], Awaitable[Page]]
    wall_ns: Callable[[], int]
    rows_max: int
    days_max: int

    async def page(self, listing: Listing, window: Range, cursor: PageCursor | None) -> Page:
        """Return the newest trades before a window's end; nothing if the API answers with those of another day."""
        day = (window.end_ns - 1) // DAY_NS
        until_ns = window.end_ns - day * DAY_NS
        days_ago = min(max(0, self.wall_ns() // DAY_NS - day), self.days_max)
        page = await self.read(listing, days_ago, until_ns, cursor)
        # The API may count from the market's last trade, and its day may have begun before or after ours.
        counted = days_ago
        if page:
            counted += _day_of(page) - day
        elif days_ago and (newest := await self.read(listing, 0, DAY_NS, None)):
            counted = _day_of(newest) - day
        if counted != days_ago and 0 <= counted <= self.days_max:
            days_ago = counted
            page = await self.read(listing, days_ago, until_ns, cursor)
        if not page or _day_of(page) != day:
            return ()
        if len(page) >= self.rows_max or page[0].time_ns // DAY_NS != day:
            return page
        return [*await self._earlier_day(listing, page, days_ago), *page]

    async def _earlier_day(self, listing: Listing, page: Page, days_ago: int) -> Page:
        """Return the last trades before a short page; nothing unless its own day has no earlier ones."""
        if await self.read(listing, days_ago, DAY_NS, PageCursor(page[0].native_id, len(page))):
            return ()
        for count in range(1, self.days_max - days_ago + 1):
            if earlier := await self.read(listing, days_ago + count, DAY_NS, None):
                return earlier if _day_of(earlier) == _day_of(page) - count else ()
        return ()


def _day_of(page: Page) -> int:
    return page[-1].time_ns // DAY_NS
