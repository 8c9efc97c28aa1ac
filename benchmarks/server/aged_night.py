"""One night of a folder, in the process that the jobs would start for it. Part of ``aged``."""

from __future__ import annotations

import os
import resource
import time
from collections.abc import Mapping
from contextlib import closing, suppress
from pathlib import Path
from typing import NamedTuple
from unittest.mock import patch

import psutil

from relay.observability import Counters
from spark_jobs.runtime.settings import JobSettings
from spark_jobs.verify.daily import DailyVerification

__all__ = ["Cost", "peak_mib", "run_night"]

_DAY_S = 86_400


class Cost(NamedTuple):
    cpu_s: float
    peak_mib: float


def run_night(
    settings: JobSettings, day: int, environment: Mapping[str, str], counted: dict[str, int] | None = None
) -> Cost:
    """Run the night that follows a day since 1970. Its process is entered in ``counted``."""
    now_s = (day + 1) * _DAY_S + settings.maintenance_open_day_hours * 3_600
    counters = Counters()
    others = psutil.Process().children()
    before_s = _cpu_of_ended_children()
    highest_mib = 0.0
    with closing(DailyVerification(settings, counters, now_s=now_s - 3_600)) as daily:
        with patch.dict(os.environ, environment):
            daily.poll(now_s)
        [night] = set(psutil.Process().children()) - set(others)
        if counted is not None:
            counted["night"] = night.pid
        while not (daily.warnings or counters.get("maintenance.verifications")):
            time.sleep(0.1)
            highest_mib = max(highest_mib, peak_mib(night.pid))
        if daily.warnings:
            raise RuntimeError(f"the night has failed: {daily.warnings}")
    return Cost(_cpu_of_ended_children() - before_s, highest_mib)


def peak_mib(pid: int) -> float:
    """Return the most that a process has had resident; 0 once it has ended."""
    with suppress(OSError, IndexError):
        return int(Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0]) / 1024
    return 0.0


def _cpu_of_ended_children() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime
