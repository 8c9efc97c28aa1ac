"""Commits small batches with PyIceberg in one process, without a Spark job (timings: benchmarks/components.md).

Every commit carries the log offsets that the table has reached. A conflict with another committer (maintenance)
means: do the whole replacement again on the new head. Offsets that another process has moved mean that a second
writer is at work: nothing is committed then, because the same records would be there twice.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.catalog import Catalog
from pyiceberg.expressions import BooleanExpression
from pyiceberg.table import Table

from relay.errors import RetryableError
from relay.model.evidence import SpanSource
from relay.model.ranges import Range
from relay.protocol.codes import ErrorCode
from relay.tables.catalog import (
    TableSettings,
    add_day_partition_spec,
    ensure_tables,
    existing_table,
    open_catalog,
    storage_errors,
)
from relay.tables.commits import transaction
from relay.tables.commits.file_changes import FileChange
from relay.tables.commits.file_rewrites import without
from relay.tables.commits.priority_lock import one_thread_at_a_time
from relay.tables.commits.scan_cache import plan_files
from relay.tables.filters import exchanges_filter, merged_bars_filter, spans_of_days_filter, union
from relay.tables.iceberg.data_files import SHARED_PARTS_MIN, write_files
from relay.tables.iceberg.recovery import sync_newest_commit
from relay.tables.offsets import SourceOffsets, covered_offsets, stored_offsets
from relay.tables.read.damage import require_intact_files
from relay.tables.read.newest_ticks import newest_live_ns, newest_ticks
from relay.tables.read.scans import read_scan
from relay.tables.rows.deleted import DELETED_PREFIX, without_blocked_rows
from relay.tables.rows.imported import MARK_PREFIX, without_simulated
from relay.tables.rows.listings import merge_listings
from relay.tables.rows.merge import contradicted_tick_bars, latest_bars, series_spans
from relay.tables.rows.spans import SPAN_KEY, days_of, latest_spans
from relay.tables.schema import (
    OHLC_KEY,
    OHLC_TABLE,
    SPANS_TABLE,
    SYMBOL_TABLE,
    TABLE_COLUMNS,
    TICKS_TABLE,
    conform_to_schema,
)
from relay.tables.store.batches import FeedBatch, StaleBatch
from relay.tables.store.bulk import BULK_WRITE_PROPERTY, warehouse_properties
from relay.tables.store.pending import PendingWrite
from relay.tables.store.table_version import TableVersion
from relay.tables.store.write import Policy, store

__all__ = ["TableWriter", "open_writable_tables"]


def open_writable_tables(settings: TableSettings) -> TableWriter:
    """Open the catalog for writing and create the tables that are missing."""
    catalog = open_catalog(settings)
    with storage_errors("creating the tables"):
        ensure_tables(catalog)
    return TableWriter(catalog)


class TableWriter:
    """Commits for a streaming job, which must be the only one that moves its offsets. Not thread-safe."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        self._bulk_write: dict[str, str | None] = {}
        self._highest: dict[str, dict[str, int]] = {}
        self._contested: dict[str, dict[str, int]] = {}
        self._sharing_files: set[str] = set()

    def offsets(self, name: str, *, job: str, cluster_id: str, topic_id: str) -> SourceOffsets:
        """Return the log offsets up to which a table has stored a topic."""
        return stored_offsets(self._table(name), job=job, cluster_id=cluster_id, topic_id=topic_id)

    def covered(self, name: str, *, job: str, cluster_id: str, topic_id: str) -> SourceOffsets:
        """Return the offsets before which every batch is covered, according to a table's commits."""
        return covered_offsets(self._table(name), job=job, cluster_id=cluster_id, topic_id=topic_id)

    def merge_bars(
        self,
        rows: pa.Table,
        *,
        reached: SourceOffsets,
        batch_id: int,
        known: SourceOffsets | None = None,
        on_contradicted: Callable[[pa.Table], None] | None = None,
    ) -> int | None:
        """Merge bars into ``market.ohlc``; :mod:`relay.tables.rows.merge` decides which row of a key stays.

        Args:
            rows: bars, in the table's columns; of one key there may be several.
            reached: offsets to keep in the commit.
            batch_id: information only.
            known: commit only if the table still has these stored offsets; None skips the check.
            on_contradicted: called after the commit with the bars made from ticks that a fetched bar contradicts, if
                there are any; see :func:`~relay.tables.rows.merge.contradicted_tick_bars`.

        Returns:
            The snapshot id of the commit; None when nothing changed.

        Raises:
            RetryableError: the table is unavailable, or another writer has moved its offsets.
        """
        rows = conform_to_schema(rows, TABLE_COLUMNS[OHLC_TABLE])
        latest = latest_bars(rows)
        contradicted: list[pa.Table] = []

        def merge(existing: pa.Table, properties: Mapping[str, str]) -> pa.Table:
            contradicted[:] = [contradicted_tick_bars(existing, rows)] if on_contradicted is not None else []
            return latest_bars(pa.concat_tables([existing, without_blocked_rows(OHLC_TABLE, latest, properties)]))

        snapshot_id = self._replace(
            OHLC_TABLE,
            merge,
            matching=union(merged_bars_filter(*span) for span in series_spans(latest)),
            key=OHLC_KEY,
            kept=reached.summary(batch_id=batch_id),
            fence=_CommitFence(known, reached),
        )
        if on_contradicted is not None and contradicted and len(contradicted[0]):
            on_contradicted(contradicted[0])
        return snapshot_id

    def check_bars(self, within: Range) -> None:
        """Raise if a file with bars that start in a range is damaged or lost."""
        with storage_errors("checking the files of market.ohlc"):
            require_intact_files(self._table(OHLC_TABLE), (), within)

    def import_marks(self) -> dict[str, str]:
        """Return the properties of ``market.ohlc`` that mark tickers as imported, or rows as deleted."""
        properties = self._table(OHLC_TABLE).properties
        return {name: text for name, text in properties.items() if name.startswith((MARK_PREFIX, DELETED_PREFIX))}

    def market_rows(self, exchanges: Iterable[str]) -> pa.Table:
        """Return the present rows of ``market.symbol_metadata`` of some exchanges."""
        with storage_errors(f"reading market.{SYMBOL_TABLE}"):
            found = self._table(SYMBOL_TABLE).scan(row_filter=exchanges_filter(exchanges)).to_arrow()
        return conform_to_schema(found, TABLE_COLUMNS[SYMBOL_TABLE])

    def merge_markets(
        self, rows: pa.Table, *, reached: SourceOffsets, batch_id: int, known: SourceOffsets | None = None
    ) -> int | None:
        """Merge markets into ``market.symbol_metadata`` by the rules of :mod:`relay.tables.rows.listings`."""
        rows = conform_to_schema(rows, TABLE_COLUMNS[SYMBOL_TABLE])
        return self._replace(
            SYMBOL_TABLE,
            lambda existing, _: merge_listings(existing, rows).present,
            matching=exchanges_filter(rows["exchange"].to_pylist()),
            key=("ticker",),
            kept=reached.summary(batch_id=batch_id),
            fence=_CommitFence(known, reached),
        )

    def merge_spans(self, rows: pa.Table) -> None:
        """Store spans of one source. Each replaces the earlier ones of its origin and day, so the table stays small."""
        # Each sink's kinds get a file of their own, so that it does not rewrite the spans of the other sinks.
        kinds = rows["kind"].unique().to_pylist()
        # All sinks commit at the same moment. Without the lock, all but one would conflict and write again.
        with one_thread_at_a_time(SPANS_TABLE):
            self._replace(
                SPANS_TABLE,
                lambda existing, marks: latest_spans(pa.concat_tables([existing, without_simulated(rows, marks)])),
                matching=spans_of_days_filter(SpanSource(rows["source"][0].as_py()), kinds, days_of(rows)),
                key=SPAN_KEY,
                kept={},
                fence=None,
            )

    def append(
        self,
        name: str,
        rows: pa.Table,
        *,
        reached: SourceOffsets,
        batch_id: int,
        known: SourceOffsets | None = None,
        covered: SourceOffsets | None = None,
    ) -> int:
        """Append rows and return the snapshot id. See :meth:`merge_bars` and :meth:`covered` for the arguments."""
        columns = TABLE_COLUMNS[name]
        kept = reached.summary(batch_id=batch_id, covered=covered)
        fence = _CommitFence(known, reached)

        def commit(table: Table) -> None:
            if fence.is_already_committed(table):
                return
            files = write_files(
                table.metadata, without_blocked_rows(name, rows.cast(columns), table.properties), table.io
            )
            FileChange(files).commit(table, kept)

        return self._commit(name, commit)

    def append_ticks(
        self, rows: pa.Table, *, reached: SourceOffsets, batch_id: int, known: SourceOffsets | None = None
    ) -> int:
        """Append the ticks that ``market.ticks`` does not hold yet; returns how many.

        Arguments and errors as for :meth:`merge_bars`.
        """
        written = [store(FeedBatch(self.version(TICKS_TABLE), rows), Policy.APPEND)]
        return self.commit_series(TICKS_TABLE, written, reached=reached, batch_id=batch_id, known=known)

    def version(self, name: str) -> TableVersion:
        """Return the current version of a data kind's table, with which new rows are matched."""
        return self._version(name, self._table(name))

    def enable_shared_bucket_files(self, name: str) -> None:
        """Allow a table's small commits to write one file for all ticker buckets. Compaction splits such files."""
        transaction.commit(self._catalog, name, add_day_partition_spec)

    def share_bucket_files_if_many(self, name: str, written: Sequence[PendingWrite]) -> None:
        """Let ticker buckets share files once a commit has written many. A small recording never needs that."""
        if name not in self._sharing_files and any(_day_files_max(part) >= SHARED_PARTS_MIN for part in written):
            self.enable_shared_bucket_files(name)
            self._sharing_files.add(name)

    def _version(self, name: str, table: Table) -> TableVersion:
        if (bulk_write := table.properties.get(BULK_WRITE_PROPERTY)) != self._bulk_write.get(name, ""):
            self._bulk_write[name] = bulk_write
            self._highest[name] = {}
        return TableVersion(
            name,
            table.metadata,
            warehouse_properties(table),
            highest=self._highest[name],
            contested=self._contested.setdefault(name, {}),
        )

    def newest_live_ns(self) -> int:
        """Return the time of the newest trade that came through the event log; 0 if none."""
        return newest_live_ns(self._table(TICKS_TABLE))

    def newest_ticks(self, *, since_ns: int) -> dict[str, tuple[int, int]]:
        """Return the highest id and the latest time of each ticker that was recorded live since a time."""
        return newest_ticks(self._table(TICKS_TABLE), since_ns=since_ns)

    def commit_series(
        self,
        name: str,
        written: Sequence[PendingWrite],
        *,
        reached: SourceOffsets | None = None,
        batch_id: int = 0,
        known: SourceOffsets | None = None,
    ) -> int:
        """Commit the files that were stored against :meth:`version`; return the number of rows.

        If an import or a deletion has changed the table meanwhile, the rows are filtered and deduplicated again.
        """
        kept = {} if reached is None else reached.summary(batch_id=batch_id)
        parts = list(written)
        is_stale = False

        def commit(table: Table) -> None:
            nonlocal is_stale
            if reached is not None and _CommitFence(known, reached).is_already_committed(table):
                return
            if table.properties.get(BULK_WRITE_PROPERTY) != self._bulk_write.get(name):
                is_stale = True
                current = self._version(name, table)
                parts[:] = [store(StaleBatch(current, part), Policy.APPEND) for part in parts]
            changed = {key: text for part in parts for key, text in part.table_properties().items()}
            FileChange(file for part in parts for file in part.files).commit(
                table,
                kept,
                properties={key: text for key, text in changed.items() if text is not None},
                unset=[key for key, text in changed.items() if text is None],
            )

        self._commit(name, commit)
        for part in parts:
            self._contested.setdefault(name, {}).update(part.contested)
        if not is_stale:
            for part in parts:
                highest = self._highest.setdefault(name, {})
                highest |= {ticker: n for ticker, n in part.highest.items() if n >= highest.get(ticker, n)}
        return sum(file.record_count for part in parts for file in part.files)

    def move_offsets(self, name: str, *, known: SourceOffsets, reached: SourceOffsets) -> None:
        """Move a table's log offsets forward or back without changing a row."""
        covered = self.covered(name, job=known.job, cluster_id=known.cluster_id, topic_id=known.topic_id)
        within = {p: min(offset, reached.end_offsets.get(p, 0)) for p, offset in covered.end_offsets.items()}
        nothing = TABLE_COLUMNS[name].empty_table()
        limited = replace(covered, end_offsets=within) if within else None
        self.append(name, nothing, reached=reached, batch_id=0, known=known, covered=limited)

    def sync(self, name: str) -> None:
        """Flush to a local disk what Spark has just committed to a table."""
        with storage_errors(f"syncing market.{name}"):
            sync_newest_commit(self._table(name))

    def _replace(
        self,
        name: str,
        merge: Callable[[pa.Table, Mapping[str, str]], pa.Table],
        *,
        matching: BooleanExpression,
        key: tuple[str, ...],
        kept: Mapping[str, str],
        fence: _CommitFence | None,
    ) -> int | None:
        """Replace the rows that match a filter by what ``merge`` makes of them, sorted by key."""
        columns = TABLE_COLUMNS[name]
        changed = False

        def commit(table: Table) -> None:
            nonlocal changed
            if fence is not None and fence.is_already_committed(table):
                return
            scan = table.scan(row_filter=matching)
            tasks = plan_files(scan)
            existing = read_scan(scan, columns, order_by=key[-1], tasks=tasks)
            merged = merge(existing, table.properties)
            changed = not _same_rows(existing, merged, key)
            if not changed:
                return
            old, rest = without(table, matching, tasks) if len(existing) else ([], [])
            new = write_files(table.metadata, merged, table.io, sources=old)
            FileChange([*rest, *new], old).commit(table, kept)

        snapshot_id = self._commit(name, commit)
        return snapshot_id if changed else None

    def _commit(self, name: str, change: Callable[[Table], None]) -> int:
        def attempt(table: Table) -> int:
            change(table)
            snapshot = table.current_snapshot()
            return snapshot.snapshot_id if snapshot is not None else 0

        return transaction.commit(self._catalog, name, attempt)

    def _table(self, name: str) -> Table:
        return existing_table(self._catalog, name)


