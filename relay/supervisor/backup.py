"""``relay backup``: a consistent copy of a data folder, while the platform runs."""

from __future__ import annotations

import shutil
import sqlite3
import time
from contextlib import closing
from pathlib import Path

import click

from relay.config import load_settings
from relay.errors import RetryableError, SettingsError, StorageError
from relay.supervisor.data_folder import check_data_folder, read_state
from relay.supervisor.settings import UpSettings

__all__ = ["back_up", "command"]

_TRIES = 20
_WAL_HEADER_BYTES = 32
_ARCHIVE_S = 7
"""The manager knows how far the feeds have logged. This is the time in which the archive stores that much."""


@click.command("backup")
@click.argument("folder", type=click.Path(path_type=Path))
@click.option("--data", type=click.Path(path_type=Path), help="Data folder of relay up.  [default: .data]")
def command(folder: Path, data: Path | None) -> None:
    """Copy the tables, recordings, triggers and keys into the new FOLDER. The platform may be running.

    To restore, run: relay up --data FOLDER
    """
    source = check_data_folder(load_settings(UpSettings, overrides={"data_folder": data}).data_folder)
    target = check_data_folder(folder)
    back_up(source, target)
    size = sum(file.stat().st_size for file in target.rglob("*") if file.is_file())
    click.echo(f"copied {size / 1e6:,.1f} MB to {target}; open it with: relay up --data {target}")


def back_up(source: Path, target: Path) -> None:
    """Make the copy, which appears whole or not at all. It has no event log; the feeds fetch what was only there.

    Raises:
        SettingsError: there is nothing to copy, or the target is taken.
        StorageError: it cannot be written.
    """
    from relay.tables.copies import copy_tables

    if not (source / "lake" / "catalog.db").is_file():
        raise SettingsError(f"expected a data folder at {source}, but it has no tables; choose another with --data")
    if target.is_relative_to(source) or (target.exists() and any(target.iterdir())):
        raise SettingsError(f"expected a new or empty folder outside {source}, got {target}")
    draft = target.with_name(f".{target.name}.unfinished")
    try:
        shutil.rmtree(draft, ignore_errors=True)
        (draft / "manager").mkdir(parents=True)
        if read_state(source) is None:
            for folder in source.glob("manager*"):
                shutil.copytree(folder, draft / folder.name, dirs_exist_ok=True)
        else:
            _copy_job_table(source, draft / "manager" / "jobs.sqlite")
            time.sleep(_ARCHIVE_S)
        copy_tables(source / "lake", draft / "lake")
        for path in source.iterdir():
            if path.name in ("keys", "audit"):
                shutil.copytree(path, draft / path.name)
            elif path.is_file() and not path.suffix:
                shutil.copy2(path, draft)
        draft.replace(target)
    except (OSError, sqlite3.Error) as error:
        raise StorageError(f"cannot copy {source} to {target}: {error}") from error
    finally:
        shutil.rmtree(draft, ignore_errors=True)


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
