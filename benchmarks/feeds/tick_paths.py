"""The paths from the rendered exchange to a consumer that ``capacity`` and ``live_latency`` compare."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import psutil

from benchmarks.feeds.rendered_exchange import rendered_exchange
from benchmarks.platform_process import running_platform, status_of
from benchmarks.processes import cpu_seconds, endpoint, peer, running, wait_for
from relay.supervisor.folder.data_folder import read_state

__all__ = ["TickPath"]


class TickPath(ExitStack):
    """An exchange of its own, and the processes behind it.

    Attributes:
        processes: by name; each counts with its children.
        address: where a consumer connects.
    """

    def __init__(self, tickers: int, exchange: str = "benchmarks.feeds.rendered_exchange", *options: str) -> None:
        super().__init__()
        self._folder = Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.exchange = self.enter_context(rendered_exchange(tickers, self._folder, exchange, *options))
        self.processes: dict[str, psutil.Process] = {}
        self.data_folder = self._folder / "data"
        self.ports: dict[str, str] = {}
        self._url = f"ws://127.0.0.1:{self.exchange.port}"
        self.address, self._jobs_port, self._release = f"{self._url}/ws", "", dict[str, str]()

    def start_platform(
        self,
        release: Mapping[str, str] | None = None,
        *,
        spark_workers: int = 0,
        more: Mapping[str, str] | None = None,
        slots: int | None = 0,
    ) -> None:
        """Run ``relay up``: this checkout's, or that which an environment selects.

        Args:
            slots: for live feeds; 0 for one for each market, None for the default.
        """
        self._release = dict(release or {})
        settings = {
            "RELAY_UP_EXCHANGES": '["BINANCE"]',
            "RELAY_INGESTOR_BINANCE_BASE_URL": f"http://127.0.0.1:{self.exchange.port}",
            "RELAY_INGESTOR_BINANCE_SOCKET_URL": self._url,
            **(more or {}),
        }
        if slots is not None:
            settings["RELAY_INGESTOR_OTHER_REALTIME_SLOTS"] = str(slots or len(self.exchange.symbols))
        settings |= {"RELAY_UP_SPARK_WORKERS": str(spark_workers)} if spark_workers else {}
        ports = self.enter_context(running_platform(self.data_folder, release=self._release, settings=settings))
        self.address = f"{ports['request']},{ports['subscribe']}"
        self._jobs_port = ports["history_status"]
        self.ports = ports
        parts = (read_state(self.data_folder) or {})["parts"]
        self.processes |= {p["name"]: psutil.Process(p["pid"]) for p in parts if p["pid"] and p["name"] != "simulation"}

    def start_proxy(self) -> None:
        """Run a plain consumer that publishes through libzmq's proxy."""
        incoming, self.address = endpoint(), endpoint()
        streams = "/".join(f"{symbol.replace('/', '').lower()}@trade" for symbol in self.exchange.symbols)
        feed = [sys.executable, "-m", "benchmarks.feeds.plain_feed", f"{self._url}/stream?streams={streams}", incoming]
        self.processes["gateway"] = self.enter_context(peer("proxy", incoming, self.address, folder=self._folder))
        self.processes["ingestor"] = self.enter_context(running(feed, log=self._folder / "feed.log"))

    @contextmanager
    def consumer(self, kind: str) -> Iterator[None]:
        """Run one of :mod:`benchmarks.feeds.tick_consumers`."""
        script = Path(__file__).with_name("tick_consumers.py")
        with subprocess.Popen(
            [sys.executable, "-P", script, kind, self.address, *self.exchange.symbols],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            env=os.environ | self._release,
        ) as self._consumer:
            self.processes["client"] = psutil.Process(self._consumer.pid)
            wait_for(lambda: self.received()["is_ready"], what=f"the {kind} consumer", within_s=300)
            # Plain sockets and ccxt do not tell when their subscriptions are in effect.
            time.sleep(1)
            yield
            self.exchange.set_rate(0)

    def received(self) -> dict[str, int]:
        """Return the consumer's tick count, and its latency since the last call."""
        print(file=self._consumer.stdin, flush=True)
        return dict(json.loads(next(iter(self._consumer.stdout or ()))))

    def job_counters(self) -> Mapping[str, int] | None:
        """Return the counters of the Spark jobs; None on a path that stores nothing."""
        return status_of(self._jobs_port).get("counters", {}) if self._jobs_port else None

    def ingestor_counters(self) -> Mapping[str, int]:
        """Return the counters of the platform's ingestor."""
        return dict(status_of(self.ports["ingestor_status"]).get("counters", {}))

    def cpu_seconds(self) -> dict[str, float]:
        """Return the CPU time of each process."""
        used = dict.fromkeys(self.processes, 0.0)
        for name, process in self._trees():
            with suppress(psutil.Error):
                used[name] += cpu_seconds(process)
        return used

    def driver_python_seconds(self) -> float:
        """Return the CPU time of the driver's Python process, without its JVM and Spark's workers."""
        return cpu_seconds(self.processes["history"])

    def executor_shares(self) -> dict[str, float]:
        """Return for each job the share of ticks that executors have handled so far."""
        counted = self.job_counters() or {}
        jobs = ("ticks", "bars", "triggers")
        done = {job: [counted.get(f"{job}.ticks.in_{where}", 0) for where in ("executors", "driver")] for job in jobs}
        return {job: round(ticks[0] / sum(ticks), 3) for job, ticks in done.items() if sum(ticks)}

    def memory_mib(self) -> dict[str, int]:
        """Return the proportional set size of each process."""
        used = dict.fromkeys(self.processes, 0)
        for name, process in self._trees():
            with suppress(psutil.Error):
                used[name] += process.memory_full_info().pss >> 20
        return used

    def _trees(self) -> list[tuple[str, psutil.Process]]:
        return [(name, one) for name, top in self.processes.items() for one in (top, *top.children(recursive=True))]
