"""The log offsets at which the jobs would resume after a crash, read from their tables and snapshots."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping

from relay.eventlog import HISTORY_TOPIC, PAST_TOPIC, SYMBOL_TOPIC, TICK_TOPIC, EventLog
from relay.model.kinds.registry import LOG_TOPICS
from relay.observability import Counters
from relay.tables.schema import COVERAGE_TABLE
from relay.tables.writer import TableWriter, open_writable_tables
from spark_jobs.fetch.bars.committer import HistoryCommitter
from spark_jobs.fetch.rows.job import PAST
from spark_jobs.runtime.settings import JobSettings
from spark_jobs.runtime.state.state_store import StateStore
from spark_jobs.runtime.table_sink import TableSink
from spark_jobs.sink.job import SINKS

__all__ = ["StoredOffsets", "stored_topics"]

_STORED_BY = {"history": (HISTORY_TOPIC, SYMBOL_TOPIC), "ticks": (*LOG_TOPICS, PAST_TOPIC)}
_WITH_SNAPSHOTS = ("bars", "triggers")


def stored_topics(settings: JobSettings, jobs: Iterable[str]) -> list[str]:
    """Return the topics that these jobs store in tables."""
    return [settings.topic_prefix + topic for job in jobs for topic in _STORED_BY.get(job, ())]


class StoredOffsets:
    """Reads the stored log offsets of one process's jobs. Not thread-safe.

    Args:
        are_restored: whether the jobs have checked their offsets against the log, which may have lost its tail.
    """

    def __init__(
        self, settings: JobSettings, jobs: Collection[str], log: EventLog, are_restored: Callable[[], bool]
    ) -> None:
        self._settings = settings
        self._jobs = jobs
        self._log = log
        self._are_restored = are_restored
        self._tables: TableWriter | None = None

    def __call__(self, topic: str) -> Mapping[int, int]:
        """Return, by partition, the offset before which no job needs a record again.

        Raises:
            RelayError: the log, a table or a snapshot is unavailable.
        """
        if not self._are_restored():
            return {}
        name = topic.removeprefix(self._settings.topic_prefix)
        readers = [self._offsets_in_tables(name), *self._offsets_in_snapshots(name)]
        return {partition: min(one.get(partition, 0) for one in readers) for partition in readers[0]}

    def _offsets_in_tables(self, name: str) -> Mapping[int, int]:
        prefix = self._settings.topic_prefix
        topic = prefix + name
        tables = self._tables = self._tables or open_writable_tables(self._settings.tables())
        if name in _STORED_BY["history"]:
            identities = {prefix + one: self._log.identity(prefix + one) for one in _STORED_BY["history"]}
            return HistoryCommitter(tables, identities, Counters()).start_offsets()[topic]
        job = PAST
        names = [COVERAGE_TABLE]
        for sink_name, kinds in SINKS.items():
            if kinds[0].log_topic == name:
                job = sink_name
                names = [kind.storage.table for kind in kinds]
        sink = TableSink(tables, job, topic, self._log.identity(topic), Counters())
        # Load all tables' offsets first, because one table's commits also record the progress of idle tables.
        for table in names:
            sink.stored(table)
        return sink.min_offsets(*map(sink.complete, names))

    def _offsets_in_snapshots(self, name: str) -> list[Mapping[int, int]]:
        settings = self._settings
        jobs = [job for job in _WITH_SNAPSHOTS if job in self._jobs]
        if name not in LOG_TOPICS or not jobs:
            return []
        ticks = self._log.identity(settings.topic_prefix + TICK_TOPIC)
        found = []
        for job in jobs:
            snapshot = StateStore(settings.checkpoint_folder, job=job, properties=settings.catalog_properties).load()
            cursors = snapshot.cursors if snapshot is not None and snapshot.topic_id == ticks.topic_id else {}
            if name in cursors:
                found.append(cursors[name].offsets)
            elif name == TICK_TOPIC:
                # Keep every record: without a snapshot, the job is rebuilding its state, perhaps from the oldest
                # record.
                found.append({})
        return found
