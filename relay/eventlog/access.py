"""Reading a range of the log, and appending records until all are acknowledged."""

from __future__ import annotations

import heapq
import threading
from collections.abc import Iterable, Iterator, Mapping
from operator import itemgetter

from relay.errors import RetryableError
from relay.eventlog.port import EventLog, LogRecord
from relay.protocol.codes import ErrorCode

__all__ = ["append_acknowledged", "offsets_since", "read_range"]

_READ_RECORDS = 5_000
_ACK_TIMEOUT_S = 30.0
_CALLBACK_TIMEOUT_S = 5.0


def read_range(log: EventLog, topic: str, *, starts: Mapping[int, int], ends: Mapping[int, int]) -> Iterator[LogRecord]:
    """Yield a topic's records up to the end offsets, merged by append time, keeping each partition's order.

    This also keeps a key's records in order if they span two partitions because the topic has grown.

    Args:
        starts: first offset by partition; the oldest record if none is given or it was removed.
        ends: by partition, offset after the last record that is wanted.

    Raises:
        RetryableError: the log is unavailable.
    """
    oldest = log.start_offsets(topic)
    parts = [
        _with_ascending_times(_read_partition(log, topic, p, start=max(starts.get(p, 0), oldest[p]), end=end))
        for p, end in ends.items()
    ]
    return (record for _, record in heapq.merge(*parts, key=itemgetter(0)))


def _read_partition(log: EventLog, topic: str, partition: int, *, start: int, end: int) -> Iterator[LogRecord]:
    while start < end:
        records = log.read(topic, partition=partition, from_offset=start, limit=_READ_RECORDS)
        if (not records or records[0].position.offset > start) and log.start_offsets(topic)[partition] > start:
            raise RetryableError(f"retention removed {topic}/{partition} from offset {start} on while it was read")
        for record in records:
            if record.position.offset >= end:
                return
            yield record
        if not records:
            return
        start = records[-1].position.offset + 1


def _with_ascending_times(records: Iterable[LogRecord]) -> Iterator[tuple[int, LogRecord]]:
    """Yield records with the running maximum of their times, so that a clock set back does not reorder them."""
    time_ns = 0
    for record in records:
        time_ns = max(time_ns, record.timestamp_ns)
        yield time_ns, record


def offsets_since(log: EventLog, topic: str, since_ns: int) -> dict[int, int]:
    """Return, by partition, the offset of the first record appended at or after a time, or the end offset."""
    return {**dict(enumerate(log.end_offsets(topic))), **log.offsets_at(topic, since_ns)}


def append_acknowledged(log: EventLog, topic: str, records: Iterable[tuple[bytes, bytes]], *, what: str) -> None:
    """Append records (key, value) and wait until the log has acknowledged all.

    Args:
        records: key and value pairs. Records with the same key stay in order.
        what: a description of the records for the error message.

    Raises:
        RetryableError: not all records were acknowledged; some may have been appended.
    """
    waiting = list(records)
    if not waiting:
        return
    # All records share one event, because a future for each would cost more than appending the record.
    left = len(waiting)
    is_over = threading.Event()
    lock = threading.Lock()
    refused: list[BaseException] = []

    def done(error: BaseException | None) -> None:
        nonlocal left
        with lock:
            left -= 1
            if error is not None:
                refused.append(error)
        if left == 0:
            is_over.set()

    for key, value in waiting:
        log.append_then(topic, key=key, value=value, done=done)
    # Wait for the callbacks as well, because flush can return before the last ones have run.
    queued = log.flush(_ACK_TIMEOUT_S)
    if queued or not is_over.wait(_CALLBACK_TIMEOUT_S):
        raise RetryableError(f"the log has not acknowledged {queued or left} {what}", code=ErrorCode.UNAVAILABLE)
    if refused:
        raise refused[0]
