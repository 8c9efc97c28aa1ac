"""An isolated LAN: network namespaces whose TAP devices meet at a switch that loses packets on demand."""

from __future__ import annotations

import ctypes
import fcntl
import os
import random
import select
import struct
import subprocess
import threading
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager

import pytest

__all__ = ["Lan", "lan_or_skip"]

_LIBC = ctypes.CDLL(None, use_errno=True)
_CLONE_NEWNET, _TUNSETIFF, _TAP_WITHOUT_HEADER = 0x4000_0000, 0x4004_54CA, 0x1002


class Lan:
    """Hosts 10.77.0.1 and up. It needs no netem or iptables. Raises OSError where namespaces are not allowed.

    Attributes:
        loss: for each host, the share of UDP packets to it that are dropped.
    """

    def __init__(self, hosts: int, loss: float) -> None:
        self.loss, self._namespaces, self._taps = [loss] * hosts, [], []
        self._cut: set[frozenset[int]] = set()
        with ExitStack() as opened:

            def keep(path: str, flags: int = os.O_RDONLY) -> int:
                opened.callback(os.close, descriptor := os.open(path, flags))
                return descriptor

            self._home = keep("/proc/thread-self/ns/net")
            for number in range(hosts):
                _check(_LIBC.unshare(_CLONE_NEWNET))
                try:
                    self._namespaces.append(keep("/proc/thread-self/ns/net"))
                    self._taps.append(keep("/dev/net/tun", os.O_RDWR))
                    fcntl.ioctl(self._taps[-1], _TUNSETIFF, struct.pack("16sH22x", b"lan", _TAP_WITHOUT_HEADER))
                    script = f"link set lo up\nlink set lan up\naddress add {self.address(number)}/24 dev lan\n"
                    subprocess.run(
                        ["ip", "-batch", "-"], input=f"{script}route add default dev lan\n", text=True, check=True
                    )
                finally:
                    _check(_LIBC.setns(self._home, _CLONE_NEWNET))
            self._opened = opened.pop_all()
        self._stopping, self._switch = threading.Event(), threading.Thread(target=self._run)
        self._switch.start()

    @staticmethod
    def address(number: int) -> str:
        return f"10.77.0.{number + 1}"

    @contextmanager
    def host(self, number: int) -> Iterator[None]:
        """Move this thread to a host. Threads and processes that it starts meanwhile stay there."""
        _check(_LIBC.setns(self._namespaces[number], _CLONE_NEWNET))
        try:
            yield
        finally:
            _check(_LIBC.setns(self._home, _CLONE_NEWNET))

    @contextmanager
    def cut(self, number: int, others: Iterable[int]) -> Iterator[None]:
        """Drop every frame between a host and some others for the length of a block. Neither side is told."""
        self._cut = {frozenset((number, other)) for other in others}
        try:
            yield
        finally:
            self._cut = set()

    def close(self) -> None:
        self._stopping.set()
        self._switch.join()
        self._opened.close()

    def _run(self) -> None:
        dice = random.Random(5)
        hosts_by_mac: dict[bytes, int] = {}
        while not self._stopping.is_set():
            for source in select.select(self._taps, [], [], 0.1)[0]:
                frame = os.read(source, 65_536)
                sender = self._taps.index(source)
                hosts_by_mac[frame[6:12]] = sender
                known = hosts_by_mac.get(frame[:6])
                receivers = range(len(self._taps)) if known is None else [known]
                is_udp = frame[12:14] == b"\x08\x00" and frame[23] == 17
                for receiver in receivers:
                    if receiver == sender or {sender, receiver} in self._cut:
                        continue
                    if not (is_udp and dice.random() < self.loss[receiver]):
                        os.write(self._taps[receiver], frame)


def lan_or_skip(hosts: int, *, loss: float = 0) -> Lan:
    try:
        return Lan(hosts, loss)
    except OSError as error:
        pytest.skip(f"network namespaces need root, /dev/net/tun and the ip command: {error}")


def _check(result: int) -> None:
    if result:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
