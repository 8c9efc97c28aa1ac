"""Row filters of the tables. Bounds are aware times, so that Iceberg can prune files by them."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from datetime import UTC, datetime, timedelta
from functools import reduce

from pyiceberg.expressions import (
    AlwaysFalse,
    AlwaysTrue,
    And,
    BooleanExpression,
    EqualTo,
    GreaterThan,
    GreaterThanOrEqual,
    In,
    IsNull,
    LessThan,
    LessThanOrEqual,
    Or,
)
from pyiceberg.expressions.visitors import IN_PREDICATE_LIMIT

from relay.model.evidence import UNORDERED_NUMBER
from relay.model.periods import DAY_NS, SECOND_NS
from relay.model.ranges import Range

__all__ = [
    "bars_coverage_filter",
    "bars_filter",
    "before_filter",
    "claimed_spans_filter",
    "coverage_filter",
    "coverage_kind_filter",
    "equal_filter",
    "exchanges_filter",
    "jobs_filter",
    "markets_filter",
    "merged_bars_filter",
    "multi_ticker_bars_filter",
    "multi_ticker_coverage_filter",
    "multi_ticker_spans_filter",
    "numbers_filter",
    "overlap_filter",
    "since_filter",
    "spans_filter",
    "spans_of_days_filter",
    "stated_spans_filter",
    "stored_time",
    "ticker_bars_filter",
    "tickers_filter",
    "ticks_filter",
    "trade_numbers_filter",
    "union",
]

_FEW_BUCKETS = 5

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def stored_time(time_ns: int) -> datetime:
    """Return the stored (microsecond) time of nanoseconds; bar starts lie on whole seconds."""
    return _EPOCH + timedelta(microseconds=time_ns // 1000)


def bars_filter(ticker: str, period_seconds: int, within: Range) -> BooleanExpression:
    """Bars of a ticker and period that start in a range."""
    return And(_series_filter(ticker, period_seconds), _start_range_filter(within))


def multi_ticker_bars_filter(tickers: Iterable[str], period_seconds: int, within: Range) -> BooleanExpression:
    """Bars of some tickers and one period that start in a range."""
    return And(And(tickers_filter(tickers), EqualTo("period_seconds", period_seconds)), _start_range_filter(within))


def merged_bars_filter(tickers: Collection[str], period_seconds: int, within: Range) -> BooleanExpression:
    """At least the bars of :func:`multi_ticker_bars_filter`; for a few buckets of many tickers, those of all tickers.

    PyIceberg takes longer over each ticker of a filter than a merge takes over its bars, and skips no file by so many.
    """
    buckets = (within.end_ns - within.start_ns) // (period_seconds * SECOND_NS)
    if len(tickers) > IN_PREDICATE_LIMIT and buckets <= _FEW_BUCKETS:
        return And(EqualTo("period_seconds", period_seconds), _start_range_filter(within))
    return multi_ticker_bars_filter(tickers, period_seconds, within)


def ticker_bars_filter(ticker: str, within: Range) -> BooleanExpression:
    """Bars of a ticker, of any period, that start in a range."""
    return And(EqualTo("ticker", ticker), _start_range_filter(within))


def coverage_filter(ticker: str, period_seconds: int, within: Range) -> BooleanExpression:
    """Coverage rows of a ticker and period that touch a range."""
    return multi_ticker_coverage_filter([ticker], period_seconds, within)


def multi_ticker_coverage_filter(tickers: Iterable[str], period_seconds: int, within: Range) -> BooleanExpression:
    """Coverage rows of some tickers and one period that touch a range."""
    return And(
        And(tickers_filter(tickers), EqualTo("period_seconds", period_seconds)),
        And(
            LessThan("covered_from", _format_stored_time(within.end_ns + 999)),
            GreaterThan("covered_to", _format_stored_time(within.start_ns)),
        ),
    )


def bars_coverage_filter(ticker: str, within: Range) -> BooleanExpression:
    """Coverage rows of a ticker's bars, of any period, that touch a range."""
    return And(
        And(EqualTo("ticker", ticker), GreaterThan("period_seconds", 0)),
        And(
            LessThan("covered_from", _format_stored_time(within.end_ns + 999)),
            GreaterThan("covered_to", _format_stored_time(within.start_ns)),
        ),
    )


def jobs_filter(job_ids: Sequence[str]) -> BooleanExpression:
    """Coverage rows of some jobs."""
    return In("job_id", set(job_ids))


def markets_filter(ticker: str, exchange: str) -> BooleanExpression:
    """Markets of a ticker or an exchange; empty text matches all."""
    wanted: BooleanExpression = AlwaysTrue()
    if ticker:
        wanted = And(wanted, EqualTo("ticker", ticker))
    return And(wanted, EqualTo("exchange", exchange)) if exchange else wanted


def tickers_filter(tickers: Iterable[str]) -> BooleanExpression:
    """Rows of some tickers."""
    return In("ticker", set(tickers))


def exchanges_filter(exchanges: Iterable[str]) -> BooleanExpression:
    """Markets of some exchanges."""
    return In("exchange", set(exchanges))


