"""Reads of the tables by PyIceberg: bounds are pushed down, so that only matching files are opened."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from functools import cached_property

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.expressions import AlwaysTrue, And, BooleanExpression
from pyiceberg.table import Table

from relay.model.candles.comparison import Bar
from relay.model.kinds.kind import Kind
from relay.model.market_names import matches_search
from relay.model.ranges import Range, intersect
from relay.model.times import TIME_NS_MAX
from relay.protocol.recordings import BARS
from relay.protocol.v1 import market_pb2
from relay.tables.catalog import TableSettings, open_table, storage_errors
from relay.tables.check_results import CheckResult
from relay.tables.commits.scan_cache import read_cached
from relay.tables.filters import (
    bars_coverage_filter,
    bars_filter,
    coverage_filter,
    equal_filter,
    jobs_filter,
    markets_filter,
    multi_ticker_bars_filter,
    since_filter,
    ticker_bars_filter,
    tickers_filter,
    union,
)
from relay.tables.offsets import HISTORY_JOB, SourceOffsets, covered_offsets, stored_offsets
from relay.tables.port import TableReader
from relay.tables.read.catalog_file import FollowedCatalog
from relay.tables.read.comparison_reads import ComparisonReads
from relay.tables.read.scans import read_scan
from relay.tables.read.series_reads import count_bars_of, coverage_of
from relay.tables.rows.coverage import (
    PREMATURE_FIELDS,
    SERIES_FIELDS,
    UNPROVEN_FIELDS,
    SeriesCoverage,
    coverage_by_series,
    coverage_row,
    premature_ranges,
    series_coverage,
    unproven_ranges,
)
from relay.tables.rows.deleted import deletions
from relay.tables.rows.imported import import_marks
from relay.tables.rows.markets import market_of_row
from relay.tables.rows.merge import BAR_NUMBERS, fetched_mask, latest_tick_bars, paired_bars, series_spans
from relay.tables.rows.provisional_candles import candles_by_minute
from relay.tables.rows.tickers import rows_by_ticker
from relay.tables.schema import (
    COVERAGE_COLUMNS,
    COVERAGE_TABLE,
    OHLC_COLUMNS,
    OHLC_KEY,
    OHLC_TABLE,
    QUARANTINE_TABLE,
    STORED_TIME,
    SYMBOL_CHANGES_TABLE,
    SYMBOL_COLUMNS,
    SYMBOL_TABLE,
    TICK_BARS_COLUMNS,
    TICK_BARS_TABLE,
    conform_to_schema,
)
from relay.tables.store.imported_markets import ImportedMarkets
from relay.tables.values import CoverageRow, FeedRange, PrematureRange, SeriesRange
from relay.tables.verify.bar_pairs import disputed_pairs
from relay.tables.verify.files import check_data_files
from relay.tables.verify.stored import read_verdicts

__all__ = ["LocalTableReader", "open_tables"]

_JOB_FIELDS = tuple(name for name in COVERAGE_COLUMNS.names if name != "provisional_candles")


def open_tables(settings: TableSettings) -> LocalTableReader:
    """Open the tables for reading; they need not exist yet."""
    return LocalTableReader(FollowedCatalog(settings))


class LocalTableReader(ComparisonReads, TableReader):
    """A :class:`~relay.tables.port.TableReader` over an Iceberg catalog. One thread at a time."""

    @property
    def catalog_changes(self) -> int:
        return self._catalog.changes

    def coverage_of(self, wanted: Sequence[SeriesRange]) -> Sequence[Sequence[Range]]:
        with storage_errors("reading market.coverage"):
            return coverage_of(open_table(self._catalog.current(), COVERAGE_TABLE), wanted)

    def count_bars_of(self, wanted: Sequence[SeriesRange]) -> Sequence[int]:
        with storage_errors("reading market.ohlc"):
            return count_bars_of(open_table(self._catalog.current(), OHLC_TABLE), wanted)

    def series_coverage(self, ticker: str, period_seconds: int, *, within: Range) -> SeriesCoverage:
        rows = self._coverage_rows(coverage_filter(ticker, period_seconds, within), SERIES_FIELDS)
        return series_coverage(rows, period_seconds, within)

    def coverage_by_ticker(self, period_seconds: int, *, since_ns: int) -> dict[str, SeriesCoverage]:
        """Return :meth:`series_coverage` of each ticker that has any from a time on, from one scan."""
        matching = And(equal_filter("period_seconds", period_seconds), since_filter("covered_to", since_ns))
        rows = self._coverage_rows(matching, ("ticker", "period_seconds", *SERIES_FIELDS))
        found = coverage_by_series(rows, Range(since_ns, TIME_NS_MAX))
        return {ticker: coverage for (ticker, _), coverage in found.items()}

    def provisional_candles(self, tickers: Sequence[str], *, since_ns: int) -> dict[str, dict[int, Bar | None]]:
        """Return some tickers' provisional candles of a minute by their start, also where a bar from trades is kept."""
        names = "ticker", "fetched_at_ns", "provisional", "provisional_candles"
        rows = self._coverage_rows(since_filter("covered_to", since_ns), names)
        rows = rows.filter(pc.field("provisional_candles").is_valid() & pc.field("ticker").isin(tickers))
        rows = rows.sort_by("ticker")
        return {ticker: candles_by_minute(rows[own].to_pylist()) for ticker, own in rows_by_ticker(rows)}

    def premature_ranges(self, *, settling_seconds: int | None = None) -> Sequence[PrematureRange]:
        return premature_ranges(self._coverage_rows(AlwaysTrue(), PREMATURE_FIELDS), settling_seconds=settling_seconds)

    def unproven_ranges(self) -> Sequence[PrematureRange]:

        def starts_ns(ticker: str, period_seconds: int, within: Range) -> Sequence[int]:
            starts = self._read_bar_starts(ticker, period_seconds, within).cast(pa.int64()).sort()
            return [start_us * 1000 for start_us in starts.to_pylist()]

        return unproven_ranges(self._coverage_rows(AlwaysTrue(), UNPROVEN_FIELDS), starts_ns)

    def job_coverage(self, job_ids: Sequence[str]) -> Sequence[CoverageRow]:
        found = self._coverage_rows(jobs_filter(job_ids), _JOB_FIELDS)
        return [coverage_row(row) for row in found.to_pylist()]

    def log_reached(self, cluster_id: str, topic_id: str) -> Mapping[int, int]:
        """Return the offset of each partition up to which every batch is in ``market.coverage``.

        The result is the furthest offset of three tables. Besides coverage itself, the quarantine table counts because
        it is committed after coverage. Bars made from ticks add no coverage rows, so each commit of their table records
        how far coverage is complete.
        """
        reached = SourceOffsets(HISTORY_JOB, cluster_id, topic_id)
        with storage_errors("reading how far the tables have come"):
            for name in (QUARANTINE_TABLE, COVERAGE_TABLE):
                table = open_table(self._catalog.current(), name)
                if table is not None:
                    stored = stored_offsets(table, job=HISTORY_JOB, cluster_id=cluster_id, topic_id=topic_id)
                    reached = reached.advanced(stored.end_offsets)
            table = open_table(self._catalog.current(), TICK_BARS_TABLE)
            if table is not None:
                covered = covered_offsets(table, job=HISTORY_JOB, cluster_id=cluster_id, topic_id=topic_id)
                reached = reached.advanced(covered.end_offsets)
        return reached.end_offsets

    def bars_snapshot_id(self) -> int:
        with storage_errors("reading market.ohlc"):
            table = open_table(self._catalog.current(), OHLC_TABLE)
        snapshot = table.current_snapshot() if table is not None else None
        return snapshot.snapshot_id if snapshot is not None else 0

    def imported_tickers(self) -> frozenset[str]:
        with storage_errors("reading market.ohlc"):
            table = open_table(self._catalog.current(), OHLC_TABLE)
        return frozenset(import_marks(table.properties) if table is not None else ())

    def stored_periods(self, ticker: str, *, within: Range) -> list[int]:
        rows = self._coverage_rows(bars_coverage_filter(ticker, within), ("period_seconds",))
        return sorted(pc.unique(rows["period_seconds"]).to_pylist())

    def has_bars(self, ticker: str) -> bool:
        """Return whether any bar of a ticker is stored, of whatever period."""
        return self.has_rows(OHLC_TABLE, ticker)

    def count_bars(self, ticker: str, period_seconds: int, *, within: Range) -> int:
        return len(self._read_bar_starts(ticker, period_seconds, within))

    def nth_bar_start_ns(self, ticker: str, period_seconds: int, *, within: Range, n: int) -> int | None:
        if n == 1:
            with storage_errors("reading market.ohlc"):
                if (table := open_table(self._catalog.current(), OHLC_TABLE)) is None:
                    return None
                batches = table.scan(bars_filter(ticker, period_seconds, within), ("start",)).to_arrow_batch_reader()
                return min((pc.min(batch["start"]).value * 1000 for batch in batches if len(batch)), default=None)
        starts = self._read_bar_starts(ticker, period_seconds, within)
        if len(starts) < n:
            return None
        ordered = starts.take(pc.array_sort_indices(starts))
        return int(ordered[n - 1].cast(pa.int64()).as_py()) * 1000

    def read_bars(
        self,
        ticker: str,
        period_seconds: int,
        *,
        within: Range,
        limit: int | None = None,
        snapshot_id: int | None = None,
    ) -> pa.Table:
        with storage_errors("reading market.ohlc"):
            table = open_table(self._catalog.current(), OHLC_TABLE)
            if table is None or not within:
                return OHLC_COLUMNS.empty_table()
            bars = _bars(table, bars_filter(ticker, period_seconds, within), _snapshot_id_to_read(table, snapshot_id))
        return bars if limit is None else bars.slice(0, limit)

    def read_bars_of(self, tickers: Sequence[str], period_seconds: int, *, within: Range) -> pa.Table:
        with storage_errors("reading market.ohlc"):
            if (table := open_table(self._catalog.current(), OHLC_TABLE)) is None:
                return OHLC_COLUMNS.empty_table()
            scan = table.scan(row_filter=multi_ticker_bars_filter(tickers, period_seconds, within))
            bars = read_scan(scan, OHLC_COLUMNS, order_by="start")
        return bars.sort_by([("ticker", "ascending"), ("start", "ascending")])

    def bar_fetches(self, tickers: Sequence[str], period_seconds: int, *, within: Range) -> pa.Table:
        """Return whether and when the bars of some tickers were fetched, by start, from one scan."""
        columns = pa.schema(map(OHLC_COLUMNS.field, (*OHLC_KEY, "is_fetched", "fetched_at_ns")))
        with storage_errors("reading market.ohlc"):
            if (table := open_table(self._catalog.current(), OHLC_TABLE)) is None:
                return columns.empty_table()
            scan = table.scan(row_filter=multi_ticker_bars_filter(tickers, period_seconds, within))
            return read_scan(scan, columns, order_by="start").sort_by("start")

    def read_bars_since(
        self,
        ticker: str,
        period_seconds: int,
        *,
        within: Range,
        limit: int | None = None,
        snapshot_ids: Sequence[int] = (),
    ) -> tuple[pa.Table, int, Sequence[int]]:
        with storage_errors("reading market.ohlc"):
            table = open_table(self._catalog.current(), OHLC_TABLE)
            head = table.current_snapshot() if table is not None else None
            if table is None or head is None:
                return OHLC_COLUMNS.empty_table(), 0, list(snapshot_ids)
            known = _ancestry(table, head.snapshot_id)
            bars = _bars(table, bars_filter(ticker, period_seconds, within), head.snapshot_id)
        bars = bars if limit is None else bars.slice(0, limit)
        return bars, head.snapshot_id, [reported for reported in snapshot_ids if reported not in known]

    def last_tick_bars(self, ticker: str, period_seconds: int, starts_ns: Sequence[int]) -> pa.Table:
        """Return the last revision of the bars made from ticks that have these starts, ascending by start.

        Args:
            starts_ns: nanoseconds since the epoch; a start that was never made has no row.

        Returns:
            Rows in the columns of ``market.tick_bars``.
            They reflect all log records before an earlier result of :meth:`offsets`. Later records are in the log.
        """
        keys = pa.table(
            {
                "ticker": pa.repeat(pa.scalar(ticker), len(starts_ns)),
                "period_seconds": pa.repeat(pa.scalar(period_seconds, pa.int32()), len(starts_ns)),
                "start": pa.array([start_ns // 1000 for start_ns in starts_ns], pa.int64()).cast(STORED_TIME),
            }
        )
        return self.last_tick_bars_of(keys)

    def last_tick_bars_of(self, keys: pa.Table) -> pa.Table:
        """Return the same as :meth:`last_tick_bars` for bars of many tickers and periods, in one scan, sorted by key.

        Args:
            keys: columns ticker, period_seconds (int32) and start (as stored).
        """
        keys = conform_to_schema(keys, pa.schema([TICK_BARS_COLUMNS.field(name) for name in OHLC_KEY])).sort_by(
            [(name, "ascending") for name in OHLC_KEY]
        )
        with storage_errors("reading market.tick_bars"):
            table = open_table(self._catalog.current(), TICK_BARS_TABLE)
            if table is None or len(keys) == 0:
                return TICK_BARS_COLUMNS.empty_table()
            matching = union(multi_ticker_bars_filter(*span) for span in series_spans(keys))
            found = conform_to_schema(table.scan(row_filter=matching).to_arrow(), TICK_BARS_COLUMNS)
        wanted = found.join(keys, keys=list(OHLC_KEY), join_type="left semi")
        return latest_tick_bars(conform_to_schema(wanted, TICK_BARS_COLUMNS))

    def tick_bars_within(self, ticker: str, period_seconds: int, *, within: Range) -> pa.Table:
        """Return the last revision of each bar made from ticks, of a ticker and period, that starts in a range."""
        with storage_errors("reading market.tick_bars"):
            table = open_table(self._catalog.current(), TICK_BARS_TABLE)
            if table is None:
                return TICK_BARS_COLUMNS.empty_table()
            found = table.scan(row_filter=multi_ticker_bars_filter([ticker], period_seconds, within)).to_arrow()
        return latest_tick_bars(conform_to_schema(found, TICK_BARS_COLUMNS))

    def disagreements(self, ticker: str, *, within: Range) -> pa.Table:
        matching = ticker_bars_filter(ticker, within)
        sides = []
        for name, columns in ((TICK_BARS_TABLE, TICK_BARS_COLUMNS), (OHLC_TABLE, OHLC_COLUMNS)):
            with storage_errors(f"reading market.{name}"):
                table = open_table(self._catalog.current(), name)
                rows = columns.empty_table() if table is None else table.scan(row_filter=matching).to_arrow()
            sides.append(conform_to_schema(rows, columns))
        made = latest_tick_bars(sides[0])
        stored = sides[1]
        names = [*OHLC_KEY, *BAR_NUMBERS]
        complete = made.filter(pc.invert(made["incomplete"]))
        fetched = stored.filter(fetched_mask(stored))
        return disputed_pairs(self, paired_bars(complete.select(names), fetched.select(names)))

    def offsets(self, name: str, *, job: str, cluster_id: str, topic_id: str) -> SourceOffsets:
        """Return the log offsets up to which a job has stored a topic in a table; empty if it has stored nothing.

        Args:
            job: the job that writes the table (:data:`~relay.tables.offsets.HISTORY_JOB` for bars made from ticks).
            cluster_id, topic_id: which log the offsets are of.
        """
        with storage_errors(f"reading how far market.{name} has come"):
            table = open_table(self._catalog.current(), name)
            if table is None:
                return SourceOffsets(job, cluster_id, topic_id)
            return stored_offsets(table, job=job, cluster_id=cluster_id, topic_id=topic_id)

    def check_data_files(self, kind: Kind, tickers: Sequence[str], *, within: Range) -> list[CheckResult]:
        with storage_errors(f"checking the files of market.{kind.storage.table}"):
            return check_data_files(open_table(self._catalog.current(), kind.storage.table), kind, tickers, within)

    def read_verdicts(
        self,
        pattern: str,
        *,
        within: Range,
        verdict: str = "",
        names: Sequence[str] = (),
        allowed: Sequence[str] = ("*",),
    ) -> pa.Table:
        return read_verdicts(self._catalog.current(), pattern, within, verdict=verdict, names=names, allowed=allowed)

    def close(self) -> None:
        """Close the catalog's connections."""
        self._catalog.close()

    def markets(
        self, *, ticker: str = "", exchange: str = "", text: str = "", limit: int = 100
    ) -> tuple[Sequence[market_pb2.Market], int]:
        with storage_errors("reading market.symbol_metadata"):
            table = open_table(self._catalog.current(), SYMBOL_TABLE)
            snapshot = table.current_snapshot() if table is not None else None
            if table is None or snapshot is None:
                return [], 0
            found = table.scan(row_filter=markets_filter(ticker, exchange)).to_arrow()
        found = conform_to_schema(found, SYMBOL_COLUMNS).sort_by("ticker")
        if text:
            names = zip(found["ticker"].to_pylist(), found["native_symbol"].to_pylist(), strict=True)
            found = found.filter(pa.array([matches_search(text, *pair) for pair in names], pa.bool_()))
        return [market_of_row(row) for row in found.slice(0, limit).to_pylist()], snapshot.snapshot_id

    def deleted_of(self, wanted: Sequence[SeriesRange | FeedRange]) -> Sequence[Sequence[Range]]:
        with storage_errors("reading market.coverage"):
            table = open_table(self._catalog.current(), COVERAGE_TABLE)
        found = [one for one in deletions(table.properties if table else {}).values() if not one.deleted_source]
        if not found:
            return [[] for _ in wanted]

        def blocked_ranges(asked: SeriesRange | FeedRange) -> list[Range]:
            kind, period = (asked.kind, 0) if isinstance(asked, FeedRange) else (BARS, asked.period_seconds)
            own = (one for one in found if one.concerns(asked.ticker, kind, period))
            return [span for one in own for span in one.blocked_ranges(kind, period)]

        return [intersect(asked.within, blocked_ranges(asked)) for asked in wanted]

    def imported_markets(self) -> frozenset[str]:
        return self._imported_markets.tickers(self._catalog.current())

    @cached_property
    def _imported_markets(self) -> ImportedMarkets:
        return ImportedMarkets()

    def market_changes(self, ticker: str) -> Sequence[market_pb2.Market]:
        return [market_of_row(row) for row in self._read_symbol_changes(tickers_filter([ticker])).to_pylist()]

    def market_changes_of(self, tickers: Sequence[str]) -> Sequence[market_pb2.Market]:
        return [market_of_row(row) for row in self._read_symbol_changes(tickers_filter(tickers)).to_pylist()]

    def markets_at(
        self, at_ns: int, *, exchange: str = "", allowed: Sequence[str] = ("*",)
    ) -> Sequence[market_pb2.Market]:
        changes = self._read_symbol_changes(markets_filter("", exchange))
        firsts: dict[str, int] = {}
        lasts: dict[str, int] = {}
        pairs = zip(changes["ticker"].to_pylist(), changes["valid_from_ns"].to_pylist(), strict=True)
        for index, (ticker, from_ns) in enumerate(pairs):
            firsts.setdefault(ticker, index)
            if from_ns <= at_ns:
                lasts[ticker] = index
        wanted = [ticker for ticker in firsts if any(fnmatchcase(ticker, pattern) for pattern in allowed)]
        kept = {index for ticker in wanted for index in (firsts[ticker], lasts.get(ticker, firsts[ticker]))}
        return [market_of_row(row) for row in changes.take(pa.array(sorted(kept), pa.int64())).to_pylist()]

    def _read_symbol_changes(self, matching: BooleanExpression) -> pa.Table:
        with storage_errors("reading market.symbol_changes"):
            table = open_table(self._catalog.current(), SYMBOL_CHANGES_TABLE)
            if table is None:
                return SYMBOL_COLUMNS.empty_table()
            found = table.scan(row_filter=matching).to_arrow()
        order = ("valid_from_ns", "updated_at_ns", "log_partition", "log_offset")
        return conform_to_schema(found, SYMBOL_COLUMNS).sort_by([(name, "ascending") for name in order])

    def _coverage_rows(self, matching: BooleanExpression, fields: tuple[str, ...]) -> pa.Table:
        columns = pa.schema([COVERAGE_COLUMNS.field(name) for name in fields])
        with storage_errors("reading market.coverage"):
            table = open_table(self._catalog.current(), COVERAGE_TABLE)
            return columns.empty_table() if table is None else read_cached(table, matching, columns)

    def _read_bar_starts(self, ticker: str, period_seconds: int, within: Range) -> pa.Array:
        with storage_errors("reading market.ohlc"):
            table = open_table(self._catalog.current(), OHLC_TABLE)
            if table is None or not within:
                return pa.array([], pa.timestamp("us", tz="UTC"))
            found = table.scan(
                row_filter=bars_filter(ticker, period_seconds, within), selected_fields=("start",)
            ).to_arrow()
        return found["start"].combine_chunks()


def _snapshot_id_to_read(table: Table, wanted: int | None) -> int | None:
    """Return None, meaning the head, if it descends from the wanted snapshot or that is gone; else the wanted id."""
    head = table.current_snapshot()
    if not wanted or head is None or head.snapshot_id == wanted:
        return None
    parent_of = {s.snapshot_id: s.parent_snapshot_id for s in table.metadata.snapshots}
    cursor: int | None = head.snapshot_id
    while cursor is not None:
        if cursor == wanted:
            return None
        cursor = parent_of.get(cursor)
    return wanted if wanted in parent_of else None


def _ancestry(table: Table, snapshot_id: int) -> set[int]:
    parent_of = {s.snapshot_id: s.parent_snapshot_id for s in table.metadata.snapshots}
    found: set[int] = set()
    cursor: int | None = snapshot_id
    while cursor is not None:
        found.add(cursor)
        cursor = parent_of.get(cursor)
    return found


def _bars(table: Table, matching: BooleanExpression, snapshot_id: int | None) -> pa.Table:
    """Return bars by start. They need sorting only where files overlap."""
    bars = read_scan(table.scan(row_filter=matching, snapshot_id=snapshot_id), OHLC_COLUMNS, order_by="start")
    starts = bars["start"]
    if len(bars) < 2 or pc.all(pc.less(starts.slice(0, len(bars) - 1), starts.slice(1))).as_py():
        return bars
    return bars.sort_by("start")
