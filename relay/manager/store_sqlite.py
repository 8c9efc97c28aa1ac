"""The job table in SQLite: write-ahead log, every commit on disk before it returns."""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any, TypeVar

from google.protobuf.message import DecodeError

from relay.errors import SettingsError, StorageError
from relay.manager.engine.commands import (
    AddJob,
    AddRequest,
    Change,
    DropRealtime,
    DropRecording,
    DropTrigger,
    EndJob,
    InboxChange,
    MarkPublished,
    RememberExchange,
    SaveJob,
    SaveRealtime,
    SaveRecording,
    SaveTrigger,
)
from relay.manager.engine.model import Job, JobState, StoredOutcome, StoredRequest, StoredState
from relay.manager.inbox_table import INBOX_SCHEMA, InboxTable
from relay.manager.job_codec import (
    decode_job,
    decode_realtime,
    decode_request,
    decode_trigger,
    encode_job,
    encode_realtime,
    encode_request,
)
from relay.protocol.v1.recording_pb2 import Recording

__all__ = ["SCHEMA_VERSION", "ConflictError", "SqliteJobStore"]

SCHEMA_VERSION = 6
_SCHEMA = """
CREATE TABLE jobs (
  job_id TEXT PRIMARY KEY, is_ended INTEGER NOT NULL, ended_ns INTEGER NOT NULL, body TEXT NOT NULL
) WITHOUT ROWID;
CREATE INDEX jobs_by_end ON jobs (is_ended, ended_ns);
CREATE TABLE requests (
  request_id TEXT PRIMARY KEY, job_id TEXT NOT NULL REFERENCES jobs (job_id), body TEXT NOT NULL
) WITHOUT ROWID;
CREATE INDEX requests_by_job ON requests (job_id);
CREATE TABLE outcomes (
  request_id TEXT PRIMARY KEY REFERENCES requests (request_id), topic TEXT NOT NULL, notification BLOB NOT NULL,
  completed_ns INTEGER NOT NULL, published_ns INTEGER NOT NULL
) WITHOUT ROWID;
CREATE INDEX outcomes_by_publication ON outcomes (published_ns);
CREATE TABLE exchanges (exchange TEXT PRIMARY KEY) WITHOUT ROWID;
"""
_SCHEMA_2 = "CREATE TABLE realtime (job_id TEXT PRIMARY KEY, body TEXT NOT NULL) WITHOUT ROWID;"
_SCHEMA_3 = """
CREATE TABLE triggers (
  trigger_id TEXT PRIMARY KEY, definition BLOB NOT NULL, registered_ns INTEGER NOT NULL, state TEXT NOT NULL,
  ended_ns INTEGER NOT NULL
) WITHOUT ROWID;
"""
_SCHEMA_4 = ""
"""No new table: jobs and requests have fields for refreshes and refetches, which an older manager cannot read."""
_SCHEMA_6 = "CREATE TABLE recordings (key TEXT PRIMARY KEY, body BLOB NOT NULL) WITHOUT ROWID;"
_SCHEMAS = (_SCHEMA, _SCHEMA_2, _SCHEMA_3, _SCHEMA_4, INBOX_SCHEMA, _SCHEMA_6)
"""What each version adds to the one before it."""


_TABLE = re.compile(r"CREATE TABLE (\w+)")
T = TypeVar("T")


class ConflictError(StorageError):
    """A change conflicts with the stored rows, as opposed to a failure of the disk."""


