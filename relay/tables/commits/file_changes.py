"""One snapshot that adds and removes data files. Its cost follows the change, not the table.

PyIceberg reads every manifest that may hold a file several times and in turn, starts over after a lost race, and merges
all manifests into one every few commits. Here the new manifests are written once, and a lost race costs a manifest
list and a metadata file.
"""

from __future__ import annotations

import uuid
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress

import pyarrow as pa
from pyiceberg.exceptions import CommitFailedException
from pyiceberg.manifest import (
    DataFile,
    ManifestContent,
    ManifestEntry,
    ManifestEntryStatus,
    ManifestFile,
)
from pyiceberg.table import Table
from pyiceberg.table.refs import MAIN_BRANCH, SnapshotRefType
from pyiceberg.table.snapshots import Operation, Snapshot, SnapshotSummaryCollector, Summary, update_snapshot_summaries
from pyiceberg.table.update import AddSnapshotUpdate, AssertRefSnapshotId, SetSnapshotRefUpdate

from relay.tables.commits.manifests import (
    FILE_SUMMARIES,
    WindowScheme,
    file_name,
    live_file_count,
    named,
    summaries_in,
    uncertain_ranges_in,
    write_manifest,
)
from relay.tables.commits.scan_cache import head_manifests
from relay.tables.iceberg.checked_scans import checked_entries
from relay.tables.iceberg.internals import LeanTransaction, ListWriter, manifest_field_values
from relay.tables.iceberg.parallel import map_in_parallel
from relay.tables.rows.summaries import (
    FileUncertainRanges,
    SummarizedFile,
    incremental_kind_for_columns,
    summary_input_columns,
)

__all__ = ["FULL_ENTRIES", "FileChange", "FilesGoneError", "last_removal_snapshot_id"]

FULL_ENTRIES = 1_000
"""A manifest with at least this many files is not merged with others."""
_MERGED_AT_ONCE = 10
_LAST_REMOVAL = "market-relay.last-removal"


class FilesGoneError(Exception):
    """Another writer has replaced files or manifests that a change was to replace."""


