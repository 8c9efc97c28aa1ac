"""The user events in the job table's database."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from typing import Any

from relay.errors import StorageError
from relay.manager.engine.commands import AcknowledgeEvents, AddEvent, DropEvents, InboxChange
from relay.protocol.user_events import BATCH_MAX
from relay.protocol.v1.user_event_pb2 import InboxEntry, InboxQuery, UserEvent

__all__ = ["INBOX_SCHEMA", "InboxTable"]

INBOX_SCHEMA = """
CREATE TABLE events (
  stored_ns INTEGER PRIMARY KEY, user_id TEXT NOT NULL, event_id TEXT NOT NULL, is_acknowledged INTEGER NOT NULL,
  body BLOB NOT NULL, UNIQUE (user_id, event_id)
);
CREATE INDEX events_by_state ON events (user_id, is_acknowledged, stored_ns);
"""
_PAGE_BYTES = 512 * 1024


class InboxTable:
    """SQL of the inbox. The job store owns the connection and its transactions."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._connection = connection

    def apply(self, change: InboxChange) -> None:
        """Apply a change inside the store's transaction."""
        match change:
            case AddEvent(stored_ns, user, event_id, body):
                self._connection.execute(
                    "INSERT INTO events VALUES (?, ?, ?, 0, ?) ON CONFLICT (user_id, event_id) DO NOTHING",
                    (stored_ns, user, event_id, body),
                )
            case AcknowledgeEvents(user, event_ids):
                self._connection.executemany(
                    "UPDATE events SET is_acknowledged = 1 WHERE user_id = ? AND event_id = ?",
                    [(user, event_id) for event_id in event_ids],
                )
            case DropEvents(user, through_ns, only_acknowledged):
                self._connection.execute(
                    "DELETE FROM events WHERE user_id = ? AND is_acknowledged IN (1, ?) AND stored_ns <= ?",
                    (user, only_acknowledged, through_ns),
                )

    def newest_event_ns(self) -> int:
        """Return when the newest event was stored, or 0."""
        [(head_ns,)] = self._rows("SELECT max(stored_ns) FROM events")
        return head_ns or 0

    def usage(self) -> list[tuple[str, int, int, int]]:
        """Return each user with the number of events, their bytes, and the time of the oldest."""
        return list(self._rows("SELECT user_id, count(*), sum(length(body)), min(stored_ns) FROM events GROUP BY 1"))

    def is_acknowledged(self, user: str, event_id: str) -> bool | None:
        """Return whether an event is acknowledged, or None if it is not stored."""
        rows = list(self._rows("SELECT is_acknowledged FROM events WHERE user_id = ? AND event_id = ?", user, event_id))
        return bool(rows[0][0]) if rows else None

    def oldest_acknowledged(self, user: str, limit: int) -> list[tuple[int, int]]:
        """Return the time and size of the events that are evicted first."""
        sql = "SELECT stored_ns, length(body) FROM events WHERE user_id = ? AND is_acknowledged = 1 ORDER BY 1 LIMIT ?"
        return list(self._rows(sql, user, limit))

    def page(self, query: InboxQuery) -> list[InboxEntry]:
        """Return the matching events that fit into one reply."""
        side = (
            "SELECT stored_ns, is_acknowledged, body FROM events "
            "WHERE user_id = ? AND is_acknowledged = ? AND stored_ns > ?"
        )
        # Query acknowledged and unacknowledged events as separate index ranges, so that a session's poll need not scan
        # the acknowledged ones.
        sql = f"{side} UNION ALL {side} ORDER BY 1 {'DESC' if query.newest_first else 'ASC'} LIMIT ?"
        seen_ns = max(query.after, query.acknowledged_after) if query.HasField("acknowledged_after") else 2**63 - 1
        limit = query.limit if query.HasField("limit") else BATCH_MAX
        entries = []
        size = 0
        for at_ns, state, body in self._rows(sql, query.user_id, 0, query.after, query.user_id, 1, seen_ns, limit):
            entries.append(InboxEntry(event=UserEvent.FromString(body), stored_at=at_ns, acknowledged=bool(state)))
            if (size := size + len(body)) > _PAGE_BYTES:
                break
        return entries

    def _rows(self, sql: str, *values: object) -> Iterator[Any]:
        try:
            yield from self._connection.execute(sql, values)
        except sqlite3.Error as error:
            raise StorageError(f"reading the inbox failed: {error}") from error
