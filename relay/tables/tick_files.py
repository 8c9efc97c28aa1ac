"""Writes data files for ``market.ticks`` without the catalog, so that it can run on an executor.

This is where stored ticks are deduplicated: an id above its ticker's highest stored one is new, others are looked up.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.io import FileIO, load_file_io
from pyiceberg.io.pyarrow import _dataframe_to_data_files
from pyiceberg.manifest import DataFile
from pyiceberg.table import DataScan
from pyiceberg.table.metadata import TableMetadata

from relay.protocol.ranges import Range
from relay.protocol.scaled import INT64_MAX
from relay.protocol.times import TIME_NS_MAX
from relay.tables.catalog import storage_errors
from relay.tables.filters import ticks_filter
from relay.tables.schema import TICKS_COLUMNS

__all__ = ["TickFileWriter", "TickFiles"]

_KEY = ("ticker", "trade_number")
_DISORDER_NS = 60_000_000_000
"""How far trade times may be out of the order of their ids."""


class TickFiles(NamedTuple):
    """Files that wait for their commit, and the highest trade number that each of their tickers has after it."""

    files: list[DataFile]
    highest: dict[str, int]


@dataclass(frozen=True, slots=True)
class TickFileWriter:
    """Writes against one version of the table. Can be pickled.

    Attributes:
        properties: give access to the warehouse.
        highest: the highest stored trade number of the tickers for which it is known.
    """

    metadata: TableMetadata
    properties: dict[str, str]
    highest: Mapping[str, int]

    def write(self, rows: pa.Table) -> TickFiles:
        """Write the ticks that the table does not hold, each once.

        Raises:
            RetryableError: the warehouse is unavailable.
        """
        if len(rows) == 0:
            return TickFiles([], {})
        with storage_errors("writing files of market.ticks"):
            io, rows = load_file_io(self.properties, self.metadata.location), _first_rows(rows)
            stored = self._stored_keys(rows, io)
            if len(stored):
                rows = rows.join(stored, keys=list(_KEY), join_type="left anti").select(rows.column_names)
            rows = rows.cast(TICKS_COLUMNS)
            files = list(_dataframe_to_data_files(self.metadata, rows, io)) if len(rows) else []
        keys = rows.select(_KEY)
        highest = pa.concat_tables([keys, stored.cast(keys.schema)]).group_by("ticker").aggregate([(_KEY[1], "max")])
        return TickFiles(files, {row["ticker"]: row["trade_number_max"] for row in highest.to_pylist()})

    def _stored_keys(self, rows: pa.Table, io: FileIO) -> pa.Table:
        """Live ids ascend, so only backfills, repeats and a ticker's first rows after a start need a scan."""
        tickers = pc.unique(rows["ticker"])
        highest = pa.array([self.highest.get(ticker, INT64_MAX) for ticker in tickers.to_pylist()], pa.int64())
        uncertain = rows.filter(pc.less_equal(rows["trade_number"], highest.take(pc.index_in(rows["ticker"], tickers))))
        if len(uncertain) == 0:
            return uncertain.select(_KEY)
        names, times = pc.unique(uncertain["ticker"]).to_pylist(), pc.min_max(uncertain["time_ns"]).as_py()
        # To learn a new ticker's highest id, the later rows are needed as well.
        end_ns = times["max"] + _DISORDER_NS if all(name in self.highest for name in names) else TIME_NS_MAX
        matching = ticks_filter(names, Range(max(0, times["min"] - _DISORDER_NS), end_ns))
        return DataScan(self.metadata, io, row_filter=matching, selected_fields=_KEY).to_arrow().select(_KEY)


def _first_rows(rows: pa.Table) -> pa.Table:
    """Return each trade's first row in the log, sorted by key."""
    ordered = rows.sort_by([(name, "ascending") for name in (*_KEY, "log_partition", "log_offset")])
    later, earlier = ordered.slice(1), ordered.slice(0, len(ordered) - 1)
    differs = pc.or_(*(pc.not_equal(later[name], earlier[name]) for name in _KEY))
    return ordered.filter(pa.concat_arrays([pa.array([True]), *differs.chunks]))
