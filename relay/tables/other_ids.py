"""Finds stored trades that fetched ones would double, because they have another kind of id or none."""

from __future__ import annotations

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.io import load_file_io
from pyiceberg.table import DataScan

from relay.protocol.ranges import Range
from relay.tables.catalog import storage_errors
from relay.tables.filters import ticks_filter
from relay.tables.series_files import SeriesFileWriter

__all__ = ["has_other_ids"]

_DISORDER_NS = 1_000_000_000


def has_other_ids(writer: SeriesFileWriter, trades: pa.Table) -> bool:
    """Return whether the table holds a trade in the time of some trades of one ticker, with an id outside theirs."""
    times, ids = (pc.min_max(trades[name]).as_py() for name in ("time_ns", writer.number))
    matching = ticks_filter([trades["ticker"][0].as_py()], Range(times["min"], times["max"] + 1))
    with storage_errors("reading market.ticks"):
        io = load_file_io(writer.properties, writer.metadata.location)
        stored = DataScan(writer.metadata, io, matching, (writer.number, "time_ns")).to_arrow()
    number = pc.field(writer.number)
    time = pc.field("time_ns")
    is_early = (number < ids["min"]) & (time > times["min"] + _DISORDER_NS)
    is_late = (number > ids["max"]) & (time < times["max"] - _DISORDER_NS)
    return len(stored.filter((number < 0) | is_early | is_late)) > 0
