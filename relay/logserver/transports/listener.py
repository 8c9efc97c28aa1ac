"""A TCP port with a limit on connections and a deadline for each."""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from time import monotonic

__all__ = ["STALL_S", "Listener"]

STALL_S = 30.0


class Listener:
    """Accepts and counts connections from their first byte. asyncio's servers see them only after the TLS handshake."""

    def __init__(
        self, host: str, port: int, tls: ssl.SSLContext | None, limit: int, clock: Callable[[], float] = monotonic
    ) -> None:
        self._socket = socket.create_server((host, port), family=socket.AF_INET6 if ":" in host else socket.AF_INET)
        self._socket.setblocking(False)
        self._tls = tls
        self._limit = limit
        self._clock = clock
        self._open: dict[int, tuple[socket.socket, float]] = {}
        self.accepted = self.refused = 0

    def close(self) -> None:
        """Release the port."""
        self._socket.close()

    def timer(self, transport: asyncio.BaseTransport | None) -> Callable[[float], None]:
        """Return a function that resets a connection's timeout, in seconds. The initial one is :data:`STALL_S`."""
        # Get the socket now, because a TLS transport no longer returns it once it starts to close.
        own = transport.get_extra_info("socket") if transport and not transport.is_closing() else None

        def reset_timeout(seconds: float) -> None:
            if own is not None and (number := own.fileno()) in self._open:
                self._open[number] = (self._open[number][0], self._clock() + seconds)

        return reset_timeout

    async def serve(self, factory: Callable[[], asyncio.Protocol]) -> None:
        """Accept connections until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._close_expired_connections())
            while True:
                try:
                    accepted, _ = await asyncio.get_running_loop().sock_accept(self._socket)
                except OSError:  # Out of descriptors, most likely.
                    await asyncio.sleep(0.1)
                    continue
                self._open = {number: held for number, held in self._open.items() if held[0].fileno() >= 0}
                if len(self._open) < self._limit:
                    self._open[accepted.fileno()] = (accepted, self._clock() + STALL_S)
                    self.accepted += 1
                    tasks.create_task(self._attach_protocol(factory, accepted))
                else:
                    self.refused += 1
                    accepted.close()
                await asyncio.sleep(0)

    async def _attach_protocol(self, factory: Callable[[], asyncio.Protocol], accepted: socket.socket) -> None:
        with suppress(OSError):
            accepted.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            accepted.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            await asyncio.get_running_loop().connect_accepted_socket(factory, accepted, ssl=self._tls)

    async def _close_expired_connections(self) -> None:
        while True:
            await asyncio.sleep(1)
            for held, deadline in self._open.values():
                if self._clock() >= deadline:
                    with suppress(OSError):
                        held.shutdown(socket.SHUT_RDWR)
