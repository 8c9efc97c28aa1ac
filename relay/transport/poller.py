"""Waits for input on ZeroMQ sockets and file descriptors."""

from __future__ import annotations

import select
from collections.abc import Iterable, Sequence

import zmq
from zmq.backend import Socket as _Raw

from relay.transport.sockets import Socket

__all__ = ["Poller"]

_EVENTS = int(zmq.EVENTS)
_INPUT = int(zmq.POLLIN)


class Poller:
    """Waits for input on a set of sockets and file descriptors. Not thread-safe."""

    def __init__(self, sources: Sequence[Socket | int] = ()) -> None:
        # Windows has no poll(), so there every wait goes through ZeroMQ's.
        self._poller = zmq.Poller()
        self._descriptors = select.poll() if hasattr(select, "poll") else None
        self._sources: dict[int, Socket | int] = {}
        for source in sources:
            self.add(source)

    def add(self, source: Socket | int) -> None:
        """Watch a socket or a file descriptor for input."""
        self._poller.register(source, zmq.POLLIN)
        if self._descriptors is None:
            return
        descriptor = source if isinstance(source, int) else source.fileno()
        self._descriptors.register(descriptor, select.POLLIN)
        self._sources[descriptor] = source

    def remove(self, source: Socket | int) -> None:
        """Stop watching."""
        self._poller.unregister(source)
        if self._descriptors is None:
            return
        for descriptor in [key for key, known in self._sources.items() if known == source]:
            self._descriptors.unregister(descriptor)
            del self._sources[descriptor]

    def wait(self, timeout_ms: int, used: Iterable[Socket] | None = None) -> set[Socket | int]:
        """Return what has input, at the latest after ``timeout_ms``.

        Args:
            used: all sockets that the last wait returned or that were used since. Only these are queried directly. The
                others are watched through their file descriptors, which saves two system calls each, but may cause an
                empty result before the timeout.
        """
        if used is None or self._descriptors is None:
            return {source for source, _ in self._poller.poll(timeout_ms)}
        ready: set[Socket | int] = {socket for socket in used if _has_input(socket)}
        for descriptor, _ in self._descriptors.poll(0 if ready else timeout_ms):
            source = self._sources[descriptor]
            if isinstance(source, int) or _has_input(source):
                ready.add(source)
        return ready


def _has_input(socket: Socket) -> bool:
    return bool(int(_Raw.get(socket, _EVENTS)) & _INPUT)
