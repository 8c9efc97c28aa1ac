"""Finds a market's first bar at an exchange that serves only time windows: by days, then hours, then minutes."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from ingestors.engine.values import BarsPage
from ingestors.fetch.engine.values import BarsWanted
from relay.model.periods import DAY_SECONDS, HOUR_SECONDS, MINUTE_SECONDS, SECOND_NS, align_down_ns
from relay.model.ranges import Range

__all__ = ["Fetch", "ListingSearch"]

_OPENED_NS = 1_388_534_400 * SECOND_NS
"""The start of 2014; Coinbase has no older bars."""

Fetch = Callable[[BarsWanted], Awaitable[BarsPage]]


class ListingSearch:
    """Caches each market's first bar, so that it is searched for only once.

    Args:
        window_rows_max: buckets that one request may span.
    """

    def __init__(self, *, window_rows_max: int) -> None:
        self._window_rows_max = window_rows_max
        self._listed_ns: dict[str, int] = {}
        self._seen_ns: dict[str, int] = {}

    def known_ns(self, symbol: str) -> int | None:
        """Return a market's first bar when it has been found, else None."""
        return self._listed_ns.get(symbol)

    async def find(self, symbol: str, fetch: Fetch, *, before_ns: int, now: Callable[[], Awaitable[int]]) -> int | None:
        """Return the time of some bar before ``before_ns`` or, if there is none, of the market's first bar.

        Args:
            symbol: native symbol.
            fetch: asks for one window of bars.
            before_ns: the start of the range in which no bars were found.
            now: returns the exchange's time.
        """
        listed_ns = self._listed_ns.get(symbol)
        seen_ns = self._seen_ns.get(symbol)
        if listed_ns is not None:
            return listed_ns
        if seen_ns is not None and seen_ns <= before_ns:
            return seen_ns
        window_ns = self._window_rows_max * DAY_SECONDS * SECOND_NS
        cursor_ns = align_down_ns(before_ns, DAY_SECONDS)
        # Search all the way back, because a market may be suspended for years and listed again.
        for end_ns in range(cursor_ns, min(_OPENED_NS, cursor_ns - 1), -window_ns):
            earlier_ns = await _fetch_first_bar_ns(fetch, DAY_SECONDS, Range(end_ns - window_ns, end_ns))
            if earlier_ns is not None:
                self._seen_ns[symbol] = earlier_ns
                return earlier_ns
        now_ns = await now()
        while cursor_ns < now_ns:
            first_ns = await _fetch_first_bar_ns(fetch, DAY_SECONDS, Range(cursor_ns, cursor_ns + window_ns))
            if first_ns is not None:
                self._listed_ns[symbol] = await _refine_first_bar_ns(fetch, first_ns)
                return self._listed_ns[symbol]
            cursor_ns += window_ns
        return None


async def _refine_first_bar_ns(fetch: Fetch, first_ns: int) -> int:
    for outer, inner in ((DAY_SECONDS, HOUR_SECONDS), (HOUR_SECONDS, MINUTE_SECONDS)):
        finer_ns = await _fetch_first_bar_ns(fetch, inner, Range(first_ns, first_ns + outer * SECOND_NS))
        first_ns = first_ns if finer_ns is None else finer_ns
    return first_ns


async def _fetch_first_bar_ns(fetch: Fetch, period_seconds: int, window: Range) -> int | None:
    rows = (window.end_ns - window.start_ns) // (period_seconds * SECOND_NS)
    for _ in range(2):
        # An empty response is accepted only if a second request confirms it.
        page = await fetch(BarsWanted(period_seconds, window, rows))
        inside = [row.start_ns for row in page.rows if window.start_ns <= row.start_ns < window.end_ns]
        if inside:
            return min(inside)
    return None
