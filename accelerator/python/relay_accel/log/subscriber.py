"""Reads messages from topics."""

from __future__ import annotations

import math
import uuid
from collections.abc import Iterator, Mapping
from contextlib import suppress
from time import monotonic
from typing import Literal, Self

from relay_accel._log import Records
from relay_accel._native import BusyError
from relay_accel.forks import Owner
from relay_accel.log.backend import Backend, TopicPartition
from relay_accel.log.errors import invalid
from relay_accel.log.messages import Message, MessageBatch

__all__ = ["Subscriber"]

_REFRESH_S = 0.1
_STALL_S = 20.0
"""After this long without a poll, check whether the group has dropped the member. The session timeout is 30 s."""
_FETCH_BYTES = 512 << 10
_NO_RECORDS = Records(b"", 0)


class Subscriber:
    """Reads each partition in order. Use it from one thread at a time.

    Members of a group share the partitions and continue from the group's committed offsets. A partition moves to
    another member only during a poll, so commit before polling again. A member that does not poll for 30 s is dropped;
    if others have committed meanwhile, it continues from their offsets.
    A topic that is deleted and created again between two polls is read from its beginning.

    Args:
        group: needed to commit. Without one, the subscriber reads all partitions.
        start: where to begin in a partition without a committed offset.
        auto_commit: ``after`` commits messages at the next poll and on close (at least once). ``before`` commits them
            before they are returned (at most once).
        commit_every: with ``after``, commit once this many messages are uncommitted.
        commit_interval: with ``after``, commit after this many seconds even if ``commit_every`` is not reached.
    """

    def __init__(
        self,
        log: Backend,
        *topics: str,
        group: str | None = None,
        start: Literal["first", "end"] = "first",
        auto_commit: Literal["off", "before", "after"] = "off",
        commit_every: int = 1,
        commit_interval: float = 5.0,
    ) -> None:
        if start not in ("first", "end"):
            raise invalid(f"expected start 'first' or 'end', got {start!r}; use seek() for an offset")
        if auto_commit not in (("off",) if group is None else ("off", "before", "after")):
            raise invalid(f"expected auto_commit 'off', or with a group 'before' or 'after', got {auto_commit!r}")
        self._log, self._group, self._member, self._start = log, group, uuid.uuid4().hex, start
        self._auto_commit, self._commit_every, self._commit_interval = auto_commit, commit_every, commit_interval
        self._topics: list[str] = []
        self._topic_ids: dict[str, uuid.UUID] = {}
        # The next offset of each partition, least recently read first, so that no partition is starved.
        self._positions: dict[TopicPartition, int] = {}
        self._place, self._records, self._row = ("", 0), _NO_RECORDS, 0
        # The unread part of the last fetch response, and the positions that it was requested for.
        self._fetched: Iterator[tuple[int, Records]] = iter(())
        self._fetch_positions: list[tuple[TopicPartition, int]] = []
        # The positions of the last automatic commit, so that the next one sends only changes.
        self._auto_committed: dict[TopicPartition, int] = {}
        # The group's offsets as this member last read or wrote them.
        self._known_commits: dict[TopicPartition, int] = {}
        self._received = self._received_at_commit = 0
        self._refresh_s = self._committed_s = monotonic()
        self._is_closed, self._owner = False, Owner("subscriber")
        self.subscribe(*topics)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        if failure is not None:
            self._auto_commit = "off"
        self.close()

    def __iter__(self) -> Iterator[Message]:
        while not self._is_closed:
            if message := self.poll(_REFRESH_S):
                yield message

    def subscribe(self, *topics: str) -> None:
        """Add topics, which must exist."""
        if not all(isinstance(topic, str) for topic in topics):
            raise invalid("expected each topic name as an argument of its own; unpack a list with *")
        self._refresh_assignment(sorted({*self._topics, *topics}))

    def unsubscribe(self, *topics: str) -> None:
        """Remove the given topics, or all."""
        self._commit_processed()
        self._refresh_assignment([topic for topic in self._topics if topics and topic not in topics])

    def poll(self, timeout: float | None = 1.0) -> Message | None:
        """Return the next message, or None after ``timeout`` seconds.

        Raises:
            ArgumentError: retention deleted unread messages (``OFFSET_OUT_OF_RANGE``); :meth:`seek` to continue.
        """
        rows = self._next_rows(1, timeout)
        return Message._make(self._place + self._records.row(rows.start)) if rows else None

    def poll_batch(self, limit: int = 256, *, timeout: float | None = 1.0) -> MessageBatch:
        """Return up to ``limit`` messages of one partition as soon as there are any; see :meth:`poll`."""
        if limit < 1:
            raise invalid(f"expected a limit of at least 1, got {limit}")
        rows = self._next_rows(limit, timeout)
        return MessageBatch(*self._place, self._records, rows)

    def commit(self, processed: Message | MessageBatch | None = None) -> None:
        """Commit the offset after a message or batch, or by default after everything returned so far.

        Raises:
            BusyError: the partition has moved to another member (``NOT_ASSIGNED``), which gets the messages again.
        """
        if processed is None:
            self._commit(self._positions)
            self._received_at_commit, self._committed_s = self._received, monotonic()
        elif processed:
            last = processed if isinstance(processed, Message) else processed[-1]
            self._commit({(last.topic, last.partition): last.offset + 1})

    def positions(self) -> dict[TopicPartition, int]:
        """Return the next offset of each assigned partition."""
        return dict(sorted(self._positions.items()))

    def seek(
        self, offset: int | Literal["first", "end"], *, topic: str | None = None, partition: int | None = None
    ) -> None:
        """Move the matching assigned partitions to an offset. A negative one counts back from the end."""
        moved = {}
        for place, (first, end) in self._offset_bounds(topic, partition).items():
            if isinstance(offset, int):
                moved[place] = max(first, end + offset) if offset < 0 else offset
            else:
                moved[place] = {"first": first, "end": end}.get(offset, -1)
            if not first <= moved[place] <= end:
                raise invalid(
                    f"expected 'first', 'end' or an offset from {first} to {end} for {place}, got {offset!r}",
                    code="OFFSET_OUT_OF_RANGE",
                )
        self._seek_to_positions(moved)

    def seek_to_timestamp(self, timestamp_ns: int, *, topic: str | None = None, partition: int | None = None) -> None:
        """Move the matching assigned partitions to their first message at or after a time, or else to their end."""
        self._seek_to_positions(
            {
                place: self._offset_at_time(place, timestamp_ns, end)
                for place, (_, end) in self._offset_bounds(topic, partition).items()
            }
        )

    def stats(self) -> dict[str, int]:
        """Return how many messages were received, and how many offsets the subscriber is behind."""
        bounds = self._offset_bounds(None, None) if self._positions else {}
        return {
            "messages": self._received,
            "lag": sum(end - self._positions[place] for place, (_, end) in bounds.items()),
        }

    def close(self) -> None:
        """Leave the group."""
        if not self._is_closed and self._owner.is_current:
            self._is_closed = True
            try:
                self._commit_processed()
            finally:
                if self._group is not None:
                    self._log.leave_group(self._group, self._member)

    def _next_rows(self, limit: int, timeout: float | None) -> range:
        self._owner.check()
        if self._is_closed:
            raise RuntimeError("this subscriber is closed")
        now_s = monotonic()
        deadline_s = math.inf if timeout is None else now_s + timeout
        while True:
            if now_s >= self._refresh_s:
                # Detect recreated topics before the commit, which would store the old topic's offsets for the new one.
                self._rewind_recreated_topics()
            if self._auto_commit == "after" and self._is_commit_due(now_s):
                self._commit_processed()
            if now_s >= self._refresh_s:
                self._refresh_assignment(self._topics)
            if self._row < len(self._records):
                break
            if (
                not self._fetch(max(0.0, min(_REFRESH_S, deadline_s - now_s)))
                and not (now_s := monotonic()) < deadline_s
            ):
                return range(0)
        rows = range(self._row, min(self._row + limit, len(self._records)))
        position = self._records.offset(rows.stop)
        if self._auto_commit == "before":
            self._commit({self._place: position})
        self._positions[self._place], self._row = position, rows.stop
        self._received += len(rows)
        return rows

    def _fetch(self, timeout: float) -> bool:
        if not (found := next(self._fetched, None)):
            self._fetch_positions = list(self._positions.items())
            self._fetched = self._log.fetch_each(self._fetch_positions, _FETCH_BYTES, timeout)
            found = next(self._fetched, None)
        if found:
            self._place, self._records, self._row = self._fetch_positions[found[0]][0], found[1], 0
            del self._positions[self._place]
            self._positions[self._place] = self._records.offset(0)
        return found is not None

    def _rewind_recreated_topics(self) -> None:
        for topic, known in self._topic_ids.items():
            if (current := self._log.topic_id(topic)) != known:
                self._topic_ids[topic], count = current, self._log.partition_count(topic)
                self._positions = {(t, n): at for (t, n), at in self._positions.items() if t != topic or n < count}
                self._seek_to_positions({place: 0 for place in self._positions if place[0] == topic})
                self._auto_committed = {}  # The group's offsets were deleted with the topic.

    def _refresh_assignment(self, topics: list[str]) -> None:
        topic_ids = {topic: self._topic_ids.get(topic) or self._log.topic_id(topic) for topic in topics}
        if self._group is None:
            assigned = {topic: list(range(self._log.partition_count(topic))) for topic in topics}
        else:
            assigned = self._log.poll_group(self._group, self._member, topics)
        places = {(topic, index) for topic, indexes in assigned.items() for index in indexes}
        kept = places - self._committed_by_others()
        if kept != self._positions.keys():
            self._fetched, self._auto_committed = iter(()), {}
        self._positions = {place: offset for place, offset in self._positions.items() if place in kept}
        if self._place not in kept:
            self._records = _NO_RECORDS
        if added := sorted(places - self._positions.keys()):
            committed = {} if self._group is None else self._log.committed(self._group)
            self._known_commits.update({place: committed.get(place, -1) for place in added})
            described = {topic: self._log.topic(topic).partitions for topic in assigned}
            for topic, index in added:
                first, end, _ = described[topic][index]
                # A partition that was added after the subscription has only new messages, so it is read from its start.
                is_new = self._group is None and topic in self._topics
                self._positions[topic, index] = committed.get(
                    (topic, index), first if self._start == "first" or is_new else end
                )
            if self._start == "end" and self._auto_commit != "off":
                # Commit the start position. Otherwise the partition's next owner would start at its then current end,
                # and skip the messages in between.
                with suppress(BusyError):
                    self._commit({place: self._positions[place] for place in added if place not in committed})
        self._topics, self._topic_ids, self._refresh_s = topics, topic_ids, monotonic() + _REFRESH_S

    def _committed_by_others(self) -> set[TopicPartition]:
        """Return the partitions in which another member has committed while this one was stalled."""
        if self._group is None or monotonic() < self._refresh_s + _STALL_S:
            return set()
        committed = self._log.committed(self._group).items()
        return {place for place, offset in committed if self._known_commits.get(place, offset) != offset}

    def _is_commit_due(self, now_s: float) -> bool:
        return (
            self._received - self._received_at_commit >= self._commit_every
            or now_s - self._committed_s >= self._commit_interval
        )

    def _commit_processed(self) -> None:
        if self._auto_commit == "after" and self._received > self._received_at_commit:
            with suppress(BusyError):  # The partition has moved; its new owner reads these messages again.
                self._commit(dict(self._positions.items() - self._auto_committed.items()))
                self._auto_committed = self._positions.copy()
                self._received_at_commit, self._committed_s = self._received, monotonic()

    def _commit(self, offsets: Mapping[TopicPartition, int]) -> None:
        if self._group is None:
            raise invalid("only a subscriber with a group can commit; pass group=")
        self._auto_committed = {}
        if (overtaken := self._committed_by_others()) and (lost := overtaken & offsets.keys()):
            error = BusyError(f"another member has read {min(lost)} since the last poll; poll again")
            error.code = "NOT_ASSIGNED"
            raise error
        self._log.commit(self._group, offsets, member=self._member)
        self._known_commits.update(offsets)

    def _offset_bounds(self, topic: str | None, partition: int | None) -> dict[TopicPartition, tuple[int, int]]:
        places = [place for place in self._positions if topic in (None, place[0]) and partition in (None, place[1])]
        if not places:
            raise invalid(f"no assigned partition matches {topic=}, {partition=}; assigned: {sorted(self._positions)}")
        described = {name: self._log.topic(name).partitions for name in {name for name, _ in places}}
        return {(name, index): described[name][index][:2] for name, index in places}

    def _offset_at_time(self, place: TopicPartition, time_ns: int, end: int) -> int:
        offset = self._log.find_time(*place, max(0, time_ns // 1_000_000))
        # The time index has only millisecond precision, so scan forward to the exact nanosecond.
        while offset is not None and offset < end:
            if found := self._log.fetch([(place, offset)], _FETCH_BYTES // 8, _REFRESH_S):
                for message in MessageBatch(*place, found[1], range(len(found[1]))):
                    if message.timestamp_ns >= time_ns:
                        return message.offset
                offset = found[1].next_offset
        return end

    def _seek_to_positions(self, positions: Mapping[TopicPartition, int]) -> None:
        self._positions.update(positions)
        self._records, self._fetched = _NO_RECORDS, iter(())
