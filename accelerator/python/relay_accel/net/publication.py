"""The sending end of a reliable stream."""

from __future__ import annotations

import asyncio
import queue
from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING, Literal, NamedTuple, Self

from relay_accel._native import Receiver
from relay_accel._net import PrefixFilter, PublicationHandle
from relay_accel.aio import ready
from relay_accel.net.endpoint import UdpEndpoint, countdown, resolve
from relay_accel.outcome import Outcome

if TYPE_CHECKING:
    from collections.abc import Buffer

__all__ = ["Publication", "PublicationState"]


class PublicationState(NamedTuple):
    """A publication's state. ``position`` is the end of the last accepted message; flow control stops at ``limit``."""

    session_id: int
    is_connected: bool
    receivers: int
    position: int
    limit: int
    message_length_max: int


class Publication(UdpEndpoint):
    """Sends an ordered stream of messages and retransmits what receivers miss. Threads may share it.

    Args:
        destinations: one address, several, or one multicast group (IPv4 with an odd last byte).
        stream_id: must match the subscription's.
        flow_control: ``min`` waits for the slowest receiver, ``max`` for none, ``tagged`` for those with
            ``group_tag``. The default is ``max`` for a multicast group and ``min`` otherwise.
        receivers_min: receivers needed before messages are accepted. With ``tagged``, only those with the tag count.
        receivers_max: receivers and destinations that are tracked.
        receiver_timeout: silence after which a receiver is forgotten.
        term_length: a power of two from 64 KiB to 1 GiB. Two terms are kept for retransmission.
        mtu: the longest datagram, a multiple of 32. Longer messages are fragmented.
        message_length_max: also limited to an eighth of a term.
        bind: the local address for unicast.
        dynamic: let subscriptions add themselves as destinations, by naming ``bind`` as their ``control``.
        linger: how long :meth:`close` waits for receivers to get everything.
        interface: the local IPv4 address to use for multicast; by default the routing table decides.
        ttl: multicast hops.
        socket_buffer: kernel buffer to ask for.
        offload: use GSO and GRO where the kernel has them.
        background: keep the protocol running between calls, in a native thread. Without it, call :meth:`turn` often.

    Raises:
        ValueError: an argument is out of range.
        OSError: the socket cannot be opened, or a name cannot be resolved.
    """

    _handle: PublicationHandle

    def __init__(
        self,
        destinations: str | Iterable[str] = (),
        stream_id: int = 1001,
        *,
        flow_control: Literal["min", "max", "tagged"] | None = None,
        group_tag: int | None = None,
        receivers_min: int = 1,
        receivers_max: int = 16,
        receiver_timeout: float = 5.0,
        term_length: int = 16 << 20,
        mtu: int = 1472,
        message_length_max: int = 1 << 20,
        bind: str | None = None,
        dynamic: bool = False,
        linger: float = 5.0,
        interface: str | None = None,
        ttl: int = 1,
        socket_buffer: int = 2 << 20,
        offload: bool = True,
        background: bool = True,
    ) -> None:
        if not 0 <= linger < float("inf"):
            raise ValueError(f"linger: expected seconds of 0 or more, got {linger}")
        names = [destinations] if isinstance(destinations, str) else destinations
        self._resolved = {name: resolve(name) for name in names}
        destinations, bind = list(self._resolved.values()), bind and resolve(bind)
        self._handle = PublicationHandle(locals())
        self._linger, self._async_lock = linger, asyncio.Lock()

    def offer(self, payload: Buffer) -> int:
        """Send a message without waiting; return an :class:`~relay_accel.Outcome`."""
        return self._handle.offer(payload)

    def offer_batch(self, payloads: Iterable[Buffer]) -> tuple[int, int]:
        """Send messages, which share datagrams; return how many were accepted, and the outcome of the next."""
        return self._handle.offer_batch(payloads)

    def put(self, payload: Buffer, *, timeout: float | None = None) -> None:
        """Send a message, waiting for receivers and for room in their windows.

        Raises:
            queue.Full: the timeout expired.
            ValueError: the message is too long.
        """
        for left in countdown(timeout):
            if self._try_put(payload):
                return
            self.wait(left)
        reason = "a receiver's window stayed full" if self.state().is_connected else "too few receivers connected"
        if self.counts()["invalid"]:
            reason += "; some replies were dropped, see events()"
        raise queue.Full(f"not sent within {timeout} s: {reason}")

    async def put_async(self, payload: Buffer) -> None:
        """Send a message like :meth:`put`, in asyncio. Use ``asyncio.timeout`` to limit the wait."""
        async with self._async_lock:  # Only one task may wait, as an event loop has one reader per descriptor.
            while not self._try_put(payload):
                await ready(self)

    def wait(self, timeout: float | None = None) -> bool:
        """Wait until receivers are connected and have room; return False on timeout."""
        return self._handle.wait(timeout)

    def flush(self, timeout: float | None = None) -> bool:
        """Wait until the connected receivers have read everything; return False on timeout, or if there is none."""
        return self._handle.flush(timeout)

    def forward(self, receiver: Receiver, only: PrefixFilter | None = None) -> None:
        """Publish what a broadcast carries until another thread calls :meth:`close`, without the interpreter lock.

        Records are dropped while no receiver is connected. An empty message replaces records that were overwritten or
        too long.
        """
        self._handle.forward(receiver, only)

    def add_destination(self, address: str) -> None:
        """Also send to this address. Adding a name again resolves it again, and replaces its old address."""
        resolved = resolve(address)
        if (old := self._resolved.get(address, resolved)) != resolved:
            self._handle.remove_destination(old)
        try:
            self._handle.add_destination(resolved)
        except ValueError:
            if old != resolved:
                self._handle.add_destination(old)
            raise
        self._resolved[address] = resolved

    def remove_destination(self, address: str) -> None:
        """Stop sending to this address and waiting for it."""
        self._handle.remove_destination(self._resolved.pop(address, "") or resolve(address))

    def state(self) -> PublicationState:
        """Return the session, the number of receivers and the positions."""
        return PublicationState(*self._handle.state())

    def turn(self) -> int:
        """Receive, run timers and send, without waiting; return the number of datagrams read."""
        return self._handle.turn()

    def arm(self) -> int:
        """Prepare to sleep on :meth:`fileno` until there is room; see :meth:`relay_accel.Consumer.arm`."""
        return self._handle.arm()

    def close(self) -> None:
        """End the stream, wait up to ``linger`` for receivers to get the rest, and close the socket."""
        try:
            with suppress(RuntimeError):  # closed already, or by another thread while this one lingers
                self._handle.end(self._linger)
        finally:
            super().close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_args: object) -> None:
        await asyncio.to_thread(self.close)

    def _try_put(self, payload: Buffer) -> bool:
        outcome = self._handle.offer(payload)
        if outcome == Outcome.TOO_LONG:
            raise ValueError(
                f"expected at most {self.state().message_length_max} bytes, got {memoryview(payload).nbytes}; "
                "raise message_length_max on both sides, and term_length to eight times as much"
            )
        if outcome == Outcome.CLOSED:
            raise BrokenPipeError("the stream has ended")
        return outcome == Outcome.ACCEPTED
