"""Appends files, and merges manifests of similar size.

PyIceberg merges all manifests into one every few commits, so its cost and its dead files grow with the table.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping

from pyiceberg.io import FileIO
from pyiceberg.manifest import DataFile, ManifestContent, ManifestFile
from pyiceberg.table import Transaction
from pyiceberg.table.snapshots import Operation
from pyiceberg.table.update.snapshot import _FastAppendFiles, _ManifestMergeManager

__all__ = ["append_files"]

_MERGED_AT_ONCE, _FULL_ENTRIES = 10, 1_000


def append_files(change: Transaction, io: FileIO, files: Iterable[DataFile], summary: Mapping[str, str]) -> None:
    """Add a snapshot with the files, also if there is none."""
    with _TieredAppend(Operation.APPEND, change, io, snapshot_properties=dict(summary)) as append:
        for file in files:
            append.append_data_file(file)


class _TieredAppend(_FastAppendFiles):
    """Merges ten manifests whose entry counts have as many digits, so an entry is rewritten at most three times."""

    def _process_manifests(self, manifests: list[ManifestFile]) -> list[ManifestFile]:
        tiers: defaultdict[tuple[int, int], list[ManifestFile]] = defaultdict(list)
        for manifest in manifests:
            entries = (manifest.added_files_count or 0) + (manifest.existing_files_count or 0)
            if manifest.content == ManifestContent.DATA and entries < _FULL_ENTRIES:
                tiers[manifest.partition_spec_id, len(str(entries))].append(manifest)
        for (spec_id, _), alike in tiers.items():
            if len(alike) >= _MERGED_AT_ONCE:
                merged = _ManifestMergeManager(0, 0, True, self)._create_manifest(spec_id, alike)
                manifests = [merged, *(one for one in manifests if one not in alike)]
        return manifests
