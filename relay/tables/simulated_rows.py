"""Marks a simulated platform's tickers as imported, and removes their simulated rows, beside the running jobs."""

from __future__ import annotations

import contextlib
import uuid
from collections.abc import Iterable, Mapping, Sequence

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.exceptions import CommitFailedException
from pyiceberg.expressions import AlwaysTrue, And, BooleanExpression
from pyiceberg.expressions.parser import parse
from pyiceberg.io.pyarrow import ArrowScan
from pyiceberg.manifest import DataFile
from pyiceberg.table import FileScanTask, Table

from relay.errors import RetryableError
from relay.protocol.evidence import SpanSource
from relay.protocol.intervals import IntervalSet
from relay.protocol.periods import NANOSECONDS
from relay.tables.bulk import BULK_WRITE_PROPERTY
from relay.tables.catalog import TableSettings, ensure_tables, open_catalog, storage_errors
from relay.tables.data_files import write_files
from relay.tables.filters import tickers_filter
from relay.tables.imported import MARK_PREFIX, MARKED_TABLES, ImportMark, import_marks
from relay.tables.schema import COVERAGE_TABLE, NAMESPACE, OHLC_TABLE, SPANS_TABLE, TABLE_COLUMNS, TICKS_TABLE, fitted
from relay.tables.transaction import LeanTransaction

__all__ = ["SimulatedRows"]

_TRIES = 20
_FILES_PER_COMMIT = 100
_LOGGED, _IMPORTED = parse("log_partition >= 0"), parse("log_partition < 0")
"""Only imported rows have no place in the event log."""


class SimulatedRows:
    """Opens the catalog of a platform whose event log carries simulated data."""

    def __init__(self, settings: TableSettings) -> None:
        self._catalog = open_catalog(settings)
        with storage_errors("creating the tables"):
            ensure_tables(self._catalog)

    def marks(self) -> dict[str, ImportMark]:
        """Return the marks that every table has."""
        return import_marks(self._table(OHLC_TABLE).properties)

    def mark(self, marks: Mapping[str, ImportMark]) -> None:
        """Set marks; from then on the jobs store nothing simulated of these tickers."""
        properties = {MARK_PREFIX + ticker: mark.text() for ticker, mark in marks.items()}
        for name in sorted(MARKED_TABLES, key=OHLC_TABLE.__eq__) if marks else ():
            self._commit(name, properties=properties)

    def unmark(self, tickers: Iterable[str]) -> None:
        """Let the jobs store these tickers again, because the log carries real data of them."""
        names = {MARK_PREFIX + ticker for ticker in tickers}
        for table in map(self._table, sorted(MARKED_TABLES, key=OHLC_TABLE.__eq__)):
            if found := names & table.properties.keys():
                with storage_errors("removing the marks of imported tickers"), table.transaction() as change:
                    change.remove_properties(*found)

    def imported(self) -> dict[str, ImportMark]:
        """Return marks for the tickers that have imported rows, found from the rows."""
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

    def count(self, ticker: str) -> dict[str, int]:
        """Return how many bars and ticks of a ticker were not imported, by table."""
        counts = {}
        with storage_errors("counting simulated rows"):
            for name in (OHLC_TABLE, TICKS_TABLE):
                batches = self._table(name).scan(_logged(ticker), ("ticker",)).to_arrow_batch_reader()
                counts[name] = sum(map(len, batches))
        return counts

    def remove(self, ticker: str) -> None:
        """Remove every row of a marked ticker that was not imported. Can be repeated after an interruption."""
        # Coverage goes first, because covered implies visible.
        self._rewrite(COVERAGE_TABLE, ticker, tickers_filter([ticker]), self._simulated_times(ticker))
        for name in MARKED_TABLES:
            if name != COVERAGE_TABLE:
                self._rewrite(name, ticker, tickers_filter([ticker]) if name == SPANS_TABLE else _logged(ticker), {})

    def _simulated_times(self, ticker: str) -> dict[int, IntervalSet]:
        """An import of 0.2.0 covered the simulated bars that it left in place; without them that time is unknown."""
        with storage_errors("reading market.ohlc"):
            bars = self._table(OHLC_TABLE).scan(_logged(ticker), ("period_seconds", "start")).to_arrow()
        times: dict[int, IntervalSet] = {}
        starts_us = bars["start"].cast(pa.int64()).to_pylist()
        for period, start_us in sorted(zip(bars["period_seconds"].to_pylist(), starts_us, strict=True)):
            start_ns = start_us * 1_000
            times.setdefault(period, IntervalSet()).add_span(start_ns, start_ns + period * NANOSECONDS - 1)
        return times

    def _rewrite(self, name: str, ticker: str, matching: BooleanExpression, unknown: Mapping[int, IntervalSet]) -> None:
        """Files are rewritten before their commit starts, which otherwise could never win against a busy job."""
        for _ in range(_TRIES):
            with storage_errors(f"removing simulated rows from market.{name}"):
                table = self._table(name)
                tasks = list(table.scan(matching).plan_files())
                parts = (tasks[at : at + _FILES_PER_COMMIT] for at in range(0, len(tasks), _FILES_PER_COMMIT))
                changes = (_rewritten(table, name, part, ticker, unknown) for part in parts)
                if all(not old or self._commit(name, old=old, new=new, matching=matching) for old, new in changes):
                    return
        raise _busy(name)

    def _commit(
        self,
        name: str,
        *,
        properties: Mapping[str, str] | None = None,
        old: Sequence[DataFile] = (),
        new: Sequence[DataFile] = (),
        matching: BooleanExpression | None = None,
    ) -> bool:
        """Return False, with nothing committed, if another writer has replaced one of the old files."""
        for _ in range(_TRIES):
            with storage_errors(f"committing to market.{name}"), contextlib.suppress(CommitFailedException):
                table = self._table(name)
                live = {task.file.file_path for task in table.scan(matching).plan_files()} if matching else set()
                if any(file.file_path not in live for file in old):
                    return False
                with LeanTransaction(table) as change:
                    # Even without files: only a new snapshot makes a concurrent commit fail.
                    update = change.update_snapshot()
                    with update.overwrite() if old else update.fast_append() as snapshot:
                        for file in old:
                            snapshot.delete_data_file(file)
                        for file in new:
                            snapshot.append_data_file(file)
                    change.set_properties({**(properties or {}), BULK_WRITE_PROPERTY: uuid.uuid4().hex})
                return True
        raise _busy(name)

    def _table(self, name: str) -> Table:
        with storage_errors(f"opening market.{name}"):
            return self._catalog.load_table((NAMESPACE, name))


