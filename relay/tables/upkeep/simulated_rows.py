"""Marks a simulated platform's tickers as imported, and removes their simulated rows, beside the running jobs."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import partial

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.expressions import And, BooleanExpression
from pyiceberg.expressions.parser import parse

from relay.model.evidence import SpanSource
from relay.model.intervals import IntervalSet
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range
from relay.tables.catalog import storage_errors
from relay.tables.filters import tickers_filter
from relay.tables.rows.deleted import subtract_from_coverage
from relay.tables.rows.imported import MARK_PREFIX, MARKED_TABLES, ImportMark, import_marks
from relay.tables.schema import COVERAGE_TABLE, OHLC_TABLE, SPANS_TABLE, TICKS_TABLE
from relay.tables.upkeep.rewrites import Removal, TableRewriter

__all__ = ["SimulatedRows"]

_LOGGED = parse("log_partition >= 0")
_IMPORTED = parse("log_partition < 0")
"""Matches imported rows, the only ones without a position in the event log."""


class SimulatedRows(TableRewriter):
    """Flags tickers as imported and removes their simulated rows, on a platform with simulated data."""

    def marks(self) -> dict[str, ImportMark]:
        """Return the import flags by ticker. They are read from ``market.ohlc``, which is flagged last."""
        return import_marks(self._table(OHLC_TABLE).properties)

    def mark(self, marks: Mapping[str, ImportMark]) -> None:
        """Flag tickers as imported, so that the jobs no longer store their simulated rows."""
        properties = {MARK_PREFIX + ticker: mark.text() for ticker, mark in marks.items()}
        if marks:
            for name in sorted(MARKED_TABLES, key=OHLC_TABLE.__eq__):
                self._commit(name, properties=properties)

    def clear_import_marks(self, tickers: Iterable[str]) -> None:
        """Let the jobs store these tickers again, because the log carries real data of them."""
        names = {MARK_PREFIX + ticker for ticker in tickers}
        for name in sorted(MARKED_TABLES, key=OHLC_TABLE.__eq__):
            self._commit(name, unset=names, is_due=lambda table: not names.isdisjoint(table.properties))

    def imported(self) -> dict[str, ImportMark]:
        """Scan the tables, and return an import flag for each ticker that has imported rows."""
        found: dict[str, ImportMark] = {}
        with storage_errors("looking for imported rows"):
            for batch in self._table(OHLC_TABLE).scan(_IMPORTED, ("ticker",)).to_arrow_batch_reader():
                found |= dict.fromkeys(pc.unique(batch["ticker"]).to_pylist(), ImportMark())
            for batch in self._table(TICKS_TABLE).scan(_IMPORTED, ("ticker", "time_ns")).to_arrow_batch_reader():
                bounds = pa.table(batch).group_by("ticker").aggregate([("time_ns", "min"), ("time_ns", "max")])
                for row in bounds.to_pylist():
                    mark = found.get(row["ticker"], ImportMark())
                    found[row["ticker"]] = mark.with_trades(row["time_ns_min"], row["time_ns_max"])
        return found

    def count(self, ticker: str, names: Sequence[str] = (OHLC_TABLE, TICKS_TABLE)) -> dict[str, int]:
        """Return how many rows of a ticker were not imported, by table."""
        counts = {}
        with storage_errors("counting simulated rows"):
            for name in names:
                batches = self._table(name).scan(_logged_rows_filter(ticker), ("ticker",)).to_arrow_batch_reader()
                counts[name] = sum(map(len, batches))
        return counts

    def remove(self, ticker: str) -> None:
        """Remove every row of a marked ticker that was not imported. Can be repeated after an interruption."""
        own = tickers_filter([ticker])
        removals = {
            name: Removal(_logged_rows_filter(ticker), partial(_drop_simulated, name, ticker, {}))
            for name in MARKED_TABLES
        }
        removals[COVERAGE_TABLE] = Removal(
            own, partial(_drop_simulated, COVERAGE_TABLE, ticker, self._simulated_times(ticker))
        )
        removals[SPANS_TABLE] = Removal(own, partial(_drop_simulated, SPANS_TABLE, ticker, {}))
        self._remove(removals)

    def _simulated_times(self, ticker: str) -> dict[int, IntervalSet]:
        """Return the time of a ticker's simulated bars, by period. Imports of 0.2.0 marked that time as covered."""
        with storage_errors("reading market.ohlc"):
            bars = self._table(OHLC_TABLE).scan(_logged_rows_filter(ticker), ("period_seconds", "start")).to_arrow()
        times: dict[int, IntervalSet] = {}
        starts_us = bars["start"].cast(pa.int64()).to_pylist()
        for period, start_us in sorted(zip(bars["period_seconds"].to_pylist(), starts_us, strict=True)):
            start_ns = start_us * 1_000
            times.setdefault(period, IntervalSet()).add_span(start_ns, start_ns + period * SECOND_NS - 1)
        return times


def _logged_rows_filter(ticker: str) -> BooleanExpression:
    return And(tickers_filter([ticker]), _LOGGED)


def _drop_simulated(name: str, ticker: str, unknown: Mapping[int, IntervalSet], rows: pa.Table) -> pa.Table:
    is_imported = pc.field("source") == str(SpanSource.IMPORT) if name == SPANS_TABLE else pc.field("log_partition") < 0
    kept = rows.filter((pc.field("ticker") != ticker) | is_imported)
    cuts = {(ticker, period): [Range(a, b + 1) for a, b in times.spans] for period, times in unknown.items()}
    return (
        subtract_from_coverage(kept, lambda row: cuts.get((row["ticker"], row["period_seconds"]), ())) if cuts else kept
    )
