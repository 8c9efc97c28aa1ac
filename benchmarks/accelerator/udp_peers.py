"""The Python sides of the benchmark ``udp``: ``LIBRARY`` and then the arguments of ``udp_rate.rs``."""

from __future__ import annotations

import os
import sys
import threading
import time
from collections.abc import Callable

import zmq

from relay_accel import net

__all__ = ["main"]

_BATCH = [bytes(64)] * 1024


def _ours(role: str, here: str, there: str, window: int) -> Callable[[], int]:
    if role == "send":
        publication = net.Publication(there, bind=here)
        return lambda: publication.wait() and publication.offer_batch(_BATCH)[0]
    subscription = net.Subscription(here, window=window)
    return lambda: subscription.wait() and len(subscription.poll_batch().payloads())


def _pyzmq(role: str, here: str, there: str, window: int) -> Callable[[], int]:
    socket: zmq.Socket[bytes] = zmq.Context.instance().socket(zmq.PUSH if role == "send" else zmq.PULL)
    socket.hwm = window // 96
    if role == "send":
        socket.connect(f"tcp://{there}")
        return lambda: len(list(map(socket.send, _BATCH)))
    socket.bind(f"tcp://{here}")
    return lambda: len([socket.recv() for _ in _BATCH])


def main(library: str, role: str, here: str, there: str, window: str, seconds: str) -> None:
    """Send until the input closes, or print the messages received a second; each becomes a ``bytes`` object."""
    threading.Thread(target=lambda: os._exit(len(os.read(0, 1))), daemon=True).start()
    step = (_pyzmq if library == "pyzmq" else _ours)(role, here, there, int(window))
    while not step() or role == "send":
        pass
    for _ in range(2):
        count, started = 0, time.monotonic()
        while (elapsed := time.monotonic() - started) < float(seconds):
            count += step()
    sys.stdout.write(f"{count / elapsed}\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
