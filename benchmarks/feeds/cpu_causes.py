"""Attributes the CPU time of Python processes to causes, by sampling their stacks with py-spy."""

from __future__ import annotations

import re
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil

from benchmarks.processes import ROOT

__all__ = ["sampled_causes"]

_SAMPLER = "py-spy==0.4.4"
_SAMPLES_A_SECOND = 7
"""A prime, so that the samples do not fall in step with the platform's timers."""
_SAMPLED = ("ingestor", "manager", "history")
_CAUSES = {
    "status pages": r"observability/status|socketserver",
    "witnesses and polls": r"witness|best_prices|_poll_all",
    "heartbeats": r"ingestors/.*/heartbeats\.py",
    "flushes and acknowledgements": r"_flush \(|forwarder\.py|kafka_producer",
    "snapshots of books": r"_fetch_snapshot",
    "sockets, lanes and raw messages": r"live_socket|frame_splitter|backlog\.py|ingestors/(raw|captures)/",
    "the event loop and TLS": r"asyncio/runners\.py\) \d+$",
    "fetches": r"/(past|fetch|fetches|history)/|job_runner",
    "comparing recordings with tables": r"recorder\.py|manager/recordings/|lookups\.py",
    "compaction and expiry": r"maintenance|upkeep/",
    "sinks": r"spark_jobs/sink/",
    "bars and triggers": r"spark_jobs/(bars|triggers)/",
    "reading the log": r"topic_reader|eventlog/",
    "leases": r"worker\.py|broker\.py|manager/work\.py",
    "timers of connections": r"connections\.py",
}
"""The first pattern that a stack matches names its cause. They also match the files of the compared release."""
_STACK = re.compile(r"thread \((\d+)\).* (\d+)")
"""A thread, its frames and a count. A stack that changed while it was read can be garbled, and is skipped."""


@contextmanager
def sampled_causes(
    processes: Mapping[str, psutil.Process], folder: Path, seconds: int
) -> Iterator[dict[str, dict[str, float]]]:
    """Yield a dictionary that has the CPU seconds of each process by cause once ``seconds`` have passed.

    Each thread's measured time is divided by the shares of its samples. The stacks stay in ``folder``.
    """
    folder.mkdir(parents=True, exist_ok=True)
    sampled = {name: process for name, process in processes.items() if name.startswith(_SAMPLED)}
    options = ["--nonblocking", "--threads", "--full-filenames", "--nolineno", "--format=raw"]
    command = [_sampler(), "record", *options, f"--rate={_SAMPLES_A_SECOND}", f"--duration={seconds}"]
    before = {name: _thread_seconds(process) for name, process in sampled.items()}
    samplers = [
        subprocess.Popen([*command, f"--pid={process.pid}", f"--output={folder / name}"], stdout=subprocess.DEVNULL)
        for name, process in sampled.items()
    ]
    causes: dict[str, dict[str, float]] = {}
    try:
        yield causes
        used = {name: _thread_seconds(process) for name, process in sampled.items()}
    finally:
        for sampler in samplers:
            sampler.wait()
    for name, threads in used.items():
        grown = {thread: seconds - before[name].get(thread, 0) for thread, seconds in threads.items()}
        causes[name] = _by_cause(grown, folder / name)


def _sampler() -> str:
    folder = ROOT / ".cache" / "py-spy"
    if not folder.exists():
        uv = str(Path(sys.executable).with_name("uv"))
        command = [uv, "pip", "install", "-q", f"--python={sys.executable}", f"--target={folder}", _SAMPLER]
        subprocess.run(command, check=True)
    return str(folder / "bin" / "py-spy")


def _thread_seconds(process: psutil.Process) -> dict[int, float]:
    return {thread.id: thread.user_time + thread.system_time for thread in process.threads()}


def _by_cause(threads: Mapping[int, float], stacks: Path) -> dict[str, float]:
    samples: dict[int, Counter[str]] = {}
    # There is no file where the system does not let one process read another's memory.
    with suppress(FileNotFoundError):
        for line in stacks.read_text(errors="replace").splitlines():
            if stack := _STACK.fullmatch(line):
                cause = next((cause for cause, pattern in _CAUSES.items() if re.search(pattern, line)), "other Python")
                samples.setdefault(int(stack[1]), Counter())[cause] += int(stack[2])
    found: dict[str, float] = {}
    for number, seconds in threads.items():
        own = samples.get(number, Counter(["threads without samples"]))
        for cause, count in own.items():
            found[cause] = found.get(cause, 0) + seconds * count / own.total()
    return dict(sorted(found.items(), key=lambda item: -item[1]))
