"""Runs one pytest and adopts its orphans, so that their CPU time is counted and none outlives it.

A job does not wait for its JVM, and a killed process waits for nobody. That time would otherwise go to init.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import signal
import sys

import psutil

ROOT_VARIABLE = "MARKET_RELAY_LANE_PID"
_PR_SET_CHILD_SUBREAPER = 36
_STOP_S = 60
_STOPS = (signal.SIGINT, signal.SIGTERM)


def _end_descendants() -> None:
    """After a timeout or a crash no fixture has ended its servers."""
    for number in (signal.SIGTERM, signal.SIGKILL):
        left = psutil.Process().children(recursive=True)
        for process in left:
            with contextlib.suppress(psutil.Error):
                process.send_signal(number)
        psutil.wait_procs(left, _STOP_S)


def main(arguments: list[str]) -> int:
    """Return pytest's exit code, or 128 and the number of the signal that has ended it."""
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    environment = os.environ | {ROOT_VARIABLE: str(os.getpid())}
    command = [sys.executable, "-m", "pytest", *arguments]
    # What a shell starts in the background ignores Ctrl-C, and so would all that it starts.
    restored = (signal.SIGINT, signal.SIGPIPE)
    signal.pthread_sigmask(signal.SIG_BLOCK, _STOPS)
    pytest = os.posix_spawn(sys.executable, command, environment, setsigdef=restored, setsigmask=())
    if os.getsid(0) == os.getpid():
        signal.signal(signal.SIGINT, lambda number, _: os.kill(pytest, number))
    else:
        # The terminal tells pytest itself, and a second Ctrl-C would cut short how it ends its fixtures.
        signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.signal(signal.SIGTERM, lambda *_: os.kill(pytest, signal.SIGINT))
    signal.pthread_sigmask(signal.SIG_UNBLOCK, _STOPS)
    while True:
        pid, status = os.wait()
        if pid == pytest:
            signal.pthread_sigmask(signal.SIG_BLOCK, _STOPS)
            _end_descendants()
            code = os.waitstatus_to_exitcode(status)
            return code if code >= 0 else 128 - code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
