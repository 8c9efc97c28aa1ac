"""``relay backup``: a consistent copy of a data folder or a server, while the platform runs.

A new copy is made under another name and then renamed. An earlier copy is brought up to date in place: new files of the
tables are added beside the old ones, and only when all of them are on the disk do the catalog and the small files take
the place of the old ones, each by a rename.
"""

from __future__ import annotations

import json
import os
import shutil
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING

from relay.access.locks import lock_file
from relay.disk.room import RESERVE_FILE
from relay.errors import RetryableError, SettingsError, StorageError
from relay.supervisor.folder.data_folder import read_state
from relay.tables.folder_source import SOURCE_FILE
from relay.tables.settings import TableSettings, folder_table_settings

if TYPE_CHECKING:
    from relay.tables.backup.copies import TableCopy

__all__ = ["Server", "back_up", "job_tables", "remove_leftover_hard_links"]

_TRIES = 20
_WAL_HEADER_BYTES = 32
_MARKER = "backup.json"
_STAGE = ".staged"
_SMALL_FOLDERS = ("keys", "audit")
_INGESTOR_MARKERS = ("ingestor/market-model", "ingestor/tick-records", "ingestor/*spill/public-data")


@dataclass(frozen=True, slots=True)
class Server:
    """A platform whose processes run without ``relay up``, as in containers. Its tables are outside its data folder."""

    tables: TableSettings
    keys: Path | None
    is_simulated: bool

    @property
    def source(self) -> str:
        """The origin of the server's prices, as written in a data folder's source file."""
        return "simulated" if self.is_simulated else "live"


def back_up(source: Path, target: Path, *, server: Server | None = None) -> int:
    """Create a backup, or bring an earlier one up to date; return the bytes that were copied.

    The backup is a data folder without an event log. After a restore, recordings fetch what was only in the log.

    Raises:
        SettingsError: there is nothing to copy, or the target is taken.
        RetryableError: another backup is writing the target.
        StorageError: the target cannot be written. An earlier backup remains intact.
    """
    from relay.tables.iceberg.files import sync_path

    if server is None and not (source / "lake" / "catalog.db").is_file():
        raise SettingsError(f"expected a data folder at {source}, but it has no tables; choose another with --data")
    if target.is_relative_to(source):
        raise SettingsError(f"expected a folder outside {source}, got {target}")
    remove_leftover_hard_links(source)
    try:
        if target.exists() and any(target.iterdir()):
            with _locked_folder(target):
                _check_existing_backup(source, server, target)
                return _update_backup(source, server, target)
        draft = target.with_name(f".{target.name}.unfinished")
        draft.mkdir(parents=True, exist_ok=True)
        with _locked_folder(draft):
            try:
                copied = _update_backup(source, server, draft)
                draft.replace(target)
            finally:
                shutil.rmtree(draft, ignore_errors=True)
        sync_path(target.parent)
    except (OSError, sqlite3.Error) as error:
        original = server.tables.warehouse if server else source
        raise StorageError(f"cannot copy {original} to {target}: {error}") from error
    return copied


def remove_leftover_hard_links(data_folder: Path) -> None:
    """Remove the hard links that a killed backup of 0.3.0 has left. They keep deleted rows on the disk."""
    for folder in (data_folder / "lake").glob("backup-*"):
        if (folder / "catalog.db").is_file():
            shutil.rmtree(folder, ignore_errors=True)


@contextmanager
def _locked_folder(folder: Path) -> Iterator[None]:
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        try:
            lock_file(descriptor, waits=False)
        except BlockingIOError:
            raise RetryableError(f"another backup is writing {folder}; try again when it has ended") from None
        yield
    finally:
        os.close(descriptor)


def _table_copy(source: Path, server: Server | None, target: Path) -> TableCopy:
    from relay.tables.backup.copies import TableCopy

    return TableCopy(server.tables if server else folder_table_settings(source / "lake"), target / "lake")


def _check_existing_backup(source: Path, server: Server | None, target: Path) -> None:
    """Refuse a folder whose rows an update would destroy."""
    try:
        earlier = json.loads((target / _MARKER).read_text())["tables"]
    except FileNotFoundError, ValueError, KeyError, TypeError:
        raise SettingsError(
            f"expected a new or empty folder, or a backup with its {_MARKER}, got {target}; choose another"
        ) from None
    if (target / "run").exists():
        raise SettingsError(f"relay up has run in {target}, so it may have rows of its own; choose another folder")
    if earlier != _table_copy(source, server, target).tables_id():
        raise SettingsError(f"{target} is a backup of other tables than these; choose another folder")


