"""Endpoints for order books and quotes."""

from collections.abc import Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any

from fastapi import APIRouter, Query, Request
from fastapi.responses import JSONResponse, Response
from pydantic import BaseModel, ConfigDict, Field

from relay.access.table import Role
from relay.model.books.levels import LEVELS_MAX
from relay.model.grades import Grade
from relay.model.kinds.quote.value import QUOTE_NUMBERS
from relay.model.kinds.registry import KINDS, QUOTE
from relay.model.periods import SECOND_NS
from relay.model.time_arguments import parse_interval_ns
from relay_client.async_client import AsyncClient
from relay_client.common.arguments import checked_ticker
from relay_client.common.flow import run_async
from relay_client.common.times import parse_time_ns
from relay_client.stored.books.flows import SAMPLE_DEPTH_MAX
from relay_client.values.book import BookUnavailableError
from relay_client.web.encoding import Format
from relay_client.web.market_tables import MarketRows, markets_response
from relay_client.web.problems import ApiError, attribute_errors_to_parameter
from relay_client.web.queries import (
    SpanQuery,
    TicksQuery,
    file_name,
    normalize_time_parameter,
    span_to_range,
    stored_count,
)
from relay_client.web.rights import require_access
from relay_client.web.schemas import BOOK, BOOK_ROWS, RECORDS
from relay_client.web.spool import Spool
from relay_client.web.stored_rows import StoredRows, spool_records, spool_samples, spool_updates

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = ["book_routes"]

_SECONDS_MAX = 86_400
_MAP_COLUMNS_MAX = 1_000
_LEVELS_PER_UPDATE = 20
"""The assumed rows (levels) per book update, for checking the row limit before the updates are read."""
_EXPANDED_BYTES = 512 << 10
"""The bytes of book updates that are expanded at once. With one row per level, they grow tenfold."""


class BookQuery(BaseModel):
    """A book at one moment."""

    model_config = ConfigDict(extra="forbid", coerce_numbers_to_str=True)

    ticker: str = Field(max_length=200, examples=["BTC/USDT.BINANCE"])
    at: str | None = Field(None, max_length=64, description="ISO 8601 with a zone; the live book by default")
    depth: int = Field(100, ge=1, le=LEVELS_MAX, description="Levels of each side")


class SamplesQuery(TicksQuery):
    """A book at regular times."""

    every: str = Field("1s", max_length=16, description="100ms, 1s or 1m")
    depth: int = Field(10, ge=1, le=SAMPLE_DEPTH_MAX)


class DepthMapQuery(SpanQuery):
    """A book at regular times, grouped by price."""

    every: str = Field("1s", max_length=16)
    step: float = Field(ge=1e-18, le=1e18, description="Row n has the prices that are nearest to n times this")
    first_row: int = Field(ge=0, le=10**15)
    rows: int = Field(ge=1, le=1_000)


