"""Restores a backup on a server. A backup has no event log, so recordings fetch what was only in the log."""

from __future__ import annotations

import filecmp
import os
import shutil
import sqlite3
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from relay.access.folder import KeysFolder
from relay.errors import SettingsError, StorageError
from relay.supervisor.folder.backup import Server, job_tables
from relay.supervisor.folder.data_folder import read_state
from relay.tables.folder_source import MIXED_FILE, FolderSource

__all__ = ["restore_server"]

_MODEL_FILE = "market-model"


def restore_server(
    backup: Path, folder: Path, server: Server, *, replace_tables: bool, report: Callable[[str], None]
) -> None:
    """Restore a backup's tables, job table and keys on a server whose processes are stopped. Safe to repeat.

    Args:
        backup: a backup, or a stopped data folder.
        folder: holds the server's small files, as a data folder does.

    Raises:
        SettingsError: something is running, the prices are of another source, or the server has rows.
        StorageError, RetryableError: the backup is damaged, or the storage cannot be written.
    """
    from relay.tables.backup.upload import upload_tables

    _check_backup(backup, server)
    _check_stopped(folder)
    _note_real_rows(backup, folder)
    copied = upload_tables(backup / "lake", server.tables, replace=replace_tables)
    report(f"restored the tables in {server.tables.warehouse}; copied {copied / 1e6:,.1f} MB")
    try:
        _restore_job_table(backup, folder, report)
        _restore_keys(backup, server, report)
        if server.keys is not None:
            KeysFolder(server.keys).audit.record("backup_restored", who=f"shell:{os.getuid()}", detail=str(backup))
        if (backup / _MODEL_FILE).exists() and (folder / "ingestor").is_dir():
            shutil.copyfile(backup / _MODEL_FILE, folder / "ingestor" / _MODEL_FILE)
    except (OSError, sqlite3.Error) as error:
        raise StorageError(f"cannot restore the job table or the keys: {error}; try again with --replace") from error


def _check_backup(backup: Path, server: Server) -> None:
    if not (backup / "lake" / "catalog.db").is_file():
        raise SettingsError(f"expected a backup with lake/catalog.db at {backup}, found none; check the folder's name")
    if read_state(backup) is not None:
        raise SettingsError(f"relay up is running in {backup}; restore a backup of it, or stop it first")
    if any(backup.glob("manager*/jobs.raft")):
        raise SettingsError(
            f"expected a job table in {backup}, found the Raft logs of a stopped cluster; start it with `relay up`, "
            "and restore a backup that is made while it runs"
        )
    found = FolderSource.read(backup)
    if found.kind and (found.kind == "live") == server.is_simulated:
        raise SettingsError(
            f"expected a backup of {server.source} data, but {backup} holds {found} data, and invented prices would "
            "be served as real; restore it on a platform of its own kind"
        )


def _note_real_rows(backup: Path, folder: Path) -> None:
    """Note that a backup with simulated prices may have real ones too, so that no import deletes them as simulated."""
    found = FolderSource.read(backup)
    volume = folder / "ingestor"
    if volume.is_dir() and (found.is_mixed or found.kind not in ("simulated", "live")):
        try:
            (volume / MIXED_FILE).touch()
        except OSError as error:
            raise StorageError(f"cannot write to {volume}: {error}; make it writable") from error


def _check_stopped(folder: Path) -> None:
    """Raise if a manager is running, which shows as an exclusive lock on its job table."""
    for path in job_tables(folder):
        try:
            with closing(sqlite3.connect(path, timeout=0)) as table:
                table.execute("PRAGMA schema_version")
        except sqlite3.DatabaseError as error:
            if "locked" in str(error):
                raise SettingsError(
                    f"expected a stopped platform, but a manager is using {path}; stop all parts except the catalog "
                    "and the object store (docker compose down)"
                ) from None


def _restore_job_table(backup: Path, folder: Path, report: Callable[[str], None]) -> None:
    """Restore the job table. The existing one is always set aside: its finished requests may have lost their rows."""
    suffix = f".old-{time.time_ns() // 10**9}"
    for pattern in ("jobs.sqlite", "jobs.sqlite-wal", "jobs.raft", "jobs.replica", "jobs.replica-wal"):
        for path in folder.glob(f"manager*/{pattern}"):
            path.rename(path.with_name(path.name + suffix))
    saved = backup / "manager" / "jobs.sqlite"
    if not saved.exists():
        report("the backup has no job table; add recordings and triggers again")
        return
    draft = folder / "manager" / "jobs.restored"
    draft.parent.mkdir(parents=True, exist_ok=True)
    draft.unlink(missing_ok=True)
    with closing(sqlite3.connect(saved)) as source, closing(sqlite3.connect(draft)) as copy:
        source.backup(copy)
    draft.replace(draft.with_name("jobs.sqlite"))
    report("restored recordings and triggers")


def _restore_keys(backup: Path, server: Server, report: Callable[[str], None]) -> None:
    saved = KeysFolder(backup / "keys")
    if not saved.table_path.exists():
        return
    if server.keys is None:
        report("the backup has keys, but this server uses none; they were not restored")
        return
    present = KeysFolder(server.keys)
    own_key = present.part_key_path("gateway")
    # Keep the server's newer access table: the backup's would admit keys that were revoked since.
    if present.table_path.exists() and own_key.exists() and filecmp.cmp(own_key, saved.part_key_path("gateway")):
        report("kept the server's keys, which are those of the backup or newer")
        return
    # Remove the access table first and copy it last, so that an interrupted copy is repeated.
    present.table_path.unlink(missing_ok=True)
    for path in own_key.parent.glob("*.key"):
        path.unlink()
    later = shutil.ignore_patterns(saved.table_path.name, "audit")
    shutil.copytree(saved.path, present.path, dirs_exist_ok=True, ignore=later)
    _restore_audit(saved.path / "audit", present.path / "audit")
    shutil.copy2(saved.table_path, present.table_path)
    report("restored the keys")


def _restore_audit(saved: Path, folder: Path) -> None:
    """Restore the audit log. Its lines form one hash chain, so the existing files move to a separate folder."""
    aside = folder / f"old-{time.time_ns() // 10**9}"
    for path in list(folder.glob("*.jsonl")):
        aside.mkdir(exist_ok=True)
        path.rename(aside / path.name)
    if saved.is_dir():
        shutil.copytree(saved, folder, dirs_exist_ok=True)
