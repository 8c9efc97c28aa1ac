"""How much memory does a machine of 2 GB need while the jobs catch up, and a client reads what they store?"""

from __future__ import annotations

import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

import psutil

from benchmarks.report import Report
from benchmarks.server.small_server import SmallServer, recording

__all__ = ["measure"]

_READ_BACKLOG = """
import sys
from relay_client import Client

request_port, subscribe_port, start, end = map(int, sys.argv[1:5])
with Client(request_port=request_port, subscribe_port=subscribe_port) as client:
    topics = (f"{symbol}.BINANCE|{kind}" for symbol in sys.argv[5:] for kind in ("tick", "quote", "book"))
    reads = (client.batches(topic, start=start, end=end, unit="s", timeout=600) for topic in topics)
    print(sum(len(batch) for read in reads for batch in read))
"""
_CATCH_UP_S = 3_600
_FAILED_READS_MAX = 3


def measure(report: Report, folder: Path, *, quick: bool) -> None:  # noqa: ARG001 - the path has a folder of its own
    """Stop the jobs for 20 minutes, and read that time while they catch up."""
    with recording(report, "backlog") as server:
        time.sleep(10 if quick else 60)
        _catch_up_and_read(report, server, 20 if quick else 20 * 60)
        highest = server.highest()
        report.add("MiB at the peak", **highest.rounded())
        report.ratio("GiB at the peak, with the client", highest.total_gib(), goal_max=1.6)
        report.ratio("folder to its budget, with the backlog", server.budget_share(), goal_max=1)


def _catch_up_and_read(report: Report, server: SmallServer, backlog_s: int) -> None:
    """The client reads again and again, the last time after the jobs have caught up."""
    path = server.path
    before = path.ask("truth")["sent"]
    start_s = int(time.time())
    _suspend(path.processes["history"], backlog_s)
    sent = path.ask("truth")["sent"]
    report.notes["messages of the backlog"] = sum(sent[kind][0] - before[kind][0] for kind in sent)
    deadline_s = time.monotonic() + _CATCH_UP_S
    failures = 0
    whole_rows = None
    while whole_rows is None and failures < _FAILED_READS_MAX and time.monotonic() < deadline_s:
        has_caught_up = server.has_stored(sent)
        rows = _read(server, start_s, start_s + backlog_s)
        sys.stderr.write(f"the client has read {rows} rows; the jobs had caught up before: {has_caught_up}\n")
        if rows is None:
            failures += 1
        elif has_caught_up:
            whole_rows = rows
    report.notes["rows that the client has read"] = whole_rows or "it has never read the whole backlog"
    report.ratio("failed reads of the backlog", failures, goal_max=0)


def _suspend(jobs: psutil.Process, seconds: int) -> None:
    processes = [jobs, *jobs.children(recursive=True)]
    try:
        for process in processes:
            with suppress(psutil.NoSuchProcess):
                process.suspend()
        time.sleep(seconds)
    finally:
        for process in processes:
            with suppress(psutil.NoSuchProcess):
                process.resume()


def _read(server: SmallServer, start_s: int, end_s: int) -> int | None:
    """Return how many rows a client has read; None if it has failed."""
    arguments = [*server.path.address.split(","), str(start_s), str(end_s), *server.path.exchange.symbols]
    with subprocess.Popen([sys.executable, "-c", _READ_BACKLOG, *arguments], stdout=subprocess.PIPE) as client:
        server.others["client"] = client.pid
        output = client.communicate()[0]
    del server.others["client"]
    return None if client.returncode else int(output)