def _logged(ticker: str) -> BooleanExpression:
    return And(tickers_filter([ticker]), _LOGGED)


def _busy(name: str) -> RetryableError:
    return RetryableError(f"other writers kept changing market.{name}; try again, or stop the platform first")


def _rewritten(
    table: Table, name: str, tasks: Sequence[FileScanTask], ticker: str, unknown: Mapping[int, IntervalSet]
) -> tuple[list[DataFile], list[DataFile]]:
    """Return the files that change, and those that replace them."""
    old, new = [], list[DataFile]()
    for task in tasks:
        scan = ArrowScan(table.metadata, table.io, table.schema(), AlwaysTrue())
        rows = fitted(scan.to_table([task]), TABLE_COLUMNS[name])
        is_imported = (
            pc.field("source") == str(SpanSource.IMPORT) if name == SPANS_TABLE else pc.field("log_partition") < 0
        )
        kept = rows.filter((pc.field("ticker") != ticker) | is_imported)
        if unknown:
            kept = _uncovered(kept, ticker, unknown)
        if not kept.equals(rows):
            old.append(task.file)
            new += write_files(table.metadata, kept, table.io)
    return old, new


def _uncovered(coverage: pa.Table, ticker: str, unknown: Mapping[int, IntervalSet]) -> pa.Table:
    rows = coverage.to_pylist()
    for row in rows:
        if row["ticker"] == ticker and (times := unknown.get(row["period_seconds"])):
            left = (part for span in row["covered"] for part in times.absent(span["start_ns"], span["end_ns"] - 1))
            row["covered"] = [{"start_ns": first, "end_ns": last + 1} for first, last in left]
    return pa.Table.from_pylist(rows, coverage.schema)
