"""Appends to tables that keep their own log offsets, so that records which are read again are skipped."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

import pyarrow as pa

from relay.eventlog import EventLog, LogIdentity
from relay.eventlog.cursor import LogCursor
from relay.observability import Counters
from relay.tables.offsets import SourceOffsets
from relay.tables.schema import QUARANTINE_TABLE
from relay.tables.writer import TableWriter
from spark_jobs.runtime.stream_job import BatchEnd
from spark_jobs.runtime.topic_reader import resume_offsets

__all__ = ["TableSink"]


class TableSink:
    """The offsets that a job's tables have reached in one topic.

    A table that gets no rows makes no commit. Its progress is recorded in the other tables' commits (decision 0001).
    """

    def __init__(self, tables: TableWriter, job: str, topic: str, identity: LogIdentity, counters: Counters) -> None:
        self._tables = tables
        self._job = job
        self.topic = topic
        self._identity = identity
        self._counters = counters
        self._stored: dict[str, SourceOffsets] = {}
        self._passed: dict[str, SourceOffsets] = {}

    def stored(self, name: str) -> SourceOffsets:
        """Return a table's offsets."""
        if name not in self._stored:
            cluster_id = self._identity.cluster_id
            topic_id = self._identity.topic_id
            self._stored[name] = self._tables.offsets(name, job=self._job, cluster_id=cluster_id, topic_id=topic_id)
        return self._stored[name]

    def complete(self, name: str) -> SourceOffsets:
        """Return the offsets up to which a table is complete, according to its own commits and the other tables'."""
        found = self.stored(name)
        digest = found.digest
        for other in self._stored.values():
            if other.idle.get(name) == digest:
                found = found.advanced(other.end_offsets)
        return found

    def mark_finished(self, names: Iterable[str], end: BatchEnd) -> None:
        """Mark tables as finished with a micro-batch, so that the next commit to another table records their progress.

        After that commit, a restart may skip the micro-batch. So the caller must first commit every table whose offsets
        are not considered when the job resumes.
        """
        for name in names:
            self._passed[name] = self.complete(name).advanced(end.cursors[self.topic].offsets)

    def reached(self, name: str, end: BatchEnd) -> SourceOffsets:
        """Return the offsets that a table has once a micro-batch is committed to it."""
        reached = self.stored(name).advanced(*end.cursors[self.topic])
        idle = {
            other: self.stored(other).digest
            for other, passed in self._passed.items()
            if other != name and not passed.behind(reached.end_offsets)
        }
        return replace(reached, idle=idle)

    def committed(self, name: str, end: BatchEnd) -> None:
        """Record that a micro-batch was committed to a table."""
        self._stored[name] = self.reached(name, end)

    def min_offsets(self, *offsets: SourceOffsets) -> Mapping[int, int]:
        """Return the offsets that all of several tables have reached."""
        return {p: min(one.end_offsets.get(p, 0) for one in offsets) for p in range(self._identity.partitions)}

    def rewind(self, log: EventLog, names: Iterable[str]) -> None:
        """Move the tables' offsets back where the log has lost its tail and assigns those offsets again."""
        for name in names:
            stored = self.stored(name)
            offsets = resume_offsets(log, self.topic, LogCursor(stored.end_offsets, stored.before_ms))
            if offsets != stored.end_offsets:
                self._stored[name] = replace(stored, end_offsets=offsets)
                self._tables.move_offsets(name, known=stored, reached=self._stored[name])
                self._counters.add(f"{self._job}.tables.rewound")

    def advance_idle_offsets(self, names: Sequence[str], end: BatchEnd, *, behind_max: int) -> None:
        """Advance the tables' offsets past records that caused no commit. Call it after a micro-batch's last commit.

        Args:
            behind_max: a table's offsets are advanced only if a restart would read more records than this again.
        """
        self.mark_finished(names, end)
        for name in names:
            if self.complete(name).behind(end.cursors[self.topic].offsets) > behind_max:
                self._tables.move_offsets(name, known=self.stored(name), reached=self.reached(name, end))
                self.committed(name, end)

    def fresh(self, name: str, rows: pa.Table) -> pa.Table:
        """Return the rows of records that a table does not hold yet."""
        prefix = "" if name == QUARANTINE_TABLE else "log_"
        fresh = self.stored(name).fresh(rows, partition=f"{prefix}partition", offset=f"{prefix}offset")
        if len(fresh) < len(rows):
            self._counters.add(f"{self._job}.{name}.replayed_rows_skipped", len(rows) - len(fresh))
        return fresh

    def append(self, name: str, rows: pa.Table, end: BatchEnd, *, covered: SourceOffsets | None = None) -> int:
        """Append the rows that a table does not hold yet; return their number."""
        fresh = self.fresh(name, rows) if len(rows) else rows
        if len(fresh):
            known = self.stored(name)
            reached = self.reached(name, end)
            self._tables.append(name, fresh, reached=reached, batch_id=end.batch_id, known=known, covered=covered)
            self.committed(name, end)
        return len(fresh)
