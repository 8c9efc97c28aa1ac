"""A job's state on disk, as full snapshots. The newest readable snapshot is used."""

from __future__ import annotations

import contextlib
import logging
import os
from collections.abc import Iterator, Mapping
from pathlib import Path

from pyarrow import fs

from relay.errors import RetryableError, SettingsError, StorageError
from relay.protocol.codes import ErrorCode
from relay.tables.iceberg.files import file_system, sync_path
from spark_jobs.runtime.state.snapshot import JobSnapshot, decode_snapshot, encode_snapshot

__all__ = ["StateStore"]

_LOG = logging.getLogger(__name__)
_SUFFIX = ".state"
_KEPT = 2


class StateStore:
    """A job's snapshots, as ``JOB-state/NUMBER.state``.

    Args:
        root: the checkpoint folder or URL.
        properties: the catalog's, for the credentials of an object store.

    Raises:
        SettingsError: the URL's scheme is unknown.
    """

    def __init__(self, root: str, *, job: str, properties: Mapping[str, str] | None = None) -> None:
        try:
            self._fs, base = file_system(root, properties or {})
        except ValueError as error:
            raise SettingsError(f"expected checkpoint_folder as a path or an s3:// address: {error}") from error
        self._folder = f"{base.rstrip('/')}/{job}-state"
        self._is_local = isinstance(self._fs, fs.LocalFileSystem)
        with _translate_os_errors("opening", self._folder):
            self._fs.create_dir(self._folder, recursive=True)
            self._number = max(self._snapshot_numbers(), default=0)

    def save(self, snapshot: JobSnapshot) -> int:
        """Write a snapshot and remove old ones; returns its size in bytes.

        Raises:
            RetryableError: the disk is full or unavailable. Earlier snapshots are kept.
        """
        data = encode_snapshot(snapshot)
        number = self._number + 1
        with _translate_os_errors("writing", self._snapshot_path(number)):
            if self._is_local:
                self._write_local(Path(self._snapshot_path(number)), data)
            else:
                with self._fs.open_output_stream(self._snapshot_path(number)) as stream:
                    stream.write(data)
            self._number = number
            for old in sorted(self._snapshot_numbers())[:-_KEPT]:
                self._fs.delete_file(self._snapshot_path(old))
        return len(data)

    def load(self) -> JobSnapshot | None:
        """Return the newest snapshot that can be read; None without one."""
        for number in sorted(self._snapshot_numbers(), reverse=True):
            path = self._snapshot_path(number)
            with _translate_os_errors("reading", path), self._fs.open_input_stream(path) as stream:
                data = stream.read()
            try:
                return decode_snapshot(data)
            except StorageError as error:
                _LOG.error("state_refused path=%s error=%s", path, error)
        return None

    def _snapshot_numbers(self) -> list[int]:
        found = self._fs.get_file_info(fs.FileSelector(self._folder))
        names = [info.base_name for info in found if info.base_name.endswith(_SUFFIX)]
        return [int(name.removesuffix(_SUFFIX)) for name in names if name.removesuffix(_SUFFIX).isdigit()]

    def _snapshot_path(self, number: int) -> str:
        return f"{self._folder}/{number:012}{_SUFFIX}"

    @staticmethod
    def _write_local(path: Path, data: bytes) -> None:
        draft = path.with_suffix(".draft")
        with draft.open("wb") as file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
        draft.replace(path)
        sync_path(path.parent)


@contextlib.contextmanager
def _translate_os_errors(doing: str, path: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise RetryableError(
            f"{doing} {path} failed: {error}; make room or choose another checkpoint_folder", code=ErrorCode.STORAGE
        ) from error
