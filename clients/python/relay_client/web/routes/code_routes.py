"""Endpoints that return code snippets for reading the data that the page shows."""

import time
from typing import Annotated

from fastapi import APIRouter, Query

from relay.access.table import Role
from relay.model.kinds.registry import TICK
from relay.model.periods import align_up_ns, format_period
from relay.model.ranges import Range, subtract
from relay_client.async_client import AsyncClient
from relay_client.common.arguments import checked_kind, checked_period
from relay_client.common.flow import Flow, run_async
from relay_client.connection.context import ClientContext
from relay_client.stored.derived import find_derivable
from relay_client.stored.tick_flows import read_count
from relay_client.web.encoding import safe_name
from relay_client.web.problems import attribute_errors_to_parameter
from relay_client.web.queries import MomentQuery, SeriesQuery, file_name
from relay_client.web.rights import require_access
from relay_client.web.snippets import Snippets, bar_snippets, book_snippets, record_snippets

__all__ = ["code_routes"]


def code_routes(client: AsyncClient) -> APIRouter:
    router = APIRouter()

    @router.get("/code")
    async def code(query: Annotated[SeriesQuery, Query()]) -> Snippets:
        """The Python, SQL and command that read a stored range of one series."""
        require_access(Role.READ, ticker=query.ticker)
        span = query.span()
        ticker = span["ticker"]
        within = Range(span["start"], span["end"])
        if not query.period:
            with attribute_errors_to_parameter("kind"):
                kind = checked_kind(query.kind)
            file = safe_name(file_name(span, kind.storage.table), "parquet")
            return record_snippets(ticker, kind, within, file)
        with attribute_errors_to_parameter("period"):
            period = checked_period(query.period)
        file = safe_name(file_name(span, format_period(period)), "parquet")
        return await run_async(_build_bar_snippets(client._context, ticker, period, within, file))

    @router.get("/book-code")
    async def book_code(query: Annotated[MomentQuery, Query()]) -> Snippets:
        """The Python and command that read the stored book at a time."""
        require_access(Role.READ, ticker=query.ticker)
        return book_snippets(*query.moment())

    return router


def _build_bar_snippets(context: ClientContext, ticker: str, period: int, span: Range, file: str) -> Flow[Snippets]:
    starts = Range(align_up_ns(span.start_ns, period), align_up_ns(span.end_ns, period))
    stored = yield from context.read(lambda t: t.series_coverage(ticker, period, within=starts), timeout_s=None)
    lacking = subtract(starts, stored.delivered)
    made = yield from find_derivable(context, ticker, period, lacking, now_ns=time.time_ns(), timeout_s=None)
    trades = 0
    if missing := subtract(starts, [*stored.delivered, *made.ranges]):
        trades = yield from read_count(
            context, TICK, ticker, Range(missing[0].start_ns, missing[-1].end_ns), timeout_s=None
        )
    return bar_snippets(ticker, period, span, file, sources=made.sources, has_partial_trades=trades > 0)
