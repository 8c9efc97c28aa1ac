"""Writes manifests, each for a window of days and with the summaries of its files, and reads those summaries.

Iceberg leaves the Avro header of a manifest open to further keys, which other engines ignore. A manifest that another
engine or an older version wrote has none; its files are then read, until maintenance has written it again.
"""

from __future__ import annotations

import base64
import json
import threading
import uuid
from collections.abc import Mapping, Sequence
from itertools import chain
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from cachetools import cached
from pyiceberg.io import FileIO
from pyiceberg.manifest import DataFile, ManifestEntry, ManifestEntryStatus, ManifestFile
from pyiceberg.partitioning import PartitionSpec
from pyiceberg.table import Table
from pyiceberg.transforms import DayTransform, MonthTransform

from relay.model.periods import DAY_NS
from relay.model.ranges import Range
from relay.tables.iceberg.avro_files import avro_header
from relay.tables.iceberg.checked_scans import read_complete_avro
from relay.tables.iceberg.file_cache import FileCache
from relay.tables.iceberg.internals import HeaderManifestWriter
from relay.tables.rows.summaries import (
    SUMMARY_COLUMNS,
    FileUncertainRanges,
    incremental_kind_for_columns,
    is_too_scattered,
    summary_input_columns,
    summary_to_totals,
)

__all__ = [
    "FILE_SUMMARIES",
    "WindowScheme",
    "file_name",
    "live_file_count",
    "name_of_path",
    "named",
    "summaries_in",
    "totals_in",
    "uncertain_bounds_in",
    "uncertain_ranges_in",
    "write_manifest",
]

FILE_SUMMARIES = SUMMARY_COLUMNS.append(pa.field("file", pa.string()))
"""The columns of several files' summaries. A file with too many runs to summarize has one row, with a null ticker."""
_FILES_KEY = "market-relay.summaries"
_TOTALS_KEY = "market-relay.totals"
"""The header key of a manifest's totals. It is present only if all its files have a summary."""
_UNCERTAIN_RANGES_KEY = "market-relay.doubts"
"""The header key of the books' uncertain ranges, as JSON by file and ticker.

An unchecked file has null. A file that is not listed was checked and has no uncertain range.
"""
_CACHED_RANGES_MAX = 100_000
_WINDOW_DAYS = 16
_TOTALS_BYTES_MAX = 16 << 20
_COMPRESSED = pa.ipc.IpcWriteOptions(compression="zstd", use_threads=False)


class WindowScheme(NamedTuple):
    """How a partitioning divides time. The files of a manifest lie in one window, so old manifests stay untouched.

    Attributes:
        place: the index of the day or month among the partition's values; None if there is neither.
        width: the length of a window, in days or months.
    """

    place: int | None = None
    width: int = 1
    transform: DayTransform[int] | MonthTransform[int] | None = None

    @classmethod
    def of(cls, spec: PartitionSpec) -> WindowScheme:
        for place, field in enumerate(spec.fields):
            if isinstance(field.transform, DayTransform):
                return cls(place, _WINDOW_DAYS, field.transform)
            if isinstance(field.transform, MonthTransform):
                return cls(place, 1, field.transform)
        return cls()

    def file_day_or_month(self, file: DataFile) -> int:
        """Return a file's day or month since the epoch."""
        return 0 if self.place is None else file.partition[self.place] or 0

    def manifest_days_or_months(self, manifest: ManifestFile) -> range:
        """Return the days or months from a manifest's first to its last."""
        if self.place is None:
            return range(1)
        bounds = manifest.partitions[self.place] if manifest.partitions else None
        if bounds is None or bounds.lower_bound is None or bounds.upper_bound is None:
            return range(-(2**31), 2**31)
        first = int.from_bytes(bounds.lower_bound, "little", signed=True)
        return range(first, int.from_bytes(bounds.upper_bound, "little", signed=True) + 1)

    def window_of(self, manifest: ManifestFile) -> int | None:
        """Return a manifest's window; None if it reaches across several."""
        units = self.manifest_days_or_months(manifest)
        window = units[0] // self.width
        return window if window == units[-1] // self.width else None

    def end_ns(self, window: int) -> int:
        """Return when a window ends."""
        units = (window + 1) * self.width
        if isinstance(self.transform, MonthTransform):
            units = int(np.datetime64(units, "M").astype("datetime64[D]").astype(np.int64))
        return units * DAY_NS


def live_file_count(manifest: ManifestFile) -> int:
    """Return how many files of the table a manifest lists."""
    return (manifest.added_files_count or 0) + (manifest.existing_files_count or 0)


def file_name(file: DataFile) -> str:
    """Return what identifies a file within its table, wherever the table lies."""
    return name_of_path(file.file_path)


def name_of_path(path: str) -> str:
    """Return the :func:`file_name` of a location."""
    return "/".join(path.rsplit("/", 3)[1:])


def named(summary: pa.Table, file: DataFile) -> pa.Table:
    """Return a file's summary in the columns of :data:`FILE_SUMMARIES`."""
    if is_too_scattered(summary):
        return pa.Table.from_pylist([{"file": file_name(file)}], FILE_SUMMARIES)
    return summary.append_column("file", pa.repeat(file_name(file), len(summary)))


