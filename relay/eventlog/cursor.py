"""A reader's offsets in a topic, in a form that reveals when the log has lost its tail.

After a power cut or a restore, a broker assigns the lost offsets again under the same topic id, and may be past the
reader's offsets before the reader returns. The new records are recognized by their later append times.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import NamedTuple

from relay.eventlog.port import EventLog

__all__ = ["LogCursor", "end_cursor", "surviving_offsets"]


class LogCursor(NamedTuple):
    """Where to continue reading a topic.

    Attributes:
        offsets: the next offset of each partition.
        before_ms: every record before the offsets was appended before this time; 0 if unknown.
    """

    offsets: Mapping[int, int]
    before_ms: int = 0


def end_cursor(log: EventLog, topic: str, ends: Mapping[int, int] | None = None) -> LogCursor:
    """Return the cursor at the end of a topic, or at end offsets that were just read."""
    ends = dict(enumerate(log.end_offsets(topic))) if ends is None else ends
    now_ms = time.time_ns() // 1_000_000
    ahead_ms = 1
    # The broker's clock may be ahead of ours.
    while any(first < ends.get(p, 0) for p, first in log.offsets_at(topic, (now_ms + ahead_ms) * 1_000_000).items()):
        ahead_ms *= 2
    return LogCursor(ends, now_ms + ahead_ms)


def surviving_offsets(log: EventLog, topic: str, cursor: LogCursor) -> dict[int, int]:
    """Return a cursor's offsets, moved back to where the log still holds the records that were read."""
    if not cursor.offsets:
        return {}
    limits = dict(enumerate(log.end_offsets(topic)))
    if cursor.before_ms:
        limits.update(log.offsets_at(topic, cursor.before_ms * 1_000_000))
    return {p: min(offset, limits.get(p, 0)) for p, offset in cursor.offsets.items()}
