"""Do recording, reading, listing and deleting cost as much after a year as after a month?

Each piece of work runs in a new process, so nothing is cached. Its CPU time is taken after the imports, which would
hide the difference. The Data view of the page makes the same call as ``relay data list``.
"""

from __future__ import annotations

import multiprocessing
import resource
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple
from unittest.mock import patch

from benchmarks.aged_folder import DAY_NS, HOUR_NS, NOW_NS, AgedFolder
from benchmarks.report import Report
from relay.protocol.kinds.registry import KINDS, TICK
from relay.protocol.ranges import Range
from relay.tables.offsets import SourceOffsets
from relay.tables.port import FeedRange, SeriesRange
from relay.tables.reader import open_tables
from relay.tables.rows.deleted import Deletion
from relay.tables.storage.files import SyncedFileIO
from relay.tables.upkeep.deletion import TableDeleter
from relay.tables.writer import open_writable_tables
from relay_client.history.tick_flows import read_measured
from spark_jobs.maintenance.runner import MaintenanceWork
from tests.support.feed_rows import FEEDS, SECOND_NS, archive, bar_rows

__all__ = ["run"]

_LIVE_NUMBER = 10**6
_SERIES_FOLDERS = tuple(f"/{name}/data/" for name in ("ohlc", *(KINDS[kind].storage.table for kind in FEEDS)))
Work = Callable[[AgedFolder, int], Callable[[], object]]
"""Prepares a piece of work for a folder and a round, and returns the part that is measured."""


class _Cost(NamedTuple):
    cpu_s: float
    peak_mib: float
    series_files: int


def run(*, quick: bool) -> Report:
    """Build both folders, and measure each piece of work in turn on both."""
    report = Report(
        "aged",
        str(__doc__).splitlines()[0],
        layout="the reads of the manager and the SDK, and the writes of the jobs, each in a process of its own",
        durability="every measured commit is synced",
    )
    context = multiprocessing.get_context("forkserver")
    context.set_forkserver_preload([__name__])
    with tempfile.TemporaryDirectory() as name, ProcessPoolExecutor(2, context, max_tasks_per_child=1) as pool:
        ages = (5, 20) if quick else (30, 365)
        folders = [AgedFolder(Path(name, str(days)), days, 20 if quick else 300) for days in ages]
        list(pool.map(AgedFolder.create, folders))
        feeds = [pool.submit(folder.write_feed, kind) for folder in reversed(folders) for kind in FEEDS]
        for written in feeds:
            written.result()
        list(pool.map(AgedFolder.write_rest, folders))
        for case, work, goal in _WORK:
            rounds = range(1 if quick else 2)
            costs = [[pool.submit(_measure, work, one, turn).result() for one in folders] for turn in rounds]
            young, old = (min(own) for own in zip(*costs, strict=True))
            for days, cost in zip(ages, (young, old), strict=True):
                report.add(f"{case}, {days} days", **cost._asdict())
            report.ratio(f"{case}: CPU", old.cpu_s / young.cpu_s, goal_max=goal)
            if work in (_manager, _jobs):
                report.ratio(f"{case}: memory", old.peak_mib / young.peak_mib, goal_max=goal)
            if work in (_data_list, _record_list):
                report.ratio(f"{case}: data files opened", old.series_files, goal_max=0)
    return report


def _measure(work: Work, folder: AgedFolder, turn: int) -> _Cost:
    measured = work(folder, turn)
    opened = set()
    new_input = SyncedFileIO.new_input

    def noting(io: SyncedFileIO, location: str) -> Any:
        opened.add(location)
        return new_input(io, location)

    with patch.object(SyncedFileIO, "new_input", noting):
        started = time.process_time()
        measured()
        cpu_s = time.process_time() - started
    series_files = sum(any(part in location for part in _SERIES_FOLDERS) for location in opened)
    return _Cost(cpu_s, resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024, series_files)


def _start(folder: AgedFolder, _turn: int) -> Callable[[], object]:
    def start() -> None:
        tables = open_writable_tables(folder.settings.tables())
        assert tables.newest_ticks(since_ns=tables.newest_live_ns() - HOUR_NS)
        assert not open_tables(folder.settings.tables()).premature_ranges()

    return start


