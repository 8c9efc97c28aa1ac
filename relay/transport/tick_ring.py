"""The fast path through shared memory, from an ingestor to a gateway on the same host (proto/spec/0013).

A gateway that can share memory creates a beacon, a segment that is named by its epoch, and subscribes to
``RING:{epoch}`` at its publishers. An ingestor that sees the subscription, and finds the beacon in its own folder,
creates a channel for that gateway. The gateway finds the channel by its name and reads it. The subscription and the
channel end with the connection.

A ring does not filter as a socket does, so the ingestor omits the topics that the gateway has not subscribed to.
Subscriptions take a moment to arrive, so the beacon holds their digest, and the ingestor writes everything while its
own digest differs.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING

from relay.errors import RetryableError
from relay.protocol.topics import RING_TOPIC
from relay.transport.broadcast import ClientBroadcast, record_of, split_record
from relay.transport.forwarder import open_forwarder
from relay.transport.readers import SubscriptionSet
from relay.transport.segments import BEACON_PREFIX, CHANNEL_PREFIX, RING_TERM_BYTES, Places, remove_stale_segments
from relay.transport.sockets import Socket
from relay.transport.topic_gate import TopicGate

if TYPE_CHECKING:
    import relay_accel

__all__ = ["RingReader", "RingReceiver", "RingWriter"]

_DIGEST = 1_000, "digest of subscriptions"
"""Type and label of the shared counter in which the gateway publishes the digest of its subscriptions."""
_NUMBERS = itertools.count()
_SLEEP_MS = {0: 0, 2: 1}
_GONE_NS = 10_000_000_000
"""A writer in another container, whose process cannot be checked, is gone after this long without a heartbeat.
"""
_LOCK_WAIT_S = 0.02
"""The longest wait for the folder's lock. Holders need microseconds, and loops that carry ticks must not stall."""


class RingWriter:
    """An ingestor's writing end of the shared-memory ring to one gateway.

    Args:
        topic: the gateway's ``RING:`` subscription.
        writer_epoch: random for each start of the ingestor.
        folder: the shared-memory folder; empty for the default.

    Raises:
        LookupError: there is no such gateway on this host, or memory cannot be shared with it.
    """

    def __init__(self, topic: bytes, *, writer_epoch: int, folder: str) -> None:
        try:
            import relay_accel

            place: Places = {"directory": folder or None}
            epoch = topic.removeprefix(RING_TOPIC).decode("ascii")
            self._digest = relay_accel.Counters.open(BEACON_PREFIX + epoch, **place).find(*_DIGEST)
            name = f"{CHANNEL_PREFIX}{epoch}.{writer_epoch:x}-{next(_NUMBERS)}"
            self._channel = relay_accel.Channel.create(name, RING_TERM_BYTES, replace_stale=True, **place)
            self._producer = self._channel.producer()
        except (ImportError, UnicodeDecodeError) as error:
            raise LookupError(str(error)) from error
        except relay_accel.AccelError as error:
            raise LookupError(f"{error} ({error.code})") from error
        self._is_read = False

    @property
    def is_read(self) -> bool:
        """Whether the gateway has begun to read the ring."""
        return self._is_read

    def has_subscribed(self, readers: SubscriptionSet) -> bool:
        """Return whether the gateway reads this ring and has exactly these subscriptions.

        Always False for an older gateway that publishes no digest of its subscriptions.
        """
        return self._is_read and self._digest is not None and self._digest.get() == readers.digest

    def offer(self, topic: bytes, body: bytes) -> bool:
        """Write a message; return False if the gateway does not read yet, or is too far behind."""
        return self._is_read and self._producer.offer(record_of(topic, body)) == 0

    def offer_records(self, records: relay_accel.Batch | list[bytes]) -> int:
        """Write records while there is room; return how many."""
        return self._producer.offer_batch(records)[0] if self._is_read else 0

    def can_hold(self, record: bytes) -> bool:
        """Return whether a record fits once there is room."""
        return len(record) <= self._producer.payload_length_max

    def poll(self) -> bool:
        """Send a heartbeat and check the reader; return False if the ring is no longer usable."""
        self._producer.heartbeat()
        state, _ = self._producer.consumer_state()
        self._is_read = state in ("alive", "unknown")
        return state not in ("left", "dead") and self._channel.is_named

    def close(self) -> None:
        """Close the ring. The gateway reads what is left, and unlinks the segment if that fails here."""
        import relay_accel

        self._producer.close()
        # Unlink the segment, because nobody else would if the gateway was killed. A reader keeps its mapping.
        with suppress(relay_accel.AccelError):
            self._channel.unlink(timeout=_LOCK_WAIT_S)


class RingReader:
    """A gateway's reading end of one ingestor's ring."""

    def __init__(self, channel: relay_accel.Channel) -> None:
        self._channel = channel
        self.consumer = channel.consumer()
        self.descriptor = self.consumer.fileno()
        self._seen_heartbeat = 0
        self._heartbeat_seen_ns = 0

    def is_over(self, now_ns: int) -> bool:
        """Return whether the ring is corrupt, or its writer is gone and everything has been read.

        Args:
            now_ns: monotonic time.
        """
        state, _ = self._channel.producer_state()
        heartbeat, _ = self._channel.beats_ns()
        if heartbeat != self._seen_heartbeat or not self._heartbeat_seen_ns:
            self._seen_heartbeat = heartbeat
            self._heartbeat_seen_ns = now_ns
        is_gone = state in ("left", "dead") or (state == "unknown" and now_ns - self._heartbeat_seen_ns > _GONE_NS)
        return self.consumer.stop == "corrupt" or (is_gone and self.consumer.arm() != 0)

    def close(self) -> None:
        """Close the ring and unlink its segment. If that fails, the writer or the next poll unlinks it."""
        import relay_accel

        self.consumer.close()
        with suppress(relay_accel.AccelError):
            self._channel.unlink(timeout=_LOCK_WAIT_S)


