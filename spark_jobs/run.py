"""Composition root of the stream jobs: one Spark session, one supervised query for each job."""

from __future__ import annotations

import signal
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import structlog
from pyspark.sql import SparkSession

from relay.eventlog.kafka import KafkaEventLog
from relay.observability import StatusServer, new_counters
from relay.tables.reader import open_tables
from relay.tables.writer import open_writable_tables
from relay.transport import new_context
from spark_jobs.bars.job import BarsJob
from spark_jobs.fetch.bars.job import HistoryJob
from spark_jobs.fetch.rows.job import PAST, FetchedRowsJob
from spark_jobs.maintenance_service import MAINTENANCE, MaintenanceThread
from spark_jobs.runtime.causes import is_corrupt_batch_error
from spark_jobs.runtime.checkpoints import lock_checkpoints
from spark_jobs.runtime.executors import start_workers
from spark_jobs.runtime.head_start import StartupJobRunner
from spark_jobs.runtime.notifier import ManagerNotifier
from spark_jobs.runtime.priority import give_way
from spark_jobs.runtime.query import JobQuery
from spark_jobs.runtime.session import explain_jvm_crashes, open_session
from spark_jobs.runtime.settings import JobSettings
from spark_jobs.runtime.stream_job import JobContext, StreamJob
from spark_jobs.runtime.supervised_query import SupervisedQuery
from spark_jobs.runtime.ui import open_ui
from spark_jobs.sink.job import SINKS, SinkJob
from spark_jobs.triggers.job import TriggersJob
from spark_jobs.upkeep.log_keeper import LogRetentionThread
from spark_jobs.upkeep.stored_offsets import StoredOffsets, stored_topics

__all__ = ["STREAMING_JOBS", "create_supervised_query", "run_jobs", "supervise_queries"]


def _create_sink_job(name: str, context: JobContext) -> SinkJob:
    return SinkJob(context, open_writable_tables(context.settings.tables()), name)


STREAMING_JOBS: Mapping[str, Callable[[JobContext], StreamJob[Any, Any]]] = {
    "history": lambda context: HistoryJob(context, open_writable_tables(context.settings.tables())),
    **{name: partial(_create_sink_job, name) for name in SINKS},
    PAST: lambda context: FetchedRowsJob(context, open_writable_tables(context.settings.tables())),
    "bars": lambda context: BarsJob(context, partial(open_tables, context.settings.tables())),
    "triggers": TriggersJob,
}
_LOG = structlog.get_logger()
_POLL_S = 0.5
_EARLY_INTERVAL_SHARE = 0.2
"""The fraction of the sink's commit interval that is used while Spark starts, so that first rows are stored early."""


def run_jobs(settings: JobSettings, names: Sequence[str], *, stopping: threading.Event) -> int:
    """Run jobs in one session until ``stopping`` is set; return the exit code, 1 if a job keeps failing.

    Args:
        names: the jobs to run, which are keys of :data:`STREAMING_JOBS` or ``maintenance``.
        stopping: also set by SIGTERM and SIGINT.

    Raises:
        SettingsError: another process runs one of the jobs on the same checkpoint folder.
    """
    counters, shared = new_counters("jobs", shared_memory=settings.shared_memory)
    state: dict[str, object] = {"ready": False, "jobs": list(names)}
    with explain_jvm_crashes(), ExitStack() as opened:
        if shared is not None:
            opened.callback(shared.close)
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, lambda *_: stopping.set())
        for name in names:
            opened.callback(lock_checkpoints(settings.checkpoint_folder, job=name).close)
        status = StatusServer(
            address=settings.status_address,
            hosts=settings.status_hosts,
            keys=settings.open_keys(),
            port=settings.status_port,
            counters=counters,
            status=lambda: state,
            disk=Path(settings.checkpoint_folder),
        )
        opened.callback(status.close)
        topics = stored_topics(settings, names)
        log = KafkaEventLog(
            settings.log_bootstrap_servers, options=settings.log_options(), client_id="spark-jobs", held_topics=topics
        )
        opened.callback(log.close)
        sockets = new_context(key=settings.own_key())
        # Terminate in the background: libzmq can block for a minute in a DNS lookup if the manager's container is gone.
        opened.callback(threading.Thread(target=sockets.term, name="sockets-close", daemon=True).start)
        contexts = {}
        for name in _query_names(names):
            # A queue for each job, so that a flood of bars cannot displace the notifications of the others.
            notifier = ManagerNotifier(sockets, settings.manager_notification_endpoint, counters)
            opened.callback(notifier.close)
            contexts[name] = JobContext(settings, log, notifier, counters, on_busy=give_way)
        head_start = opened.enter_context(closing(_create_startup_runner(settings, contexts)))
        started = time.monotonic()
        with head_start.running():
            session = _open_session_with_ui(settings, "market-relay-" + "-".join(names), state, opened)
        master = str(session.sparkContext.master)
        is_cluster = not master.startswith("local")
        _LOG.info("session_opened", seconds=round(time.monotonic() - started, 2), master=master)
        if settings.stores_on_tasks:
            threading.Thread(target=start_workers, args=(session,), name="start-workers", daemon=True).start()
        queries: list[SupervisedQuery] = []
        for name, context in contexts.items():
            queries.append(create_supervised_query(name, session, replace(context, is_cluster=is_cluster), head_start))
            opened.callback(queries[-1].stop)
        maintenance: MaintenanceThread | None = None
        if MAINTENANCE in names:
            maintenance = opened.enter_context(closing(MaintenanceThread(settings, counters)))
        opened.callback(_stop_together, queries)
        opened.callback(lambda: state.update(ready=False))
        stored = StoredOffsets(settings, names, log, lambda: all(one.has_run or one.is_blocked for one in queries))
        keeper = LogRetentionThread(
            log,
            topics,
            stored,
            checkpoint_folder=settings.checkpoint_folder,
            counters=counters,
            specs=settings.topics(),
        )
        opened.callback(keeper.close)
        keeper.start()
        warners = [one.warnings for one in (keeper, stored, maintenance) if one is not None]
        failed = supervise_queries(queries, state, stopping, warners)
    if failed is not None:
        _LOG.error("job_gave_up", job=failed.name, error=failed.describe()["error"])
    return int(failed is not None)


