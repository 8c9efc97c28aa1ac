"""A recording on a machine of 2 GB, and samples of its memory and its folder."""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

import psutil

from benchmarks.feeds.recorder_path import RecorderPath
from benchmarks.report import Report
from relay.disk.usage import folder_sizes
from relay.supervisor.folder.data_folder import read_state
from relay.supervisor.part import part_title

__all__ = ["TABLES", "Sample", "SmallServer", "recording"]

TABLES = {"tick": "ticks", "quote": "quotes", "book": "books"}
_MARKETS = 100
_RATE = 2_000
_TABLE_BYTES_A_MESSAGE = 28
"""With their metadata and replaced files. The budget is about twice the tables' folder after 70 minutes."""
_BUDGET_BYTES = 2 * _TABLE_BYTES_A_MESSAGE * _RATE * 70 * 60
_DISK_EVERY = 10
_PROGRESS_EVERY = 120
_LAST_ROWS_S = 300


class Sample(NamedTuple):
    """The memory of each process at a monotonic time.

    Attributes:
        anonymous_mib: the part without mapped files, whose share changes with the machine's other programs.
    """

    at_s: float
    pss_mib: dict[str, float]
    anonymous_mib: dict[str, float]

    def total_gib(self) -> float:
        return sum(self.pss_mib.values()) / 1024

    def rounded(self) -> dict[str, int]:
        return {name: round(size) for name, size in self.pss_mib.items()}


class SmallServer:
    """Samples every process once a second, and the folder without its reserve.

    Attributes:
        others: the ids of processes that count besides the platform's.
    """

    def __init__(self, path: RecorderPath) -> None:
        self.path = path
        self.others: dict[str, int] = {}
        self.samples: list[Sample] = []
        self._supervisor = path.processes["manager"].ppid()
        self._folders: list[Mapping[str, int]] = []
        self._closing = threading.Event()

    @contextmanager
    def sampling(self) -> Iterator[None]:
        with ThreadPoolExecutor(1) as pool:
            sampled = pool.submit(self._run)
            try:
                yield
            finally:
                self._closing.set()
                sampled.result()

    def highest(self) -> Sample:
        return max(self.samples, key=Sample.total_gib)

    def budget_share(self) -> float:
        """Return the largest size of the folder, as a share of its budget."""
        return max(sum(sizes.values()) for sizes in self._folders) / _BUDGET_BYTES

    def counter(self, name: str) -> int:
        return (self.path.job_counters() or {}).get(name, 0)

    def has_stored(self, sent: Mapping[str, list[int]]) -> bool:
        """Return whether each table has got as many rows as the exchange had sent at some time."""
        return all(self.counter(f"{table}.rows") >= sent[kind][0] for kind, table in TABLES.items())

    def _run(self) -> None:
        while not self._closing.wait(1 - time.time() % 1):
            self.samples.append(self._sample())
            if len(self.samples) % _DISK_EVERY == 1:
                self._folders.append(folder_sizes(self.path.data_folder))
            if len(self.samples) % _PROGRESS_EVERY == 0:
                self._write_progress()

    def _write_progress(self) -> None:
        last = self.samples[-1]
        megabytes = {name: size // 10**6 for name, size in self._folders[-1].items() if size >= 10**6}
        sys.stderr.write(
            f"minute {(last.at_s - self.samples[0].at_s) / 60:.0f}: {last.total_gib():.3f} GiB, at most "
            f"{self.highest().total_gib():.3f}, MiB {last.rounded()}; "
            f"at most {self.budget_share():.2f} of the budget, MB {megabytes}\n"
        )

    def _sample(self) -> Sample:
        sample = Sample(time.monotonic(), {}, {})
        for name, pid in self._processes():
            with suppress(OSError, KeyError):
                lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()[1:]
                mebibytes = {field: int(size) / 1024 for field, size, _ in map(str.split, lines)}
                sample.pss_mib[name] = sample.pss_mib.get(name, 0) + mebibytes["Pss:"]
                sample.anonymous_mib[name] = sample.anonymous_mib.get(name, 0) + mebibytes["Pss_Anon:"]
        return sample

    def _processes(self) -> Iterator[tuple[str, int]]:
        yield "supervisor", self._supervisor
        yield from self.others.copy().items()
        for part in (read_state(self.path.data_folder) or {})["parts"]:
            if not part["pid"]:
                continue
            title = part_title(part["name"])
            yield title, part["pid"]
            with suppress(psutil.Error):
                for child in psutil.Process(part["pid"]).children(recursive=True):
                    with suppress(psutil.Error):
                        if not _is_being_started(child):
                            yield f"{title}/{child.name()}", child.pid


@contextmanager
def recording(report: Report, part: str, settings: Mapping[str, str] | None = None) -> Iterator[SmallServer]:
    """Record and sample during a block. Then compare the tables with what was sent."""
    limits = {"RELAY_UP_MEMORY_MEBIBYTES": "2048", "RELAY_UP_DISK_BUDGET_GIGABYTES": str(_BUDGET_BYTES / 1e9)}
    with RecorderPath(_MARKETS) as path:
        path.start(more={**limits, **(settings or {})})
        server = SmallServer(path)
        before = path.ask("truth")["sent"]
        began_ns = time.time_ns()
        with server.sampling():
            path.exchange.set_rate(_RATE)
            yield server
        sys.stderr.write(f"before the check of the tables: {report.rows} {report.ratios}\n")
        path.exchange.set_rate(0)
        sent = path.ask("truth")["sent"]
        deadline_s = time.monotonic() + _LAST_ROWS_S
        while not server.has_stored(sent) and time.monotonic() < deadline_s:
            time.sleep(1)
        table_bytes = sum(file.file_size_in_bytes for kind in TABLES for file in path.files_of(kind))
        parts = (read_state(path.data_folder) or {})["parts"]
        report.notes[f"{part}: budget to the tables' current files"] = round(_BUDGET_BYTES / table_bytes, 2)
        lake_bytes = folder_sizes(path.data_folder)["lake"]
        report.notes[f"{part}: budget to the tables' folder"] = round(_BUDGET_BYTES / lake_bytes, 2)
        report.notes[f"{part}: processes that died"] = sum(one["deaths"] for one in parts)
        report.notes[f"{part}: the tables against what was sent"] = path.difference(before, began_ns) or "equal"


def _is_being_started(child: psutil.Process) -> bool:
    """Between vfork and exec, a child of Java shows its parent's memory as its own."""
    program = child.exe()
    return Path(program).name == "java" and program == psutil.Process(child.ppid()).exe()
