"""Summaries of a recording's segments, computed from the segments themselves."""

from __future__ import annotations

from typing import NamedTuple

from relay_accel.archive.entries import Entry

__all__ = ["SegmentInfo"]


class SegmentInfo(NamedTuple):
    """A segment's positions (``end`` excluded), earliest and latest time, and stream (0 if there are several)."""

    start: int
    end: int
    start_ns: int = 0
    end_ns: int = 0
    stream_id: int = 0
    messages: int = 0
    payload_bytes: int = 0
    is_closed: bool = False

    def including(self, entries: list[Entry]) -> SegmentInfo:
        """Return the summary with further entries counted."""
        if not entries:
            return self
        times, streams = {entry.timestamp_ns for entry in entries}, {entry.stream_id for entry in entries}
        if self.messages:
            times, streams = times | {self.start_ns, self.end_ns}, streams | {self.stream_id}
        return self._replace(
            start_ns=min(times),
            end_ns=max(times),
            stream_id=streams.pop() if len(streams) == 1 else 0,
            messages=self.messages + len(entries),
            payload_bytes=self.payload_bytes + sum(len(entry.payload) for entry in entries),
        )

    def matches(self, start_ns: int | None, end_ns: int | None, stream_id: int | None) -> bool:
        """Return whether the segment may hold messages of a stream from ``start_ns`` up to ``end_ns``."""
        return (
            self.messages > 0
            and (start_ns is None or self.end_ns >= start_ns)
            and (end_ns is None or self.start_ns < end_ns)
            and (not stream_id or self.stream_id in (0, stream_id))
        )
