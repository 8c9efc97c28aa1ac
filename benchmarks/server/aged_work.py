"""The regular work of the jobs, the manager and a client on the tables, each in a new process. Part of ``aged``.

CPU time is taken after the imports, which would hide the difference.
"""

from __future__ import annotations

import multiprocessing
import os
import threading
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from datetime import timedelta
from unittest.mock import patch

import pyarrow as pa
import pyarrow.compute as pc

from benchmarks.server.aged_folder import SMALL, AgedFolder
from benchmarks.server.aged_markets import DAY_NS, SLICE_NS, Market
from benchmarks.server.aged_night import Cost, peak_mib
from relay.model.kinds.registry import TICK
from relay.model.ranges import Range
from relay.tables.port import FeedRange, SeriesRange
from relay.tables.reader import open_tables
from relay.tables.rows.deleted import Deletion
from relay.tables.store.batches import FeedBatch
from relay.tables.store.write import Policy, store
from relay.tables.upkeep.deletion import TableDeleter
from relay.tables.writer import open_writable_tables
from relay_client.stored.tick_flows import read_completeness_and_rows
from spark_jobs.upkeep.runner import MaintenanceWork
from tests.support.stored.feed_rows import FEEDS

__all__ = ["costs_of_work"]

_COMMIT_NS = 5 * 10**9
_Work = Callable[[AgedFolder], Callable[[], object]]
"""Prepares a piece of work, and returns the part that is measured."""


def costs_of_work(folder: AgedFolder) -> dict[str, Cost]:
    """Do each piece of work in turn on a restored folder."""
    context = multiprocessing.get_context("forkserver")
    context.set_forkserver_preload([__name__])
    with patch.dict(os.environ, SMALL.environment), ProcessPoolExecutor(1, context, max_tasks_per_child=1) as pool:
        return {case: pool.submit(_measure, work, folder).result() for case, work in _WORK.items()}


def _measure(work: _Work, folder: AgedFolder) -> Cost:
    measured = work(folder)
    began_s = time.process_time()
    measured()
    return Cost(time.process_time() - began_s, peak_mib(os.getpid()))


def _last_slice(folder: AgedFolder) -> Range:
    end_ns = folder.new_spans[-1].end_ns
    return Range(end_ns - SLICE_NS, end_ns)


def _small_read(folder: AgedFolder) -> Callable[[], object]:
    tables = open_tables(folder.settings.tables())
    ticker = folder.profile.tickers[0]

    def read() -> None:
        assert len(read_completeness_and_rows(tables, TICK, ticker, _last_slice(folder), now_ns=time.time_ns())[1])
        assert len(tables.read_bars(ticker, 60, within=_last_slice(folder)))

    return read


def _manager(folder: AgedFolder) -> Callable[[], object]:
    """Its reads of five minutes."""
    tables = open_tables(folder.settings.tables())
    whole = Range(folder.old_days.start * DAY_NS, folder.today * DAY_NS)
    wanted = [SeriesRange(ticker, 60, whole) for ticker in folder.profile.tickers]
    marks = [FeedRange(ticker, kind, _last_slice(folder)) for ticker in folder.profile.tickers for kind in FEEDS]

    def reads() -> None:
        for _ in range(5):
            assert all(tables.coverage_of(wanted))
            tables.deleted_of(wanted)
            assert all(len(tables.having_rows(marks)) == len(marks) for _ in range(3))

    return reads


def _commits(folder: AgedFolder) -> Callable[[], object]:
    """The sink's first three minutes after a start."""
    tables = open_writable_tables(folder.settings.tables())
    start_ns = folder.today * DAY_NS
    markets = zip(folder.profile.tickers, folder.profile.markets, strict=True)
    slices = [Market(*one, start_ns, has_holes=True).rows(start_ns) for one in markets]
    rows = {name: pa.concat_tables(one[name] for one in slices).combine_chunks() for name in slices[0]}

    def commit() -> None:
        for name, own in rows.items():
            tables.enable_shared_bucket_files(name)
            for at_ns in range(start_ns, start_ns + SLICE_NS, _COMMIT_NS):
                batch = own.filter((pc.field("time_ns") >= at_ns) & (pc.field("time_ns") < at_ns + _COMMIT_NS))
                tables.commit_series(name, [store(FeedBatch(tables.version(name), batch), Policy.APPEND)])

    return commit


def _maintenance(folder: AgedFolder) -> Callable[[], object]:
    """Every step, after a start. It has only those three minutes to compact and expire, where it usually has 15."""
    runner = folder.maintenance(timedelta(hours=2))

    def run() -> None:
        assert runner.run(MaintenanceWork(is_rewriting_old_days=True), stopping=threading.Event())

    return run


def _deletion(folder: AgedFolder) -> Callable[[], object]:
    tables = TableDeleter(folder.settings.tables())
    start_ns = folder.old_days[-1] * DAY_NS
    deletion = Deletion(folder.profile.tickers[0], TICK.name, 0, start_ns, start_ns + DAY_NS // 24, time.time_ns())

    def delete() -> None:
        assert tables.plan(deletion)
        tables.order("hour", deletion)

    return delete


_WORK: dict[str, _Work] = {
    "a small read": _small_read,
    "the manager's reads": _manager,
    "the sink's commits": _commits,
    "maintenance": _maintenance,
    "deleting an hour": _deletion,
}
