"""Polls the client's sockets, and the relay's broadcast once it is joined."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from enum import Enum
from typing import TYPE_CHECKING

from relay.model.periods import MILLISECOND_NS
from relay.observability.shared_counters import SHARED_MEMORY_OFF
from relay.transport import BroadcastReader, Poller, Socket
from relay.transport.source import RecordSource, SourceState
from relay.transport.udp import JOIN_SECONDS, UdpReader, host_of
from relay_client.common.settings import ClientSettings
from relay_client.connection.dispatcher import LiveFeeds
from relay_client.engine.control.commands import OpenBroadcast

if TYPE_CHECKING:
    from relay_client.connection.sbe_decoder import SbeReader

__all__ = ["BroadcastReadResult", "Receiver"]

_LOG = logging.getLogger(__name__)

_OPENING_POLL_MS = 5
_SOCKET_POLL_NS = 1_000_000
"""How often a spinning thread checks its sockets."""
_POLL_NS = 1_000_000_000
_DRAIN_READS_MAX = 1_000
"""The most reads that drain the broadcast before it is closed, so that a busy gateway cannot delay closing."""


class BroadcastReadResult(Enum):
    """The result of reading the broadcast once."""

    FINE = "fine"
    OPENED = "opened"
    SILENT = f"no UDP stream arrived within {JOIN_SECONDS} s (check the firewall, multicast routing and udp_interface)"
    LAPPED = "lapped"
    CORRUPT = "its memory holds what no relay writes"
    GONE = "the relay that wrote it is gone"


class Receiver:
    """The poller of the client's thread, and the reader of the relay's broadcast.

    Args:
        settings: supply the shared memory folder and the idle strategy.
        count: called with a counter's name.

    Attributes:
        poller: polls the sockets, and descriptors that this object adds.
    """

    def __init__(self, settings: ClientSettings, live: LiveFeeds, count: Callable[[str], None]) -> None:
        self._settings = settings
        self._live = live
        self._count = count
        self.poller = Poller()
        self._reader: RecordSource | None = None
        self._opening_until_ns: int | None = None
        self._is_reading = self._has_warned_of_encoding = False
        self._sockets_due_ns = self._poll_due_ns = 0
        self._received_count = 0

    @property
    def is_opening(self) -> bool:
        """Whether a UDP socket is waiting for its stream to start. :meth:`receive` returns the outcome."""
        return self._opening_until_ns is not None

    def open(self, offered: OpenBroadcast) -> int:
        """Open a broadcast, to read what is written from now on. Return the port of a unicast stream, else 0.

        Raises:
            LookupError: with the reason why it cannot be read.
        """
        self.close()
        if offered.transport == "udp":
            return self._open_udp(offered)
        self._open_shared_memory(offered)
        return 0

    def _open_udp(self, offered: OpenBroadcast) -> int:
        settings = self._settings
        self._reader = reader = UdpReader(
            offered.name,
            relay_epoch=offered.relay_epoch,
            relay_host=offered.host_id or host_of(settings.requests_at),
            interface=settings.udp_interface,
        )
        self._opening_until_ns = time.monotonic_ns() + JOIN_SECONDS * 1000 * MILLISECOND_NS
        self._live.use_sbe(None)
        self._live.expect_duplicates(on=True)
        return reader.port

    def _open_shared_memory(self, offered: OpenBroadcast) -> None:
        settings = self._settings
        if settings.shared_memory == SHARED_MEMORY_OFF:
            raise LookupError("shared memory is switched off")
        self._reader = BroadcastReader(
            offered.name,
            relay_epoch=offered.relay_epoch,
            host_id=offered.host_id,
            folder=settings.shared_memory,
            is_spinning=settings.idle == "spin",
        )
        self._live.use_sbe(self._sbe_reader() if offered.is_sbe else None)
        if settings.encoding == "sbe" and not offered.is_sbe and not self._has_warned_of_encoding:
            self._has_warned_of_encoding = True
            _LOG.warning(
                "expected a relay that writes market data in SBE, as asked for, but the relay %x does not announce it; "
                "market data arrives as protobuf: update the relay, or ask for encoding protobuf",
                offered.relay_epoch,
            )
        self._live.expect_duplicates(on=True)

    def _sbe_reader(self) -> SbeReader:
        # Imported here because it needs the optional accelerator, which is installed if a broadcast is open.
        from relay_client.connection.sbe_decoder import SbeReader

        return SbeReader(self._count)

    def read(self) -> None:
        """Start reading the broadcast."""
        if self._reader is not None and not self._is_reading:
            self._is_reading = True
            if self._reader.descriptor is not None:
                self.poller.add(self._reader.descriptor)

    def close(self, *, is_draining: bool = True) -> None:
        """Drain the broadcast and close it. Does nothing if none is open."""
        reader = self._reader
        if reader is None:
            return
        if self._is_reading and reader.descriptor is not None:
            self.poller.remove(reader.descriptor)
        if self._is_reading and is_draining:
            for _ in range(_DRAIN_READS_MAX):
                if self.receive() is not BroadcastReadResult.FINE or not self._received_count:
                    break
        self._live.expect_duplicates(on=False)
        reader.close()
        self._reader = None
        self._is_reading = False
        self._opening_until_ns = None

    def wait(self, wait_ns: int, used: tuple[Socket, ...] | None = None) -> set[Socket | int]:
        """Wait for input or the timeout, and return the sockets that have input."""
        # Rounded up: a wait cut to whole milliseconds would spin until the due time.
        wait_ms = max(0, -(-wait_ns // MILLISECOND_NS))
        reader = self._reader
        if reader is None or not self._is_reading:
            return self.poller.wait(min(wait_ms, _OPENING_POLL_MS) if self.is_opening else wait_ms, used)
        if reader.descriptor is not None:
            return self.poller.wait(reader.arm(wait_ms), used) - {reader.descriptor}
        reader.spin(max(0, min(wait_ns, _SOCKET_POLL_NS)) / 1e9)
        now_ns = time.monotonic_ns()
        if now_ns < self._sockets_due_ns:
            return set()
        self._sockets_due_ns = now_ns + _SOCKET_POLL_NS
        return self.poller.wait(0)

    def receive(self) -> BroadcastReadResult:
        """Read one batch of records from the broadcast, and dispatch it to the feeds."""
        reader = self._reader
        now_ns = time.monotonic_ns()
        if reader is not None and self._opening_until_ns is not None:
            return self._check_stream_start(reader, is_overdue=now_ns >= self._opening_until_ns)
        if reader is None or not self._is_reading:
            return BroadcastReadResult.FINE
        records = reader.take_batch()
        self._received_count = len(records)
        if records:
            self._live.dispatch_broadcast(records, now_ns)
            self._live.flush()
        if reader.is_corrupt:
            return BroadcastReadResult.CORRUPT
        if now_ns >= self._poll_due_ns:
            self._poll_due_ns = now_ns + _POLL_NS
            if not records and reader.state() is SourceState.GONE:
                return BroadcastReadResult.GONE
        return BroadcastReadResult.LAPPED if reader.is_lapped else BroadcastReadResult.FINE

    def _check_stream_start(self, reader: RecordSource, *, is_overdue: bool) -> BroadcastReadResult:
        if reader.state() is SourceState.LIVE:
            reader.take_batch()  # discard the records that TCP has already delivered
            self._opening_until_ns = None
            return BroadcastReadResult.OPENED
        if is_overdue:
            self.close()
            return BroadcastReadResult.SILENT
        return BroadcastReadResult.FINE
