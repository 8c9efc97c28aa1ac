"""The endpoint for the stored verdicts of `relay verify`."""

import heapq
from typing import Annotated, Literal

from fastapi import APIRouter, Query
from pydantic import BaseModel, ConfigDict, Field

from relay.access.table import Role
from relay.model.ranges import Range
from relay.model.times import TIME_NS_MAX, format_ns
from relay_client.async_client import AsyncClient
from relay_client.common.flow import run_async
from relay_client.common.times import parse_time_ns
from relay_client.stored.verdicts import read_named_verdicts
from relay_client.values.verification import VerifiedDay
from relay_client.web.problems import attribute_errors_to_parameter
from relay_client.web.queries import NAMES_HELP, NAMES_MAX, MarketName, RangeQuery, normalize_time_parameter
from relay_client.web.rights import require_access

__all__ = ["verdict_routes"]

_DIFFERENCES_MAX = 100
_Verdict = Literal["agrees", "differs", "unchecked"]


class VerdictsQuery(BaseModel):
    """Selects verdicts by ticker, time range and result."""

    model_config = ConfigDict(extra="forbid", coerce_numbers_to_str=True)

    tickers: list[MarketName] = Field(["*"], min_length=1, max_length=NAMES_MAX, description=NAMES_HELP)
    ticker: list[MarketName] = Field([], max_length=NAMES_MAX, description="In place of `tickers`, as on other routes")
    start: str | None = Field(None, max_length=64, description="Inclusive; the first day by default")
    end: str | None = Field(None, max_length=64, description="Exclusive; after the last day by default")
    last: str | None = Field(None, max_length=64, description="Instead of start: 15m, 6h or 7d before the end")
    verdict: _Verdict | None = Field(None, description="Only the days with this one")

    def span(self) -> Range:
        """Return the checked range."""
        if self.last is not None:
            return RangeQuery(start=self.start, end=self.end, last=self.last).within()
        edges = []
        for name, text, usual_ns in (("start", self.start, 0), ("end", self.end, TIME_NS_MAX)):
            with attribute_errors_to_parameter(name):
                edges.append(
                    usual_ns if text is None else parse_time_ns(normalize_time_parameter(name, text) or "", what=name)
                )
        return Range(edges[0], max(edges))


class DayVerdict(BaseModel):
    """The verdict on one market, data kind and UTC day.

    `confirmed_share` is the share of the day that an independent witness has checked. `witnessed_share` is the share of
    the stored time whose values a witness has checked; `agrees` needs more than half.
    """

    ticker: str
    kind: str
    day: str
    verdict: _Verdict
    confirmed_share: float
    difference_count: int
    witnessed_share: float
    has_probable_convention: bool


class ListedDifference(BaseModel):
    """Where stored rows and a witness disagree. Either may be wrong."""

    ticker: str
    kind: str
    time: str
    witness: str
    what: str
    stored: str
    witnessed: str


class Verdicts(BaseModel):
    """The verified days (an unlisted day has not been verified), and the newest 100 differences, newest first."""

    days: list[DayVerdict]
    differences: list[ListedDifference]


def verdict_routes(client: AsyncClient) -> APIRouter:
    router = APIRouter()

    @router.get("/verdicts")
    async def verdicts(query: Annotated[VerdictsQuery, Query()]) -> Verdicts:
        """The stored verdicts of `relay verify`, for each market, data kind and UTC day."""
        caller = require_access(Role.READ)
        span = query.span()
        with attribute_errors_to_parameter("tickers"):
            read = read_named_verdicts(
                client._context, query.ticker or query.tickers, span, verdict=query.verdict or "", timeout_s=None
            )
            days = [day for day in await run_async(read) if caller.may_use(day.ticker)]
        return Verdicts(days=list(map(_day_verdict, days)), differences=_newest_differences(days))

    return router


def _day_verdict(day: VerifiedDay) -> DayVerdict:
    return DayVerdict(
        ticker=day.ticker,
        kind=day.kind,
        day=format_ns(day.span.start_ns)[: len("2024-03-01")],
        verdict=day.verdict,
        confirmed_share=day.confirmed_share,
        difference_count=day.difference_count,
        witnessed_share=day.witnessed_share,
        has_probable_convention=day.has_probable_convention,
    )


def _newest_differences(days: list[VerifiedDay]) -> list[ListedDifference]:
    found = ((one, result, day) for day in days for result in day.results for one in result.differences)
    return [
        ListedDifference(
            ticker=day.ticker,
            kind=day.kind,
            time=format_ns(one.time_ns),
            witness=result.witness,
            what=one.what,
            stored=one.stored,
            witnessed=one.witnessed,
        )
        for one, result, day in heapq.nlargest(_DIFFERENCES_MAX, found, key=lambda entry: entry[0].time_ns)
    ]
