"""Endpoints for what is stored, and for recordings."""

import asyncio
import time
from dataclasses import replace
from datetime import UTC, date, datetime, timedelta
from typing import Annotated, Any

from fastapi import APIRouter, Query
from pydantic import BaseModel, ConfigDict, Field

from relay.access.table import Caller, Role
from relay.errors import PeerError, RelayError
from relay.model.graded_time import GradedTime
from relay.model.kinds.registry import TICK
from relay.model.periods import DAY_NS, SECOND_NS, align_down_ns, align_up_ns
from relay.model.ranges import Range, subtract, union
from relay.protocol.codes import ErrorCode
from relay.tables.port import StoredSeries, StoredSource
from relay_client.async_client import AsyncClient
from relay_client.common.arguments import checked_kind, checked_period
from relay_client.common.flow import run_async
from relay_client.common.times import from_ns, parse_time_ns
from relay_client.stored.derived import find_derivable
from relay_client.stored.inventory import read_series
from relay_client.stored.lives import cover_holes_after_market_end
from relay_client.ticker_lists import given_names, is_only_of_asset
from relay_client.values.recording import RecordingHole, RecordingProblem
from relay_client.web.graded_cells import CellGrades, build_cell_grades
from relay_client.web.market_tables import permitted_tickers
from relay_client.web.problems import ApiError, attribute_errors_to_parameter
from relay_client.web.queries import (
    NAMES_HELP,
    NAMES_MAX,
    MarketName,
    MarketsKindSpan,
    MarketsSpan,
    SeriesQuery,
    normalize_time_parameter,
)
from relay_client.web.rights import require_access
from relay_client.web.routes.code_routes import code_routes
from relay_client.web.routes.fetch_routes import fetch_list_routes
from relay_client.web.routes.verdict_routes import verdict_routes
from relay_client.web.stored_time import (
    Cell,
    State,
    StateRange,
    build_calendar_cells,
    calendar_columns,
    day_start_ns,
    enclosing_period,
    split_into_state_ranges,
)

__all__ = ["data_routes"]

_SERIES_MAX = 200
_SPANS_MAX = 200
_WAIT_SECONDS = 120
_HOLES_WAIT_SECONDS = 3
_Names = Annotated[list[MarketName], Query(min_length=1, max_length=NAMES_MAX, description=NAMES_HELP)]
_OtherNames = Annotated[
    list[MarketName] | None, Query(max_length=NAMES_MAX, description="In place of `tickers`, as on other routes")
]
_Within = Annotated[
    str | None,
    Query(
        pattern=r"^(all|fit|(19[7-9][0-9]|20[0-9]{2})(-(0[1-9]|1[0-2])(-[0-3][0-9])?)?)$",
        description="all, a year, a month, a day such as 2024-03-01, or fit for the shortest that holds every row",
    ),
]


class SeriesDays(BaseModel):
    """One ticker and data kind, or one period of its bars. `days` is each UTC day's stored share.

    If they were asked for, `grades` has the share of each grade, and `cell_grades` the grades of each of the `cells`.
    """

    ticker: str
    kind: str
    period_seconds: int
    start: datetime
    end: datetime
    rows: int
    size_bytes: int
    days: list[float]
    cells: list[Cell]
    grades: dict[str, float] | None = None
    cell_grades: list[CellGrades] | None = None


class Calendar(BaseModel):
    """The first 200 of `count` stored series; `rows` and `size_bytes` are those of all.

    `columns` names the years, months, days or hours of `within`, for which each series has `cells`.
    """

    first_day: date
    within: str | None
    columns: list[str]
    count: int
    rows: int
    size_bytes: int
    series: list[SeriesDays]


class SpanSummary(BaseModel):
    """A time range with one state, and the `sources` of its rows.

    A recording adds `expected` and `reason` to a hole. If they were asked for, a stored span has the share of each of
    its `grades`, and `grade_text` says them in words.
    """

    start: datetime
    end: datetime
    state: State
    sources: tuple[str, ...]
    expected: datetime | None
    reason: str
    grades: dict[str, float] | None = None
    grade_text: str | None = None