def ticks_filter(tickers: Iterable[str], within: Range) -> BooleanExpression:
    """Ticks of some tickers with an exchange time in a range; the microsecond column prunes, the exact one decides."""
    exact = And(GreaterThanOrEqual("time_ns", within.start_ns), LessThan("time_ns", within.end_ns))
    coarse = And(
        GreaterThanOrEqual("time", _format_stored_time(within.start_ns)),
        LessThan("time", _format_stored_time(within.end_ns + 999)),
    )
    return And(tickers_filter(tickers), And(coarse, exact))


def since_filter(column: str, since_ns: int) -> BooleanExpression:
    """Rows whose timestamp is not before a time; all rows for a time that is not positive."""
    return GreaterThanOrEqual(column, _format_stored_time(since_ns)) if since_ns > 0 else AlwaysTrue()


def before_filter(column: str, before_ns: int) -> BooleanExpression:
    """Rows whose timestamp column lies before a time, in whole microseconds."""
    return LessThan(column, _format_stored_time(before_ns))


def equal_filter(column: str, value: str | int) -> BooleanExpression:
    """Rows with a value in a column."""
    return EqualTo(column, value)


def numbers_filter(column: str, first: int, last: int) -> BooleanExpression:
    """Rows with a number from ``first`` to ``last`` in a column."""
    return And(GreaterThanOrEqual(column, first), LessThanOrEqual(column, last))


def overlap_filter(within: Range) -> BooleanExpression:
    """Rows whose time from ``start_ns`` to ``end_ns`` overlaps a range."""
    return And(GreaterThan("end_ns", within.start_ns), LessThan("start_ns", within.end_ns))


def spans_filter(ticker: str, kind: str, within: Range) -> BooleanExpression:
    """Spans of a ticker and kind that touch a range."""
    return multi_ticker_spans_filter([ticker], kind, within)


def multi_ticker_spans_filter(tickers: Iterable[str], kind: str, within: Range) -> BooleanExpression:
    """Spans of some tickers and a kind that touch a range."""
    touching = And(LessThan("start_ns", within.end_ns), GreaterThanOrEqual("end", _format_stored_time(within.start_ns)))
    return And(And(tickers_filter(tickers), EqualTo("kind", kind)), touching)


def stated_spans_filter(ticker: str, kind: str, within: Range) -> BooleanExpression:
    """Match the spans that touch a range and name no row, as a fill and ``relay import --complete`` store them.

    The marks of trades that are out of order match too, because they also end when the rows are replaced.
    """
    names_no_row = And(IsNull("first_number"), IsNull("last_number"))
    return And(spans_filter(ticker, kind, within), Or(names_no_row, EqualTo("last_number", UNORDERED_NUMBER)))


def claimed_spans_filter(kind: str, sources: Iterable[str]) -> BooleanExpression:
    """Match a kind's spans that are from one of the sources, or that name no row."""
    names_no_row = And(IsNull("first_number"), IsNull("last_number"))
    return And(EqualTo("kind", kind), Or(In("source", list(map(str, sources))), names_no_row))


def coverage_kind_filter(*, of_bars: bool) -> BooleanExpression:
    """Match the coverage of bars, or else that of trades, which has the period 0."""
    return GreaterThan("period_seconds", 0) if of_bars else EqualTo("period_seconds", 0)


def spans_of_days_filter(source: str, kinds: Iterable[str], days: Iterable[int]) -> BooleanExpression:
    """Some kinds' rows in partitions of ``market.spans``, by days since the epoch."""
    ends = (
        And(
            GreaterThanOrEqual("end", _format_stored_time(day * DAY_NS)),
            LessThan("end", _format_stored_time((day + 1) * DAY_NS)),
        )
        for day in days
    )
    return And(EqualTo("source", source), union(EqualTo("kind", kind) for kind in kinds), union(ends))


def trade_numbers_filter(ticker: str, first: int, last: int) -> BooleanExpression:
    """Ticks of a ticker with a trade number from ``first`` to ``last``."""
    return And(EqualTo("ticker", ticker), numbers_filter("trade_number", first, last))


def union(filters: Iterable[BooleanExpression]) -> BooleanExpression:
    """Rows that match any of the filters.

    Built as a balanced tree: a chain of a thousand would exceed Python's recursion limit.
    """
    level = list(filters)
    while len(level) > 1:
        level = [reduce(Or, level[i : i + 2]) for i in range(0, len(level), 2)]
    return level[0] if level else AlwaysFalse()


def _series_filter(ticker: str, period_seconds: int) -> BooleanExpression:
    return And(EqualTo("ticker", ticker), EqualTo("period_seconds", period_seconds))


def _start_range_filter(within: Range) -> BooleanExpression:
    return And(
        GreaterThanOrEqual("start", _format_stored_time(within.start_ns)),
        LessThan("start", _format_stored_time(within.end_ns + 999)),
    )


def _format_stored_time(time_ns: int) -> str:
    return stored_time(time_ns).isoformat()
