"""The inputs of :func:`~relay.tables.store.write.store`: one class for each source of rows."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol

import pyarrow as pa

from relay.model.kinds.kind import Kind
from relay.model.ranges import Range, common
from relay.protocol.v1.market_pb2 import PastRows
from relay.tables.port import StoredSeries
from relay.tables.read.series_snapshot import SeriesSnapshot
from relay.tables.store.bulk import SeriesView
from relay.tables.store.extents import Extent
from relay.tables.store.hole_fills import RunNumberAllocator
from relay.tables.store.pending import PendingWrite
from relay.tables.store.table_version import TableVersion

__all__ = [
    "CopyBatch",
    "FeedBatch",
    "FetchBatch",
    "FileBatch",
    "FileRunBatch",
    "LateStateBatch",
    "RowBatch",
    "StaleBatch",
    "UncommittedFetches",
]


@dataclass(frozen=True, slots=True)
class FeedBatch:
    """Rows of live feeds from one micro-batch, of any number of tickers.

    Attributes:
        late_before_ns: rows before this time may already be stored from a file, under other numbers. With 0, rows
            are matched only by their numbers.
        on_misplaced: is called with the rows that belong in the kind's table of late states instead, if there are any.
    """

    table: TableVersion
    rows: pa.Table
    late_before_ns: int = 0
    on_misplaced: Callable[[pa.Table], None] | None = None


@dataclass(frozen=True, slots=True)
class LateStateBatch:
    """States that a feed received late, which have a table of their own (decision 0091).

    Attributes:
        timely: the same kind's other rows in the micro-batch.
    """

    table: TableVersion
    rows: pa.Table
    timely: FeedBatch


@dataclass(frozen=True, slots=True)
class StaleBatch:
    """A streaming job's files that must be matched again, because an import or a deletion was committed before them."""

    table: TableVersion
    written: PendingWrite


@dataclass(slots=True)
class UncommittedFetches:
    """The numbers, time ranges and trades of one series that a micro-batch's earlier fetch attempts have written.

    They are not committed, so a read of the table does not show them yet.
    """

    numbers: list[pa.Array] = field(default_factory=list)
    claimed: list[Range] = field(default_factory=list)
    trades: list[pa.Table] = field(default_factory=list)
    free: RunNumberAllocator | None = None


@dataclass(frozen=True, slots=True)
class FetchBatch:
    """Consecutive log records of one fetch attempt, and their decoded rows."""

    table: TableVersion
    rows: pa.Table
    records: Sequence[PastRows]
    uncommitted: UncommittedFetches = field(default_factory=UncommittedFetches)


@dataclass(frozen=True, slots=True)
class FileBatch:
    """One chunk of imported rows that are matched one by one: bars, trades, or a kind without a feed.

    Attributes:
        table: None if the files are only checked.
        kind: None for bars.
        span: the chunk's time range.
        proved: the ranges in which the tables are known to be complete.
        starts_ns: for trades, the first time of each file.
    """

    table: SeriesView | None
    rows: pa.Table
    kind: Kind | None
    span: Range
    proved: Sequence[Range] = ()
    period_seconds: int = 0
    starts_ns: Sequence[int] = ()


@dataclass(frozen=True, slots=True)
class FileRunBatch:
    """Like :class:`FileBatch`, for quotes, books and the other kinds whose files are matched as whole runs.

    Attributes:
        parts: the chunk's rows, by the index of their file.
        extents: the ranges of times and numbers of all files in the import.
        distrusts_stored: the rows correct the stored ones, so no whole book is built from those.
    """

    table: SeriesView | None
    parts: Mapping[int, pa.Table]
    kind: Kind
    span: Range
    proved: Sequence[Range]
    extents: Sequence[Extent]
    distrusts_stored: bool = False


class _SourceTables(Protocol):
    def snapshot(self, kind: Kind) -> SeriesSnapshot: ...

    def read_bars(self, ticker: str, period_seconds: int, *, within: Range) -> pa.Table: ...


@dataclass(frozen=True, slots=True)
class CopyBatch:
    """One series of another set of tables, such as a backup. It is read a page at a time.

    Attributes:
        offered: the series in the source's inventory.
        name: is stored as the origin of rows and spans. If it is empty, they keep the names of their files.
        within: the range in which the source has rows or evidence.
        proved: the parts of that range in which our tables are known to be complete.
        missing: the parts that may be filled.
        on_disagreement: is called with the count, first time and description of rows on which the two sides differ.
        deleted: the deleted time in and near that range.
        refuted: the time in which a check or the feed has found the stored rows incomplete or late. It stays missing
            unless the source adds a row among those stored rows.
        refuted_rows: the part of that time whose rows are still stored. A row that is added elsewhere may be one of
            the same recording, which was removed, and so shows nothing.
    """

    table: SeriesView
    source: _SourceTables
    offered: StoredSeries
    name: str
    within: Range
    proved: Sequence[Range]
    missing: Sequence[Range]
    on_disagreement: Callable[[int, int, str], None]
    deleted: Sequence[Range] = ()
    refuted: Sequence[Range] = ()
    refuted_rows: Sequence[Range] = ()

    @property
    def shared(self) -> list[Range]:
        """The ranges in which both sides claim to be complete."""
        return common(self.proved, self.offered.covered)

    @property
    def fillable_ranges(self) -> list[Range]:
        """The missing ranges in which the source is complete."""
        return common(self.missing, self.offered.covered)


RowBatch = FeedBatch | LateStateBatch | StaleBatch | FetchBatch | FileBatch | FileRunBatch | CopyBatch
