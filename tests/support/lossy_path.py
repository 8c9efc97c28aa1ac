"""A UDP proxy on loopback that loses and reorders datagrams in both directions."""

from __future__ import annotations

import random
import select
import socket
import threading
from typing import Self

from tests.support.processes import free_port

__all__ = ["LOOPBACK", "LossyPath"]

LOOPBACK = "127.0.0.1"


class LossyPath:
    """Carries what is sent to ``entrance`` to ``exit``, and the replies back. For multicast, both are groups."""

    def __init__(self, loss: float, *, is_multicast: bool = False) -> None:
        near, far = free_port(), free_port()
        data, control = ("239.255.77.1", "239.255.77.2") if is_multicast else (LOOPBACK, LOOPBACK)
        self.entrance, self.exit, self.loss, self.dropped = f"{data}:{near}", f"{data}:{far}", loss, 0
        self._sockets = [_bound(data, near), _bound(control, far if is_multicast else 0)]
        self._targets, self._is_multicast = [(control, near), (data, far)], is_multicast
        self._stopping, self._thread = threading.Event(), threading.Thread(target=self._run)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_args: object) -> None:
        self._stopping.set()
        self._thread.join()
        for one in self._sockets:
            one.close()

    def _run(self) -> None:
        dice, held = random.Random(1), []
        while not self._stopping.is_set():
            for readable in select.select(self._sockets, [], [], 0.01)[0]:
                datagram, source = readable.recvfrom(65_536)
                side = 1 - self._sockets.index(readable)
                if side == 1 and not self._is_multicast:
                    self._targets[0] = source
                if dice.random() < self.loss:
                    self.dropped += 1
                else:
                    held.append((side, datagram))
            while held and dice.random() >= self.loss:
                side, datagram = held.pop()
                self._sockets[side].sendto(datagram, self._targets[side])


def _bound(host: str, port: int) -> socket.socket:
    made, loopback = socket.socket(type=socket.SOCK_DGRAM), socket.inet_aton(LOOPBACK)
    made.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 << 20)
    if host != LOOPBACK:
        made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        made.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, loopback)
        made.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, socket.inet_aton(host) + loopback)
    made.bind((host, port))
    return made
