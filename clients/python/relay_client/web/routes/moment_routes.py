"""The endpoint for a stored moment: a market's book, quote, state and last trades at one time."""

import asyncio
from collections.abc import Collection
from dataclasses import replace
from functools import partial
from typing import Annotated, Any

from fastapi import APIRouter, Query
from fastapi.responses import JSONResponse, Response

from relay.access.table import Role
from relay.model.contracts import is_contract
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import BOOK, KINDS, TICK
from relay.model.ranges import Range
from relay.model.times import TIME_NS_MAX
from relay_client.async_client import AsyncClient
from relay_client.common.flow import run_async
from relay_client.market_flows import has_simulated_rows
from relay_client.values.book import BookUnavailableError
from relay_client.web.encoding import plain
from relay_client.web.moment_quotes import QuoteReader
from relay_client.web.moments import NeighborTimes, RecentRows, read_neighbors, read_recent
from relay_client.web.problems import attribute_errors_to_parameter
from relay_client.web.queries import MomentQuery
from relay_client.web.rights import require_access
from relay_client.web.schemas import DERIVATIVE_ROW, LIQUIDATION_ROW, MOMENT, QUOTE_ROW, TRADE_ROW

__all__ = ["moment_routes"]

_DEPTH = 100
_TRADES = 40
_ALL_TIME = Range(0, TIME_NS_MAX)


def moment_routes(client: AsyncClient) -> APIRouter:
    router = APIRouter()
    quotes = QuoteReader(client._context)

    @router.get("/moment", responses=MOMENT)
    async def moment(query: Annotated[MomentQuery, Query()]) -> Response:
        """The stored book, quote and last 40 trades at a time, and a contract's state and liquidations.

        Where that time is missing, `value` is null and `missing` has the range, with null for an open end.
        `previous` and `next` are the times of the neighboring rows. A quote's `clock` says whether its time is the
        exchange's, estimated from its receipt, or that of its receipt.
        """
        require_access(Role.READ, ticker=query.ticker)
        ticker, at_ns = query.moment()
        with attribute_errors_to_parameter("ticker"):
            found = await _read_moment(client, quotes, ticker, at_ns)
        return JSONResponse(plain(found))

    return router


async def _read_moment(client: AsyncClient, quotes: QuoteReader, ticker: str, at_ns: int) -> dict[str, Any]:
    async def recent(kind: Kind, count: int) -> RecentRows:
        read = partial(read_recent, kind=kind, ticker=ticker, at_ns=at_ns, count=count)
        return await run_async(client._context.read(read, timeout_s=None))

    async def trades() -> dict[str, Any]:
        return {"trades": _recent_rows_section(await recent(TICK, _TRADES), TRADE_ROW)}

    async def states() -> dict[str, Any]:
        found: dict[str, Any] = {"quote": _latest_value_section(await run_async(quotes.read(ticker, at_ns)), QUOTE_ROW)}
        if not is_contract(ticker):
            return found | {"derivative": None, "liquidations": None}
        found["derivative"] = _latest_value_section(await recent(KINDS["derivative"], 1), DERIVATIVE_ROW)
        found["liquidations"] = _recent_rows_section(await recent(KINDS["liquidation"], _TRADES), LIQUIDATION_ROW)
        return found

    book, of_trades, of_states = await asyncio.gather(_read_book_section(client, ticker, at_ns), trades(), states())
    is_simulated = await run_async(has_simulated_rows(client._context, ticker, None))
    return {"ticker": ticker, "at_ns": at_ns, "is_simulated": is_simulated, "book": book, **of_trades, **of_states}


async def _read_book_section(client: AsyncClient, ticker: str, at_ns: int) -> dict[str, Any]:
    read = partial(read_neighbors, kind=BOOK, ticker=ticker, at_ns=at_ns)
    neighbors = await run_async(client._context.read(read, timeout_s=None))
    try:
        book = await client.book(ticker, at=at_ns, unit="ns", depth=_DEPTH)
    except BookUnavailableError as error:
        return {"value": None, **_navigation_fields(neighbors, error.gap or _ALL_TIME)}
    return {"value": book, **_navigation_fields(neighbors, None)}


def _latest_value_section(recent: RecentRows, names: Collection[str]) -> dict[str, Any]:
    """Return the last row as the value at the requested time, or a null value if a later row may be missing."""
    if not recent.rows:
        recent = replace(recent, missing=Range(0, recent.neighbors.next_ns or TIME_NS_MAX))
    value = None if recent.missing is not None else {name: recent.rows[-1][name] for name in names}
    return {"value": value, **_navigation_fields(recent.neighbors, recent.missing)}


def _recent_rows_section(recent: RecentRows, names: Collection[str]) -> dict[str, Any]:
    rows = [{name: row[name] for name in names} for row in recent.rows]
    return {
        "rows": rows,
        "missing_before": recent.missing_before,
        **_navigation_fields(recent.neighbors, recent.missing),
    }


def _navigation_fields(neighbors: NeighborTimes, missing: Range | None) -> dict[str, Any]:
    """Return the response's fields for the missing range and the neighboring rows. A time of 0 is encoded as null."""
    edges = None
    if missing is not None:
        edges = {"start_ns": missing.start_ns, "end_ns": 0 if missing.end_ns == TIME_NS_MAX else missing.end_ns}
    return {"missing": edges, "previous_ns": neighbors.previous_ns, "next_ns": neighbors.next_ns}
