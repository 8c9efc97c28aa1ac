"""Saves the shard states of the bars and triggers jobs, and restores them against the log as it is today."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple, TypeVar

import msgspec
import structlog

from relay.errors import StorageError
from relay.eventlog import CONTROL_TOPIC, TICK_TOPIC, LogIdentity
from relay.eventlog.cursor import LogCursor, end_cursor
from relay.model.kinds.registry import LOG_TOPICS
from spark_jobs.runtime.state.snapshot import JobSnapshot
from spark_jobs.runtime.state.state_store import StateStore
from spark_jobs.runtime.stream_job import JobContext, ShardState, encode_shard_state
from spark_jobs.runtime.topic_reader import resume_offsets

__all__ = ["JobSnapshots", "RestoredJob"]

_LOG = structlog.get_logger(__name__)
State = TypeVar("State", bound=ShardState)
_Pending = tuple[str, int, int, int, int, int]


class RestoredJob[State: ShardState](NamedTuple):
    """A snapshot, checked against the log as it is today.

    Attributes:
        offsets: where to continue, by topic without prefix.
        broken: the tick topic's partitions that cannot resume at the snapshot's offset, each with the offset at which
            it resumes instead.
    """

    shards: list[State]
    offsets: dict[str, dict[int, int]]
    broken: dict[int, int]
    pending: list[_Pending]


class JobSnapshots:
    """Saves and restores one job.

    Args:
        identity: the tick topic's cluster id and topic id. A snapshot of another log is ignored.
        output: the topic that the job publishes to, without prefix.
    """

    def __init__(self, context: JobContext, job: str, identity: LogIdentity, *, output: str) -> None:
        self._context = context
        self._job = job
        self._output = output
        self._source = (identity.cluster_id, identity.topic_id)
        settings = context.settings
        self._store = StateStore(settings.checkpoint_folder, job=job, properties=settings.catalog_properties)

    def restore(self, decode: Callable[[bytes], State]) -> RestoredJob[State] | None:
        """Return the newest usable snapshot, or None if the job has to rebuild its state from the log."""
        context = self._context
        snapshot = self._store.load()
        if snapshot is None:
            return None
        if (snapshot.cluster_id, snapshot.topic_id) != self._source:
            _LOG.error("state_is_of_another_log", cluster_id=snapshot.cluster_id, topic_id=snapshot.topic_id)
            return None
        try:
            shards = [decode(data) for data in snapshot.shards]
        except (StorageError, msgspec.MsgspecError) as error:
            context.counters.add(f"{self._job}.state.refused")
            _LOG.error(f"{self._job}_state_refused", error=str(error))
            return None
        offsets = {name: resume_offsets(context.log, context.topic(name), c) for name, c in snapshot.cursors.items()}
        oldest = context.log.start_offsets(context.topic(TICK_TOPIC))
        saved = snapshot.cursors[TICK_TOPIC].offsets
        starts = {p: max(first, offsets[TICK_TOPIC].get(p, 0)) for p, first in enumerate(oldest)}
        broken = {p: start for p, start in starts.items() if start != saved.get(p, 0)}
        return RestoredJob(shards, offsets, broken, snapshot.pending)

    def save(
        self,
        cursors: Mapping[str, LogCursor],
        states: Iterable[ShardState | bytes],
        pending: Callable[[], list[_Pending]] = list,
    ) -> None:
        """Write a snapshot.

        Args:
            pending: returns the bars that still wait for the sink. It is called after the output topic's end offset is
                read, so that those bars are published after that offset.

        Raises:
            RetryableError: the log or the disk is unavailable.
        """
        context = self._context
        started = time.monotonic()
        saved = {
            name: cursors[context.topic(name)]
            for name in (*LOG_TOPICS, CONTROL_TOPIC)
            if context.topic(name) in cursors
        }
        saved[self._output] = end_cursor(context.log, context.topic(self._output))
        size = self._store.save(JobSnapshot(*self._source, saved, list(map(encode_shard_state, states)), pending()))
        context.counters.set(f"{self._job}.state.bytes", size)
        context.counters.set(f"{self._job}.state.last_ms", round((time.monotonic() - started) * 1000))
