"""Endpoints that compare an asset over exchanges."""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from typing import Annotated, Literal

from fastapi import APIRouter, Query
from fastapi.responses import Response
from pydantic import BaseModel, ConfigDict, Field

from relay.access.table import Role
from relay.errors import SettingsError
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range
from relay.tables.assets.query import AssetQuery, parse_included
from relay_client.assets.flows import (
    asset_times,
    read_asset,
    read_funding_spreads,
    read_overview,
    spread_time_ns,
    spread_time_or_range,
)
from relay_client.assets.results import AssetSamples, AssetSummary
from relay_client.async_client import AsyncClient
from relay_client.common.flow import run_async
from relay_client.web.encoding import Format, table_response
from relay_client.web.queries import normalize_time_parameter
from relay_client.web.rights import require_access
from relay_client.web.shared_answers import SharedAnswers
from relay_client.web.snippets import Snippets, asset_snippets, spread_snippets

__all__ = ["asset_routes"]

_WIDTH_FACTOR = 5
"""A sample has about this many times the columns of a trade, for which the limit on rows is set."""
_OVERVIEW_SECONDS = 30
"""The default time of the overview advances in such steps, so that open pages share one answer."""
_FETCH_SECONDS = 120


class _Comparison(BaseModel):
    model_config = ConfigDict(extra="forbid", coerce_numbers_to_str=True)

    funding_period: str = Field("8h", max_length=16, description="The time that funding rates are for")
    exclude: str = Field("", max_length=4_000, description="Tickers or patterns that do not count, with commas")
    format: Format = "json"


class _AllAssets(_Comparison):
    at: str | None = Field(None, max_length=64, description="ISO 8601 with a zone; about a minute ago by default")

    def template(self) -> AssetQuery:
        """Return the query of each asset, limited to the user's tickers."""
        allowed = tuple(require_access(Role.READ).user.tickers)
        template = AssetQuery.of_all_assets(funding_period=self.funding_period, exclude=_split(self.exclude))
        return replace(template, allowed=allowed)


class OverviewQuery(_AllAssets):
    """All assets at one time."""

    def time_ns(self) -> int:
        """Return the time that is asked for."""
        at = normalize_time_parameter("at", self.at)
        at_ns = spread_time_ns(at)
        return at_ns - at_ns % (_OVERVIEW_SECONDS * SECOND_NS) if at is None else at_ns


class SpreadsQuery(_AllAssets):
    """All assets at one time, or in a range."""

    start: str | None = Field(None, max_length=64, description="Instead of at: rank by the funding paid since then")
    end: str | None = Field(None, max_length=64, description="Exclusive; a minute ago by default")
    last: str | None = Field(None, max_length=64, description="Instead of start: 7d or 30d before the end")

    def checked(self) -> tuple[AssetQuery, int | Range]:
        """Return the query, limited to the user's tickers, and its time or range."""
        template = self.template()
        at = normalize_time_parameter("at", self.at)
        start = normalize_time_parameter("start", self.start)
        end = normalize_time_parameter("end", self.end)
        return template, spread_time_or_range(at, start, end, self.last, None)


class AcrossQuery(_Comparison):
    """One asset at regular times."""

    asset: str = Field(max_length=100, examples=["BTC"])
    start: str | None = Field(None, max_length=64, description="Inclusive; ISO 8601 with a zone, or a UTC date")
    end: str | None = Field(None, max_length=64, description="Exclusive; a minute ago by default")
    last: str | None = Field(None, max_length=64, description="Instead of start: 6h or 7d before the end")
    every: str = Field("1m", max_length=16)
    quote: str | None = Field(None, max_length=100, description="Convert prices to this currency")
    depth_bps: list[int] = Field([], description="Add the depth within these distances, in basis points")
    clock: Literal["exchange", "receipt"] = "exchange"
    include: str = Field("", max_length=4_000, description="Markets that count: TICKER=COINS, with commas")
    total: str | None = Field(None, max_length=32, description="Instead of the markets, the total of this value")

    def checked(self) -> tuple[AssetQuery, range]:
        """Return the query, limited to the user's tickers, and its times."""
        allowed = tuple(require_access(Role.READ).user.tickers)
        query = AssetQuery.of(
            **self.model_dump(include={"asset", "quote", "depth_bps", "funding_period", "clock"}),
            include=parse_included(_split(self.include)),
            exclude=_split(self.exclude),
        )
        start = normalize_time_parameter("start", self.start)
        end = normalize_time_parameter("end", self.end)
        return replace(query, allowed=allowed), asset_times(start, end, self.last, None, self.every)


