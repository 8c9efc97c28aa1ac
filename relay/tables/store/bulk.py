"""Bulk writes beside the streaming jobs: files are written anywhere, then become visible in one commit."""

from __future__ import annotations

import uuid
from collections.abc import Sequence
from dataclasses import dataclass

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.expressions import And, BooleanExpression
from pyiceberg.manifest import DataFile
from pyiceberg.table import DataScan, Table

from relay.model.ranges import Range
from relay.tables.catalog import TableSettings, ensure_tables, existing_table, open_catalog, storage_errors
from relay.tables.commits.file_changes import FileChange
from relay.tables.commits.file_rewrites import without
from relay.tables.commits.transaction import commit
from relay.tables.filters import (
    bars_filter,
    numbers_filter,
    stated_spans_filter,
    tickers_filter,
    ticks_filter,
    trade_numbers_filter,
    union,
)
from relay.tables.iceberg.checked_scans import CheckedScan
from relay.tables.iceberg.claims import EVIDENCE_TABLES, ROW_TABLES, evidence_commits
from relay.tables.iceberg.commit_order import CommitId, follows_properties, newest_commit
from relay.tables.schema import SERIES_TABLES, SPANS_TABLE, TABLE_COLUMNS, conform_to_schema
from relay.tables.store.table_version import TableVersion

__all__ = ["BULK_WRITE_PROPERTY", "REPLACED_PREFIX", "BulkWriter", "SeriesView", "warehouse_properties"]

BULK_WRITE_PROPERTY = "market-relay.bulk-write"
"""A table property that changes with every bulk write, so that streaming writers drop what they have cached."""
REPLACED_PREFIX = "market-relay.replaced."
"""The prefix of a table property that records that an import has overwritten stored rows.

The full name ends in ``TICKER.FILE``.
"""
_CATALOG_SECRETS = ("uri", "token", "credential", "auth", "header.")


def warehouse_properties(table: Table) -> dict[str, str]:
    """Return what an executor needs to reach a table's files, without access to the catalog."""
    return {name: value for name, value in table.io.properties.items() if not name.startswith(_CATALOG_SECRETS)}


@dataclass(frozen=True, slots=True)
class SeriesView(TableVersion):
    """One ticker's records, stated spans or bars of one period, at one table version. Can be sent to an executor."""

    ticker: str
    period_seconds: int
    kind_of_spans: str = "tick"

    def matching(self, spans: Sequence[Range]) -> BooleanExpression:
        """Return the filter of the series' rows in some ranges."""
        if self.name in SERIES_TABLES:
            return union(ticks_filter([self.ticker], span) for span in spans)
        if self.name == SPANS_TABLE:
            return union(stated_spans_filter(self.ticker, self.kind_of_spans, span) for span in spans)
        return union(bars_filter(self.ticker, self.period_seconds, span) for span in spans)

    def read(self, span: Range, *, or_numbers: tuple[int, int] | None = None) -> pa.Table:
        """Return the rows in a range, and the ticks with a trade number between two bounds wherever they are."""
        more = [] if or_numbers is None else [trade_numbers_filter(self.ticker, *or_numbers)]
        with storage_errors(f"reading market.{self.name}"):
            rows = CheckedScan(self.metadata, self._io(), union([self.matching([span]), *more])).to_arrow()
        return conform_to_schema(rows, TABLE_COLUMNS[self.name])

    def times_of(self, first: int, last: int) -> pa.ChunkedArray:
        """Return the times of a data kind's rows with a number between two bounds."""
        own = And(tickers_filter([self.ticker]), numbers_filter(self.number, first, last))
        with storage_errors(f"reading market.{self.name}"):
            return CheckedScan(self.metadata, self._io(), own, ("time_ns",)).to_arrow()["time_ns"]


class BulkWriter:
    """Commits files beside the streaming jobs. Opening it creates or upgrades the tables."""

    def __init__(self, settings: TableSettings) -> None:
        self.settings = settings
        self._catalog = open_catalog(settings)
        self._unfollowed: dict[str, CommitId] = {}
        """By table, the commit of rows that the next commit of evidence relies on."""
        with storage_errors("creating the tables"):
            ensure_tables(self._catalog)

    def view(self, name: str, ticker: str, period_seconds: int = 0) -> SeriesView:
        """Return a series at the table's head."""
        with storage_errors(f"opening market.{name}"):
            table = existing_table(self._catalog, name)
        return SeriesView(name, table.metadata, warehouse_properties(table), ticker, period_seconds)

    def commit(
        self,
        view: SeriesView,
        files: Sequence[DataFile],
        *,
        read: Sequence[Range] = (),
        replaced: Sequence[Range] = (),
        replacing: Sequence[str] = (),
    ) -> bool:
        """Delete the series' rows in ``replaced`` and add the files, atomically.

        Args:
            replacing: the names of the imported files, if they overwrite rows.

        Returns:
            False, with nothing committed, if another writer has changed the rows in ``read`` since the view was taken.
        """
        names = {f"{REPLACED_PREFIX}{view.ticker}.{name}": "" for name in replacing}
        properties = {**names, BULK_WRITE_PROPERTY: uuid.uuid4().hex}

        def attempt(table: Table) -> bool:
            if read and _has_changed(view, table, view.matching(read)):
                return False
            old, rest = without(table, view.matching(replaced)) if replaced else ([], [])
            self._commit_in_order(table, view.name, FileChange([*rest, *files], old), properties, removes=bool(old))
            return True

        return commit(self._catalog, view.name, attempt)

    def rely_on(self, view: SeriesView) -> None:
        """Make the next commit of evidence rely on the rows of a view, which an interrupted import may have stored."""
        self._unfollowed[view.name] = newest_commit(view.metadata)

    def follow_rows(self) -> None:
        """Name the committed rows in ``spans`` if they had no evidence, so that they are never rolled back unasked."""

        def attempt(table: Table) -> None:
            if follows_properties(table.metadata, self._unfollowed):
                self._commit_in_order(table, SPANS_TABLE, FileChange([], []), {}, removes=False)

        if self._unfollowed:
            commit(self._catalog, SPANS_TABLE, attempt)

    def _commit_in_order(
        self, table: Table, name: str, change: FileChange, properties: dict[str, str], *, removes: bool
    ) -> None:
        if name in EVIDENCE_TABLES:
            change.commit(table, {}, properties=properties | follows_properties(table.metadata, self._unfollowed))
            self._unfollowed = {}
            return
        followed = evidence_commits(self._catalog, name) if removes else {}
        change.commit(table, {}, properties=properties | follows_properties(table.metadata, followed))
        if name in ROW_TABLES:
            self._unfollowed[name] = newest_commit(table.metadata)


def _has_changed(view: SeriesView, table: Table, matching: BooleanExpression) -> bool:
    column = "received_ns" if view.name in SERIES_TABLES else "fetched_at_ns"
    then, now = (CheckedScan(metadata, table.io, matching, (column,)) for metadata in (view.metadata, table.metadata))
    if {task.file.file_path for task in then.plan_files()} == {task.file.file_path for task in now.plan_files()}:
        return False
    # Compaction and writes of other series change the files but not these rows.
    return _checksum(then) != _checksum(now)


def _checksum(scan: DataScan) -> tuple[int, int]:
    count = total = 0
    for batch in scan.to_arrow_batch_reader():
        count = count + len(batch)
        total = total + (pc.sum(batch[0]).as_py() or 0)
    return count, total % 2**64
