"""The event log's interface: append, flush, read, identity. It is implemented on Kafka, and in memory for tests."""

from __future__ import annotations

import zlib
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, field
from typing import Protocol

from relay.model.kinds.registry import BOOK, LOG_TOPICS, QUOTE, TICK

__all__ = [
    "BOOK_TOPICS",
    "CONTROL_TOPIC",
    "HELD_MS",
    "HISTORY_TOPIC",
    "PAST_TOPIC",
    "RECORD_BYTES_MAX",
    "SYMBOL_TOPIC",
    "TICKER_STATS_TOPIC",
    "TICK_TOPIC",
    "TRIGGER_TOPIC",
    "EventLog",
    "LogColumns",
    "LogFollower",
    "LogIdentity",
    "LogPosition",
    "LogRecord",
    "TopicSpec",
    "is_held",
    "partition_of",
    "platform_topics",
]

RECORD_BYTES_MAX = 1_000_000
"""The maximum size of a record's key plus value, because the log limits the size of a batch."""
HELD_MS = 10**15
"""Added to the ``retention.ms`` of a topic whose records a job deletes itself, once it has stored them."""
HISTORY_TOPIC = "market-ohlc"
"""OHLCBatch (and final bars made from ticks), key = ticker."""
SYMBOL_TOPIC = "symbol-metadata"
"""Market, key = ticker."""
TICK_TOPIC = TICK.log_topic
"""Tick, Gap and Heartbeat of a ticker, key = ticker, so that they stay in order."""
BOOK_TOPICS = BOOK.log_topic, QUOTE.log_topic
"""Books, and quotes with the data of contracts, key = ticker. They are far larger than trades."""
PAST_TOPIC = "market-past"
"""PastRows, key = ticker. It is separate from live ticks, so that a large fetch delays neither bars nor triggers."""
TICKER_STATS_TOPIC = "market-ticker"
CONTROL_TOPIC = "market-control"
"""DataRequest: which periods of a ticker's bars are wanted, key = ticker; republished while they are.
CEPTriggerRequest: definitions of triggers, key = trigger_id; republished every hour."""
TRIGGER_TOPIC = "market-trigger"
"""CEPTriggerEvent, key = trigger_id."""


@dataclass(frozen=True, slots=True)
class TopicSpec:
    """A topic as it must exist.

    Attributes:
        name: topic name, prefix included.
        partitions: count at creation; the key decides the partition, so keys move when a topic grows.
        retention_ms: how long records are kept; -1 forever.
        updates_retention: whether to apply ``retention_ms`` to an existing topic too. Otherwise the broker's setting is
            kept.
    """

    name: str
    partitions: int
    retention_ms: int
    updates_retention: bool = False


@dataclass(frozen=True, slots=True)
class LogPosition:
    """Where a record lies; offsets start at 0 in each partition."""

    topic: str
    partition: int
    offset: int


@dataclass(frozen=True, slots=True)
class LogRecord:
    """One record: its place, when it was appended (ns), its key and value."""

    position: LogPosition
    timestamp_ns: int
    key: bytes
    value: bytes


@dataclass(frozen=True, slots=True)
class LogIdentity:
    """Which log a stored offset belongs to: a recreated topic starts at 0 again under another ``topic_id``."""

    cluster_id: str
    topic_id: str
    partitions: int


@dataclass(slots=True)
class LogColumns:
    """Records by column, in the order of each partition; lists of one length."""

    topics: list[str] = field(default_factory=list)
    partitions: list[int] = field(default_factory=list)
    offsets: list[int] = field(default_factory=list)
    times_ms: list[int] = field(default_factory=list)
    keys: list[bytes | None] = field(default_factory=list)
    values: list[bytes | None] = field(default_factory=list)

    def __len__(self) -> int:
        return len(self.offsets)


class LogFollower(Protocol):
    """Reads some topics continuously; used by one thread at a time."""

    def take(self, ends: Mapping[str, Mapping[int, int]]) -> LogColumns:
        """Return all records from the previous call's end offsets up to ``ends``.

        Args:
            ends: the exclusive end offset of every followed partition, by topic and partition.

        Raises:
            RetryableError: the log is unavailable or has removed a record; the follower must be closed.
        """

    def has_prefetched(self, timeout_s: float) -> bool:
        """Wait up to ``timeout_s`` for a record or an error; return whether one is pending. Sends no request."""

    def close(self) -> None:
        """Close the connection."""


