"""Merges one feed's rows from overlapping connections, so that each moment's rows are from one connection only.

The connections are processed one after another. A later one adds only the time that the earlier ones lack, and
continues their row numbers where it proves that no row is missing in between.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from relay.model.books.levels import PriceLevels
from relay.model.books.validity import shows_loss, shows_skipped_update
from relay.model.ranges import Range, subtract
from relay.protocol.v1.book_pb2 import BookUpdate

__all__ = ["BookMerger", "MessageMerger"]

_FULL_BOOK_KINDS = (BookUpdate.SNAPSHOT, BookUpdate.CHECKPOINT)
_SAME_MESSAGE_NS = 5 * 10**9


@dataclass(slots=True)
class _Run:
    """Rows with consecutive numbers, up to ``number``.

    Attributes:
        last: the run's last row; None if the run cannot be continued.
        at_last_time: the messages with the same timestamp as ``last``.
        repeats_due: how many earlier messages look identical to ``last``. That many matches on the next connection are
            skipped before one is taken for ``last`` itself.
    """

    first_ns: int
    last_ns: int
    number: int
    first_sequence: int = 0
    last: Any = None
    at_last_time: list[Any] = field(default_factory=list)
    repeats_due: int = 0


class _Merger:
    def __init__(self, within: Range, store: Callable[[bytes], None]) -> None:
        self._within = within
        self._store = store
        self._runs: list[_Run] = []
        self._run: _Run | None = None
        self._previous_number = 0

    @property
    def proved(self) -> list[Range]:
        """The time ranges that are complete, one for each run of consecutive rows."""
        return [Range(run.first_ns, run.last_ns + 1) for run in self._runs]

    def _follows_previous(self, number: int) -> bool:
        is_linked = number == self._previous_number + 1
        self._previous_number = number
        return is_linked

    def _new_run(self, time_ns: int) -> _Run:
        used = max((run.number for run in self._runs if run.first_ns <= time_ns), default=0)
        self._runs.append(_Run(time_ns, time_ns, max(time_ns // 1000, used + 2) - 1))
        return self._runs[-1]

    def _write(self, run: _Run, row: Any) -> None:
        run.number += 1
        run.last_ns = max(run.last_ns, row.timestamp)
        run.last = row
        row.number = run.number
        self._store(row.SerializeToString())


class BookMerger(_Merger):
    """Joins book rows. Each connection's rows begin with a full book, so updates of two connections never mix."""

    def __init__(self, within: Range, store: Callable[[bytes], None]) -> None:
        super().__init__(within, store)
        self._unfilled: list[Range] = []
        self._levels: PriceLevels | None = None
        self._last_snapshot = BookUpdate()
        self._previous_row = BookUpdate()
        self._updates_of_instant = 0
        """How many updates have the timestamp of the previous row."""

    def begin(self) -> None:
        """Prepare for the rows of the next connection's book journal."""
        self._unfilled = list(subtract(self._within, self.proved))
        self._run = None
        self._levels = None
        self._updates_of_instant = 0

    def add(self, body: bytes) -> None:
        """Apply a serialized book row, and store it if no earlier connection covers its time."""
        row = BookUpdate.FromString(body)
        if not self._follows_previous(row.number) or row.kind == BookUpdate.INVALID:
            if self._run is not None and (shows_loss(row.reason) or shows_skipped_update(row.reason)):
                self._write(self._run, row)
                self._run.last = None
            self._run = None
            self._levels = None
        if row.kind == BookUpdate.INVALID:
            return
        if not row.part:
            self._fill_uncovered_time(row)
        if row.kind in _FULL_BOOK_KINDS and not row.part:
            self._levels = PriceLevels(row.price_decimals, row.amount_decimals)
            self._last_snapshot = row
        if self._levels is not None:
            self._levels.apply_message(body)
        if row.timestamp != self._previous_row.timestamp:
            self._updates_of_instant = 0
        self._updates_of_instant += row.kind != BookUpdate.CHECKPOINT and not row.more
        self._previous_row = row
        if self._run is not None:
            self._write(self._run, row)

    def _fill_uncovered_time(self, row: BookUpdate) -> None:
        """Store the book for the time before this row that no earlier connection has covered."""
        while self._unfilled and row.timestamp >= self._unfilled[0].start_ns:
            free = self._unfilled[0]
            if self._run is None and self._levels is not None and self._previous_row.timestamp < free.start_ns:
                self._begin_with_snapshot(self._levels, free.start_ns)
            if row.timestamp < free.end_ns:
                if self._run is None and row.kind in _FULL_BOOK_KINDS:
                    self._run = self._continue_or_start_run(row.timestamp)
                return
            if self._run is not None and self._levels is not None and self._run.last_ns < free.end_ns - 1:
                quiet = self._update_header(BookUpdate.DELTA, free.end_ns - 1)
                quiet.price_decimals, quiet.amount_decimals = self._levels.decimals
                self._write(self._run, quiet)
            self._run = None
            del self._unfilled[0]

    def _begin_with_snapshot(self, levels: PriceLevels, start_ns: int) -> None:
        """Begin uncovered time with the whole book.

        An earlier connection may have ended between two updates of one timestamp, so the book then replaces that one's.
        """
        last_ns = start_ns - 1
        follows_run = any(run.last_ns == last_ns for run in self._runs)
        shares_instant = follows_run and self._previous_row.timestamp == last_ns and self._updates_of_instant > 1
        self._run = self._continue_or_start_run(start_ns)
        self._write_snapshot(self._run, levels, last_ns if shares_instant else start_ns)

    def _continue_or_start_run(self, time_ns: int) -> _Run:
        before = (run for run in self._runs if run.last_ns + 1 == time_ns and run.last is not None)
        return next(before, None) or self._new_run(time_ns)

    def _update_header(self, kind: BookUpdate.Kind, time_ns: int) -> BookUpdate:
        before = self._previous_row
        sequence = before.sequence if before.HasField("sequence") else None
        return BookUpdate(
            ticker=before.ticker, kind=kind, timestamp=time_ns, received_at=before.received_at, sequence=sequence
        )

    def _write_snapshot(self, run: _Run, levels: PriceLevels, time_ns: int) -> None:
        head = self._update_header(BookUpdate.SNAPSHOT, time_ns)
        for name in ("complete_from", "complete_to", "depth"):
            if self._last_snapshot.HasField(name):
                setattr(head, name, getattr(self._last_snapshot, name))
        parts = levels.encode(0)
        for index, part in enumerate(parts):
            row = BookUpdate.FromString(head.SerializeToString() + part)
            row.part = index
            row.more = index + 1 < len(parts)
            self._write(run, row)