class FileChange:
    """A set of added and removed data files. It can be committed again after a conflict.

    Args:
        added, removed: data files. Without any, the snapshot only carries its properties.
        keeps_rows: whether the table has the same rows afterwards.
        regrouped: manifests to rewrite, with their entries grouped by time window.
        summaries: new summaries for existing files, in the columns of ``FILE_SUMMARIES``.
        uncertain_ranges: by file name, the uncertain ranges of existing book files that have now been checked.
    """

    def __init__(
        self,
        added: Iterable[DataFile] = (),
        removed: Iterable[DataFile] = (),
        *,
        keeps_rows: bool = False,
        regrouped: Iterable[ManifestFile] = (),
        summaries: Iterable[pa.Table] = (),
        uncertain_ranges: Mapping[str, FileUncertainRanges] | None = None,
    ) -> None:
        self._added = list(added)
        self._removed = {file.file_path: file for file in removed}
        self._keeps_rows = keeps_rows
        self._regrouped = {manifest.manifest_path for manifest in regrouped}
        self._summaries = [FILE_SUMMARIES.empty_table(), *summaries]
        self._uncertain_ranges: dict[str, FileUncertainRanges | None] = dict(uncertain_ranges or {})
        for file in self._added:
            if isinstance(file, SummarizedFile) and file.summary is not None:
                self._summaries.append(named(file.summary, file))
                self._uncertain_ranges[file_name(file)] = file.uncertain_ranges
        self._snapshot_id = 0
        self._counts: dict[str, str] | None = None
        self._entries: dict[str, list[ManifestEntry]] = {}
        self._replaced: set[str] | None = None
        self._written: list[ManifestFile] = []
        self._manifest_list_path = ""

    def commit(
        self,
        table: Table,
        summary: Mapping[str, str],
        *,
        properties: Mapping[str, str] | None = None,
        unset: Iterable[str] = (),
    ) -> None:
        """Commit on this version of the table, together with changes of its properties.

        Raises:
            CommitFailedException: the table has another version by now, and nothing was committed.
            FilesGoneError: the change does not fit this version.
        """
        try:
            with LeanTransaction(table) as change:
                self.stage(change, summary)
                if properties:
                    change.set_properties(dict(properties))
                if found := table.properties.keys() & set(unset):
                    change.remove_properties(*found)
        except CommitFailedException:
            # A catalog client that retries a request may get a conflict with its own commit.
            if table.refresh().metadata.snapshot_by_id(self._snapshot_id) is None:
                _delete_files(table, [self._manifest_list_path])
                raise

    def stage(self, change: LeanTransaction, summary: Mapping[str, str]) -> None:
        """Add the snapshot to a transaction that has no other."""
        table = change.table
        head = table.current_snapshot()
        parent_id = head.snapshot_id if head else None
        self._snapshot_id = self._snapshot_id or table.metadata.new_snapshot_id()
        manifests = [one for one in head_manifests(table) if one.has_added_files() or one.has_existing_files()]
        if self._replaced is None or not self._replaced <= {one.manifest_path for one in manifests}:
            self.discard(table)
            self._write_manifests(table, manifests)
        kept = [one for one in manifests if one.manifest_path not in (self._replaced or ())]
        number = table.metadata.next_sequence_number()
        self._manifest_list_path = table.location_provider().new_metadata_location(
            f"snap-{self._snapshot_id}-{uuid.uuid4()}.avro"
        )
        with ListWriter(
            table.io.new_output(self._manifest_list_path), self._snapshot_id, parent_id, number, "deflate"
        ) as out:
            # Pass copies, because the writer sets its sequence number on new manifests, which would be wrong in a
            # retry.
            out.add_manifests([*(ManifestFile(*manifest_field_values(one)) for one in self._written), *kept])
        snapshot = Snapshot(
            snapshot_id=self._snapshot_id,
            parent_snapshot_id=parent_id,
            manifest_list=self._manifest_list_path,
            sequence_number=number,
            summary=self._summary(table, summary),
            schema_id=table.metadata.current_schema_id,
        )
        moved = SetSnapshotRefUpdate.model_validate(
            {"snapshot-id": self._snapshot_id, "ref-name": MAIN_BRANCH, "type": SnapshotRefType.BRANCH}
        )
        change.stage(
            (AddSnapshotUpdate(snapshot=snapshot), moved),
            (AssertRefSnapshotId(snapshot_id=parent_id, ref=MAIN_BRANCH),),
        )

    def discard(self, table: Table) -> None:
        """Remove the manifests of tries that are known to have failed."""
        _delete_files(table, [manifest.manifest_path for manifest in self._written])
        self._written = []
        self._replaced = None

    def _write_manifests(self, table: Table, manifests: Sequence[ManifestFile]) -> None:
        calendars = {spec_id: WindowScheme.of(spec) for spec_id, spec in table.specs().items()}
        data = [one for one in manifests if one.content == ManifestContent.DATA]
        replaced = self._manifests_with_removed_files(table, data, calendars) | {
            one for one in data if one.manifest_path in self._regrouped
        }
        if self._regrouped - {one.manifest_path for one in replaced}:
            raise FilesGoneError("another writer has replaced a manifest")
        if not self._keeps_rows:
            replaced |= _due_for_merging([one for one in data if one not in replaced], calendars)
        sources = sorted(replaced, key=lambda one: one.manifest_path)
        self._read(table, sources)
        summaries = list(self._summaries)
        if summary_input_columns(table.schema().column_names):
            summaries += map_in_parallel(lambda one: summaries_in(one, table.io), sources, location=table.location())
        known = pa.concat_tables(summaries)
        uncertain_ranges = self._existing_uncertain_ranges(table, sources) | self._uncertain_ranges
        entries = [self._added_entry(file) for file in self._added]
        entries += [self._rewritten_entry(entry) for one in sources for entry in self._entries[one.manifest_path]]
        self._written = map_in_parallel(
            lambda group: write_manifest(table, self._snapshot_id, group, known, uncertain_ranges),
            _group_entries_by_window(entries, calendars),
            location=table.location(),
        )
        self._replaced = {one.manifest_path for one in sources}

    def _existing_uncertain_ranges(
        self, table: Table, manifests: Sequence[ManifestFile]
    ) -> dict[str, FileUncertainRanges | None]:
        found: dict[str, FileUncertainRanges | None] = {}
        if not incremental_kind_for_columns(table.schema().column_names):
            return found
        for manifest in manifests:
            if (note := uncertain_ranges_in(manifest, table.io)) is not None:
                names = (file_name(entry.data_file) for entry in self._entries[manifest.manifest_path])
                found |= {name: note.get(name, {}) for name in names}
        return found

    def _manifests_with_removed_files(
        self, table: Table, manifests: Sequence[ManifestFile], calendars: Mapping[int, WindowScheme]
    ) -> set[ManifestFile]:
        """Return the manifests that list a removed file."""
        units = {(file.spec_id, calendars[file.spec_id].file_day_or_month(file)) for file in self._removed.values()}

        def may_hold(manifest: ManifestFile) -> bool:
            own = calendars[manifest.partition_spec_id].manifest_days_or_months(manifest)
            return any(spec_id == manifest.partition_spec_id and unit in own for spec_id, unit in units)

        candidates = list(filter(may_hold, manifests)) if units else []
        self._read(table, candidates)
        holding = set[ManifestFile]()
        missing = set(self._removed)
        for manifest in candidates:
            if found := self._removed.keys() & {
                one.data_file.file_path for one in self._entries[manifest.manifest_path]
            }:
                holding.add(manifest)
                missing -= found
        if missing:
            raise FilesGoneError(f"{min(missing)} and {len(missing) - 1} more are not in the table any more")
        return holding

    def _read(self, table: Table, manifests: Sequence[ManifestFile]) -> None:
        unread = [one for one in manifests if one.manifest_path not in self._entries]
        found = map_in_parallel(lambda one: checked_entries(one, table.io), unread, location=table.location())
        self._entries.update(zip((one.manifest_path for one in unread), found, strict=True))

    def _added_entry(self, file: DataFile) -> ManifestEntry:
        return ManifestEntry(ManifestEntryStatus.ADDED, self._snapshot_id, None, None, file)

    def _rewritten_entry(self, entry: ManifestEntry) -> ManifestEntry:
        numbers = entry.sequence_number, entry.file_sequence_number
        if entry.data_file.file_path in self._removed:
            return ManifestEntry(ManifestEntryStatus.DELETED, self._snapshot_id, *numbers, entry.data_file)
        return ManifestEntry(ManifestEntryStatus.EXISTING, entry.snapshot_id, *numbers, entry.data_file)

    def _summary(self, table: Table, properties: Mapping[str, str]) -> Summary:
        if self._counts is None:
            counter = SnapshotSummaryCollector()
            specs = table.specs()
            for file in self._added:
                counter.add_file(file, table.schema(), specs[file.spec_id])
            for file in self._removed.values():
                counter.remove_file(file, table.schema(), specs[file.spec_id])
            self._counts = counter.build()
        operation = Operation.APPEND
        if self._removed:
            operation = Operation.OVERWRITE if self._added else Operation.DELETE
        head = table.current_snapshot()
        removal = str(self._snapshot_id) if self._removed and not self._keeps_rows else last_removal_snapshot_id(table)
        if removal:
            properties = {**properties, _LAST_REMOVAL: removal}
        counted = update_snapshot_summaries(
            Summary(operation=operation, **self._counts, **properties), head.summary if head else None
        )
        # Set the operation afterwards, because PyIceberg does not compute totals for a REPLACE snapshot.
        return Summary(operation=Operation.REPLACE, **counted.additional_properties) if self._keeps_rows else counted


