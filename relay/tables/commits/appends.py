"""Appends files within a transaction of the caller's."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from pyiceberg.io import FileIO
from pyiceberg.manifest import DataFile

from relay.tables.commits.file_changes import FileChange
from relay.tables.iceberg.internals import LeanTransaction

__all__ = ["append_files"]


def append_files(change: LeanTransaction, _io: FileIO, files: Iterable[DataFile], summary: Mapping[str, str]) -> None:
    """Add a snapshot with the files, even if there are none."""
    FileChange(files).stage(change, summary)
