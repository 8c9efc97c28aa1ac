"""Writes the data files of a series, such as ``market.ticks``, without the catalog, so that it can run on an executor.

This is where rows are deduplicated: a number above its ticker's highest stored one is new, others are looked up.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from pyiceberg.catalog.noop import NoopCatalog
from pyiceberg.io import FileIO, load_file_io
from pyiceberg.manifest import DataFile
from pyiceberg.table.metadata import TableMetadata

from relay.model.kinds.registry import KINDS
from relay.model.kinds.storage import Storage
from relay.model.ranges import Range
from relay.model.scaled import INT64_MAX
from relay.model.times import TIME_NS_MAX
from relay.tables.catalog import storage_errors
from relay.tables.iceberg.checked_scans import CheckedTable
from relay.tables.iceberg.data_files import write_files
from relay.tables.read.series_snapshot import SeriesSnapshot
from relay.tables.rows.deleted import KIND_OF_TABLE, admitted
from relay.tables.schema import SERIES_TABLES, TABLE_COLUMNS, TICKS_TABLE, fitted
from relay.tables.store.late_rows import without_twins
from relay.tables.store.overlapping_runs import without_overlaps

__all__ = ["SeriesFileWriter", "SeriesFiles"]

_DISORDER_NS = 60_000_000_000
"""How far trade times may be out of the order of their ids."""


class SeriesFiles(NamedTuple):
    """Files that wait for their commit, and the highest number that each of their tickers has after it.

    Attributes:
        contested: see :class:`~relay.tables.store.overlapping_runs.DeduplicatedRows`.
    """

    files: list[DataFile]
    highest: dict[str, int]
    fetched_ns: int = 0
    contested: tuple[tuple[str, int], ...] = ()


@dataclass(frozen=True, slots=True)
class SeriesFileWriter:
    """Writes against one version of the table. Can be pickled.

    Attributes:
        number: the column that numbers a ticker's rows.
        properties: give access to the warehouse.
        highest: the highest stored number of the tickers for which it is known.
        fetched_ns: when the rows were fetched on request, which undoes earlier deletions; 0 for those of a feed.
        contested: of the files that were committed.
    """

    metadata: TableMetadata
    properties: dict[str, str]
    highest: Mapping[str, int]
    number: str
    name: str = TICKS_TABLE
    fetched_ns: int = 0
    contested: Mapping[str, int] = field(default_factory=dict)

    @property
    def _key(self) -> tuple[str, str]:
        return "ticker", self.number

    def snapshot(self, storage: Storage) -> SeriesSnapshot:
        """Return a reader of this version of the table."""
        io = load_file_io(self.properties, self.metadata.location)
        return SeriesSnapshot(CheckedTable((self.name,), self.metadata, "", io, NoopCatalog("none")), storage)

    def write(self, rows: pa.Table, *, late_before_ns: int = 0) -> SeriesFiles:
        """Write the rows that the table does not hold, each once.

        Args:
            late_before_ns: the rows are a feed's, and a file may have given the earlier ones under other numbers.

        Raises:
            RetryableError: the warehouse is unavailable.
        """
        rows = admitted(self.name, rows, self.metadata.properties, fetched_ns=self.fetched_ns)
        contested: dict[str, int] = {}
        kind = KINDS[KIND_OF_TABLE[self.name]]
        # The times of late states say nothing about which runs overlap.
        if late_before_ns and kind.storage.table == self.name:
            rows = without_twins(rows, kind, partial(self.snapshot, kind.storage), before_ns=late_before_ns)
            read = partial(self._read_stored, kind.storage)
            rows, contested = without_overlaps(rows, kind, read, highest=self.highest, contested=self.contested)
        if len(rows) == 0:
            return SeriesFiles([], {}, contested=tuple(contested.items()))
        with storage_errors(f"writing files into {self.metadata.location}"):
            io = load_file_io(self.properties, self.metadata.location)
            rows = rows.combine_chunks()
            stored = self._stored_keys(rows)
            keys = _first_rows(rows, self._key)
            if len(stored):
                keys = keys.join(
                    stored.cast(keys.select(self._key).schema), keys=list(self._key), join_type="left anti"
                )
                keys = keys.sort_by([(name, "ascending") for name in self._key])
            files = write_files(self.metadata, rows, io, order=keys["row"], may_share=True)
        keys = keys.select(self._key)
        highest = (
            pa.concat_tables([keys, stored.cast(keys.schema)]).group_by("ticker").aggregate([(self._key[1], "max")])
        )
        numbers = {row["ticker"]: row[f"{self.number}_max"] for row in highest.to_pylist()}
        return SeriesFiles(files, numbers, self.fetched_ns, tuple(contested.items()))

    def write_again(self, written: SeriesFiles) -> SeriesFiles:
        """Return what this version of the table takes of files that were written against an earlier one.

        The earlier files become orphans, which maintenance removes.
        """
        if not written.files:
            return SeriesFiles([], {})
        with storage_errors(f"reading files of {self.metadata.location}"):
            io = load_file_io(self.properties, self.metadata.location)
            parts = [fitted(_read(io, file), TABLE_COLUMNS[self.name]) for file in written.files]
        # Every row is looked up, but only near its own time. That says nothing about a ticker's highest number.
        unknown = dict.fromkeys(written.highest, INT64_MAX)
        again = replace(self, highest=unknown, fetched_ns=written.fetched_ns)
        return again.write(pa.concat_tables(parts), late_before_ns=0 if written.fetched_ns else TIME_NS_MAX)

    def _read_stored(self, storage: Storage, tickers: list[str], within: Range) -> pa.Table:
        return self.snapshot(storage).read_many(tickers, within)

    def _stored_keys(self, rows: pa.Table) -> pa.Table:
        """Return the stored keys that the rows may repeat.

        Live ids ascend, so only backfills, repeats and a ticker's first rows after a start need a scan.
        """
        tickers = pc.unique(rows["ticker"])
        highest = pa.array([self.highest.get(ticker, INT64_MAX) for ticker in tickers.to_pylist()], pa.int64())
        uncertain = rows.filter(pc.less_equal(rows[self.number], highest.take(pc.index_in(rows["ticker"], tickers))))
        if len(uncertain) == 0:
            return uncertain.select(self._key)
        names = pc.unique(uncertain["ticker"]).to_pylist()
        times = pc.min_max(uncertain["time_ns"]).as_py()
        # To learn a new ticker's highest id, the later rows are needed as well.
        end_ns = times["max"] + _DISORDER_NS if all(name in self.highest for name in names) else TIME_NS_MAX
        within = Range(max(0, times["min"] - _DISORDER_NS), end_ns)
        storage = SERIES_TABLES[self.name]
        columns = storage.number_columns.append(storage.columns.field("ticker"))
        return self.snapshot(storage).read_many(names, within, columns).select(self._key)


def _read(io: FileIO, file: DataFile) -> pa.Table:
    with io.new_input(file.file_path).open() as source:
        return pq.ParquetFile(source).read()


def _first_rows(rows: pa.Table, key: tuple[str, str]) -> pa.Table:
    """Return the key and the index (``row``) of each number's first row in the log, sorted by key."""
    names = rows["ticker"].chunk(0).dictionary_encode()
    rank = pc.rank(names.dictionary).take(names.indices)
    # A stable sort of small integers takes linear time, and live ids ascend within each ticker.
    order = pc.array_sort_indices(rank)
    ranks = rank.take(order)
    numbers = rows[key[1]].take(order)
    is_sorted = pc.all(pc.or_(pc.less(ranks[:-1], ranks[1:]), pc.less(numbers[:-1], numbers[1:]))).as_py()
    if not is_sorted:
        by = rows.select([*key, "log_partition", "log_offset"]).set_column(0, "ticker", rank)
        order = pc.sort_indices(by, [(name, "ascending") for name in by.column_names])
    ordered = rows.select(key).take(order).append_column("row", order)
    if is_sorted:
        return ordered
    later = ordered.slice(1)
    earlier = ordered.slice(0, len(ordered) - 1)
    differs = pc.or_(*(pc.not_equal(later[name], earlier[name]) for name in key))
    return ordered.filter(pa.concat_arrays([pa.array([True]), *differs.chunks]))
