"""Allocates a data folder's disk budget. Raw messages are deleted first, then the log, never the tables. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from rich.filesize import decimal

__all__ = ["Budget", "Segment", "Usage", "allocate_budget", "segments_to_delete"]

_FILLED_SHARE = 0.9
"""The share of the budget to fill. The rest is headroom for compaction and for writes between two measurements."""
_LOG_KEPT_NS = 300 * 10**9
"""Log records younger than this are never deleted for space, because clients repair their losses from them."""


class Usage(NamedTuple):
    """The bytes in a data folder."""

    tables_bytes: int
    log_bytes: int
    raw_bytes: int
    other_bytes: int


@dataclass(frozen=True, slots=True)
class Budget:
    """A data folder's disk limit, its usage, and the shares of raw messages and the event log.

    Attributes:
        is_set: whether the user has set the limit; otherwise it is derived from the free space.
        raw_bytes_max: the limit for raw messages; None if the user has set their retention.
        yielding_bytes: bytes of raw messages and of the log that may be deleted to make room for the tables.
    """

    limit_bytes: int
    is_set: bool
    used_bytes: int
    tables_bytes: int
    raw_bytes_max: int | None
    log_bytes_max: int
    yielding_bytes: int

    @property
    def warning(self) -> str:
        """The warning for the operator; empty while usage is within the budget."""
        if self.used_bytes <= self.limit_bytes:
            return ""
        budget = f"the disk budget of {decimal(self.limit_bytes)}"
        more = "raise up.disk_budget_gigabytes" if self.is_set else "make room on the disk"
        if self.tables_bytes > self.limit_bytes:
            return (
                f"the tables alone take {decimal(self.tables_bytes)} with the last hour's replaced files, more than "
                f"{budget}; recording goes on until the disk is full; {more}, set keep_days, or run `relay data delete`"
            )
        return (
            f"the data folder takes {decimal(self.used_bytes)}, more than {budget}, of which the tables take "
            f"{decimal(self.tables_bytes)}; {more}, lower a retention that you have set, or see that the jobs catch up"
        )


def allocate_budget(
    usage: Usage, *, wanted_bytes: int | None, free_bytes: int, floor_bytes: int, holds_raw: bool, holds_log: bool
) -> Budget:
    """Return the budget of a folder.

    Args:
        wanted_bytes: the user's limit, which is lowered if the disk has less room.
        floor_bytes: free disk space to maintain by deleting raw messages and log records.
        holds_raw, holds_log: whether the user has set a fixed retention for raw messages, or for the log.
    """
    used_bytes = sum(usage)
    target_bytes = used_bytes + free_bytes - floor_bytes
    limit_bytes = max(target_bytes + floor_bytes // 2, 0)
    if wanted_bytes is not None:
        target_bytes = min(target_bytes, int(wanted_bytes * _FILLED_SHARE))
        limit_bytes = min(limit_bytes, wanted_bytes)
    room_bytes = target_bytes - usage.tables_bytes - usage.other_bytes
    held_raw_bytes = usage.raw_bytes if holds_raw else 0
    held_log_bytes = usage.log_bytes if holds_log else 0
    return Budget(
        limit_bytes=limit_bytes,
        is_set=limit_bytes == wanted_bytes,
        used_bytes=used_bytes,
        tables_bytes=usage.tables_bytes,
        raw_bytes_max=None if holds_raw else max(room_bytes - usage.log_bytes, 0),
        log_bytes_max=max(room_bytes - held_raw_bytes, 0),
        yielding_bytes=usage.raw_bytes + usage.log_bytes - held_raw_bytes - held_log_bytes,
    )


class Segment(NamedTuple):
    """A closed file of the log, which is freed once the records before ``end_offset`` are deleted."""

    written_ns: int
    topic: str
    partition: int
    end_offset: int
    size_bytes: int


def segments_to_delete(
    segments: Iterable[Segment], stored: Mapping[str, Mapping[int, int]], *, excess_bytes: int, now_ns: int
) -> dict[str, dict[int, int]]:
    """Return, by topic and partition, the offset before which to delete records to free the oldest segments.

    Args:
        stored: the offsets before which no job needs a record. Nothing is deleted from a topic that is not listed.
    """
    offsets: dict[str, dict[int, int]] = {}
    for one in sorted(segments):
        if excess_bytes <= 0 or one.written_ns > now_ns - _LOG_KEPT_NS:
            break
        if one.end_offset <= stored.get(one.topic, {}).get(one.partition, 0):
            own = offsets.setdefault(one.topic, {})
            own[one.partition] = max(own.get(one.partition, 0), one.end_offset)
            excess_bytes -= one.size_bytes
    return offsets
