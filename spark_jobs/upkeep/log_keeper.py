"""Keeps the topics that this process stores: applies retention and disk budget, and notices when one was replaced."""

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
from relay.observability.replaced_log import note_topic, replacement_warning

__all__ = ["LogKeeper"]

_LOG = structlog.get_logger(__name__)
_EVERY_S = 15.0
_SETTLING_NS = 60 * 10**9
"""A commit that a power cut has damaged is rolled back, and needs its records again. Linux writes back within 35 s."""


class LogKeeper:
    """A thread of the driver.

    Args:
        stored: returns a topic's offsets, before which no job needs a record again.
        specs: the topics as the settings have them. One gives way to the disk budget unless its retention was set.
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
        self._seen = defaultdict[str, deque[tuple[int, Mapping[int, int]]]](deque)
        self._specs = [one for one in specs if one.name in topics and not one.updates_retention]
        # Checkpoints on an object store have no place for the notes.
        self._notes = None if "://" in checkpoint_folder else Path(checkpoint_folder)
        self._counters = counters
        self._closing = threading.Event()
        self._thread = threading.Thread(target=self._run, name="log-keeper", daemon=True)
        self._failures: dict[str, str] = {}

    def start(self) -> None:
        """Take a turn every few seconds from now on."""
        self._thread.start()

    def close(self) -> None:
        """Stop the thread."""
        self._closing.set()
        if self._thread.is_alive():
            self._thread.join(timeout=1.0)

    def warnings(self) -> list[str]:
        """Return its lines for ``relay status``."""
        replaced = "" if self._notes is None else replacement_warning(self._notes)
        self._counters.set("log.replaced", int(bool(replaced)))
        failure = next(iter(self._failures.copy().values()), "")
        return [line for line in (replaced, failure) if line]

    def turn(self, now_ns: int) -> None:
        """Look at each topic once."""
        is_log_there = False
        for topic in self._topics:
            if self._closing.is_set():
                return
            try:
                identity = self._log.identity(topic)
            except RelayError:
                # The jobs report a log that is away, and create a topic that is missing.
                continue
            is_log_there = True
            # Each fails alone: a full disk refuses the note, and a damaged table hides the offsets.
            self._try(f"the identity of {topic} cannot be noted", partial(self._note, topic, identity, now_ns))
            self._try(f"the retention of {topic} cannot be applied", partial(self._trim, topic, now_ns))
        if is_log_there:
            self._try("the log cannot give way to the disk budget", partial(self._give_way, now_ns))

    def _try(self, failure: str, step: Callable[[], None]) -> None:
        try:
            step()
        except (RelayError, OSError) as error:
            if failure not in self._failures:
                _LOG.warning("log_not_kept", error=f"{failure}: {error}")
            self._failures[failure] = f"{failure}: {error}"
        else:
            self._failures.pop(failure, None)

    def _trim(self, topic: str, now_ns: int) -> None:
        trimmed = self._log.trim(topic, partial(self._settled, topic, now_ns), now_ns=now_ns)
        self._counters.add("log.records.trimmed", trimmed)

    def _settled(self, topic: str, now_ns: int) -> Mapping[int, int]:
        """Return the offsets that have been stored for a while. In a backlog, a new commit holds old records."""
        stored = self._stored(topic)
        seen = self._seen[topic]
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

    def _give_way(self, now_ns: int) -> None:
        """Delete the oldest stored records, if the log lies in a data folder whose budget has no room for it."""
        if self._notes is None or (budget := read_budget(self._notes.parent)) is None:
            return
        folders = [self._notes.parent / name for name in LOG_FOLDERS.values()]
        excess_bytes = sum(map(occupied_bytes, folders)) - budget.log_bytes_max
        if excess_bytes <= 0:
            return
        segments = [one for folder in folders for one in closed_segments(folder, self._topics)]
        having_segments = {one.topic for one in segments}
        # A retention that differs from the default was set on the broker, or by the settings of an earlier start.
        stored = {
            spec.name: self._settled(spec.name, now_ns)
            for spec in self._specs
            if spec.name in having_segments and self._log.retention_ms(spec.name) == spec.retention_ms
        }
        for topic, offsets in segments_to_delete(segments, stored, excess_bytes=excess_bytes, now_ns=now_ns).items():
            self._counters.add("log.records.over_budget", self._log.delete_before(topic, offsets))

    def _note(self, topic: str, identity: LogIdentity, now_ns: int) -> None:
        at = format_ns(now_ns - now_ns % 10**9)
        ids = f"{identity.cluster_id}/{identity.topic_id}"
        if self._notes is not None and note_topic(self._notes, topic, ids, at=at):
            _LOG.error("log_replaced", topic=topic)

    def _run(self) -> None:
        while not self._closing.is_set():
            try:
                self.turn(time.time_ns())
            except Exception:  # noqa: BLE001 - a dead thread would let the log grow unnoticed
                _LOG.exception("log_turn_failed")
            self._closing.wait(_EVERY_S)