class MessageMerger(_Merger):
    """Merges overlapping connections for quotes and other data kinds whose rows are self-contained.

    Args:
        has_sequence: identify messages by the exchange's sequence number, since they may have only a time of receipt.
    """

    def __init__(self, within: Range, store: Callable[[bytes], None], *, has_sequence: bool) -> None:
        super().__init__(within, store)
        self._has_sequence = has_sequence
        self._earlier: list[tuple[_Run, Range, Any]] = []

    def begin(self) -> None:
        """Prepare for the rows of the next connection."""
        self._earlier = [(run, self._position_range(run), run.last) for run in self._runs]
        for run in self._runs:
            run.repeats_due = sum(self._is_same(one, run.last) for one in run.at_last_time) - 1
        self._run = None
        self._previous_number = 0

    def add(self, row: Any) -> None:
        """Store a numbered message, unless an earlier connection covers it or it is out of range."""
        if not self._follows_previous(row.number):
            self._run = None
        place = row.sequence if self._has_sequence else row.timestamp
        for run, places, last in self._earlier:
            if places.start_ns <= place < places.end_ns or self._is_same(row, last):
                if run.last is last and self._is_same(row, last):
                    self._run = None if run.repeats_due > 0 else run
                    run.repeats_due -= 1
                    return
                if self._run is not run:
                    self._run = None
                    return
        if not self._within.start_ns <= row.timestamp < self._within.end_ns:
            self._run = None
            return
        if self._run is None:
            self._run = self._new_run(row.timestamp)
            self._run.first_sequence = place
        if row.timestamp == row.received_at < self._run.last_ns:
            # This connection received messages sooner than the previous one. Keep the times from going backwards.
            row.timestamp = row.received_at = self._run.last_ns
        if row.timestamp != self._run.last_ns or row.timestamp == row.received_at:
            self._run.at_last_time.clear()
        self._run.at_last_time.append(row)
        self._write(self._run, row)

    def _position_range(self, run: _Run) -> Range:
        if self._has_sequence:
            return Range(run.first_sequence, max(run.first_sequence, run.last.sequence) + 1)
        return Range(run.first_ns, run.last_ns + 1)

    def _is_same(self, row: Any, other: Any) -> bool:
        if self._has_sequence:
            return bool(row.sequence == other.sequence)
        return abs(row.timestamp - other.timestamp) < _SAME_MESSAGE_NS and _comparable_fields(
            row
        ) == _comparable_fields(other)


def _comparable_fields(row: Any) -> list[tuple[str, Any]]:
    own = ("number", "received_at", "position", "timestamp" if row.timestamp == row.received_at else "")
    return [(field.name, value) for field, value in row.ListFields() if field.name not in own]
