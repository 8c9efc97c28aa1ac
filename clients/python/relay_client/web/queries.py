"""Parameters of the history and tick endpoints, and their limits."""

from __future__ import annotations

import re
import time
from collections.abc import Mapping
from typing import Annotated, Any, Literal

from pydantic import BaseModel, ConfigDict, Field

from relay.model.kinds.kind import Kind
from relay.model.periods import SECOND_NS, align_down_ns, align_up_ns
from relay.model.ranges import Range
from relay_client.async_client import AsyncClient
from relay_client.common.arguments import checked_kind, checked_period, checked_ticker
from relay_client.common.flow import run_async
from relay_client.common.times import from_ns, parse_range, parse_time_ns
from relay_client.stored.tick_flows import read_count
from relay_client.web.encoding import Format
from relay_client.web.problems import ApiError, attribute_errors_to_parameter

__all__ = [
    "NAMES_HELP",
    "NAMES_MAX",
    "BarSpan",
    "BarsQuery",
    "KindSpan",
    "MarketName",
    "MarketsKindSpan",
    "MarketsSpan",
    "MomentQuery",
    "RangeQuery",
    "RecordsQuery",
    "SeriesQuery",
    "SpanQuery",
    "TicksQuery",
    "file_name",
    "normalize_time_parameter",
    "span_to_range",
    "stored_count",
]

MarketName = Annotated[str, Field(min_length=1, max_length=200)]
NAMES_MAX = 100
NAMES_HELP = "A ticker, a pattern with * or an asset; may be repeated"
_TableTicker = Annotated[str, Field(max_length=200, description=NAMES_HELP, examples=["BTC/USDT.BINANCE"])]
_ROW_TIMES_MAX = 86_400


def file_name(span: Mapping[str, Any], what: str) -> str:
    """Return the name of a download, with its range. The end is exclusive, and a midnight is written as its date."""
    start, end = (f"{from_ns(span[edge]):%Y%m%dT%H%M%S}".removesuffix("T000000") for edge in ("start", "end"))
    return f"{span['ticker']} {what} {start} {end}"


def normalize_time_parameter(field: str, text: str | None) -> str | None:
    """Return a time parameter as the SDK takes it."""
    if text is None:
        return None
    # Refuse numeric times here: the SDK's error would ask for a unit, for which the API has no parameter.
    if re.fullmatch(r"[+-]?[0-9.]+", text.strip()):
        raise ApiError(400, "INVALID_TIME", f"{field}: expected a time such as 2026-01-31T12:00:00Z, got {text}", field)
    # An unescaped plus sign in a URL arrives as a space.
    return re.sub(r"(:[0-9.]+) ([0-9]{2}:?[0-9]{2})$", r"\1+\2", text)


class MomentQuery(BaseModel):
    """A market at one time."""

    model_config = ConfigDict(extra="forbid", coerce_numbers_to_str=True)

    ticker: str = Field(max_length=200, examples=["BTC/USDT.BINANCE"])
    at: str = Field(max_length=64, description="An exchange time, ISO 8601 with a zone. Rows of that very time count.")

    def moment(self) -> tuple[str, int]:
        """Return the checked ticker, and the time in nanoseconds."""
        with attribute_errors_to_parameter("ticker"):
            ticker = checked_ticker(self.ticker)
        with attribute_errors_to_parameter("at"):
            return ticker, parse_time_ns(normalize_time_parameter("at", self.at) or "", what="at")


