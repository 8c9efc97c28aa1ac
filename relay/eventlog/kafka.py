"""The event log on Kafka, through librdkafka: an idempotent producer, and reads by partition assignment."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from concurrent.futures import Future
from pathlib import Path

from confluent_kafka import (
    OFFSET_BEGINNING,
    OFFSET_END,
    Consumer,
    KafkaError,
    KafkaException,
    Message,
    TopicCollection,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, NewTopic

from relay.disk.room import CachedSpaceCheck, SpaceNeed
from relay.errors import RetryableError, SettingsError, StorageError
from relay.eventlog.bundles import value_of_key
from relay.eventlog.client_log import RepeatFilter
from relay.eventlog.damage import is_damage, skip_damaged_offset
from relay.eventlog.kafka_follower import CONSUMER_CONFIG, KafkaFollower
from relay.eventlog.kafka_producer import OnDelivery, RecoveringProducer
from relay.eventlog.port import RECORD_BYTES_MAX, LogIdentity, LogPosition, LogRecord, TopicSpec, partition_of
from relay.eventlog.retention import configured_retention_ms, read_retention, retention_config, update_retention
from relay.protocol.codes import ErrorCode

__all__ = ["KafkaEventLog"]

_LOG = logging.getLogger(__name__)
_LOG.addHandler(logging.NullHandler())
_LOG.addFilter(RepeatFilter())
_ADMIN_TIMEOUT_S = 10.0
_READ_TIMEOUT_S = 10.0
_PREPARE_TIMEOUT_S = 2.0
"""The timeout for loading a topic's metadata. It is short, because the caller retries and cannot exit meanwhile."""
_STALE_EPOCH = (KafkaError.FENCED_LEADER_EPOCH, KafkaError.UNKNOWN_LEADER_EPOCH)
_NO_LEADER_YET = (
    KafkaError.NOT_LEADER_FOR_PARTITION,
    KafkaError.LEADER_NOT_AVAILABLE,
    KafkaError.OFFSET_NOT_AVAILABLE,
    KafkaError.UNKNOWN_TOPIC_OR_PART,
)


