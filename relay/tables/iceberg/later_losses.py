"""Finds the marks of loss that ``market.spans`` would drop if it went back to an earlier version (decision 0094).

The time of other dropped spans becomes missing. That of such a mark would become complete.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from pyiceberg.conversions import from_bytes
from pyiceberg.io import FileIO
from pyiceberg.manifest import DataFile
from pyiceberg.schema import Schema
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.types import LongType

from relay.model.evidence import LOSS_NUMBER
from relay.model.periods import HOUR_NS
from relay.model.ranges import Range
from relay.tables.errors import DamagedFileError
from relay.tables.iceberg.checked_reads import errors_naming_file
from relay.tables.iceberg.checked_scans import checked_entries, checked_manifests
from relay.tables.iceberg.files import file_system, list_folder

__all__ = ["MarkedLoss", "losses_after", "may_have_added_loss", "may_mark_loss"]

_COLUMNS = ["ticker", "kind", "start_ns", "end_ns", "last_number"]
_COMMIT_NS_MAX = HOUR_NS
"""How long before its commit a file may be written. Other commits can come in between."""


class MarkedLoss(NamedTuple):
    """Time in which one series is known to lack rows."""

    ticker: str
    kind: str
    span: Range


def may_mark_loss(schema: Schema, file: DataFile) -> bool:
    """Return whether a file of spans may hold a mark of loss, by its column statistics."""
    numbers = schema.find_field("last_number").field_id
    if (file.null_value_counts or {}).get(numbers) == file.record_count:
        return False
    lower = (file.lower_bounds or {}).get(numbers)
    return lower is None or from_bytes(LongType(), lower) <= LOSS_NUMBER


def may_have_added_loss(version: TableMetadata, io: FileIO) -> bool:
    """Return whether a version's newest commit may have added a mark of loss. No data file is read."""
    snapshot = version.current_snapshot()
    if snapshot is None:
        return False
    return any(
        entry.snapshot_id == snapshot.snapshot_id and may_mark_loss(version.schema(), entry.data_file)
        for manifest in checked_manifests(snapshot, io)
        if manifest.added_snapshot_id == snapshot.snapshot_id
        for entry in checked_entries(manifest, io)
    )


def losses_after(version: TableMetadata, io: FileIO) -> list[MarkedLoss]:
    """Return the losses that only the files of later commits mark. No metadata of those commits is needed."""
    listed = {_base_name(file.file_path): file for file in _data_files(version, io)}
    later = {
        loss
        for location in _files_since(version, io)
        if _base_name(location) not in listed
        for loss in _losses_in(location, io)
    }
    for file in listed.values():
        if later and may_mark_loss(version.schema(), file):
            later.difference_update(_losses_in(file.file_path, io))
    return sorted(later)


def _data_files(version: TableMetadata, io: FileIO) -> Iterator[DataFile]:
    snapshot = version.current_snapshot()
    for manifest in checked_manifests(snapshot, io) if snapshot else ():
        yield from (entry.data_file for entry in checked_entries(manifest, io))


def _files_since(version: TableMetadata, io: FileIO) -> Iterator[str]:
    folder = f"{version.location}/data"
    files, path = file_system(folder, io.properties)
    since_ns = version.last_updated_ms * 1_000_000 - _COMMIT_NS_MAX
    for one in list_folder(files, path, is_recursive=True):
        if one.extension == "parquet" and (one.mtime_ns or since_ns) >= since_ns:
            yield folder + one.path.removeprefix(path)


def _losses_in(location: str, io: FileIO) -> list[MarkedLoss]:
    """Return none for a file that cannot be read, such as one whose writer was killed."""
    with (
        suppress(DamagedFileError, FileNotFoundError),
        errors_naming_file(location),
        io.new_input(location).open() as source,
    ):
        spans: pa.Table = pq.ParquetFile(source).read(_COLUMNS)
        marks = spans.filter(pc.field("last_number") == LOSS_NUMBER).to_pylist()
        return [MarkedLoss(row["ticker"], row["kind"], Range(row["start_ns"], row["end_ns"])) for row in marks]
    return []


def _base_name(location: str) -> str:
    return location.rpartition("/")[2]
