"""A job's position in one topic: reads small micro-batches into the driver, and notices when the log has changed."""

from __future__ import annotations

import logging
import time
from collections.abc import Iterator, Mapping, Sequence

import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import RetryableError
from relay.eventlog import EventLog, LogFollower, LogIdentity
from relay.eventlog.access import offsets_since
from relay.eventlog.bundles import unbundle
from relay.eventlog.cursor import LogCursor, end_cursor, surviving_offsets
from relay.eventlog.port import LogRecord, partition_of
from relay.observability import Counters
from spark_jobs.runtime.records import NO_RECORDS, offset_ranges, record_table

__all__ = ["BROKER_RESTART_S", "LogChangedError", "TopicReader", "resume_offsets"]

_LOG = logging.getLogger(__name__)
BROKER_RESTART_S = 1.0
"""The shortest time in which a broker can restart with different records."""
_SAMPLE_RECORDS = 1_000
"""The records sampled to detect added partitions. About half or more of all keys move then, so a sample shows it."""
_SAMPLE_BUNDLES = 100
_EMPTIED_START_MIN = 10**15
_EMPTIED_JUMP_MIN = 10**9
"""The smallest start offset and offset jump that together show that a partition was emptied.

The embedded log restarts such a partition at an offset equal to the current time in microseconds (decision 0050).
"""


class LogChangedError(RetryableError):
    """A topic was recreated, has grown or has lost records. The job has to restore before it reads on."""


