"""Iterates over a table's files by time window, to bound memory.

A decoded manifest entry takes 5 kB, and a year has hundreds of thousands.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import NamedTuple

from pyiceberg.expressions import BooleanExpression
from pyiceberg.manifest import DataFile, ManifestContent, ManifestFile
from pyiceberg.table import FileScanTask, Table

from relay.tables.commits.file_changes import FULL_ENTRIES
from relay.tables.commits.manifests import WindowScheme, live_file_count
from relay.tables.commits.scan_cache import files_in, head_manifests, matching_manifests

__all__ = ["ManifestWindow", "files_still_in_table", "iter_data_files", "matching_windows", "windows_of"]


class ManifestWindow(NamedTuple):
    """A table's manifests for a range of days, and whether it has ended. If ``number`` is None, the whole table."""

    table: str
    number: int | None
    manifests: Sequence[ManifestFile]
    is_closed: bool

    def at(self, table: Table) -> ManifestWindow:
        """Return the same days in another version of the table."""
        own = [
            one for number, one in _manifests_with_window(table) if self.number is None or number in (self.number, None)
        ]
        return self._replace(manifests=own)


def windows_of(table: Table, closed_before_ns: int = 0) -> list[ManifestWindow]:
    """Return the windows, the newest first.

    The whole table is one window if another engine has written delete files, or a manifest that spans several windows.
    """
    name = table.name()[-1]
    found = defaultdict[int | None, list[ManifestFile]](list)
    for number, manifest in _manifests_with_window(table):
        found[number].append(manifest)
    if None in found:
        return [ManifestWindow(name, None, [one for manifests in found.values() for one in manifests], is_closed=False)]
    calendar = WindowScheme.of(table.spec())
    numbers = sorted((number for number in found if number is not None), reverse=True)
    return [
        ManifestWindow(name, number, found[number], calendar.end_ns(number) <= closed_before_ns) for number in numbers
    ]


def matching_windows(table: Table, matching: BooleanExpression) -> list[ManifestWindow]:
    """Return the windows that may hold matching rows, the oldest first."""
    found = set(matching_manifests(table.metadata, head_manifests(table), matching))
    return [window for window in reversed(windows_of(table)) if not found.isdisjoint(window.manifests)]


def iter_data_files(table: Table, manifests: Sequence[ManifestFile] | None = None) -> Iterator[FileScanTask]:
    """Yield the files of some manifests of a table's head, or of all."""
    head = head_manifests(table)
    if any(one.content != ManifestContent.DATA for one in head):
        # Only a plan of the whole table matches another engine's delete files with their data files.
        yield from files_in(table, manifests)
        return
    for batch in _batch_manifests(head if manifests is None else manifests):
        yield from files_in(table, batch)


def files_still_in_table(table: Table, files: Collection[DataFile]) -> list[DataFile]:
    """Return those of some files that a table's head has. Only the manifests of their days are read."""
    calendars = {spec_id: WindowScheme.of(spec) for spec_id, spec in table.specs().items()}
    units = {calendars[file.spec_id].file_day_or_month(file) for file in files}
    manifests = []
    for manifest in head_manifests(table):
        own = calendars[manifest.partition_spec_id].manifest_days_or_months(manifest)
        if any(unit in own for unit in units):
            manifests.append(manifest)
    paths = {file.file_path for file in files}
    return [task.file for task in iter_data_files(table, manifests) if task.file.file_path in paths]


def _batch_manifests(manifests: Iterable[ManifestFile]) -> Iterator[list[ManifestFile]]:
    """Yield batches of manifests to fetch in parallel, each with at most ``FULL_ENTRIES`` files if possible."""
    batch: list[ManifestFile] = []
    count = 0
    for manifest in manifests:
        if batch and count + live_file_count(manifest) > FULL_ENTRIES:
            yield batch
            batch = []
            count = 0
        batch.append(manifest)
        count += live_file_count(manifest)
    if batch:
        yield batch


def _manifests_with_window(table: Table) -> Iterator[tuple[int | None, ManifestFile]]:
    """Yield the time window and the manifest, for each manifest that lists files.

    The window is None unless the manifest lists data files of a single window of the current partitioning.
    """
    calendars = {spec_id: WindowScheme.of(spec) for spec_id, spec in table.specs().items()}
    present = calendars[table.metadata.default_spec_id]
    for manifest in head_manifests(table):
        if manifest.has_added_files() or manifest.has_existing_files():
            calendar = calendars[manifest.partition_spec_id]
            is_alike = calendar.place is not None and type(calendar.transform) is type(present.transform)
            is_data = manifest.content == ManifestContent.DATA
            yield calendar.window_of(manifest) if is_alike and is_data else None, manifest
