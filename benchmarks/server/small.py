"""What does the platform need of a small server?

Each part is a module with ``measure(report, folder, quick=)``, and gets an empty folder. ``SMALL_PARTS`` selects
among ``files``, ``quiet``, ``start``, ``memory`` and ``backlog``.
"""

from __future__ import annotations

import os
import tempfile
from pathlib import Path

from benchmarks.report import Report
from benchmarks.server import small_backlog, small_files, small_memory, small_quiet, small_start

__all__ = ["run"]

_PARTS = {
    "files": small_files,
    "quiet": small_quiet,
    "start": small_start,
    "memory": small_memory,
    "backlog": small_backlog,
}


def run(*, quick: bool) -> Report:
    """Measure all parts."""
    report = Report(
        "small",
        question="What does the platform need of a small server?",
        layout="files: the tables' code and the SDK in this process; the others: relay up, told that it has 2 GB",
        durability="every file is synced before its commit",
    )
    for name in os.environ.get("SMALL_PARTS", " ".join(_PARTS)).split():
        with tempfile.TemporaryDirectory() as folder:
            _PARTS[name].measure(report, Path(folder), quick=quick)
    return report
