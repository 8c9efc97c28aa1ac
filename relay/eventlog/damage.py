"""Reading past a batch that fails its checksum. The embedded log skips such a batch itself; Kafka serves it."""

from __future__ import annotations

import logging

from confluent_kafka import Consumer, KafkaError, Message, TopicPartition

__all__ = ["is_damage", "skip_damaged_offset"]

_LOG = logging.getLogger(__name__)


def is_damage(message: Message) -> bool:
    """Return whether a message reports a damaged batch, and log it if so."""
    error = message.error()
    if error is None or error.code() != KafkaError._BAD_MSG or (message.offset() or 0) < 0:
        return False
    _LOG.error(
        "damaged_batch_skipped topic=%s partition=%s error=%s", message.topic(), message.partition(), error.str()
    )
    return True


def skip_damaged_offset(consumer: Consumer, damage: Message, reached: int) -> int:
    """Move one offset further into a damaged batch; return the new position.

    The batch's own length cannot be trusted. The caller drops the partition's later messages, which librdkafka may
    have parsed from the middle of the batch; they are fetched again.
    """
    offset = max(reached, damage.offset() or 0) + 1
    place = TopicPartition(damage.topic() or "", damage.partition() or 0, offset)
    # Reassign the partition instead of seeking. A seek fails once the damaged response has stopped the partition's
    # fetcher.
    consumer.incremental_unassign([place])
    consumer.incremental_assign([place])
    return offset
