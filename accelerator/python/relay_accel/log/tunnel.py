"""Starts ``relay-tunnel``, the optional program that implements TLS and QUIC."""

from __future__ import annotations

import shutil
import socket
import subprocess
import sysconfig

from relay_accel.forks import Owner
from relay_accel.log.errors import invalid

__all__ = ["Tunnel"]

_PROGRAM = "relay-tunnel"


class Tunnel:
    """A running tunnel. It ends when :attr:`socket`, its input, closes, so it never outlives this process.

    Raises:
        ArgumentError: the program is ``NOT_INSTALLED``.
        ConnectionError: it could not bind or connect.
    """

    def __init__(self, *arguments: object) -> None:
        program = shutil.which(_PROGRAM) or shutil.which(_PROGRAM, path=sysconfig.get_path("scripts"))
        if program is None:
            raise invalid(
                f"QUIC and the TLS port need the program {_PROGRAM}, which is not installed by default; "
                "run `make tunnel` in the Market Relay checkout (needs Rust 1.100 or later)",
                code="NOT_INSTALLED",
            )
        self._owner = Owner("tunnel")
        self.socket, theirs = socket.socketpair()
        with theirs:
            # Use a separate process group, so that Ctrl-C reaches only this process and not the tunnel.
            self._process = subprocess.Popen(
                [program, *map(str, arguments)],
                stdin=theirs.fileno(),
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
                process_group=0,
            )
        answer = self._process.stdout.readline().strip() if self._process.stdout else ""
        if answer != "ready":
            self.close()
            raise ConnectionError(answer or f"{_PROGRAM} ended with status {self._process.returncode}")

    @property
    def is_running(self) -> bool:
        """Whether the program is alive."""
        self._owner.check()
        return self._process.poll() is None

    def close(self) -> None:
        """End the program."""
        self.socket.close()
        if not self._owner.is_current:
            return
        with self._process:
            try:
                self._process.wait(2)
            except subprocess.TimeoutExpired:
                self._process.kill()
