"""Runs a program that does not watch its parent (Java) and ends it when the parent is gone.

``python -m relay.supervisor.guard [--disk FOLDER] PARENT_PID COMMAND …``; SIGTERM is passed on, the exit code too.

``--disk`` kills the program when its disk is about to be full. Kafka needs that, because its recovery mistakes a failed
write for a damaged segment, and empties the segment. A kill loses nothing that it has written.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path

from relay.disk.room import SpaceNeed, low_space_message, seconds_to_fill
from relay.observability.orphan import watch_parent

__all__ = ["main"]

_PR_SET_PDEATHSIG = 1
_DISK_CHECK_MIN_S = 0.02
_DISK_CHECK_MAX_S = 0.5


def main(arguments: list[str]) -> int:
    """Run the command until it ends, a signal comes, or the parent dies."""
    disk = None
    if arguments[0] == "--disk":
        disk = Path(arguments[1])
        arguments = arguments[2:]
        if lack := low_space_message(disk, SpaceNeed.LOG_START):
            _print_error(f"not started: {lack}")
            return 1
    parent_pid = int(arguments[0])
    command = arguments[1:]
    started: list[subprocess.Popen[bytes]] = []
    stopping = threading.Event()

    def stop(*_: object) -> None:
        stopping.set()
        for child in started:
            child.terminate()

    # Install the handlers first: a signal during the start would otherwise end the guard and orphan the program.
    signal.signal(signal.SIGTERM, stop)
    signal.signal(signal.SIGINT, stop)
    # No other thread runs yet, so the function between fork and exec is safe.
    child = subprocess.Popen(command, stdin=subprocess.DEVNULL, preexec_fn=_die_with_parent)  # noqa: PLW1509
    started.append(child)
    if stopping.is_set():
        child.terminate()
    watch_parent(parent_pid, child.terminate)
    if disk is not None:
        threading.Thread(target=_kill_when_disk_full, args=(child, disk), daemon=True).start()
    code = child.wait()
    return 128 - code if code < 0 else code


def _kill_when_disk_full(child: subprocess.Popen[bytes], disk: Path) -> None:
    while not (lack := low_space_message(disk, SpaceNeed.LOG_RUNNING)):
        time.sleep(min(max(seconds_to_fill(disk), _DISK_CHECK_MIN_S), _DISK_CHECK_MAX_S))
    child.kill()
    _print_error(f"ended: {lack}")


def _print_error(text: str) -> None:
    with contextlib.suppress(OSError):
        os.write(sys.stderr.fileno(), f"relay: {text}\n".encode())


def _die_with_parent() -> None:
    """Make the kernel kill the program if the guard itself is killed. Linux only."""
    with contextlib.suppress(OSError, AttributeError):
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)


if __name__ == "__main__":
    if len(sys.argv) < 3:
        print(__doc__, file=sys.stderr)  # noqa: T201
        sys.exit(2)
    sys.exit(main(sys.argv[1:]))
