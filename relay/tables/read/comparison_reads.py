"""The local reads that comparisons of an asset's markets need."""

from __future__ import annotations

from collections.abc import Sequence
from fnmatch import fnmatchcase

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.expressions import AlwaysTrue

from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import FUNDING, KINDS
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range
from relay.tables.catalog import open_table, storage_errors
from relay.tables.commits.scan_cache import read_cached
from relay.tables.read.feed_reads import FeedReads
from relay.tables.read.minutes import SUMMARIZED_KINDS, read_minutes
from relay.tables.rows.tickers import rows_by_ticker
from relay.tables.schema import ASSETS_TABLE, MINUTES_READ_COLUMNS, MINUTES_TABLE, RECORDED_TABLE, TABLE_COLUMNS

__all__ = ["ComparisonReads"]

_SETTLEMENT_COLUMNS = ("ticker", "number", "time_ns", "rate", "interval_seconds", "is_special")


class ComparisonReads(FeedReads):
    """That part of ``LocalTableReader``. ``TableReader`` documents the reads."""

    def read_asset_mapping(self, *, allowed: Sequence[str] = ("*",)) -> pa.Table:
        return self._whole_table(ASSETS_TABLE, allowed)

    def read_recording_changes(self, *, allowed: Sequence[str] = ("*",)) -> pa.Table:
        return self._whole_table(RECORDED_TABLE, allowed).sort_by("since_ns")

    def read_minutes(self, tickers: Sequence[str], period_seconds: int, *, within: Range) -> pa.Table:
        with storage_errors("reading market.minutes"):
            table = open_table(self._catalog.current(), MINUTES_TABLE)
            if table is None or table.current_snapshot() is None:
                return MINUTES_READ_COLUMNS.empty_table()
            snapshots = {kind: self.snapshot(KINDS[kind]) for kind in SUMMARIZED_KINDS}
            return read_minutes(table, snapshots, tickers, within, period_seconds * SECOND_NS)

    def read_last_rows_of(self, kind: Kind, tickers: Sequence[str], *, within: Range, names: Sequence[str]) -> pa.Table:
        rows = self.snapshot(kind).read_many(tickers, within, pa.schema(map(kind.storage.columns.field, names)))
        return rows.take(pa.array([own.stop - 1 for _, own in rows_by_ticker(rows)], pa.int64()))

    def read_settlements_of(self, tickers: Sequence[str], *, within: Range) -> pa.Table:
        columns = pa.schema(map(FUNDING.storage.columns.field, _SETTLEMENT_COLUMNS))
        return self.snapshot(FUNDING).read_many(tickers, within, columns)

    def _whole_table(self, name: str, allowed: Sequence[str]) -> pa.Table:
        columns = TABLE_COLUMNS[name]
        with storage_errors(f"reading market.{name}"):
            table = open_table(self._catalog.current(), name)
            rows = columns.empty_table() if table is None else read_cached(table, AlwaysTrue(), columns)
        if "*" in allowed:
            return rows
        tickers = pc.unique(rows["ticker"]).to_pylist()
        wanted = [ticker for ticker in tickers if any(fnmatchcase(ticker, pattern) for pattern in allowed)]
        return rows.filter(pc.is_in(rows["ticker"], pa.array(wanted, pa.string())))