class RingReceiver:
    """Finds the shared-memory rings that ingestors write for this gateway, and forwards their messages.

    Args:
        relay_epoch: the random id of this start of the gateway.
        folder: the shared-memory folder; empty for the default.
        is_wanted, types_of, broadcast: as for :class:`~relay.transport.forwarder.SocketForwarder`.

    Attributes:
        last_error: why the folder cannot be listed; empty if it can.

    Raises:
        LookupError: memory cannot be shared; the text says why.
    """

    def __init__(
        self,
        relay_epoch: int,
        target: Socket,
        *,
        folder: str,
        is_wanted: Callable[[bytes, bytes, int], bool],
        types_of: Callable[[bytes], bytes],
        broadcast: ClientBroadcast | None = None,
    ) -> None:
        native = open_forwarder()
        if native is None:
            raise LookupError("the accelerator is not installed, or does not reach the libzmq in use")
        import relay_accel

        self._native = native
        self._target = target
        self._broadcast = broadcast
        self._gate = TopicGate(native, target, is_wanted, types_of, broadcast)
        self._place: Places = {"directory": folder or None}
        self._epoch = f"{relay_epoch:x}"
        self._readers: dict[str, RingReader] = {}
        self.last_error = ""
        try:
            remove_stale_segments(self._place)
            self._beacon = relay_accel.Counters.create(BEACON_PREFIX + self._epoch, 1, pre_fault=False, **self._place)
        except relay_accel.AccelError as error:
            raise LookupError(f"{error} ({error.code})") from error
        self._digest = self._beacon.allocate(*_DIGEST)
        self._subscribed = SubscriptionSet()
        self.on_subscribed(self.topic, is_on=True)

    def on_subscribed(self, topic: bytes, *, is_on: bool) -> None:
        """Update the shared subscription digest after the gateway has subscribed or unsubscribed upstream."""
        self._subscribed.switch(topic, is_on=is_on)
        if self._digest is not None:
            self._digest.set(self._subscribed.digest)

    @property
    def topic(self) -> bytes:
        """The topic that the gateway subscribes to in order to offer shared memory to the ingestors."""
        return RING_TOPIC + self._epoch.encode()

    @property
    def readers(self) -> list[RingReader]:
        """The rings that are read."""
        return list(self._readers.values())

    def poll(self, now_ns: int) -> tuple[list[RingReader], list[RingReader]]:
        """Find new rings and end those whose writers are gone.

        Returns:
            The newly opened rings, and the rings that have ended.
        """
        import relay_accel

        started = []
        ended = []
        for name, reader in list(self._readers.items()):
            if reader.is_over(now_ns):
                ended.append(self._readers.pop(name))
        for name in self._segment_names():
            if name.startswith(f"{CHANNEL_PREFIX}{self._epoch}.") and name not in self._readers:
                # The segment may still be under construction, or already removed; the next poll tries again.
                with suppress(relay_accel.AccelError):
                    reader = RingReader(relay_accel.Channel.open(name, **self._place))
                    if reader.is_over(now_ns):
                        # This ring has already ended, but its segment could not be unlinked then.
                        reader.close()
                        continue
                    self._readers[name] = reader
                    started.append(reader)
        return started, ended

    def _segment_names(self) -> list[str]:
        """Return the segment names in the folder; none if it cannot be read, which does not affect open rings."""
        import relay_accel

        try:
            names = relay_accel.segment_names(**self._place)
            self.last_error = ""
        except relay_accel.AccelError as error:
            names = []
            self.last_error = f"{error} ({error.code})"
        return names

    def forget(self, topic: bytes) -> None:
        """Evaluate a topic's destinations again, because they have changed."""
        self._native.forget_topic(topic)

    def arm(self, sleep_ms: int) -> int:
        """Prepare to sleep in a poller; return the longest sleep in milliseconds, or 0 if records are waiting."""
        for reader in self._readers.values():
            sleep_ms = min(sleep_ms, _SLEEP_MS.get(reader.consumer.arm(), sleep_ms))
        return sleep_ms

    def forward_from_all_rings(self, messages_max: int) -> int:
        """Forward up to ``messages_max`` messages from each ring; return how many were sent."""
        return sum(self.turn(reader, messages_max)[1] for reader in self._readers.values())

    def turn(self, reader: RingReader, messages_max: int) -> tuple[int, int]:
        """Forward up to ``messages_max`` messages from one ring; return how many were read, and how many sent.

        Raises:
            RetryableError: the publisher refused.
        """
        beside = self._broadcast
        try:
            read, sent, unknown = self._native.forward_records(
                reader.consumer,
                self._target.underlying,
                messages_max,
                broadcast=beside.transmitter if beside is not None else None,
            )
        except OSError as error:
            raise RetryableError(f"forwarding failed: {error}") from error
        return read, sent + sum(self._gate.admit(*split_record(record)) for record in unknown)

    def close(self) -> None:
        """Close all rings, and unlink the segment that announces this gateway to the ingestors."""
        import relay_accel

        for reader in self._readers.values():
            reader.close()
        self._readers.clear()
        with suppress(relay_accel.AccelError):
            self._beacon.unlink()