class Spans(BaseModel):
    """The newest 200 of `count` spans, oldest first."""

    count: int
    spans: list[SpanSummary]


class NewRecording(BaseModel):
    """A ticker, a pattern, an asset or a list of them, with data kinds, periods of bars, or both."""

    model_config = ConfigDict(extra="forbid")

    name: MarketName | Annotated[list[MarketName], Field(min_length=1, max_length=NAMES_MAX)]
    kinds: list[str] = Field([], max_length=16)
    bars: list[str] = Field([], max_length=16)
    since: str | None = Field(None, max_length=64, description="Also fetch the past: back to a time, or such as 30d")
    standby: bool = Field(False, description="Keep a second connection for each live feed")


class RecordingSummary(BaseModel):
    """A standing recording; `periods` are in seconds. `holes` has the newest 20 of each state."""

    name: str
    asset: str = Field(description="The asset with which this market was added, or empty")
    kinds: tuple[str, ...]
    periods: tuple[int, ...]
    standby: bool
    markets: int
    problems: list[str]
    hole_summary: str
    holes: tuple[RecordingHole, ...]


class FetchedTicks(BaseModel):
    """The result of fetching trades. `warning` explains why some could not be fetched."""

    trades: int
    warning: str


class FetchedRecords(BaseModel):
    """The result of fetching records. `warning` explains why some could not be fetched."""

    rows: int
    warning: str


def data_routes(client: AsyncClient) -> APIRouter:
    router = APIRouter(tags=["data"])
    router.include_router(_stored_routes(client))
    router.include_router(code_routes(client))
    router.include_router(verdict_routes(client))
    router.include_router(_fetch_routes(client))
    router.include_router(fetch_list_routes(client))
    router.include_router(_recording_routes(client))
    return router


def _stored_routes(client: AsyncClient) -> APIRouter:
    router = APIRouter()

    @router.get("/inventory", response_model_exclude_unset=True)
    async def inventory(
        tickers: _Names = ["*"],  # noqa: B006 - FastAPI copies a default
        last_day: Annotated[date | None, Query(ge=date(1990, 1, 1), le=date(2099, 1, 1))] = None,
        days: Annotated[int, Query(ge=1, le=366)] = 42,
        within: _Within = None,
        *,
        ticker: _OtherNames = None,
        grades: Annotated[bool, Query(description="Also tell the grades, which takes longer")] = False,
        offset: Annotated[int, Query(ge=0, description="Skip so many series")] = 0,
        limit: Annotated[int, Query(ge=1, le=_SERIES_MAX, description="The most series to list")] = _SERIES_MAX,
    ) -> Calendar:
        """What is stored, with the completeness of each day up to `last_day` (today), and of each part of `within`."""
        caller = require_access(Role.READ)
        now = datetime.now(UTC)
        names = ticker or tickers
        with attribute_errors_to_parameter("tickers"):
            stored = await run_async(read_series(client._context, names, with_grades=grades, timeout_s=None))
        found = [one for one in stored if caller.may_use(one.ticker)]
        found = await run_async(cover_holes_after_market_end(client._context, found))
        if within == "fit":
            within = enclosing_period(found, now.date())
        try:
            columns = calendar_columns(within, found, now.date()) if within else {}
        except ValueError:
            raise ApiError(400, "INVALID_TIME", f"within: expected a day that exists, got {within}", "within") from None
        holes = await _reported_holes(client, caller) if within else []
        first_day = (last_day or now.date()) - timedelta(days - 1)
        first_ns = day_start_ns(first_day)
        day_ranges = [Range(start, start + DAY_NS) for start in range(first_ns, first_ns + days * DAY_NS, DAY_NS)]
        now_ns = int(now.timestamp()) * SECOND_NS

        def describe(series: StoredSeries) -> SeriesDays:
            shares = [cell.share for cell in build_calendar_cells(series, day_ranges, (), now_ns)]
            cells = build_calendar_cells(series, list(columns.values()), holes, now_ns) if columns else []
            described = _series_days(series, shares, cells)
            if grades:
                graded = series.grades
                described.grades = graded.shares()
                described.cell_grades = build_cell_grades(graded, list(columns.values())) if columns else []
            return described

        return Calendar(
            first_day=first_day,
            within=within,
            columns=list(columns),
            count=len(found),
            rows=sum(one.rows for one in found),
            size_bytes=sum(one.size_bytes for one in found),
            series=await asyncio.to_thread(lambda: [describe(one) for one in found[offset : offset + limit]]),
        )

    @router.get("/spans", response_model_exclude_unset=True)
    async def spans(query: Annotated[SeriesQuery, Query()]) -> Spans:
        """A range of one series, divided into stored spans with their sources, and missing ones with their states.

        Bars that a read makes from trades or shorter bars have the source `derived`.
        """
        caller = require_access(Role.READ, ticker=query.ticker)
        span = query.span()
        with attribute_errors_to_parameter("period"):
            period = checked_period(query.period) if query.period else 0
        with attribute_errors_to_parameter("kind"):
            kind = "ohlc" if period else checked_kind(query.kind).name
        with attribute_errors_to_parameter("ticker"):
            reading = read_series(client._context, span["ticker"], kind=kind, with_grades=query.grades, timeout_s=None)
            stored = await run_async(reading)
        stored = await run_async(cover_holes_after_market_end(client._context, stored))
        nothing = StoredSeries(span["ticker"], kind, period, Range(0, 0), 0, 0, ())
        series = next((one for one in stored if one.period_seconds == period), nothing)
        within = Range(span["start"], span["end"])
        if period:
            series = await _with_derivable_bars(client, series, within)
        holes = await _reported_holes(client, caller)
        found = await asyncio.to_thread(split_into_state_ranges, series, within, holes)
        graded = series.grades if query.grades else None
        return Spans(count=len(found), spans=[_span_summary(one, graded) for one in found[-_SPANS_MAX:]])

    return router


