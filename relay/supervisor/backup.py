"""``relay backup``: a consistent copy of a data folder, while the platform runs.

A new copy is made under another name and then renamed. An earlier copy is brought up to date in place: new files of the
tables are added beside the old ones, and only when all of them are on the disk do the catalog and the small files take
the place of the old ones, each by a rename.
"""

from __future__ import annotations

import json
import os
import shutil
import signal
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from datetime import UTC, datetime
from pathlib import Path

import click

from relay.access.locks import lock_file
from relay.config import load_settings
from relay.errors import RetryableError, SettingsError, StorageError
from relay.supervisor.data_folder import check_data_folder, read_state
from relay.supervisor.settings import UpSettings

__all__ = ["back_up", "command", "remove_pins"]

_TRIES = 20
_WAL_HEADER_BYTES = 32
_MARKER = "backup.json"
_STAGE = ".staged"
_SMALL_FOLDERS = ("keys", "audit")


@click.command("backup")
@click.argument("folder", type=click.Path(path_type=Path))
@click.option("--data", type=click.Path(path_type=Path), help="Data folder of relay up.  [default: .data]")
def command(folder: Path, data: Path | None) -> None:
    """Copy the tables, recordings, triggers and keys into FOLDER. The platform may be running.

    FOLDER is new, or an earlier backup of the same tables; then only what is new is copied.

    To restore, run: relay up --data FOLDER
    """
    source = check_data_folder(load_settings(UpSettings, overrides={"data_folder": data}).data_folder)
    target = check_data_folder(folder)
    before = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        copied = back_up(source, target)
    finally:
        signal.signal(signal.SIGTERM, before)
    size = sum(file.stat().st_size for file in target.rglob("*") if file.is_file())
    click.echo(
        f"copied {copied / 1e6:,.1f} MB to {target}, which holds {size / 1e6:,.1f} MB; "
        f"open it with: relay up --data {target}"
    )


def back_up(source: Path, target: Path) -> int:
    """Make the copy, or bring an earlier one up to date; return the bytes that were copied.

    The copy has no event log; the feeds fetch what was only there.

    Raises:
        SettingsError: there is nothing to copy, or the target is taken.
        RetryableError: another backup is writing the target.
        StorageError: it cannot be written. An earlier copy is still whole then.
    """
    from relay.tables.files import sync_path

    if not (source / "lake" / "catalog.db").is_file():
        raise SettingsError(f"expected a data folder at {source}, but it has no tables; choose another with --data")
    if target.is_relative_to(source):
        raise SettingsError(f"expected a folder outside {source}, got {target}")
    remove_pins(source)
    try:
        if target.exists() and any(target.iterdir()):
            with _held(target):
                _check_earlier(source, target)
                return _update(source, target)
        draft = target.with_name(f".{target.name}.unfinished")
        draft.mkdir(parents=True, exist_ok=True)
        with _held(draft):
            try:
                copied = _update(source, draft)
                draft.replace(target)
            finally:
                shutil.rmtree(draft, ignore_errors=True)
        sync_path(target.parent)
    except (OSError, sqlite3.Error) as error:
        raise StorageError(f"cannot copy {source} to {target}: {error}") from error
    return copied


def remove_pins(data_folder: Path) -> None:
    """Remove the hard links that a killed backup of 0.3.0 has left. They keep deleted rows on the disk."""
    for folder in (data_folder / "lake").glob("backup-*"):
        if (folder / "catalog.db").is_file():
            shutil.rmtree(folder, ignore_errors=True)


@contextmanager
def _held(folder: Path) -> Iterator[None]:
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        try:
            lock_file(descriptor, waits=False)
        except BlockingIOError:
            raise RetryableError(f"another backup is writing {folder}; try again when it has ended") from None
        yield
    finally:
        os.close(descriptor)