class SqliteJobStore:
    """A :class:`~relay.manager.ports.JobStore` in one file, opened by one process.

    Args:
        path: database file; its folder is created.
        is_durable: False for a copy that is rebuilt at each start.

    Raises:
        SettingsError: the file was written by a newer version, or another process holds it.
        StorageError: the file cannot be opened or is damaged.
    """

    def __init__(self, path: Path, *, is_durable: bool = True) -> None:
        self._path = path
        self._is_durable = is_durable
        _check_store_path(path)
        with self._storage_errors("opening"):
            self._connection = sqlite3.connect(path, isolation_level=None, timeout=1.0)
            try:
                self._initialize_database()
            except BaseException:
                self._connection.close()
                raise
        self.inbox = InboxTable(self._connection)

    def _initialize_database(self) -> None:
        run = self._connection.execute
        run("PRAGMA locking_mode=EXCLUSIVE")
        run("PRAGMA journal_mode=WAL")
        run("PRAGMA synchronous=FULL" if self._is_durable else "PRAGMA synchronous=OFF")
        run("PRAGMA foreign_keys=ON")
        run("BEGIN IMMEDIATE")
        version = run("PRAGMA user_version").fetchone()[0]
        self._check_version(version)
        for addition in _SCHEMAS[version:]:
            for statement in filter(str.strip, addition.split(";")):
                run(statement)
        run(f"PRAGMA user_version={SCHEMA_VERSION}")
        run("COMMIT")

    def _check_version(self, version: int) -> None:
        """Refuse files that hold something else, before anything in them is changed."""
        if version > SCHEMA_VERSION:
            raise SettingsError(
                f"expected {self._path} with schema version {SCHEMA_VERSION}, got {version} of a newer manager; "
                "start that version, or give this one another file"
            )
        tables = {name for (name,) in self._connection.execute("SELECT name FROM sqlite_master WHERE type = 'table'")}
        expected = {name for text in _SCHEMAS[: max(version, 0)] for name in _TABLE.findall(text)}
        if version < 0 or (version == 0 and tables) or not expected <= tables:
            raise SettingsError(
                f"expected an empty file or a job table of schema version 1 to {SCHEMA_VERSION} at {self._path}, got "
                f"version {version} with the tables {', '.join(sorted(tables)) or '(none)'}; it is another program's "
                "or damaged: restore a backup, or move it aside to start with an empty one"
            )

    def load(self) -> StoredState:
        """Return the unfinished jobs and the other state that a manager starts with.

        Raises:
            StorageError: names the row that cannot be understood.
        """
        with self._storage_errors("reading"):
            run = self._connection.execute
            jobs = [
                self._decode_row(decode_job, "jobs", *row)
                for row in run("SELECT job_id, body FROM jobs WHERE is_ended = 0")
            ]
            requests = [
                self._decode_row(decode_request, "requests", *row)
                for row in run(
                    "SELECT r.request_id, r.body FROM jobs j JOIN requests r ON r.job_id = j.job_id "
                    "WHERE j.is_ended = 0"
                )
            ]
            exchanges = frozenset(name for (name,) in run("SELECT exchange FROM exchanges"))
            realtime = [
                self._decode_row(decode_realtime, "realtime", *row)
                for row in run("SELECT job_id, body FROM realtime ORDER BY job_id")
            ]
            triggers = [
                self._decode_row(decode_trigger, "triggers", *row)
                for row in run(
                    "SELECT trigger_id, trigger_id, definition, registered_ns, state, ended_ns FROM triggers "
                    "ORDER BY trigger_id"
                )
            ]
            recordings = [
                self._decode_row(Recording.FromString, "recordings", *row)
                for row in run("SELECT key, body FROM recordings ORDER BY key")
            ]
        return StoredState(
            tuple(sorted(jobs, key=lambda j: (j.created_ns, j.job_id))),
            tuple(sorted(requests, key=lambda r: (r.submitted_ns, r.request_id))),
            exchanges,
            tuple(realtime),
            tuple(triggers),
            tuple(recordings),
        )

    def find(self, request_id: str) -> StoredRequest | None:
        with self._storage_errors("reading"):
            row = self._connection.execute(
                "SELECT r.body, o.topic, o.notification, o.completed_ns, o.published_ns FROM requests r "
                "LEFT JOIN outcomes o ON o.request_id = r.request_id WHERE r.request_id = ?",
                (request_id,),
            ).fetchone()
        if row is None:
            return None
        body, *outcome = row
        request = self._decode_row(decode_request, "requests", request_id, body)
        return StoredRequest(request, StoredOutcome(request_id, *outcome) if outcome[0] is not None else None)

    def commit(self, changes: Sequence[Change]) -> None:
        with self._storage_errors("writing"):
            self._connection.execute("BEGIN IMMEDIATE")
            try:
                for change in changes:
                    if isinstance(change, InboxChange):
                        self.inbox.apply(change)
                    else:
                        self._apply(change)
                self._connection.execute("COMMIT")
            except BaseException:
                if self._connection.in_transaction:
                    self._connection.execute("ROLLBACK")
                raise

    def outbox(self, *, published_since_ns: int) -> Sequence[StoredOutcome]:
        with self._storage_errors("reading"):
            rows = self._connection.execute(
                "SELECT request_id, topic, notification, completed_ns, published_ns FROM outcomes "
                "WHERE published_ns = 0 OR published_ns >= ? ORDER BY completed_ns, request_id",
                (published_since_ns,),
            ).fetchall()
        return [StoredOutcome(*row) for row in rows]

    def prune(self, *, ended_before_ns: int) -> int:
        old = (
            "SELECT job_id FROM jobs WHERE is_ended = 1 AND ended_ns < ? AND NOT EXISTS (SELECT 1 FROM requests r "
            "JOIN outcomes o ON o.request_id = r.request_id WHERE r.job_id = jobs.job_id AND o.published_ns = 0)"
        )
        with self._storage_errors("writing"):
            run = self._connection.execute
            job_ids = run(old, (ended_before_ns,)).fetchall()
            run("BEGIN IMMEDIATE")
            try:
                for job_id in job_ids:
                    run(
                        "DELETE FROM outcomes WHERE request_id IN (SELECT request_id FROM requests WHERE job_id = ?)",
                        job_id,
                    )
                    run("DELETE FROM requests WHERE job_id = ?", job_id)
                    run("DELETE FROM jobs WHERE job_id = ?", job_id)
                run("COMMIT")
            except BaseException:
                if self._connection.in_transaction:
                    run("ROLLBACK")
                raise
        return len(job_ids)

    def dump(self) -> bytes:
        """Return the content of a complete database file."""
        with self._storage_errors("reading"):
            return self._connection.serialize()

    def close(self) -> None:
        self._connection.close()

    def _apply(self, change: Change) -> None:
        run = self._connection.execute
        match change:
            case AddJob(job):
                run("INSERT INTO jobs VALUES (?, 0, 0, ?)", (job.job_id, encode_job(job)))
            case AddRequest(request):
                self._expect_unfinished(
                    run("UPDATE jobs SET is_ended = 0 WHERE job_id = ? AND is_ended = 0", (request.job_id,)),
                    request.job_id,
                )
                run(
                    "INSERT INTO requests VALUES (?, ?, ?)",
                    (request.request_id, request.job_id, encode_request(request)),
                )
            case SaveJob(job):
                self._save(job, is_ended=0, ended_ns=0)
            case EndJob(job, outcomes, ended_ns):
                self._save(replace(job, state=JobState.ENDED), is_ended=1, ended_ns=ended_ns)
                rows = [(o.request_id, o.topic, o.notification, o.completed_ns, o.published_ns) for o in outcomes]
                self._connection.executemany("INSERT INTO outcomes VALUES (?, ?, ?, ?, ?)", rows)
            case MarkPublished(request_ids, published_ns):
                self._connection.executemany(
                    "UPDATE outcomes SET published_ns = ? WHERE request_id = ?",
                    [(published_ns, request_id) for request_id in request_ids],
                )
            case _:
                self._replace(change)

    def _replace(self, change: Change) -> None:
        """Apply a change that overwrites or deletes a row without checking its earlier state."""
        run = self._connection.execute
        match change:
            case RememberExchange(exchange):
                run("INSERT OR IGNORE INTO exchanges VALUES (?)", (exchange,))
            case SaveRealtime(job=live):
                run("INSERT OR REPLACE INTO realtime VALUES (?, ?)", (live.job_id, encode_realtime(live)))
            case DropRealtime(job_id):
                run("DELETE FROM realtime WHERE job_id = ?", (job_id,))
            case SaveTrigger(trigger=t):
                row = (t.trigger_id, t.definition, t.registered_ns, t.state, t.ended_ns)
                run("INSERT OR REPLACE INTO triggers VALUES (?, ?, ?, ?, ?)", row)
            case DropTrigger(trigger_id):
                run("DELETE FROM triggers WHERE trigger_id = ?", (trigger_id,))
            case SaveRecording(key, body):
                run("INSERT OR REPLACE INTO recordings VALUES (?, ?)", (key, body))
            case DropRecording(key):
                run("DELETE FROM recordings WHERE key = ?", (key,))

    def _save(self, job: Job, *, is_ended: int, ended_ns: int) -> None:
        changed = self._connection.execute(
            "UPDATE jobs SET is_ended = ?, ended_ns = ?, body = ? WHERE job_id = ? AND is_ended = 0",
            (is_ended, ended_ns, encode_job(job), job.job_id),
        )
        self._expect_unfinished(changed, job.job_id)

    def _decode_row(self, decode: Callable[..., T], table: str, row_id: str, *body: Any) -> T:
        try:
            return decode(*body)
        except (ValueError, KeyError, TypeError, AttributeError, DecodeError) as error:
            raise StorageError(
                f"{self._path}: the row {row_id} of {table} cannot be understood ({type(error).__name__}: {error}); "
                "put a copy of the file back, or delete that row with what belongs to it (sqlite3, while no manager "
                "runs) and submit its request again"
            ) from error

    @staticmethod
    def _expect_unfinished(changed: sqlite3.Cursor, job_id: str) -> None:
        if changed.rowcount != 1:
            raise ConflictError(f"expected an unfinished job, but {job_id} has ended or does not exist")

    @contextmanager
    def _storage_errors(self, what: str) -> Iterator[None]:
        try:
            yield
        except sqlite3.OperationalError as error:
            if "locked" in str(error):
                raise SettingsError(
                    f"{what} {self._path}: another process holds it; stop that manager or use another file"
                ) from error
            raise StorageError(f"{what} {self._path} failed: {error}; {_advice_for_error(str(error))}") from error
        except sqlite3.IntegrityError as error:
            raise ConflictError(f"{what} {self._path} failed: {error}") from error
        except sqlite3.Error as error:
            raise StorageError(f"{what} {self._path} failed: {error}") from error


def _check_store_path(path: Path) -> None:
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise SettingsError(
            f"the folder of the job table {path} cannot be made: {error.strerror}; check store_path and its rights"
        ) from error
    if path.is_dir():
        raise SettingsError(
            f"expected a file for the job table at {path}, but there is a folder; set store_path to a file"
        )


def _advice_for_error(error: str) -> str:
    if "unable to open" in error or "readonly" in error:
        return "check the path and its rights"
    if "full" in error or "disk I/O" in error:
        return "free some space or repair the disk"
    return "put a copy of the file back, or give the manager another file"