@dataclass(frozen=True, slots=True)
class _CommitFence:
    """Distinguishes our own commit, which succeeded although it was reported lost, from another writer's."""

    known: SourceOffsets | None
    reached: SourceOffsets

    def is_already_committed(self, table: Table) -> bool:
        """Return whether the table already holds this commit.

        Raises:
            RetryableError: another writer has moved the table's offsets.
        """
        known = self.known
        if known is None:
            return False
        stored = stored_offsets(table, job=known.job, cluster_id=known.cluster_id, topic_id=known.topic_id)
        if stored == known:
            return False
        if stored == self.reached:
            return True
        raise RetryableError(
            f"{'.'.join(table.name())}: expected log offsets {dict(known.end_offsets)}, got "
            f"{dict(stored.end_offsets)}: another {known.job} job writes the same tables; stop one of them",
            code=ErrorCode.STORAGE,
        )


def _same_rows(existing: pa.Table, merged: pa.Table, key: tuple[str, ...]) -> bool:
    if len(existing) != len(merged):
        return False
    if len(existing) == 0:
        return True
    if pc.max(existing[key[-1]]) != pc.max(merged[key[-1]]):
        return False
    ordered = existing.sort_by([(name, "ascending") for name in key])
    return bool(ordered.combine_chunks().equals(merged.combine_chunks()))


def _day_files_max(written: PendingWrite) -> int:
    """Return the most files that a write has for one day, which is the first value of a series' partition."""
    return max(Counter(file.partition[0] for file in written.files).values(), default=0)
