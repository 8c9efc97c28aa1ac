"""The last day of the system view's graphs, in memory. No I/O."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import pairwise

from pydantic import BaseModel

from relay_client.web.system import SystemReport

__all__ = ["KEPT_SECONDS", "SystemHistory", "SystemPoint"]

KEPT_SECONDS = 86_400
_SPACING_SECONDS = 10
"""The minimum time between samples. Rows are committed in batches, so a rate over less time would fluctuate."""
_POINTS_MAX = 180


class SystemPoint(BaseModel):
    """One point of the system graphs. Rates are means since the previous point, or null if unknown."""

    time: datetime
    messages_per_second: float | None
    rows_per_second: float | None
    disk_used_bytes: int | None
    disk_days_left: float | None
    archive_bytes: int | None
    memory_bytes: int | None


@dataclass(frozen=True, slots=True)
class _Sample:
    time_s: float
    silent: frozenset[str]
    messages: int | None
    rows: int | None
    disk_used_bytes: int | None
    disk_days_left: float | None
    archive_bytes: int | None
    memory_bytes: int | None


class SystemHistory:
    """Turns the counters of successive reports into rates."""

    def __init__(self) -> None:
        self._samples: deque[_Sample] = deque(maxlen=KEPT_SECONDS // _SPACING_SECONDS)

    def add(self, report: SystemReport, now_s: float) -> None:
        """Keep a report's figures, unless the last ones are only seconds old."""
        while self._samples and self._samples[-1].time_s > now_s:
            # The clock was set back.
            self._samples.pop()
        if self._samples and now_s - self._samples[-1].time_s < _SPACING_SECONDS:
            return
        disk = report.disk
        silent = frozenset(one.name for one in report.processes if one.health == "no answer")
        used_bytes = disk.total_bytes - disk.free_bytes if disk else None
        days_left = disk.days_left if disk else None
        sizes = (used_bytes, days_left, report.archive_bytes, report.memory_bytes)
        self._samples.append(_Sample(now_s, silent, report.messages, report.rows, *sizes))

    def points(self, seconds: int, now_s: float) -> list[SystemPoint]:
        """Return the graph points of the last ``seconds``, oldest first."""
        chosen: list[_Sample] = []
        for sample in reversed(self._samples):
            if sample.time_s < now_s - seconds:
                break
            if not chosen or chosen[-1].time_s - sample.time_s >= seconds / _POINTS_MAX:
                chosen.append(sample)
        return [_samples_to_point(before, sample) for before, sample in pairwise(reversed(chosen))]


def _samples_to_point(before: _Sample, sample: _Sample) -> SystemPoint:
    def rate(old: int | None, new: int | None) -> float | None:
        # The counters are sums over the processes that answered, so there is no rate if one has restarted or a
        # different set has answered.
        if old is None or new is None or new < old or before.silent != sample.silent:
            return None
        return (new - old) / (sample.time_s - before.time_s)

    return SystemPoint(
        time=datetime.fromtimestamp(sample.time_s, UTC),
        messages_per_second=rate(before.messages, sample.messages),
        rows_per_second=rate(before.rows, sample.rows),
        disk_used_bytes=sample.disk_used_bytes,
        disk_days_left=sample.disk_days_left,
        archive_bytes=sample.archive_bytes,
        memory_bytes=sample.memory_bytes,
    )
