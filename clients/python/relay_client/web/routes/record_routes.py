"""Endpoints for what live feeds have recorded."""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Annotated

from fastapi import APIRouter, Query, Request
from fastapi.responses import JSONResponse, Response

from relay.access.table import Role
from relay.model.kinds.registry import TICK
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range, intersect, union
from relay_client.async_client import AsyncClient
from relay_client.common.arguments import checked_kind
from relay_client.common.flow import run_async
from relay_client.web.encoding import Format, plain
from relay_client.web.market_tables import MarketRows, markets_response
from relay_client.web.problems import attribute_errors_to_parameter
from relay_client.web.queries import RecordsQuery, SpanQuery, TicksQuery, file_name, span_to_range, stored_count
from relay_client.web.rights import require_access
from relay_client.web.schemas import RANGES, RECORDS, TICKS
from relay_client.web.stored_rows import spool_records

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = ["record_routes"]

_TICK_SECONDS_MAX = 86_400


def record_routes(client: AsyncClient, rows_max: Callable[[Format], int]) -> APIRouter:
    router = APIRouter()

    @router.get("/ticks", responses=TICKS)
    async def ticks(request: Request, query: Annotated[TicksQuery, Query()]) -> Response:
        """Stored trades of up to one day. A ticker is recorded while it is subscribed or in a recording."""
        limit = rows_max(query.format)
        read = partial(_read_ticks, client, limit)
        return await markets_response(client, request, query, read, kind=TICK.name, rows_max=limit)

    @router.get("/records", responses=RECORDS)
    async def records(request: Request, query: Annotated[RecordsQuery, Query()]) -> Response:
        """Stored records of a data kind, in the columns of its table. The range of a live kind is up to one day."""
        require_access(Role.READ)
        with attribute_errors_to_parameter("kind"):
            kind = checked_kind(query.kind)
        limit = rows_max(query.format)
        read = partial(_read_records, client, limit)
        return await markets_response(client, request, query, read, kind=kind.name, rows_max=limit)

    @router.get("/repaired", responses=RANGES)
    async def repaired(query: Annotated[SpanQuery, Query()]) -> Response:
        """Ranges in which the live feed missed trades that were fetched afterwards."""
        require_access(Role.READ, ticker=query.ticker)
        span = query.span()
        filled = await client.filled_gaps(span["ticker"])
        # A feed that died before its first report leaves a gap without a start time. Only its end can be marked.
        gaps = union(Range(gap.from_ns or gap.to_ns, gap.to_ns + 1) for gap in filled if gap.to_ns)
        return JSONResponse(plain(list(intersect(span_to_range(span), gaps))))

    return router


async def _read_ticks(client: AsyncClient, rows_max: int, query: TicksQuery) -> MarketRows:
    require_access(Role.READ, ticker=query.ticker)
    span = query.span()
    query.check_size((span["end"] - span["start"]) // SECOND_NS, _TICK_SECONDS_MAX, "seconds")
    with attribute_errors_to_parameter("ticker"):
        report = await client.completeness(**span, grade=query.grade)
        query.check_size(report.stored, rows_max, "ticks")
        found = await run_async(spool_records(client._context, TICK, report, span_to_range(span)))
    # Check the limit again, because more rows may have been stored since they were counted.
    query.check_size(found.pages.rows, rows_max, "ticks")
    summary = found.summary | {"missing_count": report.missing_count}
    return MarketRows(map(_select_trade_columns, found.pages), found.pages.rows, summary, file_name(span, "ticks"))


async def _read_records(client: AsyncClient, rows_max: int, query: RecordsQuery) -> MarketRows:
    from relay.model.kinds.storage import PROVENANCE

    require_access(Role.READ, ticker=query.ticker)
    kind, span = query.records()
    with attribute_errors_to_parameter("ticker"):
        query.check_size(await stored_count(client, kind, span), rows_max, "records")
        report = await client.completeness(**span, kind=kind.name, grade=query.grade)
        reading = spool_records(client._context, kind, report, span_to_range(span), after_end=query.after_end)
        found = await run_async(reading)
    query.check_size(found.pages.rows, rows_max, "records")
    pages = (page.drop_columns(["time", *PROVENANCE]) for page in found.pages)
    return MarketRows(pages, found.pages.rows, found.summary, file_name(span, kind.storage.table))


def _select_trade_columns(stored: pa.Table) -> pa.Table:
    rows = stored.select(["ticker", "time_ns", "price", "amount", "taker_buy", "backfill", "quote_amount"])
    return rows.add_column(1, "trade_id", stored["trade_number"].cast("string"))
