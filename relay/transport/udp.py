"""Market data over reliable UDP (proto/spec/0020): to a multicast group, or to each client separately.

Each stream is one more reader of the gateway's broadcast, in a native loop, so the gateway's own loop does no work for
it. The gateway never waits for a client; one that falls behind repairs its loss from the log.
"""

from __future__ import annotations

import socket
import threading
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from relay.errors import SettingsError
from relay.transport.broadcast import ClientBroadcast, record_of
from relay.transport.source import SourceState

if TYPE_CHECKING:
    import relay_accel

__all__ = ["JOIN_SECONDS", "UdpPublisher", "UdpReader", "host_of"]

JOIN_SECONDS = 3
"""How long a client waits for a stream, while TCP still delivers; and how long a stream may be silent."""
_UNUSED_NS = 10_000_000_000
_MTU = 1408
_TERM_BYTES = 8 << 20
"""The size of a stream's term buffer. A message may fill an eighth of it, and records are up to 1 MiB."""
_COUNTED = ("packets_sent", "bytes_sent", "naks_received", "retransmits", "invalid", "send_failed")


def host_of(endpoint: str) -> str:
    """Return the host of ``tcp://HOST:PORT``; empty for a wildcard or another scheme."""
    parts = urlsplit(endpoint)
    is_wildcard = parts.hostname in (None, "*", "0.0.0.0")  # noqa: S104 - compared, not bound
    return "" if parts.scheme != "tcp" or is_wildcard else str(parts.hostname)


def _local_address(towards: str) -> str:
    """Return our local address on the route to a host. Nothing is sent."""
    with socket.socket(type=socket.SOCK_DGRAM) as probe:
        probe.connect((towards, 1))
        return str(probe.getsockname()[0])


def _stream_id(relay_epoch: int) -> int:
    """Return a stream id that separates different gateways, and different starts, on one multicast group."""
    return relay_epoch % (2**31 - 1) + 1


class _Stream:
    """A publication and the thread that feeds it."""

    def __init__(self, broadcast: ClientBroadcast, address: str, topics: Sequence[bytes] = (), **options: Any) -> None:
        from relay_accel import net

        self.publication = net.Publication(
            address, flow_control="max", mtu=_MTU, term_length=_TERM_BYTES, linger=0, **options
        )
        self._filter = net.PrefixFilter()
        self._receiver = broadcast.receiver()
        self.used_ns = time.monotonic_ns()
        self.select(topics)
        threading.Thread(target=self._run, name="udp-forwarder").start()

    def select(self, topics: Sequence[bytes]) -> None:
        self._filter.set([record_of(topic, b"", version=b"") for topic in topics] or [b""])

    def _run(self) -> None:
        # RuntimeError: closed before the thread started. On any other failure, closing sends the clients back to TCP.
        with suppress(RuntimeError), self.publication, self._receiver:
            self.publication.forward(self._receiver, self._filter)


class UdpPublisher:
    """The gateway's UDP streams. Called from one thread.

    Args:
        broadcast: the source of the records.
        relay_epoch: the random id of this start of the gateway.
        group: ``ADDRESS:PORT``; empty for no multicast.
        interface: the local address to send from; empty leaves it to the routing table.
        clients_max: the maximum number of unicast streams.
        patterns: glob patterns that restrict the multicast group's topics; empty for all topics.

    Attributes:
        source: the address that the group's datagrams come from.

    Raises:
        SettingsError: the group cannot be used.
    """

    def __init__(
        self,
        broadcast: ClientBroadcast,
        relay_epoch: int,
        *,
        group: str = "",
        interface: str = "",
        clients_max: int = 0,
        patterns: Sequence[str] = (),
    ) -> None:
        # An empty selection would match every topic, so start it with a topic that no record has.
        self._patterns = patterns
        self._selected = {b""} if patterns else set()
        self._broadcast = broadcast
        self._stream_id = _stream_id(relay_epoch)
        self._group = group
        self._streams: dict[str, _Stream] = {}
        self._streams_max = clients_max + bool(group)
        self._closed_counts = Counter[str]()
        try:
            self._interface = self.source = interface and socket.gethostbyname(interface)
            if group:
                self.source = self.source or _local_address(group.rpartition(":")[0])
                self._streams[group] = _Stream(
                    broadcast,
                    group,
                    [*self._selected],
                    stream_id=self._stream_id,
                    interface=self.source,
                    receivers_max=1024,
                )
        except (OSError, ValueError) as error:
            advice = "check the gateway's udp_group, and set udp_interface to this machine's address on the LAN"
            raise SettingsError(f"cannot publish over UDP: {error}; {advice}") from error

    def want(self, topic: bytes, *, on: bool) -> None:
        """Add or remove a topic of the multicast stream, if patterns restrict that stream and the topic matches one."""
        if any(fnmatchcase(topic, pattern.encode()) for pattern in self._patterns) and self._group in self._streams:
            (self._selected.add if on else self._selected.discard)(topic)
            self._streams[self._group].select([*self._selected])

    def serve(self, host: str, port: int, topics: Sequence[bytes]) -> bool:
        """Start a stream to one client, or change its topics; return False if no stream can be opened."""
        address = f"{host}:{port}"
        if address in self._streams:
            self._streams[address].select(topics)
        elif len(self._streams) < self._streams_max:
            bind = f"{self._interface}:0" if self._interface else None
            with suppress(OSError, ValueError):
                self._streams[address] = _Stream(self._broadcast, address, topics, stream_id=self._stream_id, bind=bind)
        return address in self._streams

    def poll(self, now_ns: int) -> dict[str, int]:
        """End unicast streams that nobody receives; return the totals. ``now_ns`` is monotonic."""
        totals = Counter({"receivers": 0, **self._closed_counts})
        for address, stream in list(self._streams.items()):
            try:
                receivers = stream.publication.state().receivers
                counts = stream.publication.counts()
            except RuntimeError:  # The stream's thread has failed and closed the publication.
                del self._streams[address]
                continue
            counts = {name: counts[name] for name in _COUNTED}
            totals.update(counts, receivers=receivers)
            if receivers or address == self._group:
                stream.used_ns = now_ns
            elif now_ns - stream.used_ns > _UNUSED_NS:
                self._closed_counts.update(counts)
                self._streams.pop(address).publication.close()
        return totals

    def close(self) -> None:
        """Close all streams, which also ends their threads."""
        while self._streams:
            self._streams.popitem()[1].publication.close()