def last_removal_snapshot_id(table: Table) -> str:
    """Return the id of the last snapshot that may have removed rows, or "".

    Each commit copies the id into its own summary, because that snapshot will expire.
    """
    head = table.current_snapshot()
    if head is None or head.summary is None:
        return ""
    if noted := head.summary.additional_properties.get(_LAST_REMOVAL):
        return noted
    # Fall back to the operation, because another engine's snapshot lacks the property.
    return str(head.snapshot_id) if head.summary.operation in (Operation.OVERWRITE, Operation.DELETE) else ""


def _due_for_merging(manifests: Sequence[ManifestFile], calendars: Mapping[int, WindowScheme]) -> set[ManifestFile]:
    """Return the manifests to merge: ten or more of one window whose file counts have the same number of digits.

    Because only manifests of similar size are merged, each entry is rewritten at most three times.
    """
    tiers = {
        one: (one.partition_spec_id, calendars[one.partition_spec_id].window_of(one), len(str(live_file_count(one))))
        for one in manifests
        if live_file_count(one) < FULL_ENTRIES
    }
    counts = Counter(tiers.values())
    return {one for one, tier in tiers.items() if counts[tier] >= _MERGED_AT_ONCE and tier[1] is not None}


def _group_entries_by_window(
    entries: Iterable[ManifestEntry], calendars: Mapping[int, WindowScheme]
) -> list[list[ManifestEntry]]:
    """Group entries by window. Changed entries stay apart from existing ones, because they may change again."""
    groups = defaultdict[tuple[int, int, bool], list[ManifestEntry]](list)
    for entry in entries:
        file = entry.data_file
        calendar = calendars[file.spec_id]
        is_existing = entry.status == ManifestEntryStatus.EXISTING
        groups[file.spec_id, calendar.file_day_or_month(file) // calendar.width, is_existing].append(entry)
    found = []
    for (spec_id, _, _), group in groups.items():
        calendar = calendars[spec_id]
        group.sort(key=lambda entry, calendar=calendar: calendar.file_day_or_month(entry.data_file))  # type: ignore[misc]
        found += [group[at : at + FULL_ENTRIES] for at in range(0, len(group), FULL_ENTRIES)]
    return found


def _delete_files(table: Table, locations: Iterable[str]) -> None:
    for location in locations:
        # Ignore a failure, because maintenance later removes the file as an orphan.
        with suppress(OSError):
            table.io.delete(location)
