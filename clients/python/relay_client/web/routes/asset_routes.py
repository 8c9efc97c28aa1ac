"""Endpoints that compare an asset over exchanges."""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from typing import Annotated, Literal

from fastapi import APIRouter, Query
from fastapi.responses import Response
from pydantic import BaseModel, ConfigDict, Field

from relay.access.table import Role
from relay.tables.assets.query import AssetQuery, parse_included
from relay_client.assets.flows import asset_times, read_asset, read_funding_spreads, spread_time_ns
from relay_client.assets.results import AssetSamples, AssetSummary
from relay_client.async_client import AsyncClient
from relay_client.common.flow import run_async
from relay_client.web.encoding import Format, table_response
from relay_client.web.queries import normalize_time_parameter
from relay_client.web.rights import require_access
from relay_client.web.snippets import Snippets, asset_snippets, spread_snippets

__all__ = ["asset_routes"]

_WIDTH_FACTOR = 5
"""A sample has about this many times the columns of a trade, for which the limit on rows is set."""


class _Comparison(BaseModel):
    model_config = ConfigDict(extra="forbid", coerce_numbers_to_str=True)

    funding_period: str = Field("8h", max_length=16, description="The time that funding rates are for")
    exclude: str = Field("", max_length=4_000, description="Tickers or patterns that do not count, with commas")
    format: Format = "json"


class SpreadsQuery(_Comparison):
    """All assets at one time."""

    at: str | None = Field(None, max_length=64, description="ISO 8601 with a zone; a minute ago by default")

    def checked(self) -> tuple[AssetQuery, int]:
        """Return the query, limited to the user's tickers, and its time."""
        allowed = tuple(require_access(Role.READ).user.tickers)
        template = AssetQuery.of_all_assets(funding_period=self.funding_period, exclude=_split(self.exclude))
        return replace(template, allowed=allowed), spread_time_ns(normalize_time_parameter("at", self.at))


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


def asset_routes(client: AsyncClient, rows_max: Callable[[Format], int]) -> APIRouter:
    router = APIRouter()

    @router.get("/across")
    async def across(query: Annotated[AcrossQuery, Query()]) -> Response:
        """All stored markets of an asset in common units, or a total over them. The numbers are floats."""
        limit = rows_max(query.format) // _WIDTH_FACTOR
        found = await run_async(read_asset(client._context, *query.checked(), rows_max=limit, timeout_s=None))
        summary: dict[str, object] = {"asset": found.asset, "left_out": found.left_out, "notices": found.notices}
        shown = found.totals(query.total) if query.total else found
        return await asyncio.to_thread(_response, shown, query.format, f"{found.asset} across", summary)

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


def _response(found: AssetSamples | AssetSummary, form: Format, name: str, summary: dict[str, object]) -> Response:
    import pyarrow.compute as pc

    rows = found.to_arrow().drop_columns(["time_ns"])
    lacking = pc.list_flatten(rows["missing" if isinstance(found, AssetSamples) else "absent"])
    status = "PARTIAL" if len(lacking) else "OK"
    head = {"status": status if len(rows) else "NOT_FOUND", "is_simulated": found.is_simulated}
    return table_response(rows, form, name=name, summary=head | summary)


def _split(text: str) -> list[str]:
    return [part.strip() for part in text.split(",") if part.strip()]