async def _with_derivable_bars(client: AsyncClient, series: StoredSeries, within: Range) -> StoredSeries:
    """Add the bars that a read would derive from trades or shorter bars, so the spans agree with the code snippets."""
    period = series.period_seconds
    buckets = Range(align_down_ns(within.start_ns, period), align_up_ns(within.end_ns, period))
    lacking = subtract(buckets, [*series.covered, *series.provisional, *series.from_ticks])
    finding = find_derivable(client._context, series.ticker, period, lacking, now_ns=time.time_ns(), timeout_s=None)
    derived = await run_async(finding)
    if not derived.ranges:
        return series
    present = union([series.span, *derived.ranges])
    return replace(
        series,
        span=Range(present[0].start_ns, present[-1].end_ns),
        covered=(*series.covered, *derived.settled),
        provisional=(*series.provisional, *derived.ranges),
        sources=(*series.sources, StoredSource("derived", 0, tuple(derived.ranges))),
    )


def _fetch_routes(client: AsyncClient) -> APIRouter:
    router = APIRouter()

    @router.post("/fetch-ticks")
    async def fetch_ticks(query: MarketsSpan) -> FetchedTicks:
        """Fetch the missing trades of up to one day. After two minutes the answer is 503, and the fetch continues."""
        done = await _fetch_rows(client, query, TICK.name)
        return FetchedTicks(trades=done.rows, warning=done.warning)

    @router.post("/fetch-records")
    async def fetch_records(query: MarketsKindSpan) -> FetchedRecords:
        """Fetch the missing records of a data kind, such as `funding`. Otherwise like `/api/fetch-ticks`."""
        return await _fetch_rows(client, query, query.kind)

    return router