class KafkaEventLog:
    """An :class:`~relay.eventlog.port.EventLog` on a Kafka cluster; thread-safe.

    Args:
        bootstrap_servers: ``host:port[,host:port]``.
        client_id: shown in the broker's logs.
        buffer_bytes_max: the limit on unacknowledged bytes, above which ``append`` refuses.
        options: further librdkafka options for every connection, such as SASL and TLS.
        linger_ms: how long a record waits for others to share its request.
        held_topics: topics that this process stores in tables. The broker keeps their records until :meth:`trim`
            deletes them.
        disk: a folder on the log's disk. While that is nearly full, ``append`` refuses.
    """

    def __init__(
        self,
        bootstrap_servers: str,
        *,
        client_id: str,
        buffer_bytes_max: int = 64 * 1024 * 1024,
        options: Mapping[str, str] | None = None,
        linger_ms: int = 5,
        held_topics: Collection[str] = (),
        disk: Path | None = None,
    ) -> None:
        self._held_topics = held_topics
        self._has_room = None if disk is None else CachedSpaceCheck(disk, SpaceNeed.FEEDS)
        self._connection = {
            **(options or {}),
            "bootstrap.servers": bootstrap_servers,
            "client.id": client_id,
            "reconnect.backoff.ms": 50,
            "reconnect.backoff.max.ms": 1_000,
            "log.connection.close": False,
            # A broker would create a topic that is merely asked for, with its own partition count.
            "allow.auto.create.topics": False,
            "logger": _LOG,
        }
        self._producer = RecoveringProducer(
            self._connection
            | {
                "enable.idempotence": True,
                "acks": "all",
                # One batch in flight, because a broker accepts any first sequence number (KAFKA-15591). If it refused
                # the first batch and accepted the next, librdkafka would report both as stored.
                "max.in.flight": 1,
                # Records wait for the log indefinitely; the caller decides when to give up.
                "message.timeout.ms": 0,
                # A short wait batches many records into one request, which saves work here and in the broker.
                "linger.ms": linger_ms,
                "compression.type": "lz4",
                "message.max.bytes": RECORD_BYTES_MAX,
                "queue.buffering.max.kbytes": max(1, buffer_bytes_max // 1024),
                "queue.buffering.max.messages": 100_000,
            }
        )
        self._admin: AdminClient | None = None
        self._bounds_consumer: Consumer | None = None
        self._bounds_lock = threading.Lock()
        self._partitions: dict[str, int] = {}

    def ensure_topics(self, topics: Sequence[TopicSpec]) -> None:
        admin = self._admin_client()
        try:
            existing = admin.list_topics(timeout=_ADMIN_TIMEOUT_S).topics
        except KafkaException as error:
            raise _unavailable_error("listing topics", error) from error
        wanted = []
        for spec in topics:
            found = existing.get(spec.name)
            # Drop the cached partition count, because partitions may have been added.
            self._partitions.pop(spec.name, None)
            if found is None:
                config = {
                    **retention_config(spec.retention_ms, holds=spec.name in self._held_topics),
                    "max.message.bytes": "1048588",
                    "message.timestamp.type": "LogAppendTime",
                }
                wanted.append(NewTopic(spec.name, spec.partitions, config=config))
            elif len(found.partitions) < spec.partitions:
                raise SettingsError(
                    f"topic {spec.name} has {len(found.partitions)} partitions, settings say {spec.partitions}; "
                    f"set topic_partitions to {len(found.partitions)}, or grow the topic to {spec.partitions}"
                )
        present = [spec for spec in topics if spec.name in existing]
        update_retention(admin, present, held=self._held_topics, timeout_s=_ADMIN_TIMEOUT_S)
        if not wanted:
            return
        for name, created in admin.create_topics(wanted, operation_timeout=_ADMIN_TIMEOUT_S).items():
            try:
                created.result()
            except KafkaException as error:
                if error.args[0].code() != KafkaError.TOPIC_ALREADY_EXISTS:
                    raise _unavailable_error(f"creating topic {name}", error) from error
        self._await_topics({topic.topic for topic in wanted})

    def _await_topics(self, missing: set[str]) -> None:
        """Wait until new topics are visible. A broker may learn of them a moment after the controller."""
        deadline = time.monotonic() + _ADMIN_TIMEOUT_S
        while missing:
            try:
                known = self._admin_client().list_topics(timeout=_ADMIN_TIMEOUT_S).topics
            except KafkaException as error:
                raise _unavailable_error("listing topics", error) from error
            missing = {name for name in missing if name not in known or not known[name].partitions}
            if missing and time.monotonic() > deadline:
                raise RetryableError(f"topics {', '.join(sorted(missing))} do not show up", code=ErrorCode.UNAVAILABLE)
            if missing:
                time.sleep(0.02)

    def trim(self, topic: str, stored: Callable[[], Mapping[int, int]], *, now_ns: int) -> int:
        """Delete the records that are both stored in tables and past the topic's retention; return how many.

        Args:
            stored: returns, by partition, the offset before which every record is stored. Called only if some record
                has expired.

        Raises:
            RetryableError: the log refuses, or does not answer.
        """
        admin = self._admin_client()
        try:
            found_ms = read_retention(admin, [topic], timeout_s=_ADMIN_TIMEOUT_S)[topic]
            keep_ms = configured_retention_ms(found_ms)
            if keep_ms == found_ms:
                # The broker's deletion by age has been enabled again, for example with Kafka's own tools. Suspend it,
                # so that no record is deleted before it is stored.
                update_retention(admin, [TopicSpec(topic, 0, keep_ms)], held=[topic], timeout_s=_ADMIN_TIMEOUT_S)
                return 0
            # Read the end offsets first, so that a record appended between the two calls is not treated as expired.
            expired = dict(enumerate(self.end_offsets(topic)))
            expired.update(self.offsets_at(topic, now_ns - keep_ms * 1_000_000))
            starts = self.start_offsets(topic)
        except KafkaException as error:
            raise _unavailable_error(f"deleting old records of {topic}", error) from error
        if all(offset <= starts[partition] for partition, offset in expired.items()):
            return 0
        limits = {partition: min(offset, expired.get(partition, 0)) for partition, offset in stored().items()}
        return self.delete_before(topic, limits)

    def retention_ms(self, topic: str) -> int:
        """Return how long a topic keeps its stored records; -1 is forever.

        Raises:
            RetryableError: the log refuses, or does not answer.
        """
        try:
            return configured_retention_ms(
                read_retention(self._admin_client(), [topic], timeout_s=_ADMIN_TIMEOUT_S)[topic]
            )
        except KafkaException as error:
            raise _unavailable_error(f"reading the retention of {topic}", error) from error

    def delete_before(self, topic: str, offsets: Mapping[int, int]) -> int:
        """Delete the records before an offset of each partition; return how many.

        Raises:
            RetryableError: the log refuses, or does not answer.
        """
        starts = self.start_offsets(topic)
        due = [TopicPartition(topic, p, offset) for p, offset in offsets.items() if offset > starts[p]]
        try:
            if due:
                for done in self._admin_client().delete_records(due, request_timeout=_ADMIN_TIMEOUT_S).values():
                    done.result()
        except KafkaException as error:
            raise _unavailable_error(f"deleting old records of {topic}", error) from error
        return sum(one.offset - starts[one.partition] for one in due)

    def prepare(self, topic: str) -> int:
        return self._partition_count(topic, timeout_s=_PREPARE_TIMEOUT_S)

    def append(self, topic: str, *, key: bytes, value: bytes) -> Future[LogPosition]:
        acknowledged: Future[LogPosition] = Future()

        def on_delivery(error: KafkaError | None, message: Message) -> None:
            if not acknowledged.set_running_or_notify_cancel():
                return
            if error is not None:
                acknowledged.set_exception(_refused_record_error(topic, error))
            else:
                acknowledged.set_result(LogPosition(topic, message.partition(), message.offset()))

        self._produce(topic, key, value, on_delivery)
        return acknowledged

    def append_then(
        self, topic: str, *, key: bytes, value: bytes, done: Callable[[BaseException | None], None]
    ) -> None:

        def on_delivery(error: KafkaError | None, _: Message) -> None:
            done(None if error is None else _refused_record_error(topic, error))

        self._produce(topic, key, value, on_delivery)

    def _produce(self, topic: str, key: bytes, value: bytes, on_delivery: OnDelivery) -> None:
        if self._has_room is not None and not self._has_room():
            raise RetryableError(
                "the event log's disk is full; make room there", code=ErrorCode.OVERLOADED, retry_after_ms=500
            )
        try:
            self._producer.produce(topic, self._partition_for_key(topic, key), key, value, on_delivery)
        except BufferError as error:
            raise RetryableError(
                "the buffer towards the event log is full; wait until it drains",
                code=ErrorCode.OVERLOADED,
                retry_after_ms=100,
            ) from error
        except KafkaException as error:
            raise StorageError(f"the event log cannot take a record of {len(value)} bytes: {error}") from error

    def flush(self, timeout_s: float) -> int:
        return self._producer.flush(timeout_s)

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
        if partition is None:
            if key is None:
                raise SettingsError("expected a key or a partition to read from, got neither")
            partition = self._partition_for_key(topic, key)
        consumer = Consumer(self._connection | CONSUMER_CONFIG)
        try:
            return self._read(consumer, TopicPartition(topic, partition), key, from_offset, from_time_ns, limit)
        except KafkaException as error:
            raise _unavailable_error(f"reading {topic}", error) from error
        finally:
            consumer.close()

    def follow(self, starts: Mapping[str, Mapping[int, int]], *, is_patient: bool = False) -> KafkaFollower:
        return KafkaFollower(self._connection, starts, is_patient=is_patient)

    def start_offsets(self, topic: str) -> Sequence[int]:
        return self._list_offsets(topic, OFFSET_BEGINNING)

    def end_offsets(self, topic: str) -> Sequence[int]:
        return self._list_offsets(topic, OFFSET_END)

    def offsets_at(self, topic: str, time_ns: int) -> Mapping[int, int]:
        found = self._list_offsets(topic, max(0, time_ns // 1_000_000))
        return {partition: offset for partition, offset in enumerate(found) if offset >= 0}

    def identity(self, topic: str) -> LogIdentity:
        admin = self._admin_client()
        try:
            # Avoid describe_cluster: librdkafka aborts the process when a fenced broker returns an empty broker list.
            cluster = admin.list_topics(topic, timeout=_ADMIN_TIMEOUT_S)
            described = admin.describe_topics(TopicCollection([topic]), request_timeout=_ADMIN_TIMEOUT_S)
            found = described[topic].result()
        except KafkaException as error:
            raise _unavailable_error(f"describing {topic}", error) from error
        if not cluster.cluster_id:
            raise RetryableError(f"describing {topic}: the event log has no cluster id yet", code=ErrorCode.UNAVAILABLE)
        return LogIdentity(str(cluster.cluster_id), str(found.topic_id), len(found.partitions))

    def close(self) -> None:
        self._producer.flush(5.0)
        self._producer.close()
        if self._bounds_consumer is not None:
            self._bounds_consumer.close()

    def _admin_client(self) -> AdminClient:
        if self._admin is None:
            self._admin = AdminClient(self._connection)
        return self._admin

    def _list_offsets(self, topic: str, time_ms: int, *, is_retry: bool = False) -> list[int]:
        """Return each partition's offset at a time, in one request.

        ``time_ms`` may also be ``OFFSET_BEGINNING`` or ``OFFSET_END``.
        """
        partitions = range(self._partition_count(topic))
        with self._bounds_lock:
            consumer = self._bounds_consumer
            if consumer is None:
                consumer = self._bounds_consumer = Consumer(self._connection | CONSUMER_CONFIG)
        try:
            return _offsets_at_time(consumer, topic, partitions, time_ms, is_new=is_retry)
        except KafkaException as error:
            # Discard the consumer: its metadata can stay stale after a broker's restart, a topic's recreation or a
            # pause.
            self._bounds_consumer = None
            if error.args[0].code() in _STALE_EPOCH and not is_retry:
                return self._list_offsets(topic, time_ms, is_retry=True)
            raise _unavailable_error(f"reading the bounds of {topic}", error) from error

    def _partition_for_key(self, topic: str, key: bytes) -> int:
        return partition_of(key, self._partition_count(topic))

    def _partition_count(self, topic: str, *, timeout_s: float = _ADMIN_TIMEOUT_S) -> int:
        if topic not in self._partitions:
            try:
                found = self._producer.client.list_topics(topic, timeout=timeout_s).topics[topic]
            except KafkaException as error:
                raise _unavailable_error(f"finding {topic}", error) from error
            if found.error is not None or not found.partitions:
                raise RetryableError(f"topic {topic} does not exist (yet): {found.error}", code=ErrorCode.STORAGE)
            self._partitions[topic] = len(found.partitions)
        return self._partitions[topic]

    def _read(
        self,
        consumer: Consumer,
        place: TopicPartition,
        key: bytes | None,
        from_offset: int | None,
        from_time_ns: int | None,
        limit: int,
    ) -> list[LogRecord]:
        def offset_at(time_ms: int) -> int:
            return _offsets_at_time(consumer, place.topic, [place.partition], time_ms, is_new=True)[0]

        low = offset_at(OFFSET_BEGINNING)
        end = offset_at(OFFSET_END)
        place.offset = max(low, from_offset or 0)
        if from_time_ns is not None:
            by_time = offset_at(max(0, from_time_ns // 1_000_000))
            place.offset = max(place.offset, by_time if by_time >= 0 else end)
        consumer.assign([place])
        records: list[LogRecord] = []
        deadline = time.monotonic() + _READ_TIMEOUT_S
        # Detect the end by the consumer's position, not the last message: transaction markers occupy offsets too.
        while len(records) < limit and _position(consumer, place) < end:
            for message in consumer.consume(min(limit, 1_000), timeout=0.1):
                if message.error() is not None:
                    if not is_damage(message):
                        raise KafkaException(message.error())
                    place.offset = skip_damaged_offset(consumer, message, place.offset)
                    deadline = time.monotonic() + _READ_TIMEOUT_S
                    break
                record = _message_to_record(message, key)
                if record is not None and len(records) < limit and record.position.offset < end:
                    records.append(record)
                deadline = time.monotonic() + _READ_TIMEOUT_S
            if time.monotonic() > deadline:
                raise RetryableError(f"reading {place.topic}: no answer within {_READ_TIMEOUT_S:.0f} s")
        return records


def _offsets_at_time(
    consumer: Consumer, topic: str, partitions: Sequence[int], time_ms: int, *, is_new: bool
) -> list[int]:
    """Return offsets by time; retries while a partition that was just created or moved has no leader.

    Args:
        is_new: the consumer's metadata is current, so a wrong leader epoch means that an election is still under way.
    """
    transient = (*_NO_LEADER_YET, *_STALE_EPOCH) if is_new else _NO_LEADER_YET
    deadline = time.monotonic() + _READ_TIMEOUT_S
    while True:
        try:
            asked = [TopicPartition(topic, partition, time_ms) for partition in partitions]
            found = consumer.offsets_for_times(asked, timeout=_READ_TIMEOUT_S)
            for one in found:
                if one.error is not None:
                    raise KafkaException(one.error)
                if one.offset < 0 and time_ms < 0:
                    raise KafkaException(KafkaError(KafkaError.LEADER_NOT_AVAILABLE))
        except KafkaException as error:
            if error.args[0].code() not in transient or time.monotonic() > deadline:
                raise
            time.sleep(0.02)
        else:
            return [int(one.offset) for one in found]


def _position(consumer: Consumer, place: TopicPartition) -> int:
    position = consumer.position([place])[0].offset
    return max(int(position), int(place.offset))


def _message_to_record(message: Message, wanted: bytes | None) -> LogRecord | None:
    key = message.key() or b""
    value: bytes | None = message.value() or b""
    if wanted is not None:
        value = value_of_key(wanted, key, value or b"")
        key = wanted
    if value is None:
        return None
    position = LogPosition(message.topic() or "", message.partition() or 0, message.offset() or 0)
    return LogRecord(position, message.timestamp()[1] * 1_000_000, key, value)


def _refused_record_error(topic: str, error: KafkaError) -> StorageError:
    return StorageError(f"the event log refused a record of {topic}: {error}")


def _unavailable_error(what: str, error: KafkaException) -> RetryableError:
    return RetryableError(f"{what}: the event log does not answer: {error}", code=ErrorCode.UNAVAILABLE)
