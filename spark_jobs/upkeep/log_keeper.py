"""Applies retention and the disk budget to the log topics that this process stores, and detects replaced topics."""

from __future__ import annotations

import threading
import time
from collections import defaultdict, deque
from collections.abc import Callable, Collection, Mapping
from functools import partial
from pathlib import Path

import structlog

from relay.disk.budget import segments_to_delete
from relay.disk.usage import LOG_FOLDERS, occupied_bytes, read_budget
from relay.errors import RelayError
from relay.eventlog import LogIdentity, TopicSpec
from relay.eventlog.kafka import KafkaEventLog
from relay.eventlog.segments import closed_segments
from relay.model.times import format_ns
from relay.observability import Counters
from relay.observability.replaced_log import record_topic_identity, replacement_warning

__all__ = ["LogRetentionThread"]

_LOG = structlog.get_logger(__name__)
_EVERY_S = 15.0
_SETTLING_NS = 60 * 10**9
"""How long records stay in the log at least after they were committed to a table.

A commit that a power cut has damaged is rolled back, and needs its records again. Linux writes back within 35 s.
"""


class LogRetentionThread:
    """A driver thread that deletes old log records once the jobs have stored them.

    Args:
        stored: returns a topic's offsets, before which no job needs a record again.
        specs: the configured topics. Those without an explicit retention may be trimmed to meet the disk budget.
    """

    def __init__(
        self,
        log: KafkaEventLog,
        topics: Collection[str],
        stored: Callable[[str], Mapping[int, int]],
        *,
        checkpoint_folder: str,
        counters: Counters,
        specs: Collection[TopicSpec] = (),
    ) -> None:
        self._log = log
        self._topics = topics
        self._stored = stored
        self._offset_history = defaultdict[str, deque[tuple[int, Mapping[int, int]]]](deque)
        self._specs = [one for one in specs if one.name in topics and not one.updates_retention]
        # The topics' identities are recorded in the checkpoint folder, unless that is on an object store.
        self._identity_folder = None if "://" in checkpoint_folder else Path(checkpoint_folder)
        self._counters = counters
        self._closing = threading.Event()
        self._thread = threading.Thread(target=self._run, name="log-keeper", daemon=True)
        self._failures: dict[str, str] = {}

    def start(self) -> None:
        """Start the thread, which checks the topics every few seconds."""
        self._thread.start()

    def close(self) -> None:
        """Stop the thread."""
        self._closing.set()
        if self._thread.is_alive():
            self._thread.join(timeout=1.0)

    def warnings(self) -> list[str]:
        """Return the warnings about replaced topics and failed steps, for ``relay status``."""
        replaced = "" if self._identity_folder is None else replacement_warning(self._identity_folder)
        self._counters.set("log.replaced", int(bool(replaced)))
        failure = next(iter(self._failures.copy().values()), "")
        return [line for line in (replaced, failure) if line]

    def run_once(self, now_ns: int) -> None:
        """Record each topic's identity and apply its retention, then enforce the disk budget."""
        is_log_there = False
        for topic in self._topics:
            if self._closing.is_set():
                return
            try:
                identity = self._log.identity(topic)
            except RelayError:
                # Skip the topic: the jobs report an unreachable log, and create a missing topic.
                continue
            is_log_there = True
            # Run the steps independently: a full disk only prevents recording the identity, and a damaged table only
            # prevents retention.
            self._try_step(
                f"the identity of {topic} cannot be noted", partial(self._record_identity, topic, identity, now_ns)
            )
            self._try_step(f"the retention of {topic} cannot be applied", partial(self._trim, topic, now_ns))
        if is_log_there:
            self._try_step("the log cannot be trimmed to the disk budget", partial(self._enforce_disk_budget, now_ns))

    def _try_step(self, failure: str, step: Callable[[], None]) -> None:
        try:
            step()
        except (RelayError, OSError) as error:
            if failure not in self._failures:
                _LOG.warning("log_not_kept", error=f"{failure}: {error}")
            self._failures[failure] = f"{failure}: {error}"
        else:
            self._failures.pop(failure, None)

    def _trim(self, topic: str, now_ns: int) -> None:
        trimmed = self._log.trim(topic, partial(self._durable_offsets, topic, now_ns), now_ns=now_ns)
        self._counters.add("log.records.trimmed", trimmed)

    def _durable_offsets(self, topic: str, now_ns: int) -> Mapping[int, int]:
        """Return the offsets that were already committed ``_SETTLING_NS`` ago.

        A record's age is not enough, because during a backlog a new commit holds old records.
        """
        stored = self._stored(topic)
        seen = self._offset_history[topic]
        if seen and seen[-1][0] > now_ns:
            # The clock was set back.
            seen.clear()
        seen.append((now_ns, dict(stored)))
        while len(seen) > 1 and seen[1][0] <= now_ns - _SETTLING_NS:
            seen.popleft()
        seen_ns, earlier = seen[0]
        if seen_ns > now_ns - _SETTLING_NS:
            return {}
        return {partition: min(offset, earlier.get(partition, 0)) for partition, offset in stored.items()}

    def _enforce_disk_budget(self, now_ns: int) -> None:
        """Delete the oldest already stored records from the log, if it exceeds its share of the disk budget."""
        if self._identity_folder is None or (budget := read_budget(self._identity_folder.parent)) is None:
            return
        folders = [self._identity_folder.parent / name for name in LOG_FOLDERS.values()]
        excess_bytes = sum(map(occupied_bytes, folders)) - budget.log_bytes_max
        if excess_bytes <= 0:
            return
        segments = [one for folder in folders for one in closed_segments(folder, self._topics)]
        having_segments = {one.topic for one in segments}
        # Exempt topics with a non-default retention, which was set on the broker or by an earlier start's settings.
        stored = {
            spec.name: self._durable_offsets(spec.name, now_ns)
            for spec in self._specs
            if spec.name in having_segments and self._log.retention_ms(spec.name) == spec.retention_ms
        }
        for topic, offsets in segments_to_delete(segments, stored, excess_bytes=excess_bytes, now_ns=now_ns).items():
            self._counters.add("log.records.over_budget", self._log.delete_before(topic, offsets))

    def _record_identity(self, topic: str, identity: LogIdentity, now_ns: int) -> None:
        at = format_ns(now_ns - now_ns % 10**9)
        ids = f"{identity.cluster_id}/{identity.topic_id}"
        if self._identity_folder is not None and record_topic_identity(self._identity_folder, topic, ids, at=at):
            _LOG.error("log_replaced", topic=topic)

    def _run(self) -> None:
        while not self._closing.is_set():
            try:
                self.run_once(time.time_ns())
            except Exception:  # noqa: BLE001 - a dead thread would let the log grow unnoticed
                _LOG.exception("log_turn_failed")
            self._closing.wait(_EVERY_S)