class FetchingAcrossQuery(AcrossQuery):
    """One asset at regular times, whose past may be fetched first."""

    fetch: bool = Field(False, description="First fetch the funding, open interest and prices of the range")


def asset_routes(client: AsyncClient, rows_max: Callable[[Format], int]) -> APIRouter:
    router = APIRouter()
    overviews = SharedAnswers[AssetSummary](_OVERVIEW_SECONDS)

    @router.get("/across")
    async def across(query: Annotated[FetchingAcrossQuery, Query()]) -> Response:
        """All stored markets of an asset in common units, or a total over them. The numbers are floats."""
        limit = rows_max(query.format) // _WIDTH_FACTOR
        asset, times = query.checked()
        timeout_s = None
        if query.fetch:
            _check_fetch(times, limit)
            timeout_s = _FETCH_SECONDS
        flow = read_asset(client._context, asset, times, rows_max=limit, fetch=query.fetch, timeout_s=timeout_s)
        found = await run_async(flow, timeout_s)
        summary: dict[str, object] = {"asset": found.asset, "left_out": found.left_out, "notices": found.notices}
        shown = found.totals(query.total) if query.total else found
        return await asyncio.to_thread(_response, shown, query.format, f"{found.asset} across", summary)

    @router.get("/overview")
    async def overview(query: Annotated[OverviewQuery, Query()]) -> Response:
        """Each market of the assets that have derivative tickers, with its last 24 hours and the funding it paid."""
        template = query.template()
        at_ns = query.time_ns()
        question = at_ns, template.funding_period_ns, template.exclude, template.allowed
        found = await overviews.get(
            question, lambda: run_async(read_overview(client._context, template, at_ns, timeout_s=None))
        )
        return _response(found, query.format, "overview", {"warning": found.warning})

    @router.get("/funding-spreads")
    async def funding_spreads(query: Annotated[SpreadsQuery, Query()]) -> Response:
        """All stored assets, ranked by the difference between the funding rates of two exchanges."""
        found = await run_async(read_funding_spreads(client._context, *query.checked(), timeout_s=None))
        return _response(found, query.format, "funding spreads", {"warning": found.warning})

    @router.get("/across-code")
    async def across_code(query: Annotated[AcrossQuery, Query()]) -> Snippets:
        """The Python, SQL and command that read an asset's markets."""
        return asset_snippets(*query.checked())

    @router.get("/funding-spreads-code")
    async def funding_spreads_code(query: Annotated[SpreadsQuery, Query()]) -> Snippets:
        """The Python and command that rank the assets."""
        return spread_snippets(*query.checked())

    return router


def _check_fetch(times: range, rows_max: int) -> None:
    """Refuse a fetch that the user may not start, or whose rows could not be returned."""
    require_access(Role.SUBMIT)
    if len(times) > rows_max:
        raise SettingsError(
            f"expected at most {rows_max:,} times with fetch, got {len(times):,}; shorten the range, or raise every"
        )


def _response(found: AssetSamples | AssetSummary, form: Format, name: str, summary: dict[str, object]) -> Response:
    import pyarrow.compute as pc

    rows = found.to_arrow().drop_columns(["time_ns"])
    lacking = pc.list_flatten(rows["absent" if "absent" in rows.column_names else "missing"])
    status = "PARTIAL" if len(lacking) else "OK"
    head = {"status": status if len(rows) else "NOT_FOUND", "is_simulated": found.is_simulated}
    return table_response(rows, form, name=name, summary=head | summary)


def _split(text: str) -> list[str]:
    return [part.strip() for part in text.split(",") if part.strip()]
