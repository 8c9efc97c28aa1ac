"""Endpoints for what is stored, and for recordings."""

from datetime import UTC, date, datetime, timedelta
from typing import Annotated

from fastapi import APIRouter, Query
from pydantic import BaseModel, ConfigDict, Field

from relay.access.table import Role
from relay.protocol.periods import NANOSECONDS
from relay.protocol.ranges import Range, intersect, union
from relay.tables.port import StoredSeries
from relay_client.async_client import AsyncClient
from relay_client.common.times import from_ns
from relay_client.values.recording import RecordingHole, RecordingProblem
from relay_client.web.problems import ApiError, parameter
from relay_client.web.queries import SpanQuery
from relay_client.web.rights import require

__all__ = ["data_routes"]

_DAY_NS = 86_400 * NANOSECONDS
_SERIES_MAX = 200
_WAIT_SECONDS = 120
_Name = Annotated[str, Query(min_length=1, max_length=200, description="A ticker, or a pattern with *")]


class SeriesDays(BaseModel):
    """One ticker and data kind, or one period of its bars. `days` is each UTC day's stored share."""

    ticker: str
    kind: str
    period_seconds: int
    start: datetime
    end: datetime
    rows: int
    size_bytes: int
    days: list[float]


class Calendar(BaseModel):
    """The first 200 of `count` stored series; `rows` and `size_bytes` are those of all."""

    first_day: date
    count: int
    rows: int
    size_bytes: int
    series: list[SeriesDays]


class NewRecording(BaseModel):
    """A ticker or pattern with data kinds, periods of bars, or both."""

    model_config = ConfigDict(extra="forbid")

    name: str = Field(max_length=200)
    kinds: list[str] = Field([], max_length=16)
    bars: list[str] = Field([], max_length=16)


class RecordingSummary(BaseModel):
    """A standing recording; `periods` are in seconds. `holes` has the newest 20 of each state."""

    name: str
    kinds: tuple[str, ...]
    periods: tuple[int, ...]
    markets: int
    problems: list[str]
    hole_summary: str
    holes: tuple[RecordingHole, ...]


class FetchedTicks(BaseModel):
    """`warning` says why some trades could not be fetched."""

    trades: int
    warning: str


def data_routes(client: AsyncClient) -> APIRouter:
    router = APIRouter(tags=["data"])

    @router.get("/inventory")
    async def inventory(
        tickers: _Name = "*",
        last_day: Annotated[date | None, Query(ge=date(1990, 1, 1), le=date(2099, 1, 1))] = None,
        days: Annotated[int, Query(ge=1, le=366)] = 42,
    ) -> Calendar:
        """What is stored, with the completeness of each day up to `last_day`, which is today by default."""
        caller = require(Role.READ)
        now = datetime.now(UTC)
        with parameter("tickers"):
            found = [one for one in await client.inventory(tickers) if caller.may_use(one.ticker)]
        first_day = (last_day or now.date()) - timedelta(days - 1)
        first_ns = (first_day - date(1970, 1, 1)).days * _DAY_NS
        now_ns = int(now.timestamp()) * NANOSECONDS
        series = [
            _days(one, range(first_ns, first_ns + days * _DAY_NS, _DAY_NS), now_ns) for one in found[:_SERIES_MAX]
        ]
        rows = sum(one.rows for one in found)
        size_bytes = sum(one.size_bytes for one in found)
        return Calendar(first_day=first_day, count=len(found), rows=rows, size_bytes=size_bytes, series=series)

    @router.post("/fetch-ticks")
    async def fetch_ticks(query: SpanQuery) -> FetchedTicks:
        """Fetch the missing trades of up to one day. After two minutes the answer is 503, and the fetch continues."""
        require(Role.READ, Role.SUBMIT, ticker=query.ticker)
        span = query.span()
        query.check_size((span["end"] - span["start"]) // NANOSECONDS, _DAY_NS // NANOSECONDS, "seconds")
        with parameter("ticker"):
            done = await client.fetch_ticks(**span, timeout=_WAIT_SECONDS)
        return FetchedTicks(trades=done.trades, warning=done.warning)

    # Recordings made here belong to the web server's key, so a user's own limits would not apply to them.
    @router.get("/recordings")
    async def list_recordings() -> list[RecordingSummary]:
        """The standing recordings of all users. With keys, this needs the role `admin`, and so do changes."""
        require(Role.ADMIN)
        return [
            RecordingSummary(
                name=one.name,
                kinds=one.kinds,
                periods=one.periods,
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
        caller = require(Role.ADMIN)
        with parameter("name"):
            await client.recordings.add(
                recording.name, kinds=recording.kinds, bars=recording.bars, notify_user=caller.name
            )

    @router.delete("/recordings", status_code=204)
    async def remove_recording(name: _Name) -> None:
        """Stop a recording. Its data is kept."""
        require(Role.ADMIN)
        with parameter("name"):
            if not await client.recordings.remove(name):
                raise ApiError(404, "UNKNOWN_REQUEST", f"no recording is named {name}", "name")

    return router


def _days(series: StoredSeries, starts_ns: range, now_ns: int) -> SeriesDays:
    stored = union([*series.covered, *series.provisional, *series.from_ticks])
    known = list(intersect(Range(starts_ns.start, starts_ns.stop), stored))

    def share(start_ns: int) -> float:
        day = Range(start_ns, max(start_ns + 1, min(start_ns + _DAY_NS, now_ns)))
        return sum(part.end_ns - part.start_ns for part in intersect(day, known)) / (day.end_ns - day.start_ns)

    return SeriesDays(
        ticker=series.ticker,
        kind=series.kind,
        period_seconds=series.period_seconds,
        start=from_ns(series.span.start_ns),
        end=from_ns(series.span.end_ns),
        rows=series.rows,
        size_bytes=series.size_bytes,
        days=[share(start_ns) for start_ns in starts_ns],
    )


def _problem_text(problem: RecordingProblem) -> str:
    place = f"{problem.ticker} {problem.kind}".strip()
    return f"{place}: {problem.reason}" if place else problem.reason