def book_routes(client: AsyncClient, rows_max: Callable[[Format], int]) -> APIRouter:
    router = APIRouter()

    @router.get("/book", responses=BOOK)
    async def book(query: Annotated[BookQuery, Query()]) -> Response:
        """The live order book, or the stored one at a time. If it is unavailable, 404 says why."""
        require_access(Role.SUBSCRIBE if query.at is None else Role.READ, ticker=query.ticker)
        with attribute_errors_to_parameter("at"):
            at_ns = (
                None if (text := normalize_time_parameter("at", query.at)) is None else parse_time_ns(text, what="at")
            )
        with attribute_errors_to_parameter("ticker"):
            try:
                found = await client.book(checked_ticker(query.ticker), at=at_ns, unit="ns", depth=query.depth)
            except BookUnavailableError as error:
                raise ApiError(404, error.code, str(error), "ticker" if at_ns is None else "at") from error
        return JSONResponse(found.as_dict())

    @router.get("/book-samples", responses=BOOK_ROWS)
    async def samples(request: Request, query: Annotated[SamplesQuery, Query()]) -> Response:
        """The best levels of the stored book at regular times of up to one day; null where it is not known."""
        limit = rows_max(query.format)
        read = partial(_read_samples, client, limit)
        return await markets_response(client, request, query, read, kind="book", rows_max=limit)

    @router.get("/depth-map")
    async def depth_map(query: Annotated[DepthMapQuery, Query()]) -> Response:
        """For each time, the stored book's amount in each row and the stored trades until the next, as floats."""
        from relay.model.books.samples import grid_of
        from relay_client.web.depth_map import PriceRows, depth_columns

        span = _authorize_and_check_span(query)
        with attribute_errors_to_parameter("every"):
            times = grid_of(span_to_range(span), parse_interval_ns(query.every))
        query.check_size(len(times), _MAP_COLUMNS_MAX, "samples")
        query.check_size(times.step // SECOND_NS, _SECONDS_MAX, "seconds")
        rows = PriceRows(query.step, query.first_row, query.first_row + query.rows)
        reading = client._context.read(
            lambda tables: JSONResponse(depth_columns(tables, span["ticker"], times, rows)), timeout_s=None
        )
        return await run_async(reading)

    @router.get("/book-updates", responses=BOOK_ROWS)
    async def updates(request: Request, query: Annotated[TicksQuery, Query()]) -> Response:
        """The stored book at the start and its updates, with one row for each level."""
        limit = rows_max(query.format)
        read = partial(_read_updates, client, limit)
        return await markets_response(client, request, query, read, kind="book", rows_max=limit)

    @router.get("/quotes", responses=RECORDS)
    async def quotes(request: Request, query: Annotated[TicksQuery, Query()]) -> Response:
        """Stored best bids and asks of up to one day."""
        limit = rows_max(query.format)
        read = partial(_read_quotes, client, limit)
        return await markets_response(client, request, query, read, kind=QUOTE.name, rows_max=limit)

    return router


async def _read_samples(client: AsyncClient, rows_max: int, query: SamplesQuery) -> MarketRows:
    span = _authorize_and_check_span(query)
    with attribute_errors_to_parameter("every"):
        every_ns = parse_interval_ns(query.every)
    count = (span["end"] - span["start"]) // every_ns
    query.check_size(count * query.depth, rows_max, "samples times depth")
    with attribute_errors_to_parameter("ticker"):
        reading = spool_samples(
            client._context, span["ticker"], span_to_range(span), every_ns=every_ns, depth=query.depth
        )
        found = await _with_least_grade(client, await run_async(reading), span, query.grade)
    return MarketRows(found.pages, count * query.depth, found.summary, file_name(span, "book samples"))


async def _read_updates(client: AsyncClient, rows_max: int, query: TicksQuery) -> MarketRows:
    span = _authorize_and_check_span(query)
    with attribute_errors_to_parameter("ticker"):
        stored = await stored_count(client, KINDS["book"], span)
        query.check_size(stored, rows_max // _LEVELS_PER_UPDATE, "updates")
        found = await run_async(spool_updates(client._context, span["ticker"], span_to_range(span)))
        found = await _with_least_grade(client, found, span, query.grade)
    pages = _level_pages(found.pages)
    return MarketRows(pages, stored * _LEVELS_PER_UPDATE, found.summary, file_name(span, "book updates"))


async def _read_quotes(client: AsyncClient, rows_max: int, query: TicksQuery) -> MarketRows:
    span = _authorize_and_check_span(query)
    with attribute_errors_to_parameter("ticker"):
        report = await client.completeness(**span, kind=QUOTE.name, grade=query.grade)
        query.check_size(report.stored, rows_max, "quotes")
        found = await run_async(spool_records(client._context, QUOTE, report, span_to_range(span)))
    pages = (page.select(["ticker", "time_ns", *QUOTE_NUMBERS, "sequence"]) for page in found.pages)
    return MarketRows(pages, found.pages.rows, found.summary, file_name(span, "quotes"))


async def _with_least_grade(client: AsyncClient, found: StoredRows, span: dict[str, Any], grade: str) -> StoredRows:
    """Grade a book only on request, because that reads the last rows of each of its runs."""
    if grade == Grade.RECEIVED:
        return found
    return found.with_grades(await client.completeness(**span, kind="book", grade=grade))


def _authorize_and_check_span(query: SpanQuery) -> dict[str, Any]:
    require_access(Role.READ, ticker=query.ticker)
    span = query.span()
    query.check_size((span["end"] - span["start"]) // SECOND_NS, _SECONDS_MAX, "seconds")
    return span


def _level_pages(updates: Spool) -> Iterator[pa.Table]:
    from relay.model.books.updates import level_table
    from relay.model.row_bytes import split_into_bounded_tables

    parts = (
        split_into_bounded_tables(updates, rows_max=updates.rows, bytes_max=_EXPANDED_BYTES)
        if updates.rows
        else updates
    )
    for part in parts:
        yield level_table(part).drop_columns(["time"])
