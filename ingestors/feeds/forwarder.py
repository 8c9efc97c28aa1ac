"""Sends live records to the event log, through the spill while the log is unreachable."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Iterator
from itertools import islice, repeat

from ingestors.feeds.spill import LogEntry, Spill
from relay.errors import RelayError, RetryableError
from relay.eventlog import EventLog
from relay.model.kinds.registry import TICK
from relay.observability import Counters

__all__ = ["LogForwarder"]

_TURN_MAX = 2_000
_RECORDS_MIN = 20
_ANSWERS_MIN = 1_000
"""The fewest acknowledgements to handle per iteration. They cost far less than records."""
_STEP_NS = 2_000_000
"""The time per iteration for queued acknowledgements, and again for queued records, on the feeds' thread."""
_REFUSAL_CHARACTERS_MAX = 400
_ADOPT_EVERY_NS = 5_000_000_000
_SILENCE_NS = 5_000_000_000
"""After this long without an answer, records go to disk. The producer would hold minutes of them in memory."""


class LogForwarder:
    """Appends records to the event log in order for each key, without ever blocking on it.

    Args:
        spill: where records wait on disk.
        acknowledged: called in :meth:`turn` with each entry that the log has.
    """

    def __init__(
        self,
        log: EventLog,
        spill: Spill,
        *,
        acknowledged: Callable[[LogEntry], None],
        counters: Counters,
        monotonic_ns: Callable[[], int] = time.monotonic_ns,
    ) -> None:
        self._monotonic_ns = monotonic_ns
        self._waiting_since_ns = monotonic_ns()
        self._adopted_ns = monotonic_ns()
        self._is_silent = False
        self._log = log
        self._spill = spill
        self._counters = counters
        self._acknowledged = acknowledged
        self._done: deque[tuple[int, LogEntry, BaseException | None]] = deque()
        self._unacknowledged: set[int] = set()
        self._refused: deque[LogEntry] = deque()
        self._refusals: dict[tuple[str, bytes], str] = {}
        self._with_holes: set[tuple[str, bytes]] = set()
        self._spent_at: deque[int] = deque()
        """For each fully read spill segment, a value of :attr:`appended` that includes all its records."""
        self._has_refused_spill = False
        """Whether a record was given up since the spill was last empty."""
        self._arrived = 0
        """The number of records added since the last loop iteration.

        An iteration forwards at least this many, so that it keeps up with a busy feed.
        """
        self._oldest = 0
        self.appended = 0
        """How many records were handed to the log."""
        self.is_prepared = False
        """Set once the log's topics are looked up, after which an append never blocks."""
        self.prepare_error = ""
        self.partitions: dict[str, int] = {}
        """The number of partitions of each prepared topic."""

    @property
    def is_direct(self) -> bool:
        """Whether the log takes records, and nothing waits on disk."""
        return self.is_prepared and not self._spill and not self._refused and not self._is_silent

    @property
    def outstanding(self) -> int:
        """How many records wait for their acknowledgement."""
        return len(self._unacknowledged)

    def has_logged(self, appended: int) -> bool:
        """Return whether the log has the records up to an earlier value of :attr:`appended`."""
        return self.is_direct and self._oldest >= appended

    @property
    def is_spill_half_full(self) -> bool:
        """Whether half of the spill is used. The other half is kept for trades."""
        return self._spill.is_half_full

    def refusal_of(self, topic: str, key: bytes) -> str:
        """Return why the log refused the last record of a key; empty if it took it."""
        return self._refusals.get((topic, key), "") if self.is_prepared else self.prepare_error

    def take_recovery(self, topic: str, key: bytes) -> bool:
        """Return, once, whether the log takes a key's records again after it has refused some for good."""
        if (topic, key) not in self._with_holes or (topic, key) in self._refusals:
            return False
        self._with_holes.remove((topic, key))
        return True

    def append(self, entry: LogEntry, *, is_kept: bool = False) -> bool:
        """Append an entry; return False if neither the log nor the spill can take it."""
        self._arrived += 1
        if self.is_direct and self._append(entry):
            return True
        kept = self._spill.append(entry, is_kept=is_kept)
        self._counters.add("live.spill.kept" if kept else "live.spill.dropped")
        return kept

    def turn(self) -> None:
        """Dispatch acknowledgements, and forward queued records to the log."""
        may_forward = self._check_log_responsive()
        self._process_append_results()
        self._adopt_orphaned_spills()
        self._forward_refused()
        if may_forward and self.is_prepared and not self._refused:
            self._forward_spilled()
        self._arrived = 0
        self._remove_logged_segment()
        self._counters.set("live.log.outstanding", self.outstanding)
        self._counters.set("live.spill.bytes", self._spill.waiting_bytes)
        self._counters.set("live.spill.damaged", self._spill.damaged)

    def close(self) -> None:
        """Close the spill; what waits there stays for the next start."""
        self._spill.close()

    def _adopt_orphaned_spills(self) -> None:
        if (now_ns := self._monotonic_ns()) - self._adopted_ns >= _ADOPT_EVERY_NS:
            self._adopted_ns = now_ns
            self._spill.adopt()

    def _check_log_responsive(self) -> bool:
        """Check whether the log answers; return whether to forward spilled records in this iteration."""
        now_ns = self._monotonic_ns()
        is_answering = bool(self._done) or not self._unacknowledged
        if not is_answering and now_ns - self._waiting_since_ns < _SILENCE_NS:
            return not self._is_silent
        # Send a silent log some records now and then, because its other partitions may work. They also stay on disk.
        self._is_silent = not is_answering
        self._waiting_since_ns = now_ns
        return True

    def _iterate_within_budget(self, at_least: int = _RECORDS_MIN) -> Iterator[None]:
        """Yield once for each record that one step of an iteration may handle."""
        until_ns = self._monotonic_ns() + _STEP_NS
        yield from repeat(None, self._arrived + at_least)
        for _ in range(_TURN_MAX):
            if self._monotonic_ns() >= until_ns:
                return
            yield

    def _process_append_results(self) -> None:
        for _ in islice(self._iterate_within_budget(_ANSWERS_MIN), len(self._done)):
            index, entry, error = self._done.popleft()
            self._unacknowledged.discard(index)
            if error is None:
                if self._refusals:
                    self._refusals.pop((entry.topic, entry.key), None)
                self._acknowledged(entry)
            elif not self._count_refusal_or_drop(entry, error):
                # Retry the refused record before any newer one.
                self._refused.append(entry)
        while self._oldest < self.appended and self._oldest not in self._unacknowledged:
            self._oldest += 1

    def _forward_refused(self) -> None:
        for _ in islice(self._iterate_within_budget(), len(self._refused)):
            if not self._append(self._refused[0]):
                return
            self._refused.popleft()
            self._spent_at.clear()

    def _forward_spilled(self) -> None:
        for _ in self._iterate_within_budget():
            waiting = self._spill.peek()
            if waiting is None or not self._append(waiting):
                return
            self._spill.take()

    def _remove_logged_segment(self) -> None:
        self._spent_at.extend([self.appended] * (self._spill.spent - len(self._spent_at)))
        if self._spent_at and self._spent_at[0] <= self._oldest and not self._refused:
            self._spent_at.popleft()
            if self._has_refused_spill:
                self._spill.retain_consumed_segment()
            else:
                self._spill.delete_consumed_segment()
        if not self._spill and not self._spent_at:
            self._has_refused_spill = False

    def _append(self, entry: LogEntry) -> bool:
        note = self._done.append
        index = self.appended
        try:
            self._log.append_then(
                entry.topic, key=entry.key, value=entry.value, done=lambda error: note((index, entry, error))
            )
        except RetryableError:
            self._counters.add("live.log.waits")
            return False
        except RelayError as error:
            return self._count_refusal_or_drop(entry, error)
        self._unacknowledged.add(index)
        self.appended += 1
        return True

    def _count_refusal_or_drop(self, refused: LogEntry, error: BaseException) -> bool:
        """Count a refusal; return whether the record is dropped.

        Transient errors are retried. After a permanent error only trades are, so that other records cannot block them.
        """
        self._counters.add("live.log.refused")
        self._refusals[refused.topic, refused.key] = str(error)[:_REFUSAL_CHARACTERS_MAX]
        if isinstance(error, RetryableError) or refused.topic.endswith(TICK.log_topic):
            return False
        self._has_refused_spill = True
        self._with_holes.add((refused.topic, refused.key))
        return True
