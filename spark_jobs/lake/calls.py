"""``open_lake``, and the calls that return DataFrames. They check their arguments and use the batch jobs' plans."""

from __future__ import annotations

import warnings
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing
from datetime import timedelta
from decimal import Decimal
from typing import Literal, get_args

import pyarrow as pa
from pyspark.sql import DataFrame, SparkSession

from relay.errors import SettingsError
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import QUOTE, TICK
from relay.model.research_arguments import checked_markouts, checked_size
from relay.model.tickers import typed_ticker
from relay.model.time_arguments import SpanLike, TimeLike, parse_interval_ns
from relay.protocol.codes import ErrorCode
from relay.tables.assets.frames import SAMPLE_COLUMNS, market_rows
from relay.tables.assets.grid import AssetGrid
from relay.tables.assets.notices import plan_notices
from relay.tables.assets.query import AssetQuery
from relay.tables.assets.totals import TOTAL_COLUMNS, all_total_rows
from relay.tables.catalog import open_table, storage_errors
from relay.tables.pinned import pin_tables
from relay.tables.read.catalog_file import FollowedCatalog
from relay.tables.read.quote_joins import QuoteJoin
from relay.tables.reader import open_tables
from relay.tables.schema import TICKS_TABLE
from spark_jobs.batch import plans
from spark_jobs.batch.arguments import bar_range, expand_tickers
from spark_jobs.batch.audit import compare_bars
from spark_jobs.batch.research import traded_times
from spark_jobs.batch.selection import BarSelection, check_selected_files_intact
from spark_jobs.batch.tick_sums import BAR_COLUMNS, bars_from_ticks
from spark_jobs.lake.frames import frame_of_shards, with_floats
from spark_jobs.lake.scope import Scope, Tickers
from spark_jobs.lake.session import PathLike, add_catalog, new_session, platform_settings
from spark_jobs.lake.streams import StreamStart, log_stream
from spark_jobs.lake.views import Views
from spark_jobs.runtime.settings import JobSettings

__all__ = ["Lake", "open_lake"]

_DEPTH_MAX = 1_000
_Markouts = SpanLike | Sequence[SpanLike]
_Measure = Literal["count", "amount", "value"]


def open_lake(
    data: PathLike | None = None,
    *,
    config: PathLike | None = None,
    spark: SparkSession | None = None,
    exact: bool = False,
) -> Lake:
    """Open a platform's tables in Spark, and register the views of ``relay sql``.

    Args:
        data: the data folder of ``relay up``. By default, the variables ``RELAY_JOB_…`` name the tables, as under
            Compose, or else the default folder does.
        config: instead of a folder, a settings file with a table ``[job]``.
        spark: a session that was built with :func:`spark_options`. By default, a local one is started.
        exact: keep the stored decimals instead of doubles. Spark rounds their products to six places.

    Raises:
        SettingsError: there are no tables, or the session cannot read them.
    """
    settings = platform_settings(data, config)
    with closing(FollowedCatalog(settings.tables())) as catalog, storage_errors("opening the tables"):
        if open_table(catalog.current(), TICKS_TABLE) is None:
            raise SettingsError(
                "the catalog has no table market.ticks; name the data folder of a platform that has run"
            )
    session = spark or new_session(settings)
    add_catalog(session, settings)
    lake = Lake(session, settings, exact=exact)
    lake.create_views()
    return lake


