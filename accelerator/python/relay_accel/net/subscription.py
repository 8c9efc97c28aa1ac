"""The receiving end of a reliable stream."""

from __future__ import annotations

import queue
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import NamedTuple, Self

from relay_accel._native import AccelError, Batch
from relay_accel._net import SubscriptionHandle
from relay_accel.aio import payloads
from relay_accel.net.endpoint import UdpEndpoint, countdown, resolve

__all__ = ["ImageState", "LossError", "Subscription", "SubscriptionState"]


class LossError(AccelError):
    """Messages were lost for good. The subscription stays usable and continues after them."""

    code = "LOST"


class ImageState(NamedTuple):
    """One publisher's stream: how far it was read, the window offered to it, and the smoothed round-trip time."""

    session_id: int
    source: str
    position: int
    window: int
    round_trip_ns: int | None


class SubscriptionState(NamedTuple):
    """A subscription's state. ``window_limited_by`` is the argument or kernel setting to raise for a larger window."""

    window: int
    window_limited_by: str
    images: list[ImageState]


class Subscription(UdpEndpoint):
    """Receives each publisher's messages once and in order, from the moment it joins. Read it from one thread.

    Args:
        address: the local address to listen on, or a multicast group. Subscriptions of one process may share an address
            if their stream ids differ.
        stream_id: must match the publication's.
        window: unread bytes that a publisher may send ahead. Also limited by the kernel and to half a term.
        message_length_max: longer messages are reported as lost.
        group_tag: for a publication with tagged flow control.
        congestion_control: shrink the window after loss and grow it gradually (AIMD).
        naks_max: how many retransmission requests (NAKs) may go unanswered. The gap is then reported as lost, once the
            publisher is a window past it or ``image_timeout`` is over. With 0, no NAK is sent.
        source: accept only this IP address.
        session_id: accept only this session.
        control: the address of a dynamic publication to join.
        images_max: publishers received at the same time.
        image_timeout: silence after which a publisher is forgotten.
        interface, ttl, socket_buffer, offload, background: see :class:`Publication`.

    Raises:
        ValueError: an argument is out of range.
        OSError: the socket cannot be opened, or a name cannot be resolved.
    """

    _handle: SubscriptionHandle

    def __init__(
        self,
        address: str,
        stream_id: int = 1001,
        *,
        window: int = 4 << 20,
        message_length_max: int = 1 << 20,
        group_tag: int | None = None,
        congestion_control: bool = False,
        naks_max: int = 10,
        source: str | None = None,
        session_id: int | None = None,
        control: str | None = None,
        images_max: int = 16,
        image_timeout: float = 10.0,
        interface: str | None = None,
        ttl: int = 1,
        socket_buffer: int = 2 << 20,
        offload: bool = True,
        background: bool = True,
    ) -> None:
        control = control and resolve(control)
        self._handle = SubscriptionHandle(resolve(address), locals())
        self._window = window

    def poll_batch(self, limit: int = 1024) -> Batch:
        """Return up to ``limit`` messages without waiting.

        The batch's ``type_ids`` are the publishers' session ids. A loss is an empty batch with ``lapped`` set.
        ``stop`` is ``closed`` once the last publisher has closed and everything was read.
        """
        return self._handle.poll_batch(limit)

    def wait(self, timeout: float | None = None) -> bool:
        """Wait for something to poll, which may be a loss or only part of a message; return False on timeout."""
        return self._handle.wait(timeout, or_ended=False)

    def get(self, *, timeout: float | None = None) -> bytes:
        """Return the next message, waiting for it.

        Raises:
            queue.Empty: the timeout expired.
            EOFError: the last publisher has closed and everything was read. Iteration stops here.
            LossError: messages are missing at this point; call again to continue.
        """
        for left in countdown(timeout):
            batch = self._handle.poll_batch(1)
            if batch.lapped:
                raise LossError(f"{self._handle.last_loss()}; events() has the positions")
            if batch:
                return batch[0]
            if batch.stop == "closed":
                raise EOFError("the publisher has closed the stream")
            self._handle.wait(left, or_ended=True)
        raise queue.Empty(f"no message arrived within {timeout} s")

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> bytes:
        try:
            return self.get()
        except EOFError:
            raise StopIteration from None

    def __aiter__(self) -> AsyncIterator[bytes]:
        return payloads(self, has_descriptor=True)

    def state(self) -> SubscriptionState:
        """Return the window in effect and the current publishers."""
        granted, images = self._handle.state()
        limit = "net.core.rmem_max" if granted < self._window else "window"
        return SubscriptionState(min(granted, self._window), limit, [ImageState(*row) for row in images])

    def turn(self) -> int:
        """Receive, run timers and send, without waiting; return the number of datagrams read."""
        return self._handle.turn()

    def arm(self) -> int:
        """Prepare to sleep on :meth:`fileno` until there is data; see :meth:`relay_accel.Consumer.arm`."""
        return self._handle.arm()

    def close(self) -> None:
        """Tell the publishers not to wait for this receiver, and close the socket."""
        with suppress(RuntimeError):  # closed already, perhaps by another thread just now
            self._handle.leave()
        super().close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_args: object) -> None:
        self.close()
