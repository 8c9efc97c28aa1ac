"""Endpoints for history, markets and statistics."""

import asyncio
import json
from collections.abc import AsyncIterator
from functools import partial
from typing import Annotated, Any

from fastapi import APIRouter, Query, Request
from fastapi.responses import JSONResponse, Response, StreamingResponse

from relay.access.table import Role
from relay.errors import RelayError
from relay.model.periods import format_period
from relay_client.async_client import AsyncClient
from relay_client.common.arguments import checked_ticker
from relay_client.common.flow import run_async
from relay_client.market_flows import has_simulated_rows
from relay_client.stored.outcome import Progress
from relay_client.stored.result import History
from relay_client.web.encoding import Format, plain, simulated_header, table_response, unit_summary
from relay_client.web.market_tables import MarketRows, markets_response
from relay_client.web.problems import api_error, attribute_errors_to_parameter
from relay_client.web.queries import BarSpan, BarsQuery, file_name
from relay_client.web.rights import require_access
from relay_client.web.routes.asset_routes import asset_routes
from relay_client.web.routes.book_routes import book_routes
from relay_client.web.routes.moment_routes import moment_routes
from relay_client.web.routes.record_routes import record_routes
from relay_client.web.schemas import BARS, STATISTICS, SYMBOLS
from relay_client.web.settings import WebSettings

__all__ = ["market_routes"]

_WAIT_SECONDS = 120
_Format = Annotated[Format, Query(alias="format")]
_Text = Annotated[str, Query(max_length=64)]


def market_routes(client: AsyncClient, settings: WebSettings) -> APIRouter:
    router = APIRouter(tags=["markets"])

    def rows_max(form: Format) -> int:
        return settings.text_rows_max if form in ("json", "csv") else settings.rows_max

    @router.get("/history", responses=BARS)
    async def history(request: Request, query: Annotated[BarsQuery, Query()]) -> Response:
        """Bars that start in the range. After two minutes the answer is 503, and the fetch continues."""
        limit = rows_max(query.format)
        read = partial(_read_history, client, limit)
        return await markets_response(
            client, request, query, read, kind="ohlc", rows_max=limit, is_stored=not query.fetch
        )

    @router.post("/fetch", response_class=StreamingResponse, responses={200: {"content": {"application/x-ndjson": {}}}})
    async def fetch(query: BarSpan) -> Response:
        """Fetch missing bars. Streams JSON lines: `{"progress": 0.4}`, then `{"done": {…}}` or `{"error": {…}}`."""
        require_access(Role.READ, Role.SUBMIT, ticker=query.ticker)
        return StreamingResponse(
            _stream_fetch_progress(client, query.bars(settings.rows_max)), media_type="application/x-ndjson"
        )

    router.include_router(record_routes(client, rows_max))
    router.include_router(book_routes(client, rows_max))
    router.include_router(asset_routes(client, rows_max))
    router.include_router(moment_routes(client))

    @router.get("/symbols", responses=SYMBOLS)
    async def symbols(
        text: _Text = "",
        exchange: _Text = "",
        limit: Annotated[int, Query(ge=1, le=10_000)] = 1_000,
        *,
        contracts: bool = False,
        form: _Format = "json",
    ) -> Response:
        """Markets that match `text`, which may be a name such as BTCUSDT."""
        require_access(Role.READ)
        with attribute_errors_to_parameter("exchange"):
            found = await client.symbols(text, exchange=exchange.upper(), contracts=contracts, limit=limit)
        if form != "json":
            return table_response(
                found.to_arrow(), form, name="symbols", summary={"status": "OK", "notices": found.notices}
            )
        return JSONResponse(await asyncio.to_thread(plain, {"rows": found, "notices": found.notices}))

    @router.get("/statistics", responses=STATISTICS)
    async def statistics(exchange: _Text, *, contracts: bool = False, form: _Format = "json") -> Response:
        """The last 24 hours of every market of an exchange."""
        if not (caller := require_access(Role.READ)).may_use_exchange(exchange.upper()):
            raise caller.outside_ticker_list_error(f"all of {exchange}")
        with attribute_errors_to_parameter("exchange"):
            found = await client.statistics(exchange, contracts=contracts)
        is_simulated = (await client.probe()).is_simulated
        if form != "json":
            summary = {"status": "OK", "is_simulated": is_simulated}
            return table_response(found.to_arrow(), form, name=f"{exchange} statistics", summary=summary)
        return JSONResponse(await asyncio.to_thread(plain, found), headers=simulated_header(is_simulated=is_simulated))

    @router.get("/simulated", include_in_schema=False)
    async def simulated(ticker: _Text) -> dict[str, bool]:
        """Whether a market's stored prices are simulated, and whether its live ones are."""
        require_access(Role.READ, ticker=ticker)
        with attribute_errors_to_parameter("ticker"):
            ticker = checked_ticker(ticker)
        is_stored = await run_async(has_simulated_rows(client._context, ticker, None))
        return {"stored": is_stored, "live": (await client.probe()).simulates(ticker)}

    return router


async def _read_history(client: AsyncClient, rows_max: int, query: BarsQuery) -> MarketRows:
    fetch = require_access(Role.READ, ticker=query.ticker).has_any([Role.SUBMIT]) and query.fetch
    span = query.bars(rows_max)
    with attribute_errors_to_parameter("ticker"):
        bars = await client.history(**span, fetch=fetch, timeout=_WAIT_SECONDS)
    name = file_name(span, format_period(span["period"]))
    summary = _summary(bars) | unit_summary(await client.amount_unit(query.ticker))
    return MarketRows([bars.to_arrow()], len(bars), summary, name)


def _summary(bars: History) -> dict[str, Any]:
    names = ("status", "warning", "coverage", "provisional", "missing", "is_simulated")
    return {name: getattr(bars, name) for name in names}


async def _stream_fetch_progress(client: AsyncClient, arguments: dict[str, Any]) -> AsyncIterator[str]:
    share = 0.0

    def on_progress(progress: Progress) -> None:
        nonlocal share
        share = progress.covered_ns / max(progress.wanted_ns, 1)

    task = asyncio.create_task(client.history(**arguments, on_progress=on_progress))
    try:
        while not task.done():
            yield json.dumps({"progress": round(share, 3)}) + "\n"
            await asyncio.wait([task], timeout=1)
        yield json.dumps({"done": plain(_summary(task.result()))}) + "\n"
    except RelayError as error:
        yield json.dumps({"error": api_error(error, "ticker").problem.model_dump()}) + "\n"
    finally:
        task.cancel()
