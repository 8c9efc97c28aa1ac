"""The source of a perpetual's funding settlements: an API that is paged from the newest settlement back."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial

from ingestors.engine.values import Listing
from ingestors.exchanges.past.port import Lack, PastPlan, PastTask, counted, rows_record
from ingestors.fetch.engine.funding import INTERVAL_MAX_NS, Settlement, funding_rows_and_coverage
from relay.errors import PeerError
from relay.model.periods import HOUR_NS, SECOND_NS
from relay.model.ranges import Range, subtract
from relay.model.sources import API
from relay.protocol.codes import ErrorCode

__all__ = ["ALL_ROWS", "FundingPages"]

ALL_ROWS = 10**6
"""The ``page_rows`` of a source whose ``page`` returns a range of any length."""
_RECORD_ROWS_MAX = 2_000
_SETTLING_NS = 300 * SECOND_NS
_EARLIEST_NS = 1_451_606_400 * SECOND_NS
"""There were no perpetuals before 2016."""


@dataclass(frozen=True, slots=True)
class FundingPages:
    """A :class:`~ingestors.exchanges.past.port.PastSource` that pages through a funding history API.

    Attributes:
        page: returns the settlements of a range.
        page_rows: the most settlements in one response.
        usual_hours: the usual funding interval, for estimating the number of rows.
        kept_ns, advice: how long the API surely keeps settlements, and how to get older ones.
    """

    page: Callable[[Listing, Range], Awaitable[Sequence[Settlement]]]
    page_rows: int
    usual_hours: int = 8
    kept_ns: int = 0
    advice: str = ""

    @property
    def _window_ns(self) -> int:
        """The longest range whose settlements fit one answer, even if they are hourly."""
        return (self.page_rows - 2) * HOUR_NS

    async def plan(self, task: PastTask, ranges: Sequence[Range]) -> PastPlan:
        """Plan the requests. Raises NOT_IMPLEMENTED for a future that pays no funding."""
        listing = task.listing
        if listing.expires_ns is not None and not listing.has_dated_funding:
            text = f"expected a perpetual such as BTC/USDT:USDT.BINANCE, got {listing.ticker}, which has no funding"
            raise PeerError(text, code=ErrorCode.NOT_IMPLEMENTED)
        lengths = [max(0, one.end_ns - max(one.start_ns, _EARLIEST_NS)) for one in ranges]
        rows = sum(lengths) // (self.usual_hours * HOUR_NS)
        requests = sum(-(-(length + 2 * INTERVAL_MAX_NS) // self._window_ns) for length in lengths)
        cost = f"about {counted(rows, 'settlement')} from {task.exchange.name}, in {counted(requests, 'request')}"
        return PastPlan(ranges, rows, cost, partial(self._run, task, ranges))

    async def _run(self, task: PastTask, ranges: Sequence[Range]) -> Lack | None:
        lack = None
        for within in reversed(ranges):
            until_ns = within.end_ns + INTERVAL_MAX_NS
            server_ns = await task.ask(partial(task.exchange.server_time_ns, enough_ns=until_ns))
            around = Range(max(_EARLIEST_NS, within.start_ns - INTERVAL_MAX_NS), min(server_ns, until_ns))
            listed = await self._fetch_settlements(task, around)
            found, proved = funding_rows_and_coverage(
                listed, within, settled_ns=server_ns - _SETTLING_NS, listed_ns=task.listing.listed_ns or 0
            )
            while len(found) > _RECORD_ROWS_MAX:
                await task.emit(rows_record(API, found[:_RECORD_ROWS_MAX], ()))
                del found[:_RECORD_ROWS_MAX]
            await task.emit(rows_record(API, found, proved))
            if self.advice and (missing := subtract(within, proved)):
                # Ask for the exchange's time again, because ``server_ns`` may be an old cached value.
                dropped_ns = missing[0].start_ns + self.kept_ns
                if await task.ask(partial(task.exchange.server_time_ns, enough_ns=dropped_ns)) >= dropped_ns:
                    lack = Lack(ErrorCode.NO_DATA, self.advice)
        return lack

    async def _fetch_settlements(self, task: PastTask, around: Range) -> list[Settlement]:
        listed: list[Settlement] = []
        end_ns = around.end_ns
        while around.start_ns < end_ns:
            window = Range(max(around.start_ns, end_ns - self._window_ns), end_ns)
            page = await task.ask(partial(self.page, task.listing, window))
            own = [one for one in dict.fromkeys(page) if window.start_ns <= one.time_ns < window.end_ns]
            if listed and not own:
                break
            listed += own
            end_ns = window.start_ns
        return listed
