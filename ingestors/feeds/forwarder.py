"""Sends live records to the event log, through the spill while the log is unreachable."""

from __future__ import annotations

import time
from collections import defaultdict, deque
from collections.abc import Callable, Iterator, Sequence
from itertools import chain, count, islice, repeat

from ingestors.feeds.spill import LogEntry, Spill
from relay.errors import RelayError, RetryableError
from relay.eventlog import EventLog, partition_of
from relay.eventlog.bundles import BUNDLE_BYTES_MAX, BUNDLE_HEAD_BYTES, MEMBER_HEAD_BYTES, MEMBERS_MAX, encode_bundle
from relay.model.kinds.registry import TICK
from relay.observability import Counters

__all__ = ["LogForwarder"]

_TURN_MAX = 2_000
_COLLECTED_BYTES_MAX = 4 << 20
_ENTRY_BYTES = 100
"""About what an entry takes in the spill besides its value."""
_RECORDS_MIN = 20
_ANSWERS_MIN = 1_000
"""The fewest acknowledgements to handle per iteration. They cost far less than records."""
_STEP_NS = 2_000_000
"""The time per iteration for queued acknowledgements, and again for queued records, on the feeds' thread."""
_REFUSAL_CHARACTERS_MAX = 400
_ADOPT_EVERY_NS = 5_000_000_000
_SILENCE_NS = 5_000_000_000
"""After this long without an answer, records go to disk. The producer would hold minutes of them in memory."""
_OVERDUE_NS = 1_000_000_000
"""At a stop, a log that has not answered for this long is not expected to take the records that are on their way."""


