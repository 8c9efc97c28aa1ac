"""How much memory and disk does a steady recording take on a machine of 2 GB?"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from statistics import median

from benchmarks.report import Report
from benchmarks.server.small_server import Sample, SmallServer, recording

__all__ = ["measure"]

_HOUR_S = 3_600
_OVERTIME_S = 30 * 60
_QUICK = {"RELAY_JOB_MAINTENANCE_EXPIRY_SECONDS": "20", "RELAY_JOB_MAINTENANCE_COMPACTION_SECONDS": "20"}


def measure(report: Report, folder: Path, *, quick: bool) -> None:  # noqa: ARG001 - the path has a folder of its own
    """Record for 70 minutes, and on until the hour in which that began has ended and was compacted."""
    steady_s = 60 if quick else 70 * 60
    with recording(report, "memory", _QUICK if quick else None) as server:
        end_s = time.monotonic() + steady_s
        time.sleep(0 if quick else _HOUR_S - time.time() % _HOUR_S)
        is_compacted = _await_compaction(server, until_s=end_s + _OVERTIME_S)
        time.sleep(max(0, end_s - time.monotonic()))
        samples = list(server.samples)
        highest = server.highest()
        report.add("MiB while recording, at the highest sample", **highest.rounded())
        report.ratio("GiB while recording, at the highest sample", highest.total_gib(), goal_max=1.2)
        report.ratio("GiB while recording, median", median(map(Sample.total_gib, samples)))
        last = [one for one in samples if one.at_s > samples[-1].at_s - (20 if quick else 30 * 60)]
        growth = _growth([one.pss_mib for one in last])
        report.add("growth in percent", **growth)
        report.add("the same without mapped files", **_growth([one.anonymous_mib for one in last]))
        report.ratio("growth of any process, in percent", max(growth.values()), goal_max=2)
        report.ratio("folder to its budget", server.budget_share(), goal_max=1)
        report.notes["a whole compaction was sampled"] = is_compacted
        report.notes["rows that compaction has rewritten"] = server.counter("maintenance.rows.rewritten")


def _await_compaction(server: SmallServer, *, until_s: float) -> bool:
    """Wait for the end of a compaction that begins from now on; return whether it came."""
    begun = server.counter("maintenance.compactions.begun")
    while time.monotonic() < until_s:
        if server.counter("maintenance.compactions.ended") > begun:
            return True
        time.sleep(5)
    return False


def _growth(samples: Sequence[Mapping[str, float]]) -> dict[str, float]:
    """Return the percent from the median of the first third to that of the last, for each process that lasts."""
    third = len(samples) // 3
    growth = {}
    for name in sorted({name for one in samples for name in one}):
        earlier = median(one.get(name, 0) for one in samples[:third])
        later = median(one.get(name, 0) for one in samples[-third:])
        if later:
            growth[name] = round(100 * (later / max(earlier, 1) - 1), 1)
    return growth