def _check_earlier(source: Path, target: Path) -> None:
    """Refuse a folder whose rows an update would destroy."""
    from relay.tables.copies import tables_id

    try:
        earlier = json.loads((target / _MARKER).read_text())["tables"]
    except (FileNotFoundError, ValueError, KeyError, TypeError):
        raise SettingsError(
            f"expected a new or empty folder, or a backup with its {_MARKER}, got {target}; choose another"
        ) from None
    if (target / "run").exists():
        raise SettingsError(f"relay up has run in {target}, so it may have rows of its own; choose another folder")
    if earlier != tables_id(source / "lake"):
        raise SettingsError(f"{target} is a backup of other tables than those in {source}; choose another folder")


def _update(source: Path, target: Path) -> int:
    from relay.tables.copies import TableCopy, tables_id
    from relay.tables.files import sync_path

    stage = target / _STAGE
    shutil.rmtree(stage, ignore_errors=True)
    try:
        (stage / "manager").mkdir(parents=True)
        # The job table comes first and is put in place last: a request that it calls done has its rows in the tables.
        _stage_small_files(source, stage)
        marker = {"tables": tables_id(source / "lake"), "made_at": datetime.now(UTC).isoformat(timespec="seconds")}
        (stage / _MARKER).write_text(json.dumps(marker))
        staged = sorted(path.relative_to(stage) for path in stage.rglob("*"))
        for name in staged:
            sync_path(stage / name)
        copied = sum((stage / name).stat().st_size for name in staged if (stage / name).is_file())
        if (source / "keys").exists():
            target.chmod(0o700)
        copied += TableCopy(source / "lake", target / "lake").make()
        _put_in_place(stage, staged, target)
    finally:
        shutil.rmtree(stage, ignore_errors=True)
    return copied


def _stage_small_files(source: Path, stage: Path) -> None:
    if read_state(source) is not None:
        _copy_job_table(source, stage / "manager" / "jobs.sqlite")
    elif any(source.glob("manager*/jobs.raft")):
        # A stopped cluster has its table only in its Raft logs.
        for folder in source.glob("manager*"):
            shutil.copytree(folder, stage / folder.name, dirs_exist_ok=True)
    elif (source / "manager" / "jobs.sqlite").exists():
        _copy_job_table(source, stage / "manager" / "jobs.sqlite")
    for path in source.iterdir():
        if path.name in _SMALL_FOLDERS:
            shutil.copytree(path, stage / path.name)
        elif path.is_file() and not path.suffix:
            shutil.copy2(path, stage)


def _put_in_place(stage: Path, staged: list[Path], target: Path) -> None:
    """Rename the staged files over the earlier ones, and remove those that the source has no more."""
    from relay.tables.files import sync_path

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
    """Of a cluster, the replica that was written last becomes a single manager's table, which can found a new one."""
    tables = [*source.glob("manager*/jobs.replica")] or [*source.glob("manager/jobs.sqlite")]
    if not tables:
        raise RetryableError("no manager has a job table yet; try again when `relay status` shows one as ready")
    table = max(tables, key=lambda path: max(one.stat().st_mtime for one in (path, _wal(path)) if one.exists()))
    # The manager holds the file exclusively. Until its write-ahead log starts over, that log has every page which a
    # checkpoint may be writing into the file.
    for _ in range(_TRIES):
        before = _read(_wal(table), _WAL_HEADER_BYTES)
        shutil.copyfile(table, target)
        _wal(target).write_bytes(_read(_wal(table)))
        if before == _read(_wal(table), _WAL_HEADER_BYTES):
            with closing(sqlite3.connect(target)) as copy:
                if copy.execute("PRAGMA integrity_check").fetchone() == ("ok",):
                    return
    raise RetryableError(f"{table} changed during each of {_TRIES} tries to copy it; try again")


def _wal(path: Path) -> Path:
    return path.with_name(f"{path.name}-wal")


def _read(path: Path, size: int = -1) -> bytes:
    try:
        with path.open("rb") as file:
            return file.read(size)
    except FileNotFoundError:
        return b""
