"""What does the platform need of a small server?

Each part is a module with ``measure(report, folder, quick=)``, and gets an empty folder.
"""

from __future__ import annotations

import tempfile
from pathlib import Path

from benchmarks import small_files, small_quiet
from benchmarks.report import Report

__all__ = ["run"]

_PARTS = (small_files, small_quiet)


def run(*, quick: bool) -> Report:
    """Measure all parts."""
    report = Report(
        "small",
        question="What does the platform need of a small server?",
        layout="the tables' code and the SDK in this process; a gateway that names the tables",
        durability="every file is synced before its commit",
    )
    for part in _PARTS:
        with tempfile.TemporaryDirectory() as folder:
            part.measure(report, Path(folder), quick=quick)
    return report
