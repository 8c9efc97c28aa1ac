"""Stops the simulation of a ticker before real rows of it are stored."""

from __future__ import annotations

from relay.tables import TableSettings
from relay.tables.folder_source import FolderSource
from relay.tables.rows.imported import ImportMark
from relay.tables.schema import OHLC_TABLE, SERIES_TABLES, TICKS_TABLE
from relay.tables.upkeep.simulated_rows import SimulatedRows
from spark_jobs.imports.report import ImportReport, SimulatedCounts

__all__ = ["SimulatedTicker"]


class SimulatedTicker:
    """A ticker whose prices the platform invents unless it is marked as imported."""

    def __init__(self, tables: TableSettings, ticker: str, source: FolderSource) -> None:
        self._rows = SimulatedRows(tables)
        self._ticker = ticker
        self._source = source
        self._mark = self._rows.marks().get(ticker)

    @property
    def is_simulation_stopped(self) -> bool:
        """Whether an earlier import has stopped the ticker's simulation and left no rows to remove."""
        return self._mark is not None and (self._mark.is_clean or self._source.is_mixed)

    def claim(self, report: ImportReport) -> SimulatedCounts:
        """Stop the simulation of the ticker and remove its simulated rows, unless the folder may hold real ones."""
        ticker = self._ticker
        mark = self._mark or ImportMark()
        for file in report.files:
            if file.kind == "trades":
                mark = mark.with_trades(file.first_ns, file.last_ns)
        if mark != self._mark:
            self._rows.mark({ticker: mark})
        if mark.is_clean:
            return SimulatedCounts()
        counts = self._rows.count(ticker, (OHLC_TABLE, *SERIES_TABLES))
        if not self._source.is_mixed:
            self._rows.remove(ticker)
            self._rows.mark({ticker: mark._replace(is_clean=True)})
        others = sum(counts[name] for name in SERIES_TABLES if name != TICKS_TABLE)
        return SimulatedCounts(counts[OHLC_TABLE], counts[TICKS_TABLE], not self._source.is_mixed, others)
