"""Starts a data folder that has lost its event log, as every backup has."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace

from relay.manager.engine.commands import SaveRealtime
from relay.manager.store_sqlite import SqliteJobStore
from relay.supervisor.event_log import has_event_log
from relay.supervisor.settings import UpSettings

__all__ = ["resume_from_tables"]


def resume_from_tables(settings: UpSettings, *, report: Callable[[str], None]) -> None:
    """Set the feeds back to what the tables hold. The job table says how far they had written to the lost log.

    Raises:
        StorageError, RetryableError: the job table or the tables cannot be read.
    """
    path = settings.data_folder / "manager" / "jobs.sqlite"
    if has_event_log(settings) or not path.exists():
        return
    # Imported late: PyIceberg would add a second to every start.
    from relay.tables.reader import open_tables
    from relay.tables.resume_points import resume_point

    changes = []
    with closing(SqliteJobStore(path)) as store, closing(open_tables(settings.tables())) as tables:
        for job in store.load().realtime:
            if not job.resume_after:
                continue
            logged_ns = job.resume_after_ns or time.time_ns()
            point = resume_point(tables, job.ticker, logged=int(job.resume_after), logged_ns=logged_ns)
            if point is not None:
                changes.append(SaveRealtime(replace(job, resume_after=str(point[0]), resume_after_ns=point[1])))
        store.commit(changes)
    if changes:
        report(f"the folder has no event log; feeds that fetch again what was only there: {len(changes)}")
