"""The source of trades without consecutive ids: an API that is paged from the newest trade back (decision 0081).

Exchanges differ in what the bounds of a request mean, so no time counts as complete because of them. It counts if it
lies between two trades of a chain of pages, in which each page shares a trade with the next, or after the newest trade.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

from ingestors.engine.values import Listing
from ingestors.exchanges.past.port import Lack, PastPlan, PastTask, with_unit
from ingestors.feeds.engine.hole_before_run import whole_from_ns
from ingestors.feeds.engine.page_records import page_record
from ingestors.feeds.engine.values import LiveTrade
from relay.model.periods import DAY_NS, MINUTE_NS, SECOND_NS, align_down_ns, align_up_ns
from relay.model.ranges import Range, intersect, subtract_all, union
from relay.model.times import format_ns
from relay.protocol.codes import ErrorCode
from relay.protocol.v1.market_pb2 import PastRows

__all__ = ["Page", "PageCursor", "TradePages"]

_SETTLING_NS = 65 * SECOND_NS
"""Newer trades are left to the feed, because the sink looks for stored copies only of trades older than a minute."""
_WINDOW_NS = 7 * DAY_NS - MINUTE_NS
"""The time that a request spans. Bitget allows seven days."""
_MARGINS_NS = tuple(2 * SECOND_NS * 8**power for power in range(7))
"""How far beyond the end of a range the requests reach that look for a later trade."""

Page = Sequence[LiveTrade]
"""Trades without a gap between them, oldest first."""


class PageCursor(NamedTuple):
    """Continues a request below its last page, so that the next page begins with that page's oldest trade.

    Attributes:
        before_id: the id of the page's second oldest trade.
        offset: how many of the request's trades to skip.
    """

    before_id: str
    offset: int


@dataclass(frozen=True, slots=True)
class TradePages:
    """A ``PastSource`` of trades.

    Attributes:
        page: returns the newest trades of a range. With a cursor, it returns nothing if the API has none.
        recent: returns a market's newest trades.
        reached_ns: returns a time that the exchange's clock had passed at its last answer.
        step_ns: the unit of a request's bounds.
        kept_ns: how far back the API reaches; None if that is not known.
        advice: follows the reason why a time has stayed missing.
    """

    page: Callable[[Listing, Range, PageCursor | None], Awaitable[Page]]
    recent: Callable[[Listing], Awaitable[Page]]
    reached_ns: Callable[[], int]
    step_ns: int
    kept_ns: int | None = None
    advice: str = ""

    async def plan(self, task: PastTask, ranges: Sequence[Range]) -> PastPlan:
        """Plan the ranges that have settled, and that the API still keeps."""
        name = task.exchange.name
        now_ns = await task.ask(partial(task.exchange.server_time_ns, enough_ns=2**63))
        oldest_ns = 0 if self.kept_ns is None else align_up_ns(now_ns - self.kept_ns + MINUTE_NS, 1)
        newest_ns = align_down_ns(now_ns - _SETTLING_NS, 1)
        served = intersect(Range(oldest_ns, newest_ns), union(map(_widened, ranges)))
        lacks = []
        if ranges[-1].end_ns > newest_ns:
            text = f"the trades of {name} are fetched once they are {_SETTLING_NS // SECOND_NS} s old"
            lacks.append(Lack(ErrorCode.NOT_CLOSED_YET, text, _widened(ranges[-1]).end_ns + _SETTLING_NS))
        if ranges[0].start_ns < oldest_ns:
            text = f"{name}'s API serves no trades from before {format_ns(oldest_ns)}"
            lacks.append(Lack(ErrorCode.BEFORE_LISTING, "; ".join(filter(None, (text, self.advice)))))
        walk = _PageWalk(self, task, Range(oldest_ns, now_ns), subtract_all(served, ranges))
        cost = f"trades from {name}'s API, which does not tell their number beforehand"
        return PastPlan(served, 0, cost, partial(walk.run, served, lacks))

    async def older(self, listing: Listing, known: Page) -> Page:
        """Return the trades that come just before some known ones; nothing if no page overlaps them."""

        async def page(until_ns: int, cursor: PageCursor | None) -> Page:
            return await self.page(listing, Range(until_ns - DAY_NS, until_ns), cursor)

        return await _older(page, known, (known[0].time_ns // self.step_ns + 1) * self.step_ns)


async def _older(read: Callable[[int, PageCursor | None], Awaitable[Page]], known: Page, until_ns: int) -> Page:
    """Return the trades that come just before some known ones, whose oldest lies in the instant that ends at a time."""
    known_ids = {trade.native_id for trade in known}
    page = await read(until_ns, None)
    offset = 0
    while True:
        shared = next((index for index, trade in enumerate(page) if trade.native_id in known_ids), 0)
        if shared:
            return page[:shared]
        if len(page) < 2:
            return ()
        # The instant has more trades than a page holds.
        offset += len(page) - 1
        following = await read(until_ns, PageCursor(page[1].native_id, offset))
        if page[0].native_id not in (trade.native_id for trade in following[1:]):
            return ()
        page = following


def _widened(hole: Range) -> Range:
    """Add over a second to an end that lies at a stored trade, because the API may round the times of its neighbors.

    The stored trades of that time are recognized by their ids. If they are not, the ids are of another kind, and the
    fetched trades are refused.
    """
    start_ns = hole.start_ns
    end_ns = hole.end_ns
    if start_ns % SECOND_NS:
        start_ns = align_down_ns(start_ns - SECOND_NS, 1)
    if end_ns % SECOND_NS:
        end_ns = align_up_ns(end_ns + SECOND_NS, 1)
    return Range(start_ns, end_ns)


class _PageWalk:
    """One attempt's requests.

    Args:
        kept: the time that a request may name.
        margins: the time that is fetched only to overlap stored trades.
    """

    def __init__(self, source: TradePages, task: PastTask, kept: Range, margins: Sequence[Range]) -> None:
        self._margins = margins
        self._source = source
        self._task = task
        self._kept = kept

    async def run(self, ranges: Sequence[Range], lacks: Sequence[Lack]) -> Lack | None:
        """Emit the trades of ascending ranges, the newest first. Return why some time has stayed missing."""
        failures = [await self._fetch(within) for within in reversed(ranges)]
        found = [*lacks, *filter(None, failures)]
        if not found:
            return None
        return found[0]._replace(text="; ".join(dict.fromkeys(lack.text for lack in found[:3])))

    async def _fetch(self, within: Range) -> Lack | None:
        name = self._task.exchange.name
        trades = await self._page_beyond(within.end_ns)
        if not trades:
            return self._lack(f"{name} has sent no trade from around {format_ns(within.end_ns)}")
        end_ns = within.end_ns
        lack = None
        while True:
            # The oldest trade may share its instant with trades of the next page.
            step_end_ns = (trades[0].time_ns // self._source.step_ns + 1) * self._source.step_ns
            start_ns = max(within.start_ns, step_end_ns)
            if start_ns < end_ns:
                await self._emit(trades, Range(start_ns, end_ns))
                end_ns = start_ns
            if end_ns <= within.start_ns:
                return lack
            trades = [trade for trade in trades if trade.time_ns < step_end_ns]
            if older := await _older(self._page, trades, step_end_ns):
                trades = [*older, *trades]
                continue
            await self._emit_oldest(trades, Range(within.start_ns, end_ns))
            stuck = format_ns(trades[0].time_ns)
            if not (trades := await self._page_below(step_end_ns - self._source.step_ns)):
                return self._lack(f"{name}'s pages of trades reach back only to {stuck}")
            # A new chain of pages begins. Its newest instant may be partial, like the oldest one.
            lack = lack or self._lack(f"{name}'s pages lack some of the trades of {stuck}, which are too many for one")
            end_ns = trades[-1].time_ns
            await self._emit_unproved([trade for trade in trades if within.start_ns <= trade.time_ns == end_ns])

    async def _page_below(self, time_ns: int) -> Page:
        """Return a page of trades before a time, whether or not a request includes its end."""
        for until_ns in (time_ns, time_ns - self._source.step_ns):
            if until_ns > self._kept.start_ns:
                page = await self._page(until_ns)
                if below := [trade for trade in page if trade.time_ns < time_ns]:
                    return below
        return ()

    async def _page_beyond(self, end_ns: int) -> Page:
        """Return a page that has a trade at or after a time, or the market's newest trades; nothing without either."""
        for margin_ns in _MARGINS_NS:
            if end_ns + margin_ns >= self._kept.end_ns:
                return await self._newest_page(end_ns)
            page = await self._page(end_ns + margin_ns)
            # An API may answer with its newest trades for a time that it no longer keeps.
            if page and end_ns <= page[-1].time_ns < end_ns + margin_ns + SECOND_NS:
                return page
        return ()

    async def _newest_page(self, end_ns: int) -> Page:
        """Return the market's newest trades. The local clock may be ahead, so it does not show that a time is over."""
        page = await self._ask(partial(self._source.recent, self._task.listing))
        is_over = self._source.reached_ns() >= end_ns + _SETTLING_NS // 2
        return page if page and (is_over or page[-1].time_ns >= end_ns) else ()

    async def _page(self, until_ns: int, cursor: PageCursor | None = None) -> Page:
        window = Range(max(self._kept.start_ns, until_ns - _WINDOW_NS), min(until_ns, self._kept.end_ns))
        return await self._ask(partial(self._source.page, self._task.listing, window, cursor))

    async def _ask(self, call: Callable[[], Awaitable[Page]]) -> Page:
        page: Page = await self._task.ask(call)
        return page

    async def _emit(self, trades: Page, within: Range) -> None:
        record = page_record([trade for trade in trades if within.start_ns <= trade.time_ns < within.end_ns])
        record.spans.add(start=within.start_ns, end=within.end_ns)
        await self._emit_record(record, within)

    async def _emit_oldest(self, trades: Page, within: Range) -> None:
        """Emit the last page's rest, such as a listing's first trades. Its oldest instant may be partial."""
        start_ns = min(within.end_ns, max(within.start_ns, whole_from_ns(trades)))
        if start_ns < within.end_ns:
            await self._emit(trades, Range(start_ns, within.end_ns))
        await self._emit_unproved([trade for trade in trades if within.start_ns <= trade.time_ns < start_ns])

    async def _emit_unproved(self, trades: Page) -> None:
        if trades:
            await self._emit_record(page_record(trades), Range(trades[0].time_ns, trades[-1].time_ns + 1))

    async def _emit_record(self, record: PastRows, within: Range) -> None:
        for margin in intersect(within, self._margins):
            record.margins.add(start=margin.start_ns, end=margin.end_ns)
        await self._task.emit(with_unit(record, self._task.listing))

    def _lack(self, text: str) -> Lack:
        return Lack(ErrorCode.NO_DATA, "; ".join(filter(None, (text, self._source.advice))))
