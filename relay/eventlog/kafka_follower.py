"""Reads Kafka topics continuously, up to end offsets that the caller gives."""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, TopicPartition

from relay.errors import RetryableError
from relay.eventlog.damage import is_damage, skip_damaged_offset
from relay.eventlog.port import LogColumns
from relay.protocol.codes import ErrorCode

__all__ = ["CONSUMER_CONFIG", "KafkaFollower"]

CONSUMER_CONFIG = {
    "group.id": "unused",
    "enable.auto.commit": False,
    "isolation.level": "read_committed",
    # CRC checks are off by default, so a flipped bit could change a price unnoticed.
    "check.crcs": True,
    # Records that retention removes during a read are an error: the caller decides where to continue.
    "auto.offset.reset": "error",
}
_ANSWER_S = 5.0
_POLL_TIMEOUT_S = 0.1
_POLL_MESSAGES_MAX = 1_000
_READ_AHEAD_CONFIG = {
    "fetch.message.max.bytes": 1024 * 1024,
    "queued.max.messages.kbytes": 16 * 1024,
    "queued.min.messages": 30_000,
    "fetch.queue.backoff.ms": 20,
}
"""Bounds of the read-ahead: a few seconds at thousands of ticks a second."""
_PATIENT_CONFIG = {"fetch.min.bytes": 512 * 1024, "fetch.wait.max.ms": 1_000}
_PROMPT_CONFIG = {"fetch.min.bytes": 1, "fetch.wait.max.ms": 2_000}
"""A record ends the wait at once, and each empty fetch costs Kafka a millisecond.

The wait is well below ``_ANSWER_S``, because a partition that seeks or finds its leader joins only the next fetch.
"""

_AHEAD_MAX = 100_000
"""The most records kept from beyond the end offsets, which pile up while another partition does not answer."""

_PartitionKey = tuple[str, int]


class KafkaFollower:
    """A :class:`~relay.eventlog.port.LogFollower`: one consumer, which reads ahead in a thread of its own.

    Args:
        connection: librdkafka's settings that reach the cluster.
        starts: first offset by topic and partition.
        is_patient: see :meth:`~relay.eventlog.EventLog.follow`.
    """

    def __init__(
        self, connection: Mapping[str, Any], starts: Mapping[str, Mapping[int, int]], *, is_patient: bool = False
    ) -> None:
        waits = _PATIENT_CONFIG if is_patient else _PROMPT_CONFIG
        self._consumer = Consumer({**connection, **CONSUMER_CONFIG, **_READ_AHEAD_CONFIG, **waits})
        self._next_offsets: dict[_PartitionKey, int] = {
            (t, p): o for t, offsets in starts.items() for p, o in offsets.items()
        }
        self._ahead: list[Message] = []
        self._consumer.assign([TopicPartition(topic, p, offset) for (topic, p), offset in self._next_offsets.items()])

    def take(self, ends: Mapping[str, Mapping[int, int]]) -> LogColumns:
        wanted = {(topic, p): end for topic, offsets in ends.items() for p, end in offsets.items()}
        found = LogColumns()
        before = self._ahead
        self._ahead = []
        try:
            self._collect_until_ends(before, wanted, found)
        except KafkaException as error:
            raise RetryableError(f"following the log: {error}", code=ErrorCode.UNAVAILABLE) from error
        deadline = time.monotonic() + _ANSWER_S
        while left := self._remaining_counts(wanted):
            try:
                messages = self._consumer.consume(min(sum(left.values()), _POLL_MESSAGES_MAX), timeout=_POLL_TIMEOUT_S)
                self._collect_until_ends(messages, wanted, found)
                if not messages:
                    self._skip_transaction_markers(left)
            except KafkaException as error:
                raise RetryableError(f"following the log: {error}", code=ErrorCode.UNAVAILABLE) from error
            if len(self._ahead) > _AHEAD_MAX:
                text = f"following the log: {len(self._ahead)} records lie ahead and {sum(left.values())} are missing"
                raise RetryableError(text, code=ErrorCode.UNAVAILABLE)
            # Extend the deadline only when wanted records arrive. Records beyond the end offsets do not count, because
            # they keep coming as long as other partitions are written to.
            if self._remaining_counts(wanted) != left:
                deadline = time.monotonic() + _ANSWER_S
            elif time.monotonic() > deadline:
                text = f"following the log: no answer within {_ANSWER_S:.0f} s, {sum(left.values())} records missing"
                raise RetryableError(text, code=ErrorCode.UNAVAILABLE)
        return found

    def has_prefetched(self, timeout_s: float) -> bool:
        if not self._ahead and (message := self._consumer.poll(timeout_s)) is not None:
            self._ahead.append(message)
        return bool(self._ahead)

    def close(self) -> None:
        self._consumer.close()

    def _remaining_counts(self, wanted: Mapping[_PartitionKey, int]) -> dict[_PartitionKey, int]:
        return {
            place: end - self._next_offsets[place] for place, end in wanted.items() if end > self._next_offsets[place]
        }

    def _collect_until_ends(
        self, messages: Iterable[Message], wanted: Mapping[_PartitionKey, int], found: LogColumns
    ) -> None:
        """Collect the records before the ends, and keep the others for the next call."""
        damaged: dict[_PartitionKey, Message] = {}
        for message in messages:
            topic = message.topic() or ""
            partition = message.partition() or 0
            offset = message.offset() or 0
            place = (topic, partition)
            if damaged and place in damaged:
                continue
            if message.error() is not None:
                if not is_damage(message):
                    raise KafkaException(message.error())
                damaged[place] = message
                continue
            if offset >= wanted[place]:
                self._ahead.append(message)
                self._next_offsets[place] = max(self._next_offsets[place], wanted[place])
                continue
            self._next_offsets[place] = max(self._next_offsets[place], offset + 1)
            found.topics.append(topic)
            found.partitions.append(partition)
            found.offsets.append(offset)
            found.times_ms.append(message.timestamp()[1])
            found.keys.append(message.key())
            found.values.append(message.value())
        for place, message in damaged.items():
            self._next_offsets[place] = skip_damaged_offset(self._consumer, message, self._next_offsets[place])

    def _skip_transaction_markers(self, places: Iterable[_PartitionKey]) -> None:
        """Advance past offsets that hold no record, such as transaction markers, using the consumer's position."""
        for reported in self._consumer.position([TopicPartition(*place) for place in places]):
            if reported.error is not None and reported.error.code() != KafkaError.NO_ERROR:
                raise KafkaException(reported.error)
            place = (reported.topic, reported.partition)
            self._next_offsets[place] = max(self._next_offsets[place], reported.offset)
