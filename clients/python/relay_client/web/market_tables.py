"""Lets a route that reads one market's rows take a pattern, an asset or several names."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from itertools import chain
from typing import TYPE_CHECKING, Any, NamedTuple

from fastapi import Request
from fastapi.responses import Response

from relay.access.table import Role
from relay.model.ranges import union
from relay.model.times import format_ns
from relay_client.async_client import AsyncClient
from relay_client.common.flow import run_async
from relay_client.stored.outcome import RequestStatus
from relay_client.ticker_lists import expand_tickers, names_several
from relay_client.web.encoding import pages_response
from relay_client.web.problems import ApiError, attribute_errors_to_parameter
from relay_client.web.queries import NAMES_MAX, BarsQuery, RecordsQuery, TicksQuery, file_name
from relay_client.web.rights import require_access

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = ["MarketRows", "markets_response", "permitted_tickers"]


class MarketRows(NamedTuple):
    """One market's part of a response.

    Attributes:
        size: what counts toward the limit of rows.
        name: of the download.
    """

    pages: Iterable[pa.Table]
    size: int
    summary: Mapping[str, Any]
    name: str


async def permitted_tickers(
    client: AsyncClient, names: Sequence[str], *, kind: str, is_stored: bool, since_ns: int = 0
) -> list[str]:
    """Return the tickers that some names stand for. Patterns and assets leave out those that the user may not use."""
    _check_count(len(names))
    caller = require_access()
    found: list[str] = []
    for name in names:
        if not names_several(name):
            require_access(ticker=name)
        stored = kind if is_stored else None
        expanding = expand_tickers(client._context, name, kind=stored, served=kind, since_ns=since_ns, timeout_s=None)
        with attribute_errors_to_parameter("ticker"):
            matches = await run_async(expanding)
        if not any(map(caller.may_use, matches)):
            raise caller.outside_ticker_list_error(name)
        found += filter(caller.may_use, matches)
    tickers = list(dict.fromkeys(found))
    _check_count(len(tickers))
    return tickers


async def markets_response[Query: BarsQuery | RecordsQuery | TicksQuery](
    client: AsyncClient,
    request: Request,
    query: Query,
    read: Callable[[Query], Awaitable[MarketRows]],
    *,
    kind: str,
    rows_max: int,
    is_stored: bool = True,
) -> Response:
    """Return the rows of one market after the other, all of the same range. ``rows_max`` holds for them together."""
    names = request.query_params.getlist("ticker")
    if len(names) == 1 and not names_several(names[0]):
        found = await read(query)
        return pages_response(found.pages, query.format, name=found.name, summary=found.summary)
    require_access(Role.READ)
    within = query.within()
    fixed = {"start": format_ns(within.start_ns), "end": format_ns(within.end_ns), "last": None}
    parts: dict[str, MarketRows] = {}
    for ticker in await permitted_tickers(client, names, kind=kind, is_stored=is_stored, since_ns=within.start_ns):
        own: Any = query.model_copy(update={"ticker": ticker, **fixed})
        parts[ticker] = await read(own)
        query.check_size(sum(part.size for part in parts.values()), rows_max, "rows of these markets together")
    name = file_name({"ticker": "markets", "start": within.start_ns, "end": within.end_ns}, kind)
    pages = chain.from_iterable(part.pages for part in parts.values())
    return pages_response(pages, query.format, name=name, summary=_joint_summary(parts))


def _joint_summary(parts: Mapping[str, MarketRows]) -> dict[str, Any]:
    summaries = {ticker: part.summary for ticker, part in parts.items()}
    statuses = {one["status"] for one in summaries.values()}
    return {
        "status": statuses.pop() if len(statuses) == 1 else RequestStatus.PARTIAL,
        "missing": union(span for one in summaries.values() for span in one["missing"]),
        "is_simulated": any(one["is_simulated"] for one in summaries.values()),
        "tickers": summaries,
    }


def _check_count(count: int) -> None:
    if count > NAMES_MAX:
        message = f"expected at most {NAMES_MAX} markets, got {count:,}; request them in parts"
        raise ApiError(400, "INVALID_TICKER", message, "ticker")