class UdpReader:
    """A client's end of a stream, as a :class:`~relay.transport.source.RecordSource`.

    Args:
        group: the multicast address that the gateway offers; empty for a unicast stream, which has to be requested for
            :attr:`port`.
        relay_epoch: the random id of the gateway's current start.
        relay_host: where the stream comes from. Datagrams from elsewhere are dropped.
        interface: the local address to receive on; empty for the one that reaches ``relay_host``.

    Raises:
        LookupError: it cannot be opened; the text says why.
    """

    def __init__(self, group: str, *, relay_epoch: int, relay_host: str, interface: str = "") -> None:
        try:
            from relay_accel import net
        except ImportError as error:
            raise LookupError("the accelerator is not installed") from error
        try:
            source = socket.gethostbyname(relay_host or "127.0.0.1")
            interface = interface or _local_address(source)
            self._subscription = net.Subscription(
                group or f"{interface}:0",
                _stream_id(relay_epoch),
                interface=interface,
                source=source,
                images_max=1,
                image_timeout=JOIN_SECONDS,
            )
        except (OSError, ValueError) as error:
            raise LookupError(f"UDP cannot be received: {error}") from error
        self.port = 0 if group else int(self._subscription.address.rpartition(":")[2])
        self.descriptor = self._subscription.fileno()
        self.is_lapped = self.is_corrupt = self._was_live = False
        self._packets_at_loss = -1

    def take_batch(self) -> list[bytes] | relay_accel.Batch:
        """Return records that have arrived. An empty message is the gateway's notice that it skipped some."""
        batch = self._subscription.poll_batch()
        records = list(filter(None, batch.payloads())) if b"" in batch else batch
        self.is_lapped = (batch.lapped and self._is_new_loss()) or len(records) < len(batch)
        return records

    def _is_new_loss(self) -> bool:
        """Return whether packets have arrived since the previous loss, so that this loss is a separate one.

        A stream that goes silent reports all its missing packet ranges at once, which is a single outage.
        """
        before = self._packets_at_loss
        self._packets_at_loss = self._subscription.counts()["packets_received"]
        return self._packets_at_loss != before

    def arm(self, sleep_ms: int) -> int:
        """Prepare to sleep in a poller; return for how many milliseconds at most."""
        return sleep_ms if self._subscription.arm() else 0

    def spin(self, seconds: float) -> bool:
        """Wait at most this long; return whether records are available."""
        return self._subscription.wait(seconds)

    def state(self) -> SourceState:
        """Return LIVE once data or a heartbeat has come: until the gateway knows of a receiver, it sends neither."""
        if not self._subscription.state().images:
            return SourceState.GONE if self._was_live else SourceState.JOINING
        self._was_live = self._was_live or self.spin(0) or self._subscription.counts()["heartbeats"] > 0
        return SourceState.LIVE if self._was_live else SourceState.JOINING

    def close(self) -> None:
        """Leave the stream."""
        self._subscription.close()
