"""The source of rows at fixed intervals, such as candles: an API that is paged from the newest row back."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from ingestors.engine.values import Listing
from ingestors.exchanges.past.port import Lack, PastPlan, PastTask, counted, rows_record
from relay.errors import PeerError
from relay.model.periods import SECOND_NS, align_down_ns, align_up_ns
from relay.model.ranges import Range, union
from relay.model.sources import API
from relay.model.times import format_ns
from relay.protocol.codes import ErrorCode

__all__ = ["GridPages"]

_ROWS_MAX = 10_000_000
_SETTLING_NS = 60 * SECOND_NS
"""How long after its end a row is final. It is short because, unlike a bar, the row depends on no late trade."""


@dataclass(frozen=True, slots=True)
class GridPages:
    """A ``PastSource`` for rows at fixed intervals. Only the intervals that have a row are recorded as complete.

    Attributes:
        page: returns the numbered messages of a range of whole steps, in any order. Rows outside the range or off the
            grid are dropped.
        page_rows: the most rows in one response.
        kept_seconds: how far back the API reaches; None if it has everything.
    """

    page: Callable[[Listing, Range], Awaitable[Sequence[Any]]]
    step_seconds: int
    page_rows: int
    kept_seconds: int | None = None

    @property
    def _step_ns(self) -> int:
        return self.step_seconds * SECOND_NS

    async def plan(self, task: PastTask, ranges: Sequence[Range]) -> PastPlan:
        """Plan the requests, omitting intervals that have not ended or that the API no longer keeps."""
        name = task.exchange.name
        enough_ns = 2**63 if self.kept_seconds else ranges[-1].end_ns + self._step_ns + _SETTLING_NS
        now_ns = await task.ask(partial(task.exchange.server_time_ns, enough_ns=enough_ns))
        oldest_ns = 0
        if self.kept_seconds is not None:
            oldest_ns = align_up_ns(now_ns - self.kept_seconds * SECOND_NS, self.step_seconds)
        newest_ns = align_down_ns(now_ns - _SETTLING_NS, self.step_seconds)
        served = []
        for one in ranges:
            start_ns = max(oldest_ns, align_down_ns(one.start_ns, self.step_seconds))
            end_ns = min(newest_ns, align_up_ns(one.end_ns, self.step_seconds))
            if start_ns < end_ns:
                served.append(Range(start_ns, end_ns))
        served = list(union(served))
        counts = [(one.end_ns - one.start_ns) // self._step_ns for one in served]
        if sum(counts) > _ROWS_MAX:
            text = f"expected at most {_ROWS_MAX:,} rows from {name} in a request, got a range of {sum(counts):,}"
            raise PeerError(f"{text}; ask for a shorter range", code=ErrorCode.TOO_MANY_ROWS)
        requests = sum(-(-count // self.page_rows) for count in counts)
        cost = f"{counted(sum(counts), 'row')} from {name}, in {counted(requests, 'request')}"
        dropped = None
        if ranges[0].start_ns < oldest_ns:
            text = (
                f"{name}'s API serves nothing from before {format_ns(oldest_ns)}; load older files with `relay import`"
            )
            dropped = Lack(ErrorCode.BEFORE_LISTING, text)
        return PastPlan(served, sum(counts), cost, partial(self._run, task, served, dropped))

    async def _run(self, task: PastTask, ranges: Sequence[Range], dropped: Lack | None) -> Lack | None:
        absent = 0
        listed_ns: int | None = None
        for within in reversed(ranges):
            for end_ns in range(within.end_ns, within.start_ns, -self.page_rows * self._step_ns):
                window = Range(max(within.start_ns, end_ns - self.page_rows * self._step_ns), end_ns)
                count = await self._fetch(task, window)
                if not count and listed_ns is None:
                    listed_ns = await self._listed_ns(task, ranges[0].start_ns)
                if not count and listed_ns and window.start_ns < listed_ns:
                    # Stop here, or every page of the years before the listing would be requested.
                    text = f"{task.exchange.name} has no history of this market before {format_ns(listed_ns)}"
                    return Lack(ErrorCode.BEFORE_LISTING, text)
                absent += (window.end_ns - window.start_ns) // self._step_ns - count
        if absent and dropped is None:
            return Lack(ErrorCode.NO_DATA, f"{task.exchange.name} did not send {absent:,} of the rows")
        return dropped

    async def _fetch(self, task: PastTask, window: Range) -> int:
        page = await task.ask(partial(self.page, task.listing, window))
        steps = range(window.start_ns, window.end_ns, self._step_ns)
        rows = {row.timestamp: row for row in page if row.timestamp in steps}
        if rows:
            proved = union(Range(time_ns, time_ns + self._step_ns) for time_ns in rows)
            await task.emit(rows_record(API, (rows[time_ns] for time_ns in sorted(rows)), proved))
        return len(rows)

    async def _listed_ns(self, task: PastTask, before_ns: int) -> int:
        """Return the time of any bar before ``before_ns``, or else of the market's first bar; 0 if unknown."""
        return await task.ask(partial(task.exchange.adapter.history_start_ns, task.listing, before_ns=before_ns)) or 0
