"""Typed publishers and subscribers over channels that are found by name."""

from __future__ import annotations

import queue
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack
from typing import Any, Protocol, Self, TypeVar

from relay_accel._native import Channel, Consumer, Counters, Producer, StorageError

__all__ = ["MessageCodec", "Publisher", "Subscriber", "Transport", "reopen"]

T = TypeVar("T")


class MessageCodec[T](Protocol):
    """Converts messages to bytes and back, as :class:`~relay_accel.RecordCodec` does."""

    def encode(self, message: T, /) -> bytes:
        """Return the bytes of a message."""

    def decode(self, payload: bytes, /) -> T:
        """Return the message in these bytes."""


class _IdentityCodec:
    def encode(self, payload: Any) -> Any:
        return payload

    decode = encode


class _DecodingIterator[T]:
    """An async iterator of decoded messages. It is not a generator, which a timeout or codec error would end."""

    def __init__(self, payloads: AsyncIterator[bytes], codec: MessageCodec[T]) -> None:
        self._payloads, self._codec = payloads, codec

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        return self._codec.decode(await anext(self._payloads))


class Publisher[T]:
    """Encodes messages into a ``Ring``, ``Channel`` or ``MpscRing``. Without a codec, messages are bytes."""

    def __init__(self, producer: Producer, codec: MessageCodec[T] | None = None, *, type_id: int = 1) -> None:
        self.producer, self._encode, self._type_id = producer, (codec or _IdentityCodec()).encode, type_id

    def offer(self, message: T) -> int:
        """Write a message without waiting; return an :class:`~relay_accel.Outcome`."""
        return self.offer_raw(self._encode(message))

    def offer_raw(self, payload: bytes) -> int:
        """Write bytes that are already encoded; return an :class:`~relay_accel.Outcome`."""
        return self.producer.offer(payload, self._type_id)

    def try_offer(self, message: T) -> bool:
        """Write a message without waiting; return False on back-pressure. Other failures raise as in :meth:`put`."""
        try:
            self.put(message, timeout=0)
        except queue.Full:
            return False
        return True

    def put(self, message: T, *, timeout: float | None = None) -> None:
        """Write a message, waiting for room; see :meth:`Producer.put`."""
        self.producer.put(self._encode(message), timeout=timeout, type_id=self._type_id)

    def close(self) -> None:
        """Close the producer."""
        self.producer.close()


class Subscriber[T]:
    """Decodes messages from a ``Ring``, ``Channel`` or ``MpscRing``. Without a codec, messages are bytes."""

    def __init__(self, consumer: Consumer, codec: MessageCodec[T] | None = None) -> None:
        self.consumer = consumer
        self._codec: MessageCodec[T] = codec or _IdentityCodec()

    def poll(self, limit: int = 1024) -> list[T]:
        """Return up to ``limit`` messages without waiting.

        A message that cannot be decoded ends the list. The next call removes it and raises the codec's error.
        """
        messages: list[T] = []
        for payload in self.consumer.peek_batch(limit).payloads():
            try:
                messages.append(self._codec.decode(payload))
            except Exception:
                if messages:
                    break
                self.consumer.release(1)
                raise
        self.consumer.release(len(messages))
        return messages

    def get(self, *, timeout: float | None = None) -> T:
        """Return the next message, waiting for it; see :meth:`Consumer.get`."""
        return self._codec.decode(self.consumer.get(timeout=timeout))

    def __iter__(self) -> Iterator[T]:
        return map(self._codec.decode, self.consumer)

    def __aiter__(self) -> AsyncIterator[T]:
        return _DecodingIterator(aiter(self.consumer), self._codec)

    def close(self) -> None:
        """Close the consumer."""
        self.consumer.close()


class Transport:
    """Opens channels by name, and creates those that do not exist, so that either side may start first.

    Args:
        directory: where the channels are; see :func:`~relay_accel.default_directory`.
        term_length: of the channels that it creates.
        counters: the counters that all its publishers and subscribers report to; a private set by default.
    """

    def __init__(
        self, *, directory: str | None = None, term_length: int = 1 << 20, counters: Counters | None = None
    ) -> None:
        self.counters = counters or Counters.heap()
        self._directory, self._term_length, self._opened = directory, term_length, ExitStack()

    def publisher(self, name: str, codec: MessageCodec[T] | None = None, *, type_id: int = 1) -> Publisher[T]:
        """Open a channel and return its publisher."""
        producer = self._opened.enter_context(self._create_or_open_channel(name).producer())
        producer.count_into(self.counters)
        return Publisher(producer, codec, type_id=type_id)

    def subscriber(self, name: str, codec: MessageCodec[T] | None = None) -> Subscriber[T]:
        """Open a channel and return its subscriber."""
        consumer = self._opened.enter_context(self._create_or_open_channel(name).consumer())
        consumer.count_into(self.counters)
        return Subscriber(consumer, codec)

    def close(self) -> None:
        """Close all publishers and subscribers, and unlink each channel that is empty and that nobody else is using."""
        self._opened.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_args: object) -> None:
        self.close()

    def _create_or_open_channel(self, name: str) -> Channel:
        try:
            channel = Channel.create(name, self._term_length, directory=self._directory)
        except StorageError as error:
            if error.code != "ALREADY_EXISTS":
                raise
            channel = Channel.open(name, directory=self._directory)
        self._opened.callback(_unlink_if_unused, channel)
        return channel


def _unlink_if_unused(channel: Channel) -> None:
    if {channel.producer_state()[0], channel.consumer_state()[0]} <= {"vacant", "left", "dead"} and not channel.backlog:
        channel.unlink()


def reopen(kind: Any, directory: str, name: str) -> Any:
    """Open a segment that was pickled."""
    return kind.open(name, directory=directory)