def _small_read(folder: AgedFolder, _turn: int) -> Callable[[], object]:
    tables = open_tables(folder.settings.tables())
    hour = Range(NOW_NS - 2 * HOUR_NS, NOW_NS - HOUR_NS)

    def read() -> None:
        assert len(read_measured(tables, TICK, folder.tickers[0], hour, now_ns=NOW_NS)[1])
        assert tables.coverage(folder.tickers[0], 60, within=hour) == [hour]
        tables.read_bars(folder.tickers[0], 60, within=hour)

    return read


def _data_list(folder: AgedFolder, _turn: int) -> Callable[[], object]:
    tables = open_tables(folder.settings.tables())

    def listing() -> None:
        assert len([one.completeness for one in tables.inventory("*")]) == 4 * folder.ticker_count

    return listing


def _record_list(folder: AgedFolder, _turn: int) -> Callable[[], object]:
    tables = open_tables(folder.settings.tables())
    yesterday_ns = (NOW_NS // DAY_NS - 1) * DAY_NS
    since = {"ohlc": folder.start_ns, **dict.fromkeys(FEEDS, yesterday_ns)}
    return lambda: [tables.inventory("*", kind=kind, since_ns=since_ns) for kind, since_ns in since.items()]


def _manager(folder: AgedFolder, _turn: int) -> Callable[[], object]:
    """Its reads of five minutes."""
    tables = open_tables(folder.settings.tables())
    whole = Range(folder.start_ns, NOW_NS)
    wanted = [SeriesRange(ticker, 60, whole) for ticker in folder.tickers]
    mark = Range(NOW_NS - HOUR_NS, NOW_NS - HOUR_NS + 60 * SECOND_NS)
    marks = [FeedRange(ticker, kind, mark) for ticker in folder.tickers for kind in FEEDS]

    def reads() -> None:
        for _ in range(5):
            assert all(covered == [whole] for covered in tables.coverage_of(wanted))
            tables.deleted_of(wanted)
            assert all(len(tables.having_rows(marks)) == len(marks) for _ in range(3))

    return reads


def _commit(folder: AgedFolder, turn: int) -> Callable[[], object]:
    """The first after a start, which must look up what is stored."""
    tables = open_writable_tables(folder.settings.tables())
    return lambda: archive(tables, "tick", folder.tickers, [NOW_NS + turn], _LIVE_NUMBER + turn)


def _jobs(folder: AgedFolder, turn: int) -> Callable[[], object]:
    """Half a minute of commits and a run of maintenance, which gives maintenance 30 times its real weight."""
    tables = open_writable_tables(folder.settings.tables())
    clock = [NOW_NS]
    maintenance = folder.maintenance(clock)
    work = MaintenanceWork(is_removing_orphans=False)
    maintenance.run(work, stopping=threading.Event())

    def record() -> None:
        for batch in range(6 * turn + 1, 6 * turn + 7):
            for kind in FEEDS:
                archive(tables, kind, folder.tickers, [NOW_NS + 5 * batch * SECOND_NS], 2 * _LIVE_NUMBER + batch)
        bars = bar_rows(folder.tickers, [NOW_NS + 60 * turn * SECOND_NS], is_fetched=False)
        tables.merge_bars(bars, reached=SourceOffsets("history", "bench", "bench"), batch_id=0)
        assert maintenance.run(work, stopping=threading.Event())

    return record


def _deletion(folder: AgedFolder, turn: int) -> Callable[[], object]:
    tables = TableDeleter(folder.settings.tables())
    start_ns = NOW_NS - 3 * DAY_NS
    deletion = Deletion(folder.tickers[turn], TICK.name, 0, start_ns, start_ns + HOUR_NS, time.time_ns())

    def delete() -> None:
        assert tables.plan(deletion)
        tables.order(str(turn), deletion)

    return delete


_WORK: tuple[tuple[str, Work, float], ...] = (
    ("start", _start, 1.5),
    ("one small read", _small_read, 1.5),
    ("data list and the Data view", _data_list, 3),
    ("record list", _record_list, 3),
    ("manager while recording", _manager, 1.3),
    ("one commit", _commit, 1.5),
    ("jobs while recording", _jobs, 1.3),
    ("deleting an hour of one ticker", _deletion, 1.5),
)