class LogForwarder:
    """Appends records to the event log in order for each key, without ever blocking on it.

    :meth:`append` collects entries, and :meth:`turn` sends them by partition, so that a partition needs one request.

    Args:
        spill: where records wait on disk.
        acknowledged: called in :meth:`turn` with each entry that settles trade ids, once the log has it.
        is_bundled: whether the entries of a partition share log records.
    """

    def __init__(
        self,
        log: EventLog,
        spill: Spill,
        *,
        acknowledged: Callable[[LogEntry], None],
        counters: Counters,
        monotonic_ns: Callable[[], int] = time.monotonic_ns,
        is_bundled: bool = False,
    ) -> None:
        self._is_bundled = is_bundled
        self._monotonic_ns = monotonic_ns
        self._waiting_since_ns = monotonic_ns()
        self._adopted_ns = monotonic_ns()
        self._is_silent = False
        self._log = log
        self._spill = spill
        self._counters = counters
        self._acknowledged = acknowledged
        self._done: deque[tuple[int, Sequence[LogEntry], BaseException | None]] = deque()
        self._collected: list[LogEntry] = []
        self._collected_bytes = 0
        self._collected_bytes_max = min(_COLLECTED_BYTES_MAX, spill.bytes_max // 10)
        """Collected entries must fit into the spill, in case the log does not take them."""
        self._record_numbers = count()
        self._unacknowledged: dict[int, tuple[int, Sequence[LogEntry]]] = {}
        """For each log record on its way, oldest first: a value of :attr:`appended` before it, and its entries."""
        self._unacknowledged_entries = 0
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
        self._sent = 0
        self._resent = 0
        """The value of :attr:`appended` after the last entry that came from the spill or was refused before."""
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
    def appended(self) -> int:
        """How many entries were accepted for the log. One that is sent again counts again."""
        return self._sent + len(self._collected)

    @property
    def outstanding(self) -> int:
        """How many entries wait to be sent or for their acknowledgement."""
        return self._unacknowledged_entries + len(self._collected)

    def has_logged(self, appended: int) -> bool:
        """Return whether the log has the entries up to an earlier value of :attr:`appended`."""
        return self.is_direct and self._answered >= max(appended, self._resent)

    @property
    def _answered(self) -> int:
        """A value of :attr:`appended` up to which no entry waits for the log's answer."""
        return next((appended for appended, _ in self._unacknowledged.values()), self._sent)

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
        # Only sending ends the direct state, so it still holds while entries are collected.
        if self._collected or self.is_direct:
            self._collected.append(entry)
            self._collected_bytes += len(entry.value) + _ENTRY_BYTES
            if self._collected_bytes >= self._collected_bytes_max:
                self._send_collected()
            return True
        kept = self._spill.append(entry, is_kept=is_kept)
        self._counters.add("live.spill.kept" if kept else "live.spill.dropped")
        return kept

    def turn(self) -> None:
        """Send the collected entries, dispatch acknowledgements, and forward queued entries to the log."""
        may_forward = self._check_log_responsive()
        self._send_collected()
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
        """Send the collected entries, and keep in the spill for the next start what the log has not taken."""
        self._send_collected()
        self._process_append_results()
        for entry in chain(self._overdue_entries(), self._refused):
            self._spill.append_accepted(entry)
        self._spill.close()

    def _overdue_entries(self) -> Iterator[LogEntry]:
        """Yield the entries that only the producer's memory may have. If it still delivers them, they are repeats."""
        if self._is_silent or self._monotonic_ns() - self._waiting_since_ns >= _OVERDUE_NS:
            for _, entries in self._unacknowledged.values():
                yield from entries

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
        if self._done:
            self._waiting_since_ns = self._monotonic_ns()
        for _ in islice(self._iterate_within_budget(_ANSWERS_MIN), len(self._done)):
            number, entries, error = self._done.popleft()
            del self._unacknowledged[number]
            self._unacknowledged_entries -= len(entries)
            if error is None:
                self._on_logged(entries)
            elif not self._count_refusal_or_drop(entries, error):
                # Retry the refused entries before any newer one.
                self._refused += entries

    def _on_logged(self, entries: Sequence[LogEntry]) -> None:
        for entry in entries:
            if self._refusals:
                self._refusals.pop((entry.topic, entry.key), None)
            if entry.first <= entry.last:
                self._acknowledged(entry)

    def _send_collected(self) -> None:
        if not self._collected:
            return
        entries = self._collected
        self._collected = []
        self._collected_bytes = 0
        for entry in self._send(entries):
            self._spill.append_accepted(entry)
            self._counters.add("live.spill.kept")

    def _forward_refused(self) -> None:
        for _ in islice(self._iterate_within_budget(), len(self._refused)):
            if not self._resend_alone(self._refused[0]):
                return
            self._refused.popleft()
            self._spent_at.clear()

    def _forward_spilled(self) -> None:
        taken = []
        for index, _ in enumerate(self._iterate_within_budget()):
            waiting = self._spill.peek()
            if waiting is None:
                break
            # The first entry goes alone, so that nothing leaves the spill while the log takes nothing.
            if self._is_bundled and index:
                taken.append(waiting)
            elif not self._resend_alone(waiting):
                break
            self._spill.take()
        if taken:
            self._refused += self._send(taken)
            self._resent = self._sent

    def _resend_alone(self, entry: LogEntry) -> bool:
        if not self._send_record([entry]):
            return False
        self._sent += 1
        self._resent = self._sent
        return True

    def _remove_logged_segment(self) -> None:
        self._spent_at.extend([self.appended] * (self._spill.spent - len(self._spent_at)))
        if self._spent_at and self._spent_at[0] <= self._answered and not self._refused:
            self._spent_at.popleft()
            if self._has_refused_spill:
                self._spill.retain_consumed_segment()
            else:
                self._spill.delete_consumed_segment()
        if not self._spill and not self._spent_at:
            self._has_refused_spill = False

    def _send(self, entries: Sequence[LogEntry]) -> list[LogEntry]:
        """Hand entries to the log until it takes no more; return the others, in order for each key."""
        records = self._group_into_records(entries)
        unsent = []
        for members in records:
            if not self._send_record(members):
                unsent = [*members, *chain.from_iterable(records)]
                break
        self._sent += len(entries)
        return unsent

    def _group_into_records(self, entries: Sequence[LogEntry]) -> Iterator[Sequence[LogEntry]]:
        by_partition: defaultdict[tuple[str, int], list[LogEntry]] = defaultdict(list)
        for entry in entries:
            by_partition[entry.topic, partition_of(entry.key, self.partitions.get(entry.topic, 1))].append(entry)
        for (topic, _), of_partition in by_partition.items():
            # A spill may hold entries of a topic with another prefix, whose partitions are unknown.
            if self._is_bundled and topic in self.partitions:
                for distinct in _split_repeated_keys(of_partition):
                    yield from _split_by_size(distinct)
            else:
                yield from ([entry] for entry in of_partition)

    def _send_record(self, members: Sequence[LogEntry]) -> bool:
        """Append one log record; return False if it must be tried again. Its first key selects the partition."""
        note = self._done.append
        number = next(self._record_numbers)
        first = members[0]
        value = first.value
        if len(members) > 1:
            value = encode_bundle([one.key for one in members], [one.value for one in members])
        try:
            self._log.append_then(
                first.topic, key=first.key, value=value, done=lambda error: note((number, members, error))
            )
        except RetryableError:
            self._counters.add("live.log.waits")
            return False
        except RelayError as error:
            return self._count_refusal_or_drop(members, error)
        self._unacknowledged[number] = self._sent, members
        self._unacknowledged_entries += len(members)
        return True

    def _count_refusal_or_drop(self, refused: Sequence[LogEntry], error: BaseException) -> bool:
        """Count a refusal; return whether the record is dropped.

        Transient errors are retried. After a permanent error only trades are, so that other records cannot block them.
        """
        self._counters.add("live.log.refused", len(refused))
        keys = [(entry.topic, entry.key) for entry in refused]
        self._refusals.update(dict.fromkeys(keys, str(error)[:_REFUSAL_CHARACTERS_MAX]))
        if isinstance(error, RetryableError) or refused[0].topic.endswith(TICK.log_topic):
            return False
        self._has_refused_spill = True
        self._with_holes.update(keys)
        return True


def _split_repeated_keys(entries: Sequence[LogEntry]) -> list[list[LogEntry]]:
    """Return the first entry of each key, then the second of each, and so on."""
    groups: list[list[LogEntry]] = []
    seen: dict[bytes, int] = {}
    for entry in entries:
        index = seen.get(entry.key, 0)
        seen[entry.key] = index + 1
        if index == len(groups):
            groups.append([])
        groups[index].append(entry)
    return groups


def _split_by_size(entries: Sequence[LogEntry]) -> Iterator[list[LogEntry]]:
    """Yield the members of each log record. The keys differ, so a large entry may go ahead alone."""
    members: list[LogEntry] = []
    bundle_bytes = BUNDLE_HEAD_BYTES
    for entry in entries:
        member_bytes = MEMBER_HEAD_BYTES + len(entry.key) + len(entry.value)
        if 2 * member_bytes > BUNDLE_BYTES_MAX:
            yield [entry]
            continue
        if bundle_bytes + member_bytes > BUNDLE_BYTES_MAX or len(members) == MEMBERS_MAX:
            yield members
            members = []
            bundle_bytes = BUNDLE_HEAD_BYTES
        members.append(entry)
        bundle_bytes += member_bytes
    if members:
        yield members
