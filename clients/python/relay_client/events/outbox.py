"""A producer's queue of events that the manager has not acknowledged."""

from __future__ import annotations

import sqlite3
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from pathlib import Path

from relay.errors import RetryableError, SettingsError, StorageError
from relay.protocol.codes import ErrorCode
from relay.protocol.v1.user_event_pb2 import UserEvent

__all__ = ["Outbox"]

_APPLICATION_ID = 0x4D524F42
_VERSION = 1


class Outbox:
    """Unacknowledged events in SQLite, synced at each change, or in memory without a path. Not thread-safe."""

    def __init__(self, path: str | Path | None, *, events_max: int = 100_000, bytes_max: int = 256_000_000) -> None:
        self._path = Path(path).expanduser() if path else ":memory:"
        self._events_max = events_max
        self._bytes_max = bytes_max
        with self._translate_sqlite_errors():
            self._db = sqlite3.connect(self._path, timeout=1.0, check_same_thread=False)
            try:
                self._initialize_database()
                [(count, size)] = self._db.execute("SELECT count(*), total(length(body)) FROM outbox")
            except BaseException:
                self._db.close()
                raise
        self._count = int(count)
        self._bytes = int(size)

    def __len__(self) -> int:
        return self._count

    def check_user(self, user: str) -> None:
        """Raise if the outbox holds unsent events for another user.

        Users cannot share an outbox: event ids are unique only per user, and a denied event blocks later ones.
        """
        with self._translate_sqlite_errors():
            newest = self._db.execute("SELECT body FROM outbox ORDER BY position DESC LIMIT 1").fetchone()
        if newest and (found := UserEvent.FromString(newest[0]).user_id) != user:
            raise SettingsError(
                f"expected events for {user} in the outbox {self._path}, found {self._count} unsent for {found}; "
                f"use one file for each user, send them first with user={found!r}, or delete the file to discard them"
            )

    def add(self, event: UserEvent) -> None:
        """Append an event, unless one with its id is waiting."""
        body = event.SerializeToString()
        if self._count >= self._events_max or self._bytes + len(body) > self._bytes_max:
            raise RetryableError(
                f"the outbox is full ({self._count} of {self._events_max} events, {self._bytes} of {self._bytes_max} "
                "bytes); call flush() to wait for the relay, then send again",
                code=ErrorCode.OVERLOADED,
            )
        with self._translate_sqlite_errors(), self._db:
            added = self._db.execute("INSERT OR IGNORE INTO outbox VALUES (NULL, ?, ?)", (event.event_id, body))
        self._count += added.rowcount
        self._bytes += added.rowcount * len(body)

    def oldest(self, limit: int) -> list[UserEvent]:
        with self._translate_sqlite_errors():
            rows = self._db.execute("SELECT body FROM outbox ORDER BY position LIMIT ?", (limit,))
            return [UserEvent.FromString(body) for (body,) in rows]

    def remove(self, events: Collection[UserEvent]) -> None:
        """Remove events that :meth:`oldest` returned."""
        with self._translate_sqlite_errors(), self._db:
            self._db.executemany("DELETE FROM outbox WHERE event_id = ?", [(event.event_id,) for event in events])
        self._count -= len(events)
        self._bytes -= sum(event.ByteSize() for event in events)

    def close(self) -> None:
        self._db.close()

    def _initialize_database(self) -> None:
        self._db.execute("PRAGMA locking_mode=EXCLUSIVE")
        [found] = self._db.execute("SELECT * FROM pragma_application_id, pragma_user_version")
        if found != (_APPLICATION_ID, _VERSION) and self._db.execute("SELECT 1 FROM sqlite_master").fetchall():
            raise SettingsError(f"expected an outbox of version {_VERSION} at {self._path}, found another database")
        self._db.executescript(f"""
            PRAGMA journal_mode=WAL; PRAGMA synchronous=FULL;
            BEGIN IMMEDIATE;
            PRAGMA application_id={_APPLICATION_ID}; PRAGMA user_version={_VERSION};
            CREATE TABLE IF NOT EXISTS outbox (position INTEGER PRIMARY KEY, event_id TEXT UNIQUE, body BLOB NOT NULL);
            COMMIT;
        """)

    @contextmanager
    def _translate_sqlite_errors(self) -> Iterator[None]:
        try:
            yield
        except sqlite3.Error as error:
            advice = "give each producer its own file" if "locked" in str(error) else "check the path and the disk"
            raise StorageError(f"the outbox {self._path} failed: {error}; {advice}") from error
