"""How fast is a large CSV of trades read, and does the memory of an import grow with its size?"""

from __future__ import annotations

import contextlib
import os
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

import numpy as np
import psutil
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.csv as arrow_csv

from benchmarks.report import Report
from relay.files.reader import MarketFile
from relay.model.tickers import parse_ticker
from relay.supervisor.planning.plan import RELAY

__all__ = ["run"]

_TICKER = "BTC/USDT.BINANCE"


def run(*, quick: bool) -> Report:
    """Read the large file in turns with pyarrow, then import a small and the large one."""
    small = 10_000 if quick else 1_000_000
    report = Report(
        "import_files",
        "How long does reading ten million trades take against pyarrow.csv, and how does an import's memory grow?",
        layout="a Binance trades dump in the page cache; memory is the PSS of `relay import` and all its children",
        durability="imports are synced and committed",
    )
    with tempfile.TemporaryDirectory() as folder:
        paths = {count: _write(Path(folder, f"{count}.csv"), count) for count in (small, 10 * small)}
        _compare_reads(report, paths[10 * small], 10 * small)
        for flag in ("--no-spark",) if quick else ("--no-spark", "--spark"):
            peaks = [_import(report, path, count, flag) for count, path in paths.items()]
            report.ratio(f"memory_growth{flag.replace('-', '_')[1:]}", peaks[1] / peaks[0], goal_max=1.5)
    return report


def _write(path: Path, count: int) -> Path:
    random = np.random.default_rng(1)

    def text(units: np.ndarray) -> pa.Array:
        return pc.binary_replace_slice(pc.ascii_lpad(pa.array(units).cast(pa.string()), 9, "0"), -8, -8, ".")

    with path.open("wb") as file:
        for start in range(0, count, 500_000):
            ids = np.arange(start, min(count, start + 500_000))
            cents, size = 4_000_000 + random.integers(0, 50_000, len(ids)), random.integers(1, 100_000, len(ids))
            numbers = [text(units) for units in (cents * 10**6, size * 1_000, cents * size * 10)]
            columns = [ids + 3 * 10**9, *numbers, 1_704_067_200_000 + ids * 50, size % 2 == 0, size > 0]
            options = arrow_csv.WriteOptions(include_header=False, quoting_style="none")
            arrow_csv.write_csv(pa.table(columns, names=list("abcdefg")), file, options)
    return path


def _compare_reads(report: Report, path: Path, count: int) -> None:
    readers = {
        "pyarrow.csv": lambda: len(arrow_csv.read_csv(path, arrow_csv.ReadOptions(autogenerate_column_names=True))),
        "our reader": lambda: sum(map(len, MarketFile(path, parse_ticker(_TICKER)).batches())),
    }
    taken: dict[str, list[float]] = {name: [] for name in readers}
    for _ in range(3):
        for name, read in readers.items():
            started = time.perf_counter()
            if read() != count:  # type: ignore[no-untyped-call, unused-ignore]
                raise RuntimeError(f"{name} did not return {count} rows")
            taken[name].append(time.perf_counter() - started)
    theirs, ours = map(statistics.median, taken.values())
    report.add("pyarrow.csv", seconds=round(theirs, 2))
    report.add("our reader", seconds=round(ours, 2))
    report.ratio("read_to_pyarrow", ours / theirs, goal_max=3)


def _import(report: Report, path: Path, count: int, flag: str) -> int:
    with tempfile.TemporaryDirectory() as lake:
        where = {
            "RELAY_JOB_CATALOG_URI": f"sqlite:///{lake}/catalog.db",
            "RELAY_JOB_WAREHOUSE": f"file://{lake}/tables",
        }
        started, peak = time.perf_counter(), 0
        command = [*RELAY, "import", str(path), "--ticker", _TICKER, flag]
        with psutil.Popen(command, env=os.environ | where, stdout=subprocess.PIPE, text=True) as process:
            while process.poll() is None:
                with contextlib.suppress(psutil.Error):
                    family = (process, *process.children(recursive=True))
                    peak = max(peak, sum(one.memory_full_info().pss for one in family))
                time.sleep(0.1)
            if f"{count} added" not in process.communicate()[0]:
                raise RuntimeError(f"the import of {count} rows failed")
    report.add(f"import {count} {flag}", seconds=round(time.perf_counter() - started, 1), peak_mebibytes=peak >> 20)
    return peak
