"""What the steps act on: a clock, the exchanges, and one platform whose installation changes."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import threading
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path

import psutil

from tests.support.platform import Platform
from tests.support.processes import Process, free_port, is_alive, wait_until
from tests.support.shifted_clock import ShiftedClock
from tests.upgrade.installs import ROOT
from tests.upgrade.markets import EXCHANGES

_SETTINGS = {
    "RELAY_UP_EXCHANGES": ",".join(EXCHANGES),
    "RELAY_INGESTOR_RAW_DAYS": "3",
    # With the defaults, the last ten minutes would have no final bars, and the day would be verified at 02:00.
    "RELAY_INGESTOR_BAR_SETTLING_SECONDS": json.dumps(dict.fromkeys(EXCHANGES, 30)),
    "RELAY_JOB_MAINTENANCE_OPEN_DAY_HOURS": "0",
    # The other recordings widen the tables that the guides show, whose cells must not wrap.
    "COLUMNS": "1000",
    "MPLBACKEND": "Agg",
}


def pause(seconds: float) -> None:
    """Let time pass. The length of a fault is no condition that could be waited for."""
    threading.Event().wait(max(0, seconds))


def succeeded(done: subprocess.CompletedProcess[str]) -> str:
    """Return the output of a command, which must have ended with 0."""
    output = done.stdout + done.stderr
    assert done.returncode == 0, f"exit code {done.returncode} of {' '.join(map(str, done.args[1:]))[:200]}\n{output}"
    return output


class InstalledPlatform(Platform):
    """It keeps its folder and its ports when it gets another installation."""

    def use(self, environment: Path) -> None:
        self._relay = [str(environment / "bin" / "relay")]
        self.ports["spark_ui"] = free_port()


class Stage:
    """It sets the variables and the current folder of this process, so that everything it starts inherits them.

    Args:
        start_s: what the clock of all started processes shows now.
    """

    def __init__(self, folder: Path, environment: Path, start_s: int) -> None:
        self.folder = folder
        self.data = folder / "data"
        self.environment = environment
        self.platform: InstalledPlatform | None = None
        self._shift_ns = (start_s - int(time.time())) * 10**9
        clock = ShiftedClock(folder, start_s)
        port = free_port()
        self._exchanges_url = f"http://127.0.0.1:{port}"
        for name in [name for name in os.environ if name.startswith(("RELAY_", "PYTHON", "VIRTUAL_ENV"))]:
            del os.environ[name]
        os.environ.update(_SETTINGS | clock.environment | {"RELAY_INGESTOR_SIMULATION_URL": self._exchanges_url})
        # The parts are started with `python -c`, which would import from a checkout in the current folder.
        os.chdir(folder)
        arguments = (port, folder / "stalls.txt", os.getpid())
        command = [sys.executable, "-m", "tests.upgrade.exchanges", *map(str, arguments)]
        self._exchanges = Process(command, log=folder / "exchanges.log", environment={"PYTHONPATH": str(ROOT)})

    def now_ns(self) -> int:
        return time.time_ns() + self._shift_ns

    def start(self) -> None:
        wait_until(self._exchanges_answer, what="the exchanges", deadline_s=120, every_s=0.5)
        self.platform = InstalledPlatform(self.data, is_demo=True, program=self.environment / "bin" / "relay")

    def control(self, route: str, body: object = None, method: str | None = None) -> None:
        """Call a control route of the exchanges."""
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"{self._exchanges_url}/control/{route}", data, method=method)
        urllib.request.urlopen(request, timeout=120).close()

    def run(self, program: str, *arguments: str | Path, cwd: Path | None = None) -> subprocess.CompletedProcess[str]:
        """Run a program of the present installation, as a user of the platform. Its output goes into a log too."""
        ports = self.platform.ports
        client = {
            "RELAY_CONFIG": str(self.data / "run" / "relay.toml"),
            "RELAY_CLIENT_REQUEST_PORT": str(ports["request"]),
            "RELAY_CLIENT_SUBSCRIBE_PORT": str(ports["subscribe"]),
        }
        done = subprocess.run(
            [self.environment / "bin" / program, *arguments],
            cwd=cwd,
            env=os.environ | self.platform.environment | client,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=900,
            check=False,
        )
        with (self.folder / "commands.log").open("a") as log:
            log.write(f"$ {program} {' '.join(map(str, arguments))}\n{done.stdout}{done.stderr}[{done.returncode}]\n\n")
        return done

    def relay(self, *arguments: str | Path) -> str:
        return succeeded(self.run("relay", *arguments))

    def pids(self) -> dict[str, int]:
        parts = self.platform.parts()
        return {name: part["pid"] for name, part in parts.items() if part["pid"] and name != "archive"}

    def recover(self) -> None:
        """Start the platform if it is down, and wait until its parts are ready."""
        if self.platform.process.returncode is None:
            self.platform.wait_ready()
        else:
            self.platform.start()

    def close(self) -> None:
        """End all processes, also those that the supervisor has left."""
        started = psutil.Process().children(recursive=True)
        if self.platform is not None:
            with contextlib.suppress(subprocess.TimeoutExpired):
                self.platform.close()
        self._exchanges.kill()
        for process in started:
            with contextlib.suppress(psutil.NoSuchProcess):
                process.send_signal(signal.SIGKILL)

    def _exchanges_answer(self) -> bool:
        assert self._exchanges.returncode is None, self._exchanges.tail()
        try:
            self.control("health")
        except OSError:
            return False
        return True


def wait_for_end(pids: list[int]) -> None:
    wait_until(lambda: not any(map(is_alive, pids)), what="the parts to end", deadline_s=90, every_s=0.2)


def retried(attempt: Callable[[], object], seconds: float) -> None:
    """Repeat an attempt until it passes. The last failure is raised."""
    end_s = time.monotonic() + seconds
    while time.monotonic() < end_s:
        try:
            attempt()
        except AssertionError:
            pause(15)
        else:
            return
    attempt()