class EventLog(Protocol):
    """Durable, partitioned, append-only log of keyed records."""

    def ensure_topics(self, topics: Sequence[TopicSpec]) -> None:
        """Create the missing topics. An existing topic with more partitions is accepted (0003).

        Raises:
            SettingsError: a topic exists with fewer partitions.
            RetryableError: the log is unavailable.
        """

    def prepare(self, topic: str) -> int:
        """Load a topic's metadata, so that appends to it never block; return how many partitions it has.

        Raises:
            RetryableError: the log is unavailable, or the topic does not exist yet.
        """

    def append(self, topic: str, *, key: bytes, value: bytes) -> Future[LogPosition]:
        """Append a record; the future ends when the log has acknowledged it (all in-sync replicas).

        Records of one key stay in order. While the log is unavailable records wait in a bounded buffer.

        Raises:
            RetryableError: OVERLOADED, the buffer is full; wait and try again.
            StorageError: this record cannot be taken: it is over ``RECORD_BYTES_MAX``.
        """

    def append_then(
        self, topic: str, *, key: bytes, value: bytes, done: Callable[[BaseException | None], None]
    ) -> None:
        """Like :meth:`append`, but cheaper at high rates: calls ``done`` instead of resolving a future.

        Args:
            topic, key, value: as for :meth:`append`.
            done: called once, on any thread, with None when the log has acknowledged the record; must not raise.

        Raises:
            RetryableError: OVERLOADED, the buffer is full; ``done`` is not called then.
            StorageError: as for :meth:`append`; ``done`` is not called then.
        """

    def flush(self, timeout_s: float) -> int:
        """Wait until everything appended is acknowledged; return how many records still are not."""

    def read(
        self,
        topic: str,
        *,
        key: bytes | None = None,
        partition: int | None = None,
        from_offset: int | None = None,
        from_time_ns: int | None = None,
        limit: int = 1_000,
    ) -> Sequence[LogRecord]:
        """Read at most ``limit`` records of the key's partition (or of ``partition``), ascending.

        Starts at ``from_offset``, or at the first record at or after ``from_time_ns``, or at the oldest one;
        stops at the end of the log. With a key, records of other keys are left out, and a bundle is replaced by that
        key's member.

        Raises:
            RetryableError: the log is unavailable.
        """

    def follow(self, starts: Mapping[str, Mapping[int, int]], *, is_patient: bool = False) -> LogFollower:
        """Return a reader of several topics that keeps its connection and reads ahead.

        Args:
            starts: first offset by topic and partition.
            is_patient: allow records to arrive up to a second late, which needs far fewer requests.
        """

    def start_offsets(self, topic: str) -> Sequence[int]:
        """Return the offset of the oldest record that is still kept, of each partition."""

    def end_offsets(self, topic: str) -> Sequence[int]:
        """Return the offset after the last record of each partition."""

    def offsets_at(self, topic: str, time_ns: int) -> Mapping[int, int]:
        """Return the offset of the first record appended at or after a time, for the partitions that have one."""

    def identity(self, topic: str) -> LogIdentity:
        """Return which log and topic this is."""

    def close(self) -> None:
        """Flush briefly and release all resources."""


def is_held(retention_ms: int) -> bool:
    """Return whether a job has suspended the broker's deletion by age for a topic.

    A job does that by adding :data:`HELD_MS` to the topic's ``retention.ms``.
    """
    return HELD_MS <= retention_ms < 2 * HELD_MS


def partition_of(key: bytes, partitions: int) -> int:
    """Return a key's partition. It is computed here so that it does not depend on the client library."""
    return zlib.crc32(key) % partitions


def platform_topics(*, prefix: str, partitions: int, retention_hours: int) -> Sequence[TopicSpec]:
    """Return the topics of the platform."""
    retention_ms = retention_hours * 3_600_000
    names = (HISTORY_TOPIC, SYMBOL_TOPIC, *LOG_TOPICS, TICKER_STATS_TOPIC, CONTROL_TOPIC, TRIGGER_TOPIC, PAST_TOPIC)
    return [TopicSpec(prefix + name, partitions, retention_ms) for name in names]