async def _fetch_rows(client: AsyncClient, query: MarketsSpan, kind_name: str) -> FetchedRecords:
    """Fetch one market after the other. One of an asset is left out if its exchange does not serve the kind."""
    require_access(Role.READ, Role.SUBMIT)
    names = given_names(query.ticker)
    within = query.within()
    kind = query.kind_within_limit(kind_name, within)
    tickers = await permitted_tickers(client, names, kind=kind.name, is_stored=False)
    span: dict[str, Any] = {"start": within.start_ns, "end": within.end_ns, "unit": "ns", "timeout": _WAIT_SECONDS}
    rows = 0
    warnings = {}
    for ticker in tickers:
        with attribute_errors_to_parameter("ticker"):
            try:
                done = await client.fetch_records(ticker, kind=kind.name, **span)
            except PeerError as error:
                if error.code != ErrorCode.NOT_IMPLEMENTED or not is_only_of_asset(ticker, names):
                    raise
                warnings[ticker] = str(error)
                continue
        rows += done.rows
        warnings[ticker] = done.warning
    texts = [text if len(tickers) == 1 else f"{ticker}: {text}" for ticker, text in warnings.items() if text]
    return FetchedRecords(rows=rows, warning="; ".join(texts))


def _recording_routes(client: AsyncClient) -> APIRouter:
    router = APIRouter()

    # These routes need the admin role: recordings made here belong to the web server's key, so a user's own limits
    # would not apply to them.
    @router.get("/recordings")
    async def list_recordings() -> list[RecordingSummary]:
        """The standing recordings of all users. With keys, this needs the role `admin`, and so do changes."""
        require_access(Role.ADMIN)
        return [
            RecordingSummary(
                name=one.name,
                asset=one.asset,
                kinds=one.kinds,
                periods=one.periods,
                standby=one.standby,
                markets=len(one.tickers),
                problems=[*map(_problem_text, one.problems), *filter(None, [one.standby_notice])],
                hole_summary=one.hole_summary,
                holes=one.holes,
            )
            for one in await client.recordings.list()
        ]

    @router.post("/recordings", status_code=204)
    async def add_recording(recording: NewRecording) -> None:
        """Start a recording, or extend the one of that name."""
        caller = require_access(Role.ADMIN)
        since = normalize_time_parameter("since", recording.since)
        if since is not None:
            with attribute_errors_to_parameter("since"):
                parse_time_ns(since, what="since")
        with attribute_errors_to_parameter("name"):
            await client.recordings.add(
                recording.name,
                kinds=recording.kinds,
                bars=recording.bars,
                since=since,
                standby=recording.standby,
                notify_user=caller.name,
            )

    @router.delete("/recordings", status_code=204)
    async def remove_recording(name: _Names) -> None:
        """Stop recordings. Their data is kept."""
        require_access(Role.ADMIN)
        with attribute_errors_to_parameter("name"):
            if not await client.recordings.remove(name):
                raise ApiError(404, "UNKNOWN_REQUEST", f"no recording is named {', '.join(name)}", "name")

    return router


async def _reported_holes(client: AsyncClient, caller: Caller) -> list[RecordingHole]:
    """Return the holes that recordings report. Without them, a hole is still shown as missing."""
    if not caller.has_any([Role.ADMIN]):
        return []
    try:
        recordings = await client.recordings.list(timeout=_HOLES_WAIT_SECONDS)
    except RelayError:
        return []
    return [hole for recording in recordings for hole in recording.holes]


def _span_summary(span: StateRange, graded: GradedTime | None) -> SpanSummary:
    summary = SpanSummary(
        start=from_ns(span.within.start_ns),
        end=from_ns(span.within.end_ns),
        state=span.state,
        sources=span.sources,
        expected=span.hole.expected if span.hole else None,
        reason=span.hole.reason if span.hole else "",
    )
    if graded is not None and span.state in ("stored", "provisional"):
        own = graded.inside(span.within)
        summary.grades = own.shares()
        summary.grade_text = str(own)
    return summary


def _series_days(series: StoredSeries, days: list[float], cells: list[Cell]) -> SeriesDays:
    return SeriesDays(
        ticker=series.ticker,
        kind=series.kind,
        period_seconds=series.period_seconds,
        start=from_ns(series.span.start_ns),
        end=from_ns(series.span.end_ns),
        rows=series.rows,
        size_bytes=series.size_bytes,
        days=days,
        cells=cells,
    )


def _problem_text(problem: RecordingProblem) -> str:
    place = f"{problem.ticker} {problem.kind}".strip()
    return f"{place}: {problem.reason}" if place else problem.reason