class Lake:
    """A platform's tables and log in one Spark session. Get it from :func:`open_lake`.

    ``tickers`` is a ticker, a pattern with ``*`` or an asset, or several. ``start``, ``end`` and ``last`` are as in the
    SDK, and without them a call covers all that is stored. A call that reads the tables returns the rows that are
    stored when it is made. It raises ``SettingsError`` for a wrong argument, and for a ticker that the tables lack.

    Attributes:
        spark: the session.
    """

    def __init__(self, spark: SparkSession, settings: JobSettings, *, exact: bool) -> None:
        self.spark = spark
        self._settings = settings
        self._tables = settings.tables()
        self._is_exact = exact

    def create_views(
        self,
        tickers: Tickers = "*",
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        markouts: _Markouts = (),
    ) -> None:
        """Replace the temporary views by those of some tickers and a time range, as the options of ``relay sql`` do.

        Args:
            markouts: the horizons for which ``quoted_ticks`` has a mid price, such as ``1s`` for ``mid_1s``.
        """
        views = Views(
            self.spark, self._tables, self._stored_scope(tickers, start, end, last), _quote_join(markouts, None)
        )
        for name, rows in views.by_name().items():
            self._with_numbers(rows).createOrReplaceTempView(name)

    def quoted_trades(
        self,
        tickers: Tickers,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        markouts: _Markouts = (),
        mid_of: str | None = None,
    ) -> DataFrame:
        """Return each trade with the quote strictly before it, which is null where quotes and book are missing.

        Args:
            markouts: adds the mid price so long after each trade, such as ``mid_1s`` for ``1s``.
            mid_of: takes the markouts from this market.
        """
        join = _quote_join(markouts, mid_of)
        scope = self._stored_scope(tickers, start, end, last, also=join.mid_of)
        return self._frame(plans.plan_quoted_trades(self._tables, scope.patterns, scope.within, join))

    def bars(
        self,
        tickers: Tickers,
        *,
        period: str | int = "1m",
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
    ) -> DataFrame:
        """Return bars of any period from the stored trades, except those that are unfinished or touch an open gap."""
        buckets = bars_from_ticks(self._bar_selection(tickers, period, start, end, last)).buckets
        return self._with_numbers(buckets.where("skipped IS NULL").select(*BAR_COLUMNS))

    def audit(
        self,
        tickers: Tickers,
        *,
        period: str | int = "1m",
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
    ) -> DataFrame:
        """Return each bar from the stored trades beside the exchange's stored candle, with the audit's verdict."""
        selection = self._bar_selection(tickers, period, start, end, last)
        compared = compare_bars(selection, bars_from_ticks(selection), pin_tables(self._tables))
        return self._with_numbers(compared.verdicts)

    def trade_bars(
        self,
        tickers: Tickers,
        *,
        by: _Measure,
        size: float | str | Decimal,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
    ) -> DataFrame:
        """Return bars that close at a count, an amount or a value of trades, or at missing time."""
        if by not in get_args(_Measure):
            raise SettingsError(f"by: expected 'count', 'amount' or 'value', got {by!a:.80}")
        checked = checked_size("size", size, is_whole=by == "count")
        scope = self._stored_scope(tickers, start, end, last)
        return self._frame(plans.plan_trade_bars(self._tables, scope.patterns, scope.within, by, checked))

    def book_samples(
        self,
        tickers: Tickers,
        *,
        every: SpanLike = "1s",
        depth: int = 10,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
    ) -> DataFrame:
        """Return the best levels at regular times, from a book's first row to its last, in the hours that have rows."""
        if type(depth) is not int or not 1 <= depth <= _DEPTH_MAX:
            raise SettingsError(f"depth: expected a whole number from 1 to {_DEPTH_MAX:,}, got {depth!a:.80}")
        every_ns = parse_interval_ns(every)
        scope = self._stored_scope(tickers, start, end, last)
        named = [] if scope.has_patterns else scope.named
        return self._book_frame(plans.plan_book_samples(self._tables, named, scope.within, every_ns, depth), scope)

    def book_bars(
        self,
        tickers: Tickers,
        *,
        period: str | int = "1m",
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
    ) -> DataFrame:
        """Return bars of the mid price, with the spread and the amounts near it."""
        scope = self._stored_scope(tickers, start, end, last)
        seconds, within = bar_range(period, scope.within)
        named = [] if scope.has_patterns else scope.named
        return self._book_frame(plans.plan_book_bars(self._tables, named, within, seconds), scope)

    def across(
        self,
        asset: str,
        *,
        start: TimeLike | None = None,
        end: TimeLike | None = None,
        last: SpanLike | None = None,
        every: SpanLike = "1m",
        totals: bool = False,
        quote: str | None = None,
        depth_bps: int | Iterable[int] = (),
        funding_period: SpanLike = "8h",
        clock: Literal["exchange", "receipt"] = "exchange",
        include: Mapping[str, object] | None = None,
        exclude: str | Iterable[str] = (),
    ) -> DataFrame:
        """Compare an asset's markets as ``Client.across`` does, and warn of each market that is left out.

        Args:
            totals: return the totals over the markets instead of a row for each time and market.
        """
        query = AssetQuery.of(
            asset,
            quote=quote,
            depth_bps=depth_bps,
            funding_period=funding_period,
            clock=clock,
            include=include,
            exclude=exclude,
        )
        within = Scope.of("*", start, end, last).within
        every_ns = parse_interval_ns(every)
        job = plans.plan_across(self._tables, [query], within)
        for notice in plan_notices(job.plans[0]):
            warnings.warn(notice, stacklevel=2)
        to_rows: Callable[[AssetGrid], pa.Table] = all_total_rows if totals else market_rows
        depths = [(name, pa.float64()) for name in query.depth_columns]
        columns = TOTAL_COLUMNS if totals else pa.schema([*SAMPLE_COLUMNS, *depths])
        shards = list(job.shards(within, every_ns))
        return frame_of_shards(self.spark, shards, lambda shard: [to_rows(job.grid(shard))], columns)

    def stream_trades(
        self, tickers: Tickers, *, start: StreamStart = "latest", options: Mapping[str, str] | None = None
    ) -> DataFrame:
        """Return the logged trades as a streaming DataFrame. A trade can come twice; see :func:`drop_repeats`.

        Args:
            start: ``latest``, ``earliest``, or the time from which records were logged. A checkpoint overrides it.
            options: further options of Spark's Kafka source, such as ``maxOffsetsPerTrigger``.
        """
        return self._stream(TICK, tickers, start, options)

    def stream_quotes(
        self, tickers: Tickers, *, start: StreamStart = "latest", options: Mapping[str, str] | None = None
    ) -> DataFrame:
        """Return the logged quotes as a streaming DataFrame, like :meth:`stream_trades`."""
        return self._stream(QUOTE, tickers, start, options)

    def _stream(self, kind: Kind, tickers: Tickers, start: StreamStart, options: Mapping[str, str] | None) -> DataFrame:
        scope = Scope.of(self._expanded(tickers))
        rows = log_stream(self.spark, self._settings, kind, scope, start=start, options=options or {})
        # This is no error, because a stream may start before its market is listed or recorded.
        if unknown := self._unknown(scope.named):
            text = (
                f"{', '.join(unknown)} is neither stored nor listed, so the stream may stay empty; check the spelling"
            )
            warnings.warn(text, stacklevel=3)
        return self._with_numbers(rows)

    def _expanded(self, tickers: Tickers) -> tuple[str, ...]:
        names = [tickers] if isinstance(tickers, str) else list(tickers)
        return expand_tickers(self._tables, names, keeps_patterns=True)

    def _unknown(self, tickers: Iterable[str | None]) -> list[str]:
        with closing(open_tables(self._tables)) as tables:
            return [one for one in tickers if one and not tables.is_stored(one)]

    def _with_numbers(self, rows: DataFrame) -> DataFrame:
        return rows if self._is_exact else with_floats(rows)

    def _frame(self, plan: plans.SeriesPlan) -> DataFrame:
        return self._with_numbers(frame_of_shards(self.spark, plan.shards, plan.job.rows, plan.job.columns))

    def _book_frame(self, plan: plans.SeriesPlan, scope: Scope) -> DataFrame:
        return self._frame(plan._replace(shards=[one for one in plan.shards if scope.allows(one.ticker)]))

    def _stored_scope(
        self,
        tickers: Tickers,
        start: TimeLike | None,
        end: TimeLike | None,
        last: SpanLike | None,
        *,
        also: str | None = None,
    ) -> Scope:
        scope = Scope.of(self._expanded(tickers), start, end, last)
        if unknown := self._unknown((*scope.named, also)):
            raise SettingsError(
                f"expected tickers that are stored or listed, got {', '.join(unknown)}; see `relay data list`",
                code=ErrorCode.UNKNOWN_SYMBOL,
            )
        return scope

    def _bar_selection(
        self, tickers: Tickers, period: str | int, start: TimeLike | None, end: TimeLike | None, last: SpanLike | None
    ) -> BarSelection:
        scope = self._stored_scope(tickers, start, end, last)
        seconds, within = bar_range(period, scope.within)
        names = scope.patterns
        if scope.has_patterns:
            with closing(open_tables(self._tables)) as tables:
                # An empty selection would mean all tickers, whereas a pattern equals none.
                names = tuple(traded_times(tables, scope.patterns, within)) or scope.patterns
        with closing(FollowedCatalog(self._tables)) as catalog, storage_errors("opening the tables"):
            check_selected_files_intact(catalog, names, within)
        return BarSelection(self.spark, self._tables.catalog_name, names, seconds, within)


def _quote_join(markouts: _Markouts, mid_of: str | None) -> QuoteJoin:
    horizons = checked_markouts([markouts] if isinstance(markouts, str | timedelta) else markouts)
    if mid_of is not None and not horizons:
        raise SettingsError("expected markouts with mid_of, got none; add some, such as markouts='1s'")
    return QuoteJoin(with_quote=True, markouts=horizons, mid_of=None if mid_of is None else typed_ticker(mid_of))