def write_manifest(
    table: Table,
    snapshot_id: int,
    entries: Sequence[ManifestEntry],
    summaries: pa.Table,
    uncertain_ranges: Mapping[str, FileUncertainRanges | None],
) -> ManifestFile:
    """Write a manifest of one partition spec, with its live files' summaries and uncertain ranges in the header."""
    location = table.location_provider().new_metadata_location(f"{uuid.uuid4()}-m0.avro")
    spec_id = entries[0].data_file.spec_id
    writer = HeaderManifestWriter(table.metadata, spec_id, table.io.new_output(location), snapshot_id)
    if summary_input_columns(table.schema().column_names):
        names = {file_name(entry.data_file) for entry in entries if entry.status != ManifestEntryStatus.DELETED}
        own = summaries.filter(pc.is_in(summaries["file"], pa.array(names, pa.string())))
        header = {_FILES_KEY: _encode_table(own)}
        if not own["ticker"].null_count and len(pc.unique(own["file"])) == len(names):
            header[_TOTALS_KEY] = _encode_table(summary_to_totals(own))
        if incremental_kind_for_columns(table.schema().column_names):
            noted = {name: uncertain_ranges.get(name) for name in sorted(names) if uncertain_ranges.get(name) != {}}
            header[_UNCERTAIN_RANGES_KEY] = json.dumps(noted, default=lambda one: (one.start_ns, one.end_ns))
        writer.header = header
    with writer:
        for entry in entries:
            writer.add_entry(entry)
    return writer.to_manifest_file()


def summaries_in(manifest: ManifestFile, io: FileIO) -> pa.Table:
    """Return the :data:`FILE_SUMMARIES` of a manifest. They may lack some of its files, or all."""
    text = _read_avro_header(manifest, io).get(_FILES_KEY)
    return FILE_SUMMARIES.empty_table() if text is None else _decode_table(text)


@cached(
    FileCache(_TOTALS_BYTES_MAX, lambda totals: 4_096 + (0 if totals is None else totals.nbytes)),
    key=lambda manifest, _: manifest.manifest_path,
    lock=threading.Lock(),
)
def totals_in(manifest: ManifestFile, io: FileIO) -> pa.Table | None:
    """Return the totals of all files of a manifest; None if one of them has no summary."""
    text = _read_avro_header(manifest, io).get(_TOTALS_KEY)
    return None if text is None else _decode_table(text)


def _cache_entry_size(note: Mapping[str, FileUncertainRanges | None] | None) -> int:
    files = (note or {}).values()
    return (
        10
        + len(files)
        + sum(len(uncertain_ranges) for of_file in files if of_file for uncertain_ranges in of_file.values())
    )


@cached(
    FileCache(_CACHED_RANGES_MAX, _cache_entry_size),
    key=lambda manifest, _: manifest.manifest_path,
    lock=threading.Lock(),
)
def uncertain_ranges_in(manifest: ManifestFile, io: FileIO) -> Mapping[str, FileUncertainRanges | None] | None:
    """Return a manifest's uncertain ranges by file name; None if none of its files was checked.

    An unchecked file maps to None, and a file without uncertain ranges is omitted.
    """
    note = uncertain_bounds_in(manifest, io)
    if note is None:
        return None
    return {name: None if of_file is None else _edges_to_ranges(of_file) for name, of_file in note.items()}


def _edges_to_ranges(edges: Mapping[str, list[int]]) -> FileUncertainRanges:
    return {ticker: list(map(Range, own[::2], own[1::2], strict=True)) for ticker, own in edges.items()}


def uncertain_bounds_in(manifest: ManifestFile, io: FileIO) -> dict[str, dict[str, list[int]] | None] | None:
    """Like :func:`uncertain_ranges_in`, but uncached, and with flat lists of alternating starts and ends."""
    text = _read_avro_header(manifest, io).get(_UNCERTAIN_RANGES_KEY)
    return None if text is None else dict(json.loads(text, object_hook=_flatten_range_pairs))


def _flatten_range_pairs(note: dict[str, Any]) -> dict[str, Any]:
    """Flatten a file's (start, end) pairs during parsing, because many small lists slow the garbage collector."""
    return {key: list(chain.from_iterable(own)) if isinstance(own, list) else own for key, own in note.items()}


def _read_avro_header(manifest: ManifestFile, io: FileIO) -> dict[str, str]:
    data = read_complete_avro(io, manifest.manifest_path, size_min=manifest.manifest_length)
    return avro_header(data)


def _encode_table(rows: pa.Table) -> str:
    """Encode a table as base64, because PyIceberg decodes header values as text."""
    sink = pa.BufferOutputStream()
    with pa.ipc.new_stream(sink, rows.schema, options=_COMPRESSED) as stream:
        stream.write_table(rows.combine_chunks())
    return base64.b64encode(sink.getvalue()).decode()


def _decode_table(text: str) -> pa.Table:
    return pa.ipc.open_stream(base64.b64decode(text), options=pa.ipc.IpcReadOptions(use_threads=False)).read_all()
