"""How do the time and memory of reads and commits grow with ten times the stored history?"""

from __future__ import annotations

import statistics
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path

import pyarrow as pa

from benchmarks.bars import BASE_NS, MINUTE_NS, bar_rows
from benchmarks.report import Report
from relay.model.ranges import Range
from relay.tables import TableSettings
from relay.tables.offsets import SourceOffsets
from relay.tables.reader import open_tables
from relay.tables.schema import COVERAGE_TABLE
from relay.tables.writer import open_writable_tables
from tests.support.client_world import coverage_rows

__all__ = ["run"]

_REACHED = SourceOffsets("history", "bench", "bench")
_TICKER = "C0/USDT.BINANCE"
_DAY = 1_440


def run(*, quick: bool) -> Report:
    """Do the same work on one million stored bars and on ten million, each in a new process."""
    report = Report(
        "history_scale",
        str(__doc__),
        layout="10 and 100 tickers, one commit each, without maintenance; a warm page cache",
        durability="commits are visible in the catalog",
    )
    found, bars = [], 2_000 if quick else 100_000
    for tickers in (1, 10) if quick else (10, 100):
        with tempfile.TemporaryDirectory() as folder, ProcessPoolExecutor(1, get_context("spawn")) as process:
            where = TableSettings(f"sqlite:///{folder}/catalog.db", f"file://{folder}/warehouse")
            store = _writer(where)
            for number in range(tickers):
                store(f"C{number}/USDT.BINANCE", 0, bars)
            found.append(process.submit(_measure, where, bars).result())
        report.add(f"{tickers * bars:,} bars stored", **found[-1])
    for name in found[0]:
        report.ratio(f"{name}_to_a_tenth", found[1][name] / found[0][name], goal_max=10)
    return report


def _minutes(first: int, count: int) -> Range:
    return Range(BASE_NS + first * MINUTE_NS, BASE_NS + (first + count) * MINUTE_NS)


def _writer(where: TableSettings) -> Callable[[str, int, int], None]:
    tables = open_writable_tables(where)

    def store(ticker: str, first: int, count: int) -> None:
        tables.merge_bars(bar_rows(count, first=first, ticker=ticker), reached=_REACHED, batch_id=0)
        covered = coverage_rows([_minutes(first, count)])
        covered = pa.Table.from_pylist([covered.to_pylist()[0] | {"ticker": ticker}], covered.schema)
        tables.append(COVERAGE_TABLE, covered, reached=_REACHED, batch_id=0)

    return store


def _measure(where: TableSettings, bars: int) -> dict[str, float]:
    """Every read follows a commit, so no cache holds its answer."""
    store, tables, rounds = _writer(where), open_tables(where), []
    for first in range(bars, bars + 9 * _DAY, _DAY):
        began = time.perf_counter()
        store(_TICKER, first, _DAY)
        committed = time.perf_counter()
        day = _minutes(first - _DAY // 2, _DAY)
        if tables.coverage(_TICKER, 60, within=day) != [day] or len(tables.read_bars(_TICKER, 60, within=day)) != _DAY:
            raise RuntimeError("expected a whole day of bars")
        rounds.append((committed - began, time.perf_counter() - committed))
    commit_ms, read_ms = (1000 * statistics.median(times) for times in zip(*rounds, strict=True))
    peak_mib = int(Path("/proc/self/status").read_text().partition("VmHWM:")[2].split()[0]) // 1024
    return {"commit_a_day_ms": commit_ms, "read_a_day_ms": read_ms, "peak_mib": peak_mib}