class TopicReader:
    """Tracks what a job has processed of a topic.

    Args:
        identity: the topic's identity at the time when the job was restored.
        starts: next offset by partition. Records that retention has removed since are counted as lost.
        job: prefix of the metrics.

    Attributes:
        cursor: after the last processed record.
        end: the topic's end offsets at the last :meth:`refresh`.
    """

    def __init__(
        self, log: EventLog, topic: str, identity: LogIdentity, starts: Mapping[int, int], counters: Counters, job: str
    ) -> None:
        self._log = log
        self.topic = topic
        self._identity = identity
        self._counters = counters
        self._job = job
        self._follower: LogFollower | None = None
        self._trusted_at = 0.0
        self._is_verified_by_refresh = False
        self._is_patient = False
        offsets = {}
        for partition, oldest in enumerate(log.start_offsets(topic)):
            start = starts.get(partition, 0)
            if _is_emptied(start, oldest):
                # The jump in offsets is not a record count, so the number of lost records is unknown.
                counters.add(f"{job}.partitions.emptied")
                _LOG.error("log_partition_emptied topic=%s partition=%d from=%d", topic, partition, start)
            elif start < oldest:
                self._report_loss("log_records_lost_to_retention", "lost_to_retention", partition, start, oldest)
            offsets[partition] = max(start, oldest)
        self.end = end_cursor(log, topic)
        self.cursor = LogCursor(offsets, self.end.before_ms)
        self._deferred: dict[int, int] = {}
        """By partition, the records that :meth:`limit_pending_fraction` has left out."""

    @property
    def pending(self) -> int:
        """Records between the cursor and the end."""
        return sum(self.end.offsets[p] - offset for p, offset in self.cursor.offsets.items())

    @property
    def lag(self) -> int:
        """The pending records, and those that wait for a later micro-batch."""
        return self.pending + sum(self._deferred.values())

    @property
    def is_at_limit(self) -> bool:
        """Whether a partition was processed up to where :meth:`limit_pending_fraction` has cut it."""
        return any(count and self.cursor.offsets[p] >= self.end.offsets[p] for p, count in self._deferred.items())

    def set_patient(self, *, is_patient: bool) -> None:
        """Choose how the consumer waits; see :meth:`~relay.eventlog.EventLog.follow`. A change replaces it."""
        if is_patient != self._is_patient:
            self._is_patient = is_patient
            self.close()

    def has_prefetched(self, timeout_s: float = 0.0) -> bool:
        """Return whether the consumer has prefetched records, waiting at most this long."""
        return self._get_or_create_follower().has_prefetched(timeout_s)

    def newest_processed_ms(self) -> int:
        """Ask the log when the newest record before the cursor was appended; 0 if it holds none."""
        starts = self._log.start_offsets(self.topic)
        lasts = [(p, offset - 1) for p, offset in self.cursor.offsets.items() if offset > starts[p]]
        times_ns = [one.timestamp_ns for p, last in lasts for one in self._sample_partition(p, last, last + 1)]
        return max(times_ns, default=0) // 1_000_000

    def has_moved_keys(self) -> bool:
        """Return whether samples of the pending records have a key that belongs to another partition by now."""
        partitions = self._identity.partitions
        return any(
            key and partition_of(key, partitions) != one.position.partition
            for one in self._sample_pending_records()
            for key, _ in unbundle(one.key, one.value)
        )

    def sample_members_per_record(self) -> float:
        """Return the average members of the next records of the partition with the most pending ones."""
        starts = self.cursor.offsets
        partition = max(starts, key=lambda p: self.end.offsets[p] - starts[p])
        end = min(self.end.offsets[partition], starts[partition] + _SAMPLE_BUNDLES)
        records = self._sample_partition(partition, starts[partition], end)
        return sum(len(unbundle(one.key, one.value)) for one in records) / len(records) if records else 1

    def refresh(self, *, is_following: bool = False) -> None:
        """Find the end of the topic, and :meth:`verify` the cursor if there is something to read.

        Args:
            is_following: skip the verification if the last call was too recent for the broker to have restarted.
        """
        asked_at = time.monotonic()
        ends = dict(enumerate(self._log.end_offsets(self.topic)))
        self._deferred = {}
        is_trusted = is_following and time.monotonic() - self._trusted_at < BROKER_RESTART_S
        if ends == self.cursor.offsets:
            self.end = self.cursor
            self._trusted_at = asked_at if is_trusted else 0.0
            return
        self._check_emptied(ends)
        self.end = end_cursor(self._log, self.topic, ends)
        self._check_not_truncated(self.cursor, ends)
        if not is_trusted or ends.keys() != self.cursor.offsets.keys():
            self.verify()
            self._is_verified_by_refresh = True
        self._trusted_at = asked_at

    def limit(self, records_max: int) -> None:
        """Limit the pending records of each partition to ``records_max``, until the next :meth:`refresh`."""
        ends = {p: min(self.end.offsets[p], offset + records_max) for p, offset in self.cursor.offsets.items()}
        self.end = LogCursor(ends, self.end.before_ms)

    def limit_pending_fraction(self, share: float) -> None:
        """Limit each partition to a share of its pending records, until the next :meth:`refresh`."""
        ends = self.end.offsets
        self._deferred = {p: int((ends[p] - offset) * (1 - share)) for p, offset in self.cursor.offsets.items()}
        self.end = LogCursor({p: ends[p] - count for p, count in self._deferred.items()}, self.end.before_ms)

    def verify(self) -> None:
        """Check that the topic still holds what was processed. May be called from any thread.

        Raises:
            LogChangedError: the topic has lost processed records, was recreated, or has more partitions.
            RetryableError: the log is unavailable.
        """
        cursor = self.cursor
        identity = self._log.identity(self.topic)
        if identity != self._identity:
            what = "has more partitions" if identity.topic_id == self._identity.topic_id else "was recreated"
            raise LogChangedError(f"topic {self.topic} {what}; the job restarts")
        self._check_not_truncated(cursor, self._log.offsets_at(self.topic, cursor.before_ms * 1_000_000))

    def verify_periodically(self) -> None:
        """:meth:`verify`, unless a micro-batch has done that since the last call. It takes three requests."""
        is_verified = self._is_verified_by_refresh
        self._is_verified_by_refresh = False
        if not is_verified:
            self.verify()

    def read(self) -> pa.Table:
        """Return the pending records; the caller moves the cursor to the end once they are processed.

        Raises:
            RetryableError: the log is unavailable, or has removed some of them.
        """
        if not self.pending:
            return NO_RECORDS
        found = self._get_or_create_follower().take({self.topic: self.end.offsets})
        self._counters.add(f"{self._job}.records.followed", len(found))
        self._count_skipped(self.pending - len(found))
        return record_table(found)

    def cursor_after(self, positions: pa.Table) -> LogCursor:
        """Return the cursor after the records that Spark has read, and count the offsets that had none.

        Args:
            positions: as :func:`~spark_jobs.runtime.records.log_positions` gives them.

        Raises:
            LogChangedError: Spark has skipped records that retention removed.
        """
        offsets = dict(self.cursor.offsets)
        own = positions.filter(pc.field("topic") == self.topic)
        for _, partition, first, end in offset_ranges(own):
            expected = offsets[partition]
            if first > expected and self._log.start_offsets(self.topic)[partition] > expected:
                self._report_loss("log_records_skipped", "skipped_by_the_log", partition, expected, first)
                raise LogChangedError(f"retention removed unread records of {self.topic}; the job restarts")
            offsets[partition] = end
        self._count_skipped(sum(offsets.values()) - sum(self.cursor.offsets.values()) - len(own))
        return LogCursor(offsets, self.end.before_ms)

    def close(self) -> None:
        """Stop reading ahead; the next :meth:`read` starts again at the cursor."""
        follower = self._follower
        self._follower = None
        if follower is not None:
            follower.close()

    def _sample_pending_records(self) -> Iterator[LogRecord]:
        """Yield samples of the pending records, to detect keys that have moved to another partition.

        Each partition is sampled at its first pending records, and just before the time of the highest partition's
        first pending record.
        """
        begun_ns = None
        for partition, start in sorted(self.cursor.offsets.items()):
            if records := self._sample_partition(partition, start, self.end.offsets[partition]):
                begun_ns = records[0].timestamp_ns
                yield from records
        if begun_ns is None:
            return
        # If the highest partition was added later, keys moved between partitions at the time of its first record.
        moved_at = offsets_since(self._log, self.topic, begun_ns)
        for partition, start in self.cursor.offsets.items():
            end = moved_at[partition]
            yield from self._sample_partition(partition, max(start + _SAMPLE_RECORDS, end - _SAMPLE_RECORDS), end)

    def _sample_partition(self, partition: int, start: int, end: int) -> Sequence[LogRecord]:
        count = min(end - start, _SAMPLE_RECORDS)
        return self._log.read(self.topic, partition=partition, from_offset=start, limit=count) if count > 0 else ()

    def _get_or_create_follower(self) -> LogFollower:
        self._follower = self._follower or self._log.follow(
            {self.topic: self.cursor.offsets}, is_patient=self._is_patient
        )
        return self._follower

    def _check_not_truncated(self, cursor: LogCursor, limits: Mapping[int, int]) -> None:
        if any(limits.get(p, offset) < offset for p, offset in cursor.offsets.items()):
            raise LogChangedError(f"topic {self.topic} has lost records that were already read; the job restarts")

    def _check_emptied(self, ends: Mapping[int, int]) -> None:
        """Raise if a partition was emptied. Spark would take years to cross its offset jump, starving the others."""
        for partition, offset in self.cursor.offsets.items():
            has_jumped = _is_emptied(offset, ends.get(partition, 0))
            if has_jumped and _is_emptied(offset, self._log.start_offsets(self.topic)[partition]):
                raise LogChangedError(f"partition {partition} of {self.topic} was emptied; the job restarts")

    def _count_skipped(self, count: int) -> None:
        """Report offsets without a record. The platform writes no transactions, so each is a loss."""
        if count > 0:
            self._counters.add(f"{self._job}.records.skipped_by_the_log", count)
            _LOG.error("log_records_skipped topic=%s count=%d", self.topic, count)

    def _report_loss(self, event: str, metric: str, partition: int, first: int, end: int) -> None:
        self._counters.add(f"{self._job}.records.{metric}", end - first)
        _LOG.error("%s topic=%s partition=%d from=%d to=%d", event, self.topic, partition, first, end)


def _is_emptied(offset: int, oldest: int) -> bool:
    return oldest >= _EMPTIED_START_MIN and oldest - offset >= _EMPTIED_JUMP_MIN


def resume_offsets(log: EventLog, topic: str, saved: LogCursor) -> dict[int, int]:
    """Return where to continue after a saved cursor, and report the partitions that have lost their tail."""
    offsets = surviving_offsets(log, topic, saved)
    for partition, stored in saved.offsets.items():
        if offsets[partition] < stored:
            text = "stored_offset_is_past_the_log topic=%s partition=%d stored=%d end=%d"
            _LOG.error(text, topic, partition, stored, offsets[partition])
    return offsets
