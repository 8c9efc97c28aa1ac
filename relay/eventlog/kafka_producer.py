"""An idempotent Kafka producer that survives fatal errors.

librdkafka fails a producer permanently when the broker's sequence numbers no longer match its own, which happens when a
broker loses its newest records. The producer is then replaced, and unacknowledged records are sent again in order.
Records for a missing topic are also kept and resent this way, until the jobs have recreated the topic.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Mapping
from functools import partial
from itertools import count
from typing import Any

from confluent_kafka import KafkaError, KafkaException, Message, Producer

__all__ = ["OnDelivery", "RecoveringProducer"]

OnDelivery = Callable[[KafkaError | None, Message], None]

_LOG = logging.getLogger(__name__)
_POLL_S = 0.1
_IDLE_POLL_S = 1.0
"""How often a producer without unacknowledged records is polled, for its errors and log lines."""
_REPLACE_PAUSE_S = 0.5
_PRODUCER_ERRORS = (
    KafkaError._FATAL,
    KafkaError._PURGE_QUEUE,
    KafkaError._PURGE_INFLIGHT,
    KafkaError.OUT_OF_ORDER_SEQUENCE_NUMBER,
    KafkaError.UNKNOWN_PRODUCER_ID,
)
"""Delivery errors that are the producer's fault, not the record's."""
_NO_TOPIC = (
    # Reported for records that were queued when the topic was recreated with another id.
    KafkaError._DESTROY,
    KafkaError._UNKNOWN_TOPIC,
    KafkaError._UNKNOWN_PARTITION,
    KafkaError.UNKNOWN_TOPIC_OR_PART,
    KafkaError.UNKNOWN_TOPIC_ID,
)


class RecoveringProducer:
    """Reports each record's delivery once. Thread-safe."""

    def __init__(self, config: Mapping[str, Any]) -> None:
        self._config = dict(config)
        self.client = Producer(self._config)
        self._unacknowledged: dict[int, tuple[str, int, bytes, bytes, OnDelivery]] = {}
        self._numbers = count()
        self._failure: object = None
        self._lock = threading.Lock()
        self._closing = threading.Event()
        self._has_work = threading.Event()
        self._thread = threading.Thread(target=self._run_poll_loop, name="kafka-acknowledgements", daemon=True)
        self._thread.start()

    def produce(self, topic: str, partition: int, key: bytes, value: bytes, on_delivery: OnDelivery) -> None:
        """Queue a record.

        Raises:
            BufferError: the queue is full, or the producer is being replaced.
            KafkaException: the record is refused.
        """
        # Check before locking too, because the lock is held while a replacement producer resends all records.
        if self._failure is not None:
            raise BufferError
        with self._lock:
            if self._failure is not None:
                raise BufferError
            number = next(self._numbers)
            self._unacknowledged[number] = (topic, partition, key, value, on_delivery)
            try:
                self._send(number, topic, partition, key, value)
            except BaseException as error:
                del self._unacknowledged[number]
                if isinstance(error, KafkaException) and error.args[0].code() == KafkaError._FATAL:
                    raise BufferError from error
                if isinstance(error, KafkaException) and error.args[0].code() in _NO_TOPIC:
                    # Replace the producer, because it would not refresh the topic's metadata for minutes.
                    self._record_failure(self.client, error)
                    raise BufferError from error
                raise
        if not self._has_work.is_set():
            self._has_work.set()

    def flush(self, timeout_s: float) -> int:
        """Wait for all acknowledgements; return how many are still missing."""
        deadline = time.monotonic() + timeout_s
        while self._unacknowledged and (left_s := deadline - time.monotonic()) > 0:
            client = self.client
            try:
                if client.flush(min(left_s, _POLL_S)) == 0 and self._failure is None and client is self.client:
                    return 0
            except (KafkaException, SystemError) as error:
                self._record_failure(client, error)
            if self._failure is not None:
                self._closing.wait(min(left_s, _POLL_S))
        return len(self._unacknowledged)

    def close(self) -> None:
        """Stop reporting deliveries."""
        self._closing.set()
        self._has_work.set()
        self._thread.join()

    def _send(self, number: int, topic: str, partition: int, key: bytes, value: bytes) -> None:
        report = partial(self._on_delivery, self.client, number)
        self.client.produce(topic, value, key, partition=partition, on_delivery=report)

    def _on_delivery(self, client: Producer, number: int, error: KafkaError | None, message: Message) -> None:
        if error is not None and error.code() in (*_PRODUCER_ERRORS, *_NO_TOPIC):
            self._record_failure(client, error)
        elif (record := self._unacknowledged.pop(number, None)) is not None:
            record[-1](error, message)

    def _record_failure(self, client: Producer, error: object) -> None:
        if client is self.client and self._failure is None:
            self._failure = error
            self._has_work.set()

    def _wait_for_work(self) -> None:
        self._has_work.clear()
        if not self._unacknowledged and self._failure is None and not self._closing.is_set():
            self._has_work.wait(_IDLE_POLL_S)

    def _run_poll_loop(self) -> None:
        while not self._closing.is_set():
            self._wait_for_work()
            self._poll_once(_POLL_S if self._unacknowledged else 0)
            # The pause keeps a cluster that refuses every producer from being flooded with new ones.
            if self._failure is not None and not self._closing.wait(_REPLACE_PAUSE_S):
                self._replace()

    def _poll_once(self, timeout_s: float) -> None:
        try:
            self.client.poll(timeout_s)
        except (KafkaException, SystemError) as error:
            # A fatal Kafka error is raised as a SystemError if a callback runs while that error is pending.
            self._record_failure(self.client, error)

    def _replace(self) -> None:
        _LOG.error("producer_replaced unacknowledged=%d error=%s", len(self._unacknowledged), self._failure)
        self.client.purge(blocking=False)
        self._poll_once(0)
        with self._lock:
            self.client = Producer(self._config)
            try:
                for number, record in self._unacknowledged.copy().items():
                    self._send(number, *record[:-1])
            except (KafkaException, BufferError) as error:
                self._failure = error
            else:
                self._failure = None
