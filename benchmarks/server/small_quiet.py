"""What does a day of a quiet market cost? Its book has 1,000 levels, and it changes once a minute."""

from __future__ import annotations

from pathlib import Path

from benchmarks.report import Report
from tests.support.exchanges.quiet_market import day_bytes, store_quiet_day
from tests.support.stored.lake import lake_in

__all__ = ["measure"]

_CLOCKS = {"milliseconds": 10**6, "microseconds": 10**3, "nanoseconds": 1}


def measure(report: Report, folder: Path, *, quick: bool) -> None:
    """Add the bytes of a day, for each resolution of an exchange's timestamps."""
    for name, resolution_ns in list(_CLOCKS.items())[: 1 if quick else None]:
        (folder / name).mkdir()
        lake = lake_in(folder / name)
        store_quiet_day(lake, resolution_ns=resolution_ns)
        sizes = day_bytes(lake)
        report.add(f"bytes of a quiet day, in {name}", **sizes)
        report.ratio(f"kB of a quiet day, in {name}", sum(sizes.values()) / 1e3, goal_max=200)
