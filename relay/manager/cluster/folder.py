"""A member's files: founding, joining, rejoining and leaving a cluster. Nothing is deleted, only set aside."""

from __future__ import annotations

import fcntl
import os
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path

import structlog

from relay.errors import SettingsError, StorageError
from relay.manager.cluster.replica import Applied, Replica
from relay.manager.settings import ManagerSettings
from relay.manager.store_sqlite import SqliteJobStore
from relay_accel import AccelError, BusyError
from relay_accel.raft import Node, recover

__all__ = ["leave_cluster", "open_replica", "set_aside_for_rejoin", "start_node", "translated_errors"]

_log = structlog.get_logger(__name__)
_JOIN_RETRY_S = 0.25
_REJOIN = (
    "start once with `relay manager --rejoin --join HOST:PORT` to set the folder aside and copy the cluster's state"
)
_SHARE_FILE = "give all managers the same cluster_secret_file, made with `openssl rand -hex 32`"


@contextmanager
def translated_errors(settings: ManagerSettings) -> Iterator[None]:
    """Translate the Raft node's errors into the manager's, with advice on how to recover."""
    try:
        yield
    except OSError as error:
        raise StorageError(f"{error}; check the disk and the permissions of {settings.store_path.parent}") from error
    except AccelError as error:
        if error.code == "WEDGED" and "removed from its cluster" in str(error):
            raise StorageError(f"{settings.raft_folder}: {error}; leave it stopped, or {_REJOIN}") from error
        if error.code in ("WEDGED", "SYSTEM", "NO_SPACE"):
            raise StorageError(f"{settings.raft_folder}: {error}; fix the cause and restart, or {_REJOIN}") from error
        advice = {
            "DAMAGED": f"; {_REJOIN}",
            "WRONG_CLUSTER": f"; correct --join, stop the other cluster if it is obsolete, or {_REJOIN}",
            "WRONG_SECRET": f"; {_SHARE_FILE} (here: {settings.cluster_secret_file or 'not set'})",
        }
        raise SettingsError(f"{error}{advice.get(error.code, '')}") from error


@contextmanager
def open_replica(settings: ManagerSettings) -> Iterator[Replica]:
    """Lock the manager's files. The replica starts as a copy of a single manager's table, if there is one."""
    path = settings.store_path
    content = b""
    with _hold_store_lock(settings):
        if path.exists() and not settings.is_member:
            if not settings.cluster:
                raise SettingsError(
                    f"{path} is a job table of its own, and tables are never merged; move it aside to join, "
                    "or found the cluster from it with --cluster"
                )
            with closing(SqliteJobStore(path)) as table:
                content = table.dump()
        with closing(Replica(path.with_suffix(".replica"), content)) as replica:
            yield replica


def start_node(settings: ManagerSettings, replica: Replica, is_stopping: Callable[[], bool]) -> Node[Applied] | None:
    """Start the node, waiting for a member to answer if it is new; None if the process is stopped first."""
    start = partial(
        Node,
        replica,
        settings.raft_folder,
        settings.cluster_address,
        bootstrap=settings.cluster,
        secret=_read_secret(settings.cluster_secret_file),
        bind=settings.cluster_bind or None,
        election_timeout=settings.election_timeout_ms / 1000,
        snapshot_every=settings.snapshot_entries,
        background=False,
        stall_timeout=settings.stall_timeout_seconds,
    )
    if settings.cluster_join and settings.store_path.exists() and not settings.is_member:
        # Protect this manager's existing job table, which joining would replace. Start the node alone once, so that it
        # gets its own cluster id and refuses to join another cluster.
        start().close(hand_over=False)
    is_reported = False
    while not is_stopping():
        try:
            node = start(join=settings.cluster_join)
        except BusyError as error:
            if not is_reported:
                _log.warning("waiting_for_cluster", reason=str(error))
            is_reported = True
            time.sleep(_JOIN_RETRY_S)
        else:
            _rename_as_old(settings.store_path)
            return node
    return None


def set_aside_for_rejoin(settings: ManagerSettings) -> None:
    """Move the Raft folder aside, so that the manager next starts as a new node."""
    if not set(settings.cluster_join) - {settings.cluster_address}:
        raise SettingsError("--rejoin needs another manager to copy from; add --join HOST:PORT")
    _read_secret(settings.cluster_secret_file)
    with translated_errors(settings), _hold_store_lock(settings):
        _rename_as_old(settings.raft_folder)


def leave_cluster(settings: ManagerSettings) -> None:
    """Turn a stopped member's log into the job table of a single manager."""
    if not settings.is_member:
        raise SettingsError(f"expected a cluster member's files in {settings.raft_folder}, found none; check --store")
    with translated_errors(settings), open_replica(settings) as replica:
        recover(replica, settings.raft_folder)
        _rename_as_old(settings.store_path)
        # The job table is used only once the Raft folder is gone, so an interrupted run can be repeated.
        settings.store_path.write_bytes(replica.table.dump())
        _fsync_path(settings.store_path)
        _fsync_path(settings.store_path.parent)
        _rename_as_old(settings.raft_folder)


def _read_secret(path: Path | None) -> bytes:
    try:
        secret = b"" if path is None else path.read_bytes().strip()
    except OSError as error:
        raise SettingsError(f"cannot read the cluster's secret {path}: {error.strerror}; {_SHARE_FILE}") from error
    if path is not None and not secret:
        raise SettingsError(f"the cluster's secret {path} is empty; {_SHARE_FILE}")
    return secret


@contextmanager
def _hold_store_lock(settings: ManagerSettings) -> Iterator[None]:
    settings.store_path.parent.mkdir(parents=True, exist_ok=True)
    with settings.store_path.with_suffix(".lock").open("w") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise SettingsError(f"another manager runs on {settings.raft_folder}; stop it first") from error
        yield


def _rename_as_old(path: Path) -> None:
    if path.exists():
        target = path.rename(f"{path}.old-{time.time_ns() // 10**6}")
        _fsync_path(path.parent)
        _log.warning("set_aside", path=str(path), to=str(target))


def _fsync_path(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
