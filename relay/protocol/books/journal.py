"""Turns the changes of one book into published messages and numbered rows (proto/spec/0032).

Rows with consecutive numbers form a run, which proves the book from its first whole book to its last row. Within a run
times never fall, and a whole book comes at least every five minutes, so any moment can be read without its past.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from relay.protocol.books.levels import UNBOUNDED, Bounds, PriceLevels
from relay.protocol.scaled import INT64_MAX
from relay.protocol.v1.book_pb2 import BookUpdate

__all__ = ["CHECKPOINT_NS", "QUIET_NS", "BookJournal"]

CHECKPOINT_NS = 300 * 10**9
QUIET_NS = 5 * 10**9
"""A quiet live book gets an empty row this often, which proves that it has not changed."""
_SILENCE_MAX_NS = 86_400 * 10**9
_CHECKPOINT_RATIO = 10
"""Deltas may grow to this many times the bytes of the book, which bounds both the overhead and the work of a read."""
_CHECKPOINT_BYTES_MIN = 1_000
_REASON_LENGTH_MAX = 500


class BookJournal:
    """One book's state as it was last published.

    Args:
        store, publish: get serialized ``BookUpdate`` messages.
        first_number: returns where a run that starts at a time is numbered from.

    Attributes:
        levels: None while the book is unavailable, for ``reason``.
        published: the number of the last published message.
        runs: how many have begun.
    """

    def __init__(
        self,
        ticker: str,
        *,
        store: Callable[[bytes], None],
        publish: Callable[[bytes], None] = lambda _: None,
        first_number: Callable[[int], int] = lambda time_ns: time_ns // 1000,
        attempt: int = 0,
    ) -> None:
        self._ticker, self._attempt, self._first_number = ticker, attempt, first_number
        self._store, self._publish = store, publish
        self.levels: PriceLevels | None = None
        self.bounds, self.reason = UNBOUNDED, "waiting for the exchange's first snapshot"
        self.sequence: int | None = None
        self.time_ns = self.received_ns = self.published = self.runs = 0
        self._number = self._row_ns = self._whole_ns = self._room_bytes = 0
        self._decimals = 0, 0
        self._undated: list[bytes] = []
        self._start = BookUpdate(ticker=ticker).SerializeToString()

    @property
    def is_dated(self) -> bool:
        """Whether :attr:`time_ns` is by the exchange's clock."""
        return not self._undated

    def snapshot(
        self, levels: PriceLevels, time_ns: int, received_ns: int, sequence: int | None, bounds: Bounds = UNBOUNDED
    ) -> None:
        """Replace the book. With a time of 0, it is stored with the time of the row after it.

        The local clock would not do: it may be on either side of the times of the deltas that follow.
        """
        if self.levels is not None:
            self.advance(time_ns)
        if self.levels is None or (self._undated and not time_ns):
            # The hole in the numbers ends the run before.
            self._number = max(self._number + 1, self._first_number(time_ns or received_ns))
            self._undated, self._row_ns, self.runs = [], 0, self.runs + 1
        self.levels, self.bounds, self.reason, self._decimals = levels, bounds, "", levels.decimals
        self.time_ns = max(time_ns, self._row_ns) if time_ns else received_ns
        self.received_ns, self.sequence = received_ns, sequence
        bodies = self._whole_rows(BookUpdate.SNAPSHOT, self.time_ns)
        self.published = self._number
        for body in bodies:
            self._publish(body)
        if time_ns:
            self._store_whole(bodies, self.time_ns)
        else:
            self._undated = bodies

    def advance(self, time_ns: int) -> None:
        """Say that the book has not changed before this time. Call it before the levels are changed."""
        if self._undated and time_ns:
            bodies, self._undated = self._undated, []
            self.time_ns = max(time_ns, self._row_ns)
            # In protobuf, a later field replaces an earlier one.
            dated = BookUpdate(timestamp=self.time_ns).SerializeToString()
            self._store_whole([body + dated for body in bodies], self.time_ns)
        elif time_ns - self._whole_ns >= CHECKPOINT_NS:
            if time_ns - self._row_ns > _SILENCE_MAX_NS:
                self._number += 1
                self.checkpoint(time_ns)
            while time_ns - self._whole_ns >= CHECKPOINT_NS:
                self.checkpoint(self._whole_ns + CHECKPOINT_NS)

    def delta(self, levels: PriceLevels, time_ns: int, received_ns: int, sequence: int | None) -> None:
        """Publish and store what ``apply_json`` has changed in :attr:`levels`, after :meth:`advance`."""
        if levels.decimals != self._decimals:
            factor = 10 ** (levels.decimals[0] - self._decimals[0])
            low, high = (None if bound is None else min(bound * factor, INT64_MAX) for bound in self.bounds)
            self.snapshot(levels, time_ns, received_ns, sequence, (low, high))
            return
        self._row_ns = max(self._row_ns, time_ns)
        self.time_ns, self.received_ns = self._row_ns, received_ns
        if sequence is not None:
            self.sequence = sequence
        if whole := levels.take_delta(self._start, self._row_ns, received_ns, sequence, self._number + 1):
            self._number += 1
            bodies = [whole]
        else:
            bodies = self._numbered(self._head(BookUpdate.DELTA, self.time_ns), levels.take_changes())
        self.published = self._number
        for body in bodies:
            self._publish(body)
            self._store(body)
            self._room_bytes -= len(body)
        if self._room_bytes < 0:
            self.checkpoint()

    def quiet(self, time_ns: int) -> None:
        """Store that the book has not changed up to this time, unless a row says nearly as much."""
        if self.levels is None or time_ns - (self.time_ns if self._undated else self._row_ns) < QUIET_NS:
            return
        self.advance(time_ns)
        self._row_ns = time_ns
        [body] = self._numbered(self._head(BookUpdate.DELTA, time_ns), PriceLevels(*self._decimals).encode(0))
        self._store(body)

    def checkpoint(self, time_ns: int = 0) -> None:
        """Store the whole book, by default at the time of the last row."""
        if self.levels is not None and not self._undated:
            time_ns = time_ns or self._row_ns
            self._store_whole(self._whole_rows(BookUpdate.CHECKPOINT, time_ns), time_ns)

    def invalidate(self, reason: str, received_ns: int) -> None:
        """End the run. The last row's time is all that is known, so the gap starts there."""
        was_valid, self.levels, self.reason = self.levels is not None, None, reason[:_REASON_LENGTH_MAX]
        self.received_ns, self.sequence, self._undated = received_ns, None, []
        if was_valid:
            [body] = self._numbered(self._head(BookUpdate.INVALID, self._row_ns or received_ns), [b""])
            self.published = self._number
            self._publish(body)
            self._store(body)

    def state(self, depth: int = 0) -> list[bytes]:
        """Return the messages that give a joiner the book's best levels, or the reason why there is none."""
        kind = BookUpdate.INVALID if self.levels is None else BookUpdate.SNAPSHOT
        head = self._head(kind, self.time_ns or self.received_ns)
        head.number = self.published
        return list(_joined(head, [b""] if self.levels is None else self.levels.encode(depth), step=0))

    def _head(self, kind: BookUpdate.Kind, time_ns: int) -> BookUpdate:
        head = BookUpdate(
            ticker=self._ticker, kind=kind, timestamp=time_ns, received_at=self.received_ns, sequence=self.sequence
        )
        if kind in (BookUpdate.SNAPSHOT, BookUpdate.INVALID):
            head.attempt, head.reason = self._attempt, self.reason
        if kind in (BookUpdate.SNAPSHOT, BookUpdate.CHECKPOINT):
            head.MergeFrom(BookUpdate(complete_from=self.bounds[0], complete_to=self.bounds[1]))
        return head

    def _whole_rows(self, kind: BookUpdate.Kind, time_ns: int) -> list[bytes]:
        return self._numbered(self._head(kind, time_ns), self.levels.encode(0) if self.levels else [])

    def _numbered(self, head: BookUpdate, parts: Sequence[bytes]) -> list[bytes]:
        head.number = self._number + 1
        self._number += len(parts)
        return list(_joined(head, parts, step=1))

    def _store_whole(self, bodies: Sequence[bytes], time_ns: int) -> None:
        self._whole_ns = self._row_ns = time_ns
        self._room_bytes = _CHECKPOINT_RATIO * max(_CHECKPOINT_BYTES_MIN, sum(map(len, bodies)))
        for body in bodies:
            self._store(body)


def _joined(head: BookUpdate, parts: Sequence[bytes], *, step: int) -> Iterator[bytes]:
    for head.part, part in enumerate(parts):
        head.more = head.part + 1 < len(parts)
        yield head.SerializeToString() + part
        head.number += step
