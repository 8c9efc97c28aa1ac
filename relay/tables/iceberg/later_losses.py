"""Finds the marks of loss that ``market.spans`` would drop if it went back to an earlier version (decision 0094).

The time of other dropped spans becomes missing. That of such a mark would become complete.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from pyiceberg.io import FileIO
from pyiceberg.manifest import DataFile, ManifestFile
from pyiceberg.schema import Schema
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.snapshots import Snapshot

from relay.model.evidence import LOSS_NUMBER
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range
from relay.tables.errors import DamagedFileError, DamagedTableError
from relay.tables.iceberg.checked_reads import errors_naming_file
from relay.tables.iceberg.checked_scans import checked_entries, checked_manifests
from relay.tables.iceberg.files import file_system, list_folder
from relay.tables.iceberg.metadata_files import DAMAGE, read_metadata

__all__ = ["MarkedLoss", "losses_after", "may_mark_loss", "unreadable_files_of_marks"]

_COLUMNS = ["ticker", "kind", "start_ns", "end_ns", "last_number"]
_TIME_STEP_NS = 2 * SECOND_NS
"""How much too early the modification time of a file may be."""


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
    return lower is None or int.from_bytes(lower, "little", signed=True) <= LOSS_NUMBER


def losses_after(version: TableMetadata, io: FileIO) -> list[MarkedLoss]:
    """Return the losses that only the files of later commits mark. No metadata of those commits is needed."""
    # A file of an earlier commit may hold a mark that was withdrawn since.
    earlier = {_base_name(file.file_path) for file in _data_files(version.snapshots, io)}
    later = {
        loss
        for location in _files_since(version, io)
        if _base_name(location) not in earlier
        for loss in _losses_in(location, io) or ()
    }
    for file in _current_files(version, io) if later else ():
        if may_mark_loss(version.schema(), file):
            later.difference_update(_losses_in(file.file_path, io) or ())
    return sorted(later)


def unreadable_files_of_marks(version: TableMetadata, later: Iterable[str], io: FileIO) -> list[DataFile]:
    """Return the files that may mark a loss but cannot be read, among those that only later versions list.

    Args:
        later: the metadata files of those versions.
    """
    listed: dict[str, DataFile] = {}
    for location in later:
        with suppress(*DAMAGE, DamagedTableError):
            listed |= {file.file_path: file for file in _current_files(read_metadata(io.new_input(location)), io)}
    for file in _current_files(version, io):
        listed.pop(file.file_path, None)
    suspected = (file for file in listed.values() if may_mark_loss(version.schema(), file))
    return [file for file in suspected if _losses_in(file.file_path, io) is None]


def _current_files(version: TableMetadata, io: FileIO) -> Iterator[DataFile]:
    return _data_files(filter(None, [version.current_snapshot()]), io)


def _data_files(snapshots: Iterable[Snapshot], io: FileIO) -> Iterator[DataFile]:
    """Yield the files that the readable manifests of some snapshots list."""
    manifests: dict[str, ManifestFile] = {}
    for snapshot in snapshots:
        with suppress(*DAMAGE, DamagedTableError):
            manifests |= {one.manifest_path: one for one in checked_manifests(snapshot, io)}
    for manifest in manifests.values():
        with suppress(*DAMAGE, DamagedTableError):
            yield from (entry.data_file for entry in checked_entries(manifest, io))


def _files_since(version: TableMetadata, io: FileIO) -> Iterator[str]:
    folder = f"{version.location}/data"
    files, path = file_system(folder, io.properties)
    since_ns = version.last_updated_ms * 1_000_000 - _TIME_STEP_NS
    for one in list_folder(files, path, is_recursive=True):
        if one.extension == "parquet" and (one.mtime_ns or since_ns) >= since_ns:
            yield folder + one.path.removeprefix(path)


def _losses_in(location: str, io: FileIO) -> list[MarkedLoss] | None:
    """Return None for a file that cannot be read, such as one whose writer was killed."""
    with (
        suppress(DamagedFileError, FileNotFoundError),
        errors_naming_file(location),
        io.new_input(location).open() as source,
    ):
        spans: pa.Table = pq.ParquetFile(source).read(_COLUMNS)
        marks = spans.filter(pc.field("last_number") == LOSS_NUMBER).to_pylist()
        return [MarkedLoss(row["ticker"], row["kind"], Range(row["start_ns"], row["end_ns"])) for row in marks]
    return None


def _base_name(location: str) -> str:
    return location.rpartition("/")[2]