class RangeQuery(BaseModel):
    """A time range."""

    model_config = ConfigDict(extra="forbid", coerce_numbers_to_str=True)

    start: str | None = Field(
        None, max_length=64, description="Inclusive; ISO 8601 with a zone, a UTC date, or a span before now"
    )
    end: str | None = Field(None, max_length=64, description="Exclusive; now by default")
    last: str | None = Field(None, max_length=64, description="Instead of start: 15m, 6h or 7d before the end")

    def within(self, now_ns: int | None = None) -> Range:
        """Return the checked range."""
        start_text = normalize_time_parameter("start", self.start)
        end_text = normalize_time_parameter("end", self.end)
        if end_text is not None:
            with attribute_errors_to_parameter("end"):
                parse_time_ns(end_text, what="end")
        with attribute_errors_to_parameter(self._range_parameter_name):
            start, end = parse_range(
                start=start_text, end=end_text, last=self.last, unit=None, now_ns=now_ns or time.time_ns()
            )
        return Range(start, end)

    def kind_within_limit(self, name: str, within: Range) -> Kind:
        """Return a checked data kind, unless the range is too long for it."""
        with attribute_errors_to_parameter("kind"):
            kind = checked_kind(name)
        self.check_size((within.end_ns - within.start_ns) // SECOND_NS, _ROW_TIMES_MAX * kind.row_seconds, "seconds")
        return kind

    def check_size(self, found: int, limit: int, what: str) -> None:
        """Refuse a range that holds too much."""
        if found > limit:
            message = f"expected at most {limit:,} {what}, but the range has {found:,}; request it in parts"
            raise ApiError(400, "INVALID_RANGE", message, self._range_parameter_name)

    @property
    def _range_parameter_name(self) -> str:
        return "start" if self.last is None else "last"


class SpanQuery(RangeQuery):
    """A ticker and a time range."""

    ticker: str = Field(max_length=200, examples=["BTC/USDT.BINANCE"])

    def span(self) -> dict[str, Any]:
        """Return the checked ticker and range as arguments for the SDK."""
        with attribute_errors_to_parameter("ticker"):
            ticker = checked_ticker(self.ticker)
        within = self.within()
        return {"ticker": ticker, "start": within.start_ns, "end": within.end_ns, "unit": "ns"}


class MarketsSpan(RangeQuery):
    """Markets and a time range."""

    ticker: MarketName | Annotated[list[MarketName], Field(min_length=1, max_length=NAMES_MAX)] = Field(
        description="A ticker, a pattern with *, an asset, or a list of them", examples=["BTC/USDT.BINANCE"]
    )


class MarketsKindSpan(MarketsSpan):
    """Markets and a range of a data kind."""

    kind: str = Field(max_length=32, examples=["funding"])


class SeriesQuery(SpanQuery):
    """A range of one series."""

    kind: str = Field("tick", max_length=32)
    period: str | None = Field(None, max_length=16, description="Instead of kind: the period of bars")
    grades: bool = Field(default=False, description="Also tell the grades of each stored span")


class _LeastGrade(BaseModel):
    grade: Literal["received", "checked", "proved"] = Field(
        "received", description="Report stored time below this grade as missing; no row is left out"
    )


class TicksQuery(_LeastGrade, SpanQuery):
    """Stored ticks."""

    ticker: _TableTicker
    format: Format = "json"


class KindSpan(SpanQuery):
    """A range of a data kind."""

    kind: str = Field(max_length=32, examples=["tick"])

    def records(self) -> tuple[Kind, dict[str, Any]]:
        """Return the checked kind and range. A kind with few rows, such as funding, may span more than a day."""
        span = self.span()
        return self.kind_within_limit(self.kind, span_to_range(span)), span


class RecordsQuery(_LeastGrade, KindSpan):
    """Stored records of a data kind."""

    ticker: _TableTicker
    format: Format = "json"
    after_end: bool = Field(default=False, description="Include funding after the market's stated end")


class BarSpan(SpanQuery):
    """A range of bars."""

    period: str = Field("1m", max_length=16, description="1m, 4h, 1d, 1w or whole seconds")

    def within(self, now_ns: int | None = None) -> Range:
        """Return the checked range. ``last`` counts back from the start of the running bar."""
        with attribute_errors_to_parameter("period"):
            period = checked_period(self.period)
        return super().within(now_ns if self.last is None else align_down_ns(now_ns or time.time_ns(), period))

    def bars(self, rows_max: int) -> dict[str, Any]:
        """Return the checked arguments of ``history``."""
        with attribute_errors_to_parameter("period"):
            period = checked_period(self.period)
        span = self.span()
        count = (align_up_ns(span["end"], period) - align_up_ns(span["start"], period)) // (period * SECOND_NS)
        if not count:
            raise ApiError(400, "INVALID_RANGE", "no bar starts in the range; widen it", self._range_parameter_name)
        self.check_size(count, rows_max, "bars")
        return span | {"period": period}


class BarsQuery(BarSpan):
    """Bars to return."""

    ticker: _TableTicker
    format: Format = "json"
    fetch: bool = Field(True, description="Fetch missing ranges from the exchange first")


def span_to_range(span: dict[str, Any]) -> Range:
    """Return the range of :meth:`SpanQuery.span`."""
    return Range(span["start"], span["end"])


async def stored_count(client: AsyncClient, kind: Kind, span: dict[str, Any]) -> int:
    """Return how many rows the range of :meth:`span` has, so that too many are refused before any is read."""
    return await run_async(read_count(client._context, kind, span["ticker"], span_to_range(span), timeout_s=None))
