"""Endpoints for what live feeds have recorded."""

from collections.abc import Callable
from typing import Annotated

from fastapi import APIRouter, Query
from fastapi.responses import JSONResponse, Response

from relay.access.table import Role
from relay.protocol.periods import NANOSECONDS
from relay.protocol.ranges import Range, intersect, union
from relay_client.async_client import AsyncClient
from relay_client.web.encoding import Format, plain, table_response, unit_summary
from relay_client.web.problems import parameter
from relay_client.web.queries import RecordsQuery, SpanQuery, TicksQuery, file_name, stored_count
from relay_client.web.rights import require
from relay_client.web.schemas import RANGES, RECORDS, TICKS

__all__ = ["record_routes"]

_TICK_SECONDS_MAX = 86_400


def record_routes(client: AsyncClient, rows_max: Callable[[Format], int]) -> APIRouter:
    router = APIRouter()

    @router.get("/ticks", responses=TICKS)
    async def ticks(query: Annotated[TicksQuery, Query()]) -> Response:
        """Stored trades of up to one day. A ticker is recorded while it is subscribed or in a recording."""
        require(Role.READ, ticker=query.ticker)
        span = query.span()
        query.check_size((span["end"] - span["start"]) // NANOSECONDS, _TICK_SECONDS_MAX, "seconds")
        with parameter("ticker"):
            query.check_size((await client.completeness(**span)).stored, rows_max(query.format), "ticks")
            found = await client.ticks(**span)
        # More may have been stored since they were counted.
        query.check_size(len(found), rows_max(query.format), "ticks")
        stored = found.to_arrow()
        report = found.completeness
        rows = stored.select(["ticker", "time_ns", "price", "amount", "taker_buy", "backfill"])
        rows = rows.add_column(1, "trade_id", stored["trade_number"].cast("string"))
        rows = rows.append_column("quote_amount", stored["quote_amount"])
        summary = {"status": found.status, "missing_count": report.missing_count, "missing": found.missing}
        summary["is_simulated"] = found.is_simulated
        summary |= unit_summary(await client.amount_unit(found.ticker))
        return table_response(rows, query.format, name=file_name(span, "ticks"), summary=summary)

    @router.get("/records", responses=RECORDS)
    async def records(query: Annotated[RecordsQuery, Query()]) -> Response:
        """Stored records of a data kind, in the columns of its table. The range of a live kind is up to one day."""
        from relay.protocol.kinds.storage import PROVENANCE

        require(Role.READ, ticker=query.ticker)
        kind, span = query.records()
        with parameter("ticker"):
            query.check_size(await stored_count(client, kind, span), rows_max(query.format), "records")
            found = await client.records(**span, kind=kind.name)
        query.check_size(len(found), rows_max(query.format), "records")
        rows = found.to_arrow().drop_columns(["time", *PROVENANCE])
        summary = {"status": found.status, "missing": found.missing, "is_simulated": found.is_simulated}
        summary |= unit_summary(await client.amount_unit(found.ticker))
        return table_response(rows, query.format, name=file_name(span, kind.storage.table), summary=summary)

    @router.get("/repaired", responses=RANGES)
    async def repaired(query: Annotated[SpanQuery, Query()]) -> Response:
        """Ranges in which the live feed missed trades that were fetched afterwards."""
        require(Role.READ, ticker=query.ticker)
        span = query.span()
        filled = await client.filled_gaps(span["ticker"])
        # A feed that died before its first report leaves a gap without a start time. Only its end can be marked.
        gaps = union(Range(gap.from_ns or gap.to_ns, gap.to_ns + 1) for gap in filled if gap.to_ns)
        return JSONResponse(plain(list(intersect(Range(span["start"], span["end"]), gaps))))

    return router
