"""The fast path: the interface through which ingestors publish at once, and its transports to the gateways."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import TYPE_CHECKING, Protocol

import structlog

from relay.observability import Counters
from relay.protocol.envelope import VERSION_FRAME
from relay.protocol.topics import RING_TOPIC
from relay.transport import (
    ConnectionWatch,
    Context,
    RingWriter,
    SendOutcome,
    SocketKind,
    SocketLimits,
    open_socket,
    receive,
    send,
    split_record,
)
from relay.transport.broadcast import record_of
from relay.transport.forwarder import open_forwarder
from relay.transport.readers import SubscriptionSet

if TYPE_CHECKING:
    from relay_accel import Batch

__all__ = ["PublisherSink", "TickSink"]

_POLL_NS = 1_000_000_000
_BACKLOG_PER_ITERATION = 5_000
"""The most backlog messages sent per loop iteration besides new ones: 100,000 a second at twenty iterations."""
_OFFERED_MAX = 8
"""The most ring offers kept per gateway connection: the current one, and stale ones of earlier starts."""
_LOG = structlog.get_logger(__name__)


class TickSink(Protocol):
    """Publishes live messages directly to the gateways. Never blocks and never waits for the event log."""

    @property
    def knows_readers(self) -> bool:
        """Whether all subscriptions are known, so that topics without a subscriber need not be published."""

    def is_read(self, topic: bytes) -> bool:
        """Return whether a topic is known to have a subscriber."""

    def publish(self, topic: bytes, body: bytes) -> None:
        """Publish a stamped message: type id and serialised protobuf."""

    def publish_records(self, records: Batch) -> None:
        """Publish stamped messages that are encoded as ring records."""

    def batched(self) -> AbstractContextManager[None]:
        """Publish the messages of a block together at its end, which wakes each reader once. Not nested."""

    def turn(self, now_ns: int) -> None:
        """Maintain the transport. Called every few milliseconds with the monotonic time."""

    def take_subscriptions(self) -> list[tuple[bytes, bool]]:
        """Return the topics whose subscriptions have changed, and whether each still has one."""

    def close(self) -> None:
        """Release the transport."""


class PublisherSink:
    """A :class:`TickSink` with a ZeroMQ publisher for every gateway, and a shared-memory ring for each local one.

    Each gateway has its own socket, so that reopening one connection does not affect the others. A gateway announces by
    a subscription that it can share memory; while it reads its ring, messages go there instead of to the socket.

    Args:
        endpoints: fast-path endpoints of the gateways.
        queue_max: messages kept for a slow or disconnected gateway; beyond it the newest are dropped, which the stamps
            make visible.
        epoch: random for each start of the ingestor.
        shared_memory: folder of shared memory; None for none.

    Raises:
        SettingsError: an endpoint is invalid.
    """

    def __init__(
        self,
        context: Context,
        endpoints: Sequence[str],
        *,
        queue_max: int,
        counters: Counters,
        epoch: int = 0,
        shared_memory: str | None = None,
    ) -> None:
        self._counters = counters
        self._links: list[_GatewayLink] = []
        self._poll_due_ns = 0
        self._batch: list[bytes] | None = None
        self._batch_knows_readers = False
        self._is_read: dict[bytes, bool] = {}
        """Caches by topic whether it has a subscriber, until a subscription changes.

        Every feed checks that each second.
        """
        limits = SocketLimits(send_queue_max=queue_max, receive_queue_max=queue_max)
        try:
            for number, endpoint in enumerate(endpoints):
                self._links.append(
                    _GatewayLink(context, endpoint, limits, counters, epoch=epoch + number, shared_memory=shared_memory)
                )
        except BaseException:
            self.close()
            raise

    @property
    def knows_readers(self) -> bool:
        return self._batch_knows_readers or all(link.knows_readers for link in self._links)

    def is_read(self, topic: bytes) -> bool:
        if (is_read := self._is_read.get(topic)) is None:
            is_read = self._is_read[topic] = any(link.subscribed.reads(topic) for link in self._links)
        return is_read

    def publish(self, topic: bytes, body: bytes) -> None:
        if not self.is_read(topic) and self.knows_readers:
            return
        if self._batch is not None:
            self._batch.append(record_of(topic, body))
            return
        for link in self._links:
            link.publish(topic, body)

    @contextmanager
    def batched(self) -> Iterator[None]:
        self._batch = records = list[bytes]()
        self._batch_knows_readers = self.knows_readers
        try:
            yield
        finally:
            self._batch_knows_readers = False
            self._batch = None
            self.publish_records(records)

    def publish_records(self, records: Batch | list[bytes]) -> None:
        for link in self._links:
            link.publish_records(records)

    def turn(self, now_ns: int) -> None:
        is_due = now_ns >= self._poll_due_ns
        if is_due:
            self._poll_due_ns = now_ns + _POLL_NS
        for link in self._links:
            digest = link.subscribed.digest
            try:
                link.turn(now_ns, is_due=is_due)
            finally:
                if link.subscribed.digest != digest:
                    self._is_read.clear()
        self._counters.set("live.rings", sum(link.has_ring for link in self._links))

    def take_subscriptions(self) -> list[tuple[bytes, bool]]:
        changed = set[bytes]().union(*(link.changed for link in self._links))
        for link in self._links:
            link.changed.clear()
        return [(topic, any(topic in link.subscribed for link in self._links)) for topic in changed]

    def close(self) -> None:
        for link in self._links:
            link.close()


class _GatewayLink:
    """The socket and the shared-memory ring to one gateway."""

    def __init__(
        self,
        context: Context,
        endpoint: str,
        limits: SocketLimits,
        counters: Counters,
        *,
        epoch: int,
        shared_memory: str | None,
    ) -> None:
        self._counters = counters
        self._epoch = epoch
        self._shared_memory = shared_memory
        self._ring: RingWriter | None = None
        self._ring_topic = b""
        self._native = open_forwarder()
        self._offered_rings: list[bytes] = []
        self._waiting: deque[Batch | list[bytes]] = deque()
        self._waiting_count = 0
        self._waiting_max = limits.send_queue_max
        self.subscribed = SubscriptionSet()
        self.changed: set[bytes] = set()
        self._socket = open_socket(context, SocketKind.XPUB, limits=limits, server="gateway")
        try:
            self._watch = ConnectionWatch(self._socket, endpoint)
        except BaseException:
            self._socket.close(0)
            raise

    @property
    def has_ring(self) -> bool:
        """Whether messages go through shared memory."""
        return self._ring is not None and self._ring.is_read

    @property
    def knows_readers(self) -> bool:
        """Whether all of the gateway's subscriptions have arrived.

        Only its digest in shared memory can confirm that.
        """
        return self._ring is not None and self._ring.has_subscribed(self.subscribed)

    def publish(self, topic: bytes, body: bytes) -> None:
        """Send by the ring, or through the socket where there is none."""
        if self._ring is None or not self._ring.is_read:
            self._send(topic, body)
        elif not self._waiting and self._ring.offer(topic, body):
            self._counters.add("live.publish.by_ring")
        else:
            self.publish_records([record_of(topic, body)])

    def publish_records(self, records: Batch | list[bytes]) -> None:
        """As :meth:`publish`, for a batch.

        Records that do not fit into the ring are queued here. Sent through the socket, they would reach the gateway out
        of order with the ring's messages, and every client would have to reorder them.
        """
        self._write_waiting(len(records))
        if not self._waiting:
            records = self._write(records)
        kept = min(len(records), self._waiting_max - self._waiting_count)
        if kept:
            self._waiting.append(_slice_records(records, 0, kept))
            self._waiting_count += kept
        if kept < len(records):
            self._counters.add("live.publish.dropped", len(records) - kept)

    def _write_waiting(self, count_max: int) -> None:
        """Write about ``count_max`` waiting records. Writing all at once would overflow a subscriber's buffer."""
        goal = self._waiting_count - count_max
        while self._waiting and self._waiting_count > goal:
            records = self._waiting.popleft()
            left = self._write(records)
            self._waiting_count -= len(records) - len(left)
            if len(left):
                self._waiting.appendleft(left)
                return

    def _write(self, records: Batch | list[bytes]) -> Batch | list[bytes]:
        """Write records to the ring, or to the socket without one; return those for which the ring has no room now."""
        while self._ring is not None and self._ring.is_read:
            if sent := self._ring.offer_records(records):
                self._counters.add("live.publish.by_ring", sent)
            if sent == len(records):
                return []
            if self._ring.can_hold(records[sent]):
                return _slice_records(records, sent, len(records))
            self._send_records([records[sent]])
            records = _slice_records(records, sent + 1, len(records))
        self._send_records(records)
        return []

    def _send(self, topic: bytes, body: bytes) -> None:
        if send(self._socket, (topic, VERSION_FRAME, body)) is not SendOutcome.SENT:
            self._counters.add("live.publish.dropped")

    def _send_records(self, records: Batch | list[bytes]) -> None:
        if self._native is None or isinstance(records, list):
            for index in range(len(records)):
                topic, _, body = split_record(records[index])
                self._send(topic, body)
        elif dropped := len(records) - self._native.send_records(self._socket.underlying, records, 0):
            self._counters.add("live.publish.dropped", dropped)

    def turn(self, now_ns: int, *, is_due: bool) -> None:
        """Read the gateway's subscriptions, and maintain the ring and the socket."""
        while (frames := receive(self._socket)) is not None:
            topic = frames[0][1:]
            is_on = frames[0][:1] == b"\x01"
            self.subscribed.switch(topic, is_on=is_on)
            if len(frames) == 1 and topic.startswith(RING_TOPIC):
                self._on_ring_offer(topic, is_on=is_on)
            else:
                self.changed.add(topic)
        if self._ring is not None and (is_due or not self._ring.is_read) and not self._ring.poll():
            self._forget_ring(self._ring_topic)
        self._write_waiting(_BACKLOG_PER_ITERATION)
        if is_due and self._watch.turn(now_ns):
            self._counters.add("live.publish.reconnects")

    def close(self) -> None:
        """Close the ring and the socket."""
        self._write_waiting(self._waiting_count)
        self._close_ring()
        self._write_waiting(self._waiting_count)
        self._watch.close()
        self._socket.close(200)

    def _on_ring_offer(self, topic: bytes, *, is_on: bool) -> None:
        if not is_on:
            self._forget_ring(topic)
        elif (
            self._shared_memory is not None
            and topic not in self._offered_rings
            and len(self._offered_rings) < _OFFERED_MAX
        ):
            self._offered_rings.append(topic)
            self._open_ring()

    def _forget_ring(self, topic: bytes) -> None:
        """Forget a ring that the gateway has withdrawn or that has failed, and try another offered ring."""
        if topic in self._offered_rings:
            self._offered_rings.remove(topic)
        if topic == self._ring_topic:
            self._close_ring()
            self._open_ring()

    def _open_ring(self) -> None:
        """Open the most recently offered ring, unless a ring is already open."""
        if self._ring is None:
            for topic in reversed(self._offered_rings):
                try:
                    self._ring = RingWriter(topic, writer_epoch=self._epoch, folder=self._shared_memory or "")
                except LookupError as error:
                    # The gateway is on another host or in another container, so keep using the socket.
                    self._counters.add("live.rings.refused")
                    _LOG.info("ring_not_opened", relay=topic.decode(errors="replace"), reason=str(error))
                    continue
                self._ring_topic = topic
                _LOG.info("ring_opened", relay=topic.decode(errors="replace"))
                return

    def _close_ring(self) -> None:
        self._ring_topic = b""
        ring = self._ring
        self._ring = None
        if ring is not None:
            ring.close()


def _slice_records(records: Batch | list[bytes], start: int, end: int) -> Batch | list[bytes]:
    return records[start:end] if isinstance(records, list) else records.part(start, end)
