"""Do the night, maintenance, the lists and the page fit a machine of 2 GB after a year of recording?

``AGED_PARTS`` selects among the parts, and ``AGED_FOLDER`` keeps the built folders for later runs.
"""

from __future__ import annotations

import os
import sys
import tempfile
import time
from dataclasses import replace
from pathlib import Path

from benchmarks.report import Report
from benchmarks.server.aged_folder import AgedFolder
from benchmarks.server.aged_markets import DAY_NS, PROFILES, Profile
from benchmarks.server.aged_night import Cost
from benchmarks.server.aged_platform import recording
from benchmarks.server.aged_work import costs_of_work

__all__ = ["run"]

_PARTS = ("work", "night", "start", "lists", "night-a", "page", "night-b")
_WITH_GOALS = ("start", "maintenance", "night")


def run(*, quick: bool) -> Report:
    """Build the folders that are lacking, and measure the chosen parts."""
    parts = set(os.environ.get("AGED_PARTS", ",".join(_PARTS)).split(","))
    if unknown := parts.difference(_PARTS):
        raise ValueError(f"expected AGED_PARTS out of {', '.join(_PARTS)}, got {', '.join(sorted(unknown))}")
    report = Report(
        "aged",
        str(__doc__).splitlines()[0],
        layout="relay up with the sizes for 2 GB, which records the mixed exchange; the night in its own process",
        durability="every measured commit is synced",
    )
    with tempfile.TemporaryDirectory() as temporary:
        root = Path(os.environ.get("AGED_FOLDER", temporary), "quick" if quick else "").resolve()
        profiles = map(_shortened, PROFILES) if quick else PROFILES
        many, busy = (AgedFolder(root, _today_of(root), one, 40 if quick else 365) for one in profiles)
        young = replace(many, days=10 if quick else 30)
        try:
            _measure_ages(report, parts, young, many)
            _measure_many(report, parts, young, many)
            _measure_busy(report, parts, busy, len(many.profile.markets))
        except BaseException:
            sys.stderr.write("\n".join([*report.lines(), ""]))
            raise
    return report


def _measure_ages(report: Report, parts: set[str], young: AgedFolder, old: AgedFolder) -> None:
    if parts.isdisjoint({"work", "night"}):
        return
    costs = []
    for folder in (young, old):
        folder.restore()
        night = {"night": folder.night(folder.old_days.stop)} if "night" in parts else {}
        costs.append(night | (costs_of_work(folder) if "work" in parts else {}))
    for case in costs[0]:
        _compare(report, case, {young.days: costs[0][case], old.days: costs[1][case]})


def _measure_many(report: Report, parts: set[str], young: AgedFolder, old: AgedFolder) -> None:
    if parts.isdisjoint({"start", "lists", "night-a"}):
        return
    markets = len(old.profile.markets)
    with recording(old, markets) as platform:
        platform.record_since_first_day()
        if "night-a" in parts:
            platform.measure_nights(report)
        with_holes = platform.seconds_of_lists() if "lists" in parts else {}
    if "start" in parts:
        with recording(young, markets) as other:
            _compare(report, "start", {young.days: other.start, old.days: platform.start})
    if "lists" in parts:
        with recording(replace(old, has_holes=False), markets) as other:
            other.record_since_first_day()
            for command, seconds in other.seconds_of_lists().items():
                report.add(command, with_holes_s=with_holes[command], without_s=seconds)
                report.ratio(f"{command}: with holes", with_holes[command] / seconds, goal_max=1.5)


def _measure_busy(report: Report, parts: set[str], folder: AgedFolder, markets: int) -> None:
    """The mixed exchange has no such book, so the platform records the many markets here too."""
    if parts.isdisjoint({"page", "night-b"}):
        return
    with recording(folder, markets) as platform:
        if "page" in parts:
            platform.measure_page(report)
        if "night-b" in parts:
            platform.measure_nights(report)


def _compare(report: Report, case: str, by_days: dict[int, Cost]) -> None:
    for days, cost in by_days.items():
        report.add(f"{case}, {days} days", **cost._asdict())
    young, old = by_days.values()
    has_goal = case in _WITH_GOALS
    report.ratio(f"{case}: CPU", old.cpu_s / young.cpu_s, goal_max=1.3 if has_goal else None)
    report.ratio(f"{case}: memory", old.peak_mib / young.peak_mib, goal_max=1.1 if has_goal else None)


def _shortened(profile: Profile) -> Profile:
    return profile._replace(
        markets=profile.markets[-3:], files_a_day=dict.fromkeys(profile.files_a_day, 3), minutes=(6, 9)
    )


def _today_of(root: Path) -> int:
    """Return the day on which the first of the kept folders was built."""
    note = root / "today"
    if not note.exists():
        root.mkdir(parents=True, exist_ok=True)
        note.write_text(str(time.time_ns() // DAY_NS))
    return int(note.read_text())
