"""The tickers and the time that a call or the views select."""

from __future__ import annotations

import time
from collections.abc import Iterable
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import reduce
from operator import or_

from pyspark.sql import Column, DataFrame
from pyspark.sql import functions as f

from relay.errors import SettingsError
from relay.model.ranges import Range
from relay.model.tickers import upper_case
from relay.model.time_arguments import SpanLike, TimeLike, parse_bounds_ns
from relay.model.times import TIME_NS_MAX, format_ns
from spark_jobs.batch.arguments import ticker_pattern

__all__ = ["Scope", "Tickers"]

Tickers = str | Iterable[str]
"""A ticker, a pattern with ``*`` or an asset, or several."""
_ALL_TIME = Range(0, TIME_NS_MAX)


@dataclass(frozen=True, slots=True)
class Scope:
    """Checked tickers or patterns, and a time range. It can be sent to an executor."""

    patterns: tuple[str, ...]
    within: Range

    @classmethod
    def of(
        cls, tickers: Tickers, start: TimeLike | None = None, end: TimeLike | None = None, last: SpanLike | None = None
    ) -> Scope:
        """Check a call's arguments, or raise ``SettingsError``."""
        texts = [tickers] if isinstance(tickers, str) else list(tickers)
        if not texts:
            raise SettingsError("expected a ticker or a pattern, got none; '*' selects all")
        given_start_ns, given_end_ns = parse_bounds_ns(start, end, last, now_ns=time.time_ns())
        start_ns = given_start_ns or _ALL_TIME.start_ns
        end_ns = given_end_ns or _ALL_TIME.end_ns
        if start_ns >= end_ns:
            raise SettingsError(f"expected start before end, got {format_ns(start_ns)} and {format_ns(end_ns)}")
        return cls(tuple(dict.fromkeys(ticker_pattern(upper_case(text)) for text in texts)), Range(start_ns, end_ns))

    @property
    def named(self) -> list[str]:
        """The tickers that are given without a ``*``."""
        return [one for one in self.patterns if "*" not in one]

    @property
    def has_patterns(self) -> bool:
        """Whether more tickers than the named ones may match."""
        return len(self.named) < len(self.patterns)

    def allows(self, ticker: str) -> bool:
        """Return whether a ticker is selected."""
        return any(fnmatchcase(ticker, pattern) for pattern in self.patterns)

    def select(self, rows: DataFrame, time_column: str) -> DataFrame:
        """Return the selected rows of a table, by conditions with which Iceberg skips files."""
        if "*" not in self.patterns:
            rows = rows.where(self._is_allowed())
        if self.within == _ALL_TIME:
            return rows
        start_ns = self.within.start_ns
        end_ns = self.within.end_ns
        time = f.col(time_column)
        rows = rows.where(time >= f.timestamp_micros(f.lit(start_ns // 1_000)))
        rows = rows.where(time < f.timestamp_micros(f.lit(-(-end_ns // 1_000))))
        if "time_ns" in rows.columns:
            rows = rows.where(f.col("time_ns").between(start_ns, end_ns - 1))
        return rows

    def _is_allowed(self) -> Column:
        ticker = f.col("ticker")
        likes = [ticker.like(one.replace("_", r"\_").replace("*", "%")) for one in self.patterns if "*" in one]
        return reduce(or_, likes, ticker.isin(self.named))