def _open_session_with_ui(
    settings: JobSettings, name: str, state: dict[str, object], opened: ExitStack
) -> SparkSession:
    """Open the session, and put the link to its UI into the status if there is one."""
    if (ui := open_ui(settings)) is not None:
        opened.callback(ui.close)
        settings = settings.model_copy(update={"spark_properties": ui.spark_properties | settings.spark_properties})
    session = open_session(settings, name=name)
    opened.callback(session.stop)
    if ui is not None and (address := session.sparkContext.uiWebUrl):
        ui.connect(address)
        state["spark_ui"] = ui.url
    return session


def _query_names(jobs: Sequence[str]) -> list[str]:
    """Return the streaming queries of some jobs. ``ticks`` has one for each log topic and one for fetched rows."""
    return [name for job in jobs if job != MAINTENANCE for name in ([*SINKS, PAST] if job == "ticks" else [job])]


def _create_startup_runner(settings: JobSettings, contexts: Mapping[str, JobContext]) -> StartupJobRunner:
    """Return the sinks that run in the driver while Spark starts.

    There are none where every row passes a task.
    """
    is_in_driver = settings.master.startswith("local") and not settings.stores_on_tasks
    names = [name for name in contexts if name in SINKS] if is_in_driver else []
    sinks = {name: partial(STREAMING_JOBS[name], contexts[name]) for name in names}
    return StartupJobRunner(sinks, interval_s=settings.sink_seconds() * _EARLY_INTERVAL_SHARE)


def _stop_together(queries: Sequence[SupervisedQuery]) -> None:
    """Stop the queries in parallel.

    Each can take over a second, so a sequential stop would outlast the kill timeout.
    """
    with ThreadPoolExecutor(max(len(queries), 1), "stop") as pool:
        list(pool.map(SupervisedQuery.stop, queries))


def create_supervised_query(
    name: str, session: SparkSession, context: JobContext, head_start: StartupJobRunner | None = None
) -> SupervisedQuery:
    """Return a job's query, which starts at its first poll."""

    def start() -> JobQuery:
        if head_start is not None and (runner := head_start.take(name)) is not None:
            return JobQuery(session, runner.job, restored=runner)
        return JobQuery(session, STREAMING_JOBS[name](context), is_after_damage=is_corrupt_batch_error(query.error))

    query = SupervisedQuery(name, start, context.counters)
    return query


def supervise_queries(
    queries: Sequence[SupervisedQuery],
    state: dict[str, object],
    stopping: threading.Event,
    warners: Sequence[Callable[[], list[str]]] = (),
) -> SupervisedQuery | None:
    """Poll the queries until a stop is requested, or return the first query whose failure must stop the driver."""
    while not stopping.is_set():
        for query in queries:
            query.poll()
            # A damaged table stops only its own jobs, but history is essential: no request completes without it.
            is_essential = query.name == "history" or len(queries) == 1
            if query.has_given_up or (query.is_blocked and is_essential and not query.has_run):
                return query
        state["queries"] = {query.name: query.describe() for query in queries}
        warnings = [line for query in queries for line in query.warnings()]
        state["warnings"] = [*warnings, *(line for warner in warners for line in warner())]
        state["ready"] = all(query.is_running or query.is_blocked for query in queries)
        stopping.wait(_POLL_S)
    return None
