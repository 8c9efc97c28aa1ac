"""Turns the changes of one book into published messages and numbered rows (proto/spec/0032).

Rows with consecutive numbers form a run, which proves the book from its first whole book to its last row. Within a run
times never fall, and a whole book comes at least every five minutes, so any moment can be read without its past.

Live feeds, captures and files all write through it, so it applies the rules of :mod:`~relay.model.books.validity`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import cache
from typing import NamedTuple

from relay.model.books.levels import UNBOUNDED, Bounds, PriceLevels, cut, narrow_bounds_to_depth
from relay.model.books.validity import CROSSED, CROSSED_NS, MISDATED, STEP_NS, TimestampCheck, is_crossed
from relay.model.periods import DAY_NS, SECOND_NS
from relay.model.scaled import INT64_MAX
from relay.protocol.v1.book_pb2 import BookUpdate

__all__ = ["CHECKPOINT_NS", "QUIET_NS", "BookJournal", "RunState"]

CHECKPOINT_NS = 300 * 10**9
QUIET_NS = 5 * 10**9
"""A quiet live book gets an empty row this often, which proves that it has not changed."""
_SILENCE_MAX_NS = DAY_NS
_CHECKPOINT_RATIO = 10
"""Deltas may grow to this many times the bytes of the book, which bounds both the overhead and the work of a read."""
_CHECKPOINT_BYTES_MIN = 1_000
_REASON_LENGTH_MAX = 500


class RunState(NamedTuple):
    """The state of a run that the accelerator needs to write ordinary deltas without calling the journal.

    Attributes:
        sequence: the exchange's last sequence number; None if it has none.
        number, row_ns: the number and time of the last row.
        time_ns: the time of the last update. The next must be at most ``STEP_NS`` earlier, and after ``quiet_ns``.
        checkpoint_ns: from this time on, a checkpoint must be stored before the next delta.
        room_bytes: how many more bytes of deltas may be stored before a checkpoint is due.
        leads: see :attr:`~relay.model.books.validity.TimestampCheck.leads`.
    """

    depth: int
    sequence: int | None
    number: int
    row_ns: int
    time_ns: int
    quiet_ns: int
    checkpoint_ns: int
    room_bytes: int
    leads: tuple[int, int]


class BookJournal:
    """One book's state as it was last published.

    Args:
        store, publish: get serialized ``BookUpdate`` messages.
        first_number: returns where a run that starts at a time is numbered from.
        amount_unit: named in published snapshots.

    Attributes:
        levels: None while the book is unavailable, for ``reason``.
        bounds, depth: the ends of a snapshot that was cut short, and the depth to which the whole feed is cut.
        stale_reason: why the book is not published although it is updated and stored; see :meth:`set_stale`.
        may_cross: a crossed book is accepted, because the market is not trading.
        crossed_ns: since when, by the local clock, the book has been crossed; 0 if it is not.
        published: the number of the last published message.
        runs: how many runs have begun.
        misdated: how many updates were dropped for a wrong timestamp. The caller may reset the count.
    """

    def __init__(
        self,
        ticker: str,
        *,
        store: Callable[[bytes], None],
        publish: Callable[[bytes], None] = lambda _: None,
        first_number: Callable[[int], int] = lambda time_ns: time_ns // 1000,
        attempt: int = 0,
        amount_unit: str = "",
    ) -> None:
        self._ticker = ticker
        self._attempt = attempt
        self._first_number = first_number
        self._write = store
        self._send = publish
        self._amount_unit = amount_unit
        self.depth = 0
        self.stale_reason = ""
        self.may_cross = False
        self.crossed_ns = 0
        self._crossed_second = 0
        self._quiet_ns = 0
        self._timestamps = TimestampCheck()
        self._unconfirmed_rows: list[bytes] | None = None
        self._is_misdated = False
        self.misdated = 0
        self.levels: PriceLevels | None = None
        self.bounds = UNBOUNDED
        self.reason = "waiting for the exchange's first snapshot"
        self.sequence: int | None = None
        self.time_ns = self.received_ns = self.published = self.runs = 0
        self._number = self._row_ns = self._whole_ns = self._room_bytes = 0
        self._decimals = 0, 0
        self._undated_snapshot: list[bytes] = []
        self._start = BookUpdate(ticker=ticker).SerializeToString()

    @property
    def is_dated(self) -> bool:
        """Whether :attr:`time_ns` is by the exchange's clock."""
        return not self._undated_snapshot

    @property
    def last_row(self) -> tuple[int, int]:
        """The number and the time of the last row."""
        return self._number, self._row_ns

    @property
    def is_settled(self) -> bool:
        """Whether every numbered row has been stored."""
        return not self._undated_snapshot and self._unconfirmed_rows is None

    @property
    def run_state(self) -> RunState | None:
        """Return the state of the run, or None while the next delta would do more than add its row."""
        leads = self._timestamps.leads
        if self.levels is None or leads is None:
            return None
        if self._undated_snapshot or self._unconfirmed_rows is not None or self.crossed_ns or self._crossed_second:
            return None
        times = self._row_ns, self.time_ns, self._quiet_ns, self._whole_ns + CHECKPOINT_NS
        return RunState(self.depth, self.sequence, self._number, *times, self._room_bytes, leads)

    def follow(self, state: RunState, received_ns: int) -> None:
        """Adopt the state after the accelerator has applied, published and stored deltas since :attr:`run_state`."""
        self.sequence = state.sequence
        self._number = self.published = state.number
        self._row_ns = self.time_ns = state.row_ns
        self.received_ns = received_ns
        self._room_bytes = state.room_bytes
        self._timestamps.follow(state.leads)
        if self.levels is not None:
            self._stays_crossed(self.levels, received_ns)
        if self._room_bytes < 0:
            self.checkpoint()

    def snapshot(
        self,
        levels: PriceLevels,
        time_ns: int,
        received_ns: int,
        sequence: int | None,
        bounds: Bounds = UNBOUNDED,
        *,
        depth: int = 0,
    ) -> None:
        """Replace the book with a snapshot, or invalidate it if it has been crossed for too long.

        A snapshot without an exchange time (``time_ns`` is 0) is stored with the time of the next row.

        The local clock cannot date it, because that may be ahead of or behind the timestamps of the following deltas.
        """
        if self._stays_crossed(levels, received_ns):
            self.invalidate(CROSSED, received_ns)
            return
        if time_ns and (self.levels is None or (time_ns, received_ns) != (self.time_ns, self.received_ns)):
            self._check_time(time_ns, received_ns, earliest_ns=self.time_ns - STEP_NS)
        if self.levels is not None:
            self.advance(time_ns)
        self.depth = depth
        self._replace(levels, time_ns, received_ns, sequence, bounds)

    def advance(self, time_ns: int, received_ns: int = 0) -> None:
        """Record that the book was unchanged until ``time_ns``. Call it with a delta's times before applying it."""
        if received_ns and time_ns:
            self._check_time(time_ns, received_ns, earliest_ns=max(self.time_ns - STEP_NS, self._quiet_ns + 1))
        if self.crossed_ns or self._crossed_second:
            self._checkpoint_long_crossing(time_ns)
        if self._undated_snapshot and time_ns:
            bodies = self._undated_snapshot
            self._undated_snapshot = []
            self.time_ns = max(time_ns, self._row_ns)
            # Set the timestamp by appending it to the serialized message. In protobuf, a field's last value wins.
            dated = BookUpdate(timestamp=self.time_ns).SerializeToString()
            self._store_whole_book([body + dated for body in bodies], self.time_ns)
        elif time_ns - self._whole_ns >= CHECKPOINT_NS:
            if time_ns - self._row_ns > _SILENCE_MAX_NS:
                self._number += 1
                self.checkpoint(time_ns)
            while time_ns - self._whole_ns >= CHECKPOINT_NS:
                self.checkpoint(self._whole_ns + CHECKPOINT_NS)

    def delta(self, levels: PriceLevels, time_ns: int, received_ns: int, sequence: int | None) -> None:
        """Publish and store what ``apply_json`` has changed in :attr:`levels`, after :meth:`advance`."""
        if self._stays_crossed(levels, received_ns):
            self.invalidate(CROSSED, received_ns)
            return
        if levels.decimals != self._decimals:
            factor = 10 ** (levels.decimals[0] - self._decimals[0])
            low, high = (None if bound is None else min(bound * factor, INT64_MAX) for bound in self.bounds)
            self._replace(levels, time_ns, received_ns, sequence, (low, high))
            return
        self._row_ns = max(self._row_ns, time_ns)
        self.time_ns = self._row_ns
        self.received_ns = received_ns
        if sequence is not None:
            self.sequence = sequence
        if whole := levels.take_delta(self._start, self._row_ns, received_ns, sequence, self._number + 1):
            self._number += 1
            bodies = [whole]
        else:
            bodies = self._number_and_serialize(self._header(BookUpdate.DELTA, self.time_ns), levels.take_changes())
        self.published = self._number
        for body in bodies:
            self._publish(body)
            self._store(body)
            self._room_bytes -= len(body)
        if self._room_bytes < 0:
            self.checkpoint()

    def quiet(self, time_ns: int, *, age_ns: int = 0) -> None:
        """Store an empty delta to show that the book is unchanged up to ``time_ns``, unless the last row is recent.

        Args:
            age_ns: how long before that time the last update was received. It lets an undated snapshot be dated.
        """
        if self.levels is None:
            return
        if self._unconfirmed_rows is not None and not self._is_misdated and self._timestamps.confirm_by_connection():
            for body in self._unconfirmed_rows:
                self._write(body)
            self._unconfirmed_rows = None
        if self._unconfirmed_rows is not None:
            # No message has confirmed the suspect timestamp. Start a new run once that update is certainly in the past.
            if time_ns >= max(self._row_ns, self._timestamps.latest_ns(self.received_ns)):
                self._unconfirmed_rows = None
                self._restart_run(time_ns)
            return
        is_due = age_ns >= QUIET_NS if self._undated_snapshot else time_ns - self._row_ns >= QUIET_NS
        if not is_due or time_ns < self._row_ns:
            return
        if not self._undated_snapshot:
            # Round the step to whole seconds, which compress well. Exact times would be a third of a quiet market's
            # bytes.
            time_ns -= (time_ns - self._row_ns) % SECOND_NS
        self._store_empty_delta(time_ns)
        self._quiet_ns = time_ns

    def end_run_before(self, time_ns: int, received_ns: int) -> None:
        """Let the snapshot with these times begin a new run, because it includes updates that were not applied.

        No time is missing. Like the end of every run, the time since the last update is then only received.
        """
        if self.is_settled and self._row_ns < time_ns - 1 <= self._timestamps.latest_ns(received_ns) + STEP_NS:
            self._store_empty_delta(time_ns - 1)
        elif self.is_settled and 0 < time_ns <= self._row_ns:
            # Reads keep the old run's updates of the shared timestamp only if a row ends that run.
            end = self._header(BookUpdate.INVALID, self._row_ns)
            end.reason = "a snapshot begins the next run"
            self._write(self._number_and_serialize(end, [b""])[0])
        self._number += 1
        self.runs += 1

    def set_clock_lead(self, lead_ns: int | None) -> None:
        """Set how far the connection's timestamps are ahead of the local clock; None if unknown."""
        self._timestamps.follow_connection(lead_ns)

    def has_stayed_crossed(self, now_ns: int) -> bool:
        """Return whether the book has been crossed for too long, and must be invalidated without a new message."""
        return self.levels is not None and self._stays_crossed(self.levels, now_ns)

    def set_stale(self, stale_reason: str) -> None:
        """Hide the book from subscribers while it may be outdated. An empty ``stale_reason`` shows it again.

        Its rows are still stored: a late update is right for its own time.
        """
        has_changed = bool(stale_reason) != bool(self.stale_reason)
        if not has_changed:
            return
        self.stale_reason = stale_reason
        if self.levels is not None:
            for body in self.state():
                self._send(body)

    def renumber(self, offset: int) -> None:
        """Add an offset to the numbers of all further rows. Call it only while :attr:`is_settled` is true."""
        self._number += offset

    def announce(self) -> None:
        """Publish the whole book, or why there is none."""
        self.published = self._number
        for body in self.state():
            self._send(body)

    def checkpoint(self, time_ns: int = 0) -> None:
        """Store the whole book, by default at the time of the last row."""
        if self.levels is not None and not self._undated_snapshot:
            time_ns = time_ns or self._row_ns
            self._store_whole_book(self._serialize_whole_book(BookUpdate.CHECKPOINT, time_ns), time_ns)

    def invalidate(self, reason: str, received_ns: int) -> None:
        """End the run. The gap starts at the last row, or at the last update if the reason shows a loss."""
        was_valid = self.levels is not None
        self.levels = None
        self.reason = reason[:_REASON_LENGTH_MAX]
        self.received_ns = received_ns
        self.sequence = None
        self._undated_snapshot = []
        if was_valid:
            [body] = self._number_and_serialize(self._header(BookUpdate.INVALID, self._row_ns or received_ns), [b""])
            self.published = self._number
            self._send(body)
            self._store(body)
        self.misdated += self._unconfirmed_rows is not None
        self._unconfirmed_rows = None

    def state(self, depth: int = 0) -> list[bytes]:
        """Return the messages that give a new subscriber a snapshot, or the reason why the book is unavailable."""
        levels = None if self.stale_reason else self.levels
        head = self._header(
            BookUpdate.INVALID if levels is None else BookUpdate.SNAPSHOT, self.time_ns or self.received_ns
        )
        head.number = self.published
        if levels is None:
            head.reason = self.reason or self.stale_reason
            return list(_serialize_parts(head, [b""], step=0))
        if depth:
            low, high = narrow_bounds_to_depth(levels, self.bounds, self.depth)
            levels = cut(levels, (low, high), depth)
            low, high = narrow_bounds_to_depth(levels, (low, high), depth)
            head.MergeFrom(BookUpdate(complete_from=low, complete_to=high))
        return list(_serialize_parts(head, levels.encode(0), step=0))

    def _replace(
        self, levels: PriceLevels, time_ns: int, received_ns: int, sequence: int | None, bounds: Bounds
    ) -> None:
        if self.levels is None or (self._undated_snapshot and not time_ns):
            # The jump in the numbers ends the previous run.
            self._number = max(self._number + 1, self._first_number(time_ns or received_ns))
            self._undated_snapshot = []
            self._row_ns = self._quiet_ns = 0
            self.runs += 1
        self.levels = levels
        self.bounds = bounds
        self.reason = ""
        self._decimals = levels.decimals
        self.time_ns = max(time_ns, self._row_ns) if time_ns else received_ns
        self.received_ns = received_ns
        self.sequence = sequence
        bodies = self._serialize_whole_book(BookUpdate.SNAPSHOT, self.time_ns)
        self.published = self._number
        for body in bodies:
            self._publish(body)
        if time_ns:
            self._store_whole_book(bodies, self.time_ns)
        else:
            self._undated_snapshot = bodies

    def _store_empty_delta(self, time_ns: int) -> None:
        self.advance(time_ns)
        self._row_ns = time_ns
        self._number += 1
        head = self._header(BookUpdate.DELTA, time_ns)
        head.number = self._number
        self._store(head.SerializeToString() + _no_levels(*self._decimals))

    def _stays_crossed(self, levels: PriceLevels, now_ns: int) -> bool:
        """Return whether the book has been crossed for too long. A new snapshot does not reset the timer."""
        if not is_crossed(levels.best()):
            self.crossed_ns = 0
            return False
        self.crossed_ns = self.crossed_ns or now_ns
        return not self.may_cross and now_ns - self.crossed_ns >= CROSSED_NS

    def _checkpoint_long_crossing(self, time_ns: int) -> None:
        """Store a checkpoint when the book has been crossed for long, so that a single file shows the crossing.

        Like reads, this judges the book at the end of each second.
        """
        second = self._row_ns // SECOND_NS
        if time_ns // SECOND_NS <= second:
            return
        if self.levels is None or not is_crossed(self.levels.best()):
            self._crossed_second = 0
            return
        self._crossed_second = self._crossed_second or second
        is_long = time_ns >= self._crossed_second * SECOND_NS + CROSSED_NS
        if is_long and self._whole_ns // SECOND_NS <= self._crossed_second:
            self.checkpoint()

    def _check_time(self, time_ns: int, received_ns: int, *, earliest_ns: int) -> None:
        """Hold back the rows of a suspect timestamp. If it was wrong, drop them and start a run at the next one."""
        is_confirmed = self._timestamps.check_next(time_ns, received_ns)
        held = self._unconfirmed_rows
        self._unconfirmed_rows = None
        is_lost = held is not None and (self._is_misdated or not is_confirmed)
        if held is not None and not is_lost:
            for body in held:
                self._write(body)
        self._is_misdated = not is_lost and self.levels is not None and self.is_dated and time_ns < earliest_ns
        if self._is_misdated:
            end = self._header(BookUpdate.INVALID, self._row_ns)
            end.reason = MISDATED
            self._write(self._number_and_serialize(end, [b""])[0])
        if self._is_misdated or self._timestamps.is_suspect:
            self._unconfirmed_rows = []
        if is_lost:
            self._restart_run(time_ns)

    def _restart_run(self, time_ns: int) -> None:
        self.misdated += 1
        self._number += 1
        self._undated_snapshot = []
        self._quiet_ns = 0
        self.runs += 1
        self.time_ns = min(self.time_ns, time_ns)
        self.checkpoint(time_ns)

    def _publish(self, body: bytes) -> None:
        if not self.stale_reason:
            self._send(body)

    def _store(self, body: bytes) -> None:
        if self._unconfirmed_rows is None:
            self._write(body)
        else:
            self._unconfirmed_rows.append(body)

    def _header(self, kind: BookUpdate.Kind, time_ns: int) -> BookUpdate:
        head = BookUpdate(
            ticker=self._ticker, kind=kind, timestamp=time_ns, received_at=self.received_ns, sequence=self.sequence
        )
        if kind in (BookUpdate.SNAPSHOT, BookUpdate.INVALID):
            head.attempt = self._attempt
            head.reason = self.reason
        if kind == BookUpdate.SNAPSHOT:
            head.amount_unit = self._amount_unit
        if kind in (BookUpdate.SNAPSHOT, BookUpdate.CHECKPOINT):
            head.MergeFrom(BookUpdate(complete_from=self.bounds[0], complete_to=self.bounds[1], depth=self.depth))
        return head

    def _serialize_whole_book(self, kind: BookUpdate.Kind, time_ns: int) -> list[bytes]:
        return self._number_and_serialize(self._header(kind, time_ns), self.levels.encode(0) if self.levels else [])

    def _number_and_serialize(self, head: BookUpdate, parts: Sequence[bytes]) -> list[bytes]:
        head.number = self._number + 1
        self._number += len(parts)
        return list(_serialize_parts(head, parts, step=1))

    def _store_whole_book(self, bodies: Sequence[bytes], time_ns: int) -> None:
        self._whole_ns = self._row_ns = time_ns
        self._room_bytes = _CHECKPOINT_RATIO * max(_CHECKPOINT_BYTES_MIN, sum(map(len, bodies)))
        for body in bodies:
            self._store(body)


@cache
def _no_levels(price_decimals: int, amount_decimals: int) -> bytes:
    [encoded] = PriceLevels(price_decimals, amount_decimals).encode(0)
    return encoded


def _serialize_parts(head: BookUpdate, parts: Sequence[bytes], *, step: int) -> Iterator[bytes]:
    for head.part, part in enumerate(parts):
        head.more = head.part + 1 < len(parts)
        yield head.SerializeToString() + part
        head.number += step
