"""A named sequence of recorded messages."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Literal, Self
from uuid import UUID

from relay_accel._log import BatchBuilder
from relay_accel._native import AccelError
from relay_accel.archive.catalog import SegmentInfo
from relay_accel.archive.entries import PAYLOAD_BYTES_MAX, key_of
from relay_accel.archive.recorder import Recorder, Source
from relay_accel.archive.replay import FOREVER, Replay
from relay_accel.log import Log, RemoteLog
from relay_accel.log.errors import invalid
from relay_accel.log.headers import encode

__all__ = ["Recording", "recordings"]

_STREAM = "archive"
_BATCH_BYTES = 512 << 10
# Maps sync policies to the log's relay.sync. "every_segment" needs none, as the log syncs each segment that it seals.
_SYNC = {"every_batch": "ack", "periodic": "interval", "every_segment": "none", "none": "none"}


def recordings(log: Log | RemoteLog) -> list[str]:
    """Return the names of a log's recordings."""
    return sorted(topic.name.partition(".")[2] for topic in log.topics(stream=_STREAM))


class Recording:
    """Opens an existing recording, which is the topic ``archive.NAME``. Safe to share between threads."""

    def __init__(self, log: Log | RemoteLog, name: str) -> None:
        self._log, self.topic = log, f"{_STREAM}.{name}"
        self._summaries: dict[tuple[UUID, int], SegmentInfo] = {}
        if (count := log.partition_count(self.topic)) != 1:
            raise invalid(f"expected a recording, which has one partition; {self.topic} has {count}")

    @classmethod
    def create(
        cls,
        log: Log | RemoteLog,
        name: str,
        *,
        segment_bytes: int = 256 << 20,
        sync: Literal["every_batch", "periodic", "every_segment", "none"] = "periodic",
        exist_ok: bool = False,
    ) -> Self:
        """Create a recording that never expires. ``periodic`` syncs every second."""
        if sync not in _SYNC or not name:
            raise invalid(f"expected a name, and a sync of {', '.join(_SYNC)}; got {name!r} and {sync!r}")
        settings: dict[str, str | int] = {
            "segment.bytes": segment_bytes,
            "relay.sync": _SYNC[sync],
            "retention.ms": -1,
            "retention.bytes": -1,
            "message.timestamp.type": "CreateTime",
            "max.message.bytes": PAYLOAD_BYTES_MAX + 1024,
        }
        log.create_topic(f"{_STREAM}.{name}", settings=settings, exist_ok=exist_ok)
        return cls(log, name)

    def positions(self) -> range:
        """Return the positions that can be replayed."""
        return range(*self._log.topic(self.topic).partitions[0][:2])

    def append(self, payload: bytes, *, stream_id: int = 1, type_id: int = 1, timestamp_ns: int | None = None) -> int:
        """Store one message of up to 64 MiB, and return its position."""
        time_ns = time.time_ns() if timestamp_ns is None else timestamp_ns
        return self._store(stream_id, [(type_id, bytes(memoryview(payload)))], time_ns).start

    def record(self, source: Source, *, stream_id: int = 1) -> Recorder:
        """Start recording the reading end of a ring or a broadcast, or a UDP subscription."""
        if not isinstance(source, Source):
            raise invalid(f"expected a ring's consumer, a receiver or a UDP subscription, got {type(source).__name__}")
        key_of(stream_id, 0)
        starts = set(self._segment_starts())
        before = len(starts)

        def sealed() -> int:
            # If the log has failed or was closed, return the last known count.
            with suppress(AccelError, RuntimeError):
                starts.update(self._segment_starts())
            return len(starts) - before

        return Recorder(source, lambda messages, time_ns: len(self._store(stream_id, messages, time_ns)), sealed)

    def replay(
        self,
        *,
        position: int | None = None,
        start_ns: int | None = None,
        end_ns: int | None = None,
        stream_id: int | None = None,
        limit: int | None = None,
        follow: bool = False,
    ) -> Replay:
        """Return the messages from a position on that lie in a time range (``end_ns`` excluded) and a stream.

        The replay ends at the current end of the recording. With ``follow`` it continues with each live message as it
        is recorded.
        """
        if not all(0 <= (number or 0) <= FOREVER for number in (start_ns, end_ns, stream_id, limit)):
            raise invalid("expected start_ns, end_ns, stream_id and limit from 0 to 2**63 - 1")
        if follow and end_ns is not None:
            raise invalid("a replay that follows has no end; give either follow or end_ns")
        stored = self.positions()
        first = stored.start if position is None else position
        if not stored.start <= first <= stored.stop:
            text = f"expected a position from {stored.start} to {stored.stop}, got {position}"
            raise invalid(text, code="OFFSET_OUT_OF_RANGE")
        if start_ns is not None:
            found = self._log.find_time(self.topic, 0, start_ns // 1_000_000)
            first = max(first, stored.stop if found is None else found)
        times = range(start_ns or 0, FOREVER + 1 if end_ns is None else end_ns)
        positions = range(first, FOREVER if follow else stored.stop)
        return Replay(self._log, self.topic, positions, times=times, stream_id=stream_id, limit=limit)

    def catalog(
        self, *, start_ns: int | None = None, end_ns: int | None = None, stream_id: int | None = None
    ) -> list[SegmentInfo]:
        """Return the segments that overlap a time range and may hold a stream.

        The first call reads the recording, later calls only what is new. Over the network it appears as one segment.
        """
        described = self._log.topic(self.topic)
        first, end, _ = described.partitions[0]
        starts = self._segment_starts()
        starts, summaries = [first, *(start for start in starts if first < start <= end)], {}
        for start, stop in zip(starts, [*starts[1:], end], strict=True):
            summary = self._summaries.get((described.id, start), SegmentInfo(start, start))
            unread = Replay(self._log, self.topic, range(summary.end, stop))
            while entries := unread.poll_batch(timeout=None):
                summary = summary.including(entries)
            summaries[described.id, start] = summary._replace(end=max(stop, summary.end), is_closed=start != starts[-1])
        self._summaries = summaries
        return [summary for summary in summaries.values() if summary.matches(start_ns, end_ns, stream_id)]

    def _segment_starts(self) -> list[int]:
        return [start for start, _ in self._log.segments(self.topic)[0]] if isinstance(self._log, Log) else []

    def _store(self, stream_id: int, messages: Sequence[tuple[int, bytes | None]], time_ns: int) -> range:
        """Store as many of the messages as fit in a batch. A payload of None marks a gap."""
        # Checking the first message is enough, because a large message always starts a new batch.
        if (size := len(messages[0][1] or b"")) > PAYLOAD_BYTES_MAX:
            raise invalid(f"expected a payload of at most {PAYLOAD_BYTES_MAX} bytes, got {size}", code="TOO_LARGE")
        batch, headers, time_ms = BatchBuilder(), encode({}, None, time_ns), time_ns // 1_000_000
        keys = {type_id: key_of(stream_id, type_id) for type_id in dict(messages)}
        for type_id, payload in messages:
            if not batch.push(payload, keys[type_id], time_ms, headers, _BATCH_BYTES):
                break
        return range(*self._log.append(self.topic, 0, batch, "none"))