def _update_backup(source: Path, server: Server | None, target: Path) -> int:
    from relay.tables.iceberg.files import sync_path

    tables = _table_copy(source, server, target)
    stage = target / _STAGE
    shutil.rmtree(stage, ignore_errors=True)
    try:
        (stage / "manager").mkdir(parents=True)
        # Copy the job table first and install it last, so that every request that it lists as done has its rows in the
        # copied tables.
        _stage_job_table(source, stage, may_run=server is not None or read_state(source) is not None)
        _stage_small_files(source, stage)
        if server is not None:
            _stage_server_files(source, server, stage)
        marker = {"tables": tables.tables_id(), "made_at": datetime.now(UTC).isoformat(timespec="seconds")}
        (stage / _MARKER).write_text(json.dumps(marker))
        staged = sorted(path.relative_to(stage) for path in stage.rglob("*"))
        for name in staged:
            sync_path(stage / name)
        copied = sum((stage / name).stat().st_size for name in staged if (stage / name).is_file())
        if (stage / "keys").exists():
            target.chmod(0o700)
        copied += tables.make()
        _install_staged_files(stage, staged, target)
    finally:
        shutil.rmtree(stage, ignore_errors=True)
    return copied


def job_tables(source: Path) -> list[Path]:
    """Return the replicas of a folder's running cluster, or the job table of its single manager."""
    return [*source.glob("manager*/jobs.replica")] or [*source.glob("manager/jobs.sqlite")]


def _stage_job_table(source: Path, stage: Path, *, may_run: bool) -> None:
    if may_run and job_tables(source):
        _copy_job_table(source, stage / "manager" / "jobs.sqlite")
    elif read_state(source) is not None:
        raise RetryableError("no manager has a job table yet; try again when `relay status` shows one as ready")
    elif any(source.glob("manager*/jobs.raft")):
        # A stopped cluster has its table only in its Raft logs.
        for folder in source.glob("manager*"):
            shutil.copytree(folder, stage / folder.name, dirs_exist_ok=True)
    elif (source / "manager" / "jobs.sqlite").exists():
        _copy_job_table(source, stage / "manager" / "jobs.sqlite")


def _stage_small_files(source: Path, stage: Path) -> None:
    if not source.is_dir():
        return
    for path in source.iterdir():
        if path.name in _SMALL_FOLDERS:
            shutil.copytree(path, stage / path.name)
        elif path.is_file() and not path.suffix and path.name != RESERVE_FILE:
            shutil.copy2(path, stage)


def _stage_server_files(source: Path, server: Server, stage: Path) -> None:
    """Stage the keys and marker files at the backup's top level, so that `relay up` can open it as a data folder."""
    if server.keys is not None:
        shutil.copytree(server.keys, stage / "keys", dirs_exist_ok=True)
    (stage / SOURCE_FILE).write_text(f"{server.source}\n")
    for pattern in _INGESTOR_MARKERS:
        for path in source.glob(pattern):
            shutil.copyfile(path, stage / path.name)


def _install_staged_files(stage: Path, staged: list[Path], target: Path) -> None:
    """Rename the staged files over the earlier ones, and remove those that the source no longer has."""
    from relay.tables.iceberg.files import sync_path

    folders = [name for name in staged if (stage / name).is_dir()]
    for name in folders:
        (target / name).mkdir(exist_ok=True)
        shutil.copymode(stage / name, target / name)
    for name in sorted(set(staged) - set(folders), key=lambda name: name.name == _MARKER):
        (stage / name).replace(target / name)
    kept = {target / name for name in staged}
    for top in (*target.glob("manager*"), *(target / name for name in _SMALL_FOLDERS)):
        for path in sorted([top, *top.rglob("*")], reverse=True):
            if path.is_dir() and path not in kept:
                path.rmdir()
            elif path not in kept:
                path.unlink(missing_ok=True)
    for folder in (*(target / name for name in folders), target):
        sync_path(folder)


def _copy_job_table(source: Path, target: Path) -> None:
    """Copy the job table. For a cluster, copy the newest replica, from which a new cluster can be started."""
    table = max(job_tables(source), key=_modified_at_s)
    # The manager locks the database exclusively, so copy its files. The copy is consistent unless the write-ahead log
    # restarts meanwhile, because that log has every page that a checkpoint may be writing.
    for _ in range(_TRIES):
        before = _read_bytes_or_empty(_wal_path(table), _WAL_HEADER_BYTES)
        shutil.copyfile(table, target)
        _wal_path(target).write_bytes(_read_bytes_or_empty(_wal_path(table)))
        if before == _read_bytes_or_empty(_wal_path(table), _WAL_HEADER_BYTES):
            with closing(sqlite3.connect(target)) as copy:
                if copy.execute("PRAGMA integrity_check").fetchone() == ("ok",):
                    return
    raise RetryableError(f"{table} changed during each of {_TRIES} tries to copy it; try again")


def _modified_at_s(table: Path) -> float:
    return max(path.stat().st_mtime for path in (table, _wal_path(table)) if path.exists())


def _wal_path(path: Path) -> Path:
    return path.with_name(f"{path.name}-wal")


def _read_bytes_or_empty(path: Path, size: int = -1) -> bytes:
    try:
        with path.open("rb") as file:
            return file.read(size)
    except FileNotFoundError:
        return b""
