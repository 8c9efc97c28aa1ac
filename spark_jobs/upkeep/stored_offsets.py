"""The log offsets at which the jobs would resume after a crash, read from their tables and snapshots."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterable, Mapping

from relay.disk.room import SpaceNeed, has_room
from relay.eventlog import HISTORY_TOPIC, PAST_TOPIC, SYMBOL_TOPIC, TICK_TOPIC, EventLog
from relay.eventlog.cursor import LogCursor, surviving_offsets
from relay.model.kinds.registry import LOG_TOPICS
from relay.model.periods import DAY_NS, HOUR_NS, SECOND_NS
from relay.model.times import format_ns
from relay.observability import Counters
from relay.tables.schema import COVERAGE_TABLE
from relay.tables.writer import TableWriter, open_writable_tables
from spark_jobs.fetch.bars.committer import HistoryCommitter
from spark_jobs.fetch.rows.job import PAST
from spark_jobs.runtime.settings import JobSettings
from spark_jobs.runtime.state.state_store import StateStore
from spark_jobs.runtime.table_sink import TableSink
from spark_jobs.sink.job import SINKS
from spark_jobs.upkeep.deletion.room import data_root_of

__all__ = ["StoredOffsets", "stored_topics"]

_STORED_BY = {"history": (HISTORY_TOPIC, SYMBOL_TOPIC), "ticks": (*LOG_TOPICS, PAST_TOPIC)}
_WITH_SNAPSHOTS = ("bars", "triggers")
_WAIT_DAYS = 30
"""How long after its last snapshot a job of another driver still holds records back."""
_SILENT_NS = HOUR_NS
"""A job of another driver counts as down if its snapshot is this old."""


def stored_topics(settings: JobSettings, jobs: Iterable[str]) -> list[str]:
    """Return the topics that these jobs store in tables."""
    return [settings.topic_prefix + topic for job in jobs for topic in _STORED_BY.get(job, ())]


class StoredOffsets:
    """Reads the stored log offsets of one process's jobs, and of the others that share its checkpoint folder.

    Only :meth:`warnings` may be called from another thread.

    Args:
        are_restored: whether the jobs have checked their offsets against the log, which may have lost its tail.
        clock: gives nanoseconds since the epoch.
    """

    def __init__(
        self,
        settings: JobSettings,
        jobs: Collection[str],
        log: EventLog,
        are_restored: Callable[[], bool],
        *,
        clock: Callable[[], int] = time.time_ns,
    ) -> None:
        self._settings = settings
        self._jobs = jobs
        self._log = log
        self._clock = clock
        self._are_restored = are_restored
        self._tables: TableWriter | None = None
        self._waits: dict[tuple[str, str], str] = {}

    def warnings(self) -> list[str]:
        """Return a warning for each job of another driver that is down and holds records back, for ``relay status``."""
        return sorted(set(self._waits.copy().values()))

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
        if name not in LOG_TOPICS:
            return []
        found = []
        for job in _WITH_SNAPSHOTS:
            cursors = self._saved_cursors(job)
            if job not in self._jobs:
                found += self._offsets_of_other_driver(job, name, cursors)
            elif name in cursors:
                found.append(cursors[name].offsets)
            elif name == TICK_TOPIC:
                # Keep every record: without a snapshot, the job is rebuilding its state, perhaps from the oldest
                # record.
                found.append({})
        return found

    def _saved_cursors(self, job: str) -> Mapping[str, LogCursor]:
        """Return the cursors of a job's snapshot; none if it has no snapshot of this log."""
        settings = self._settings
        snapshot = StateStore(settings.checkpoint_folder, job=job, properties=settings.catalog_properties).load()
        if snapshot is None or snapshot.topic_id != self._log.identity(settings.topic_prefix + TICK_TOPIC).topic_id:
            return {}
        return snapshot.cursors

    def _offsets_of_other_driver(
        self, job: str, name: str, cursors: Mapping[str, LogCursor]
    ) -> list[Mapping[int, int]]:
        """Return where a job of another driver would resume, unless the log has stopped waiting for it.

        A job that is down looks like one that was removed for good. So the wait is bounded, and never fills the disk.
        """
        self._waits.pop((job, name), None)
        if name not in cursors:
            return []
        saved_ns = max(cursor.before_ms for cursor in cursors.values()) * 1_000_000
        age_ns = self._clock() - saved_ns
        if age_ns > _WAIT_DAYS * DAY_NS or not has_room(data_root_of(self._settings), SpaceNeed.NEW_RESERVE):
            return []
        topic = self._settings.topic_prefix + name
        offsets = surviving_offsets(self._log, topic, cursors[name])
        if any(offsets.get(partition, 0) < start for partition, start in enumerate(self._log.start_offsets(topic))):
            # The job has lost records already. A wait for the rest would fill the disk again after each shortage.
            return []
        has_unread = any(offsets.get(partition, 0) < end for partition, end in enumerate(self._log.end_offsets(topic)))
        if has_unread and age_ns > _SILENT_NS:
            self._waits[job, name] = (
                f"the log keeps its records for the {job} job, which has saved nothing since "
                f"{format_ns(saved_ns - saved_ns % SECOND_NS)}; start that job, or if it is gone for good, delete "
                f"{job}-state in the checkpoint_folder"
            )
        return [offsets]
