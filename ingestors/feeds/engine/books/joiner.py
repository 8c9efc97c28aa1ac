"""Buffers a shadow's book rows until they can follow the predecessor's last row (decision 0085).

The rows of the two attempts are never mixed: a snapshot of the successor's book, as of the cut, separates them.

For a gapless cut at number 50 and time 10, the successor's rows are stored like this::

    held, by time   stored
    8, 10           nothing yet, because another row of time 10 may follow
    8, 10, 12       51: the whole book as of time 10; 52: the row of time 12

So the joiner buffers until it has both a cut and a later row, and then passes rows straight through. The attempt
already publishes while the joiner waits for that row.

The numbers continue only if both attempts have the same book at the cut. Otherwise the predecessor has lacked updates,
for example on a mute channel, and consecutive numbers would prove its outdated book.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence

from relay.model.books.journal import CHECKPOINT_NS, BookJournal
from relay.model.books.levels import PriceLevels
from relay.model.books.validity import BEFORE_SNAPSHOT, STEP_NS
from relay.protocol.deadlines import HOLD_NS
from relay.protocol.v1.book_pb2 import BookUpdate
from relay.protocol.v1.work_pb2 import FeedCut

__all__ = ["BookJoiner", "book_state_id"]

_FULL_BOOK_KINDS = (BookUpdate.SNAPSHOT, BookUpdate.CHECKPOINT)
_NO_SEQUENCE = "none"
_CONTINUED = "another ingestor continues the book"
_UNREPORTED_ROWS_MAX = 1_000_000
"""How many row numbers to skip when taking over from an attempt that has died.

It may have stored rows after its last reported position, but cannot have stored this many within one lease.
"""


def book_state_id(sequence: int | None, levels: PriceLevels | None) -> bytes:
    """Return a key for checking that two books are in the same state.

    It has the best levels as well as the sequence number, in case each connection has its own numbering.
    """
    if levels is None:
        return b""
    return " ".join(map(str, (_NO_SEQUENCE if sequence is None else sequence, *levels.best()))).encode()


class BookJoiner:
    """Passes a journal's rows to the log, and buffers them during a handover.

    Args:
        store: writes a row to the log.

    Attributes:
        cut: the predecessor's cut, kept until the buffered rows after it are stored.
    """

    def __init__(self, store: Callable[[bytes], None]) -> None:
        self._store = store
        self._held: _BufferedBook | None = None
        self.cut: FeedCut | None = None

    @property
    def is_holding(self) -> bool:
        """Whether rows wait for a cut, or for a row after it."""
        return self._held is not None

    @property
    def holds_from(self) -> int | None:
        """The earliest time for which the buffered rows can rebuild the book; None if they cannot."""
        return None if self._held is None else self._held.from_ns

    def hold(self, *, attempt: int, amount_unit: str) -> None:
        """Start buffering rows. The arguments are written into the snapshot at the cut."""
        self._held = _BufferedBook(attempt=attempt, amount_unit=amount_unit)

    def add(self, body: bytes) -> None:
        """Store or buffer a serialized row of the journal."""
        if self._held is None:
            self._store(body)
        else:
            self._held.add(body)

    def take_over(self, cut: FeedCut, journal: BookJournal, wall_ns: int) -> None:
        """Continue from the predecessor's cut."""
        if cut.is_mark:
            # The predecessor may have stored rows after its last reported position, so skip the numbers that it may
            # have used.
            cut.number = max(cut.number + _UNREPORTED_ROWS_MAX, wall_ns // 1000)
        self.cut = cut
        if self._held is not None and journal.is_settled:
            journal.renumber(self._held.align(cut))
        self.follow(journal)

    def follow(self, journal: BookJournal) -> bool:
        """Store the held rows as soon as they reach past the cut. Return whether that has just happened."""
        if self.cut is None or self._held is None or not journal.is_settled:
            return False
        if (found := self._held.after(self.cut)) is None:
            return False
        bodies, offset = found
        self._held = None
        self.cut = None
        for body in bodies:
            self._store(body)
        journal.renumber(offset)
        return True


class _BufferedBook:
    """Buffers a journal's rows, back to a full book that is at least :data:`HOLD_NS` old.

    Args:
        attempt, amount_unit: written into snapshot rows.

    Attributes:
        from_ns: the time of the first full book since the last interruption; None if there is none.
    """

    def __init__(self, *, attempt: int, amount_unit: str) -> None:
        self._attempt = attempt
        self._amount_unit = amount_unit
        self._rows: deque[BookUpdate] = deque()
        self._full_books: deque[BookUpdate] = deque()
        self.from_ns: int | None = None

    def add(self, body: bytes) -> None:
        """Buffer a serialized row, and evict those that are no longer needed."""
        row = BookUpdate.FromString(body)
        if row.kind == BookUpdate.INVALID or not self._rows or row.number != self._rows[-1].number + 1:
            self.from_ns = None
        self._rows.append(row)
        if not _begins_full_book(row):
            return
        self.from_ns = self.from_ns or row.timestamp
        self._full_books.append(row)
        while len(self._full_books) > 1 and row.timestamp - self._full_books[1].timestamp > HOLD_NS:
            self._full_books.popleft()
        while self._rows[0] is not self._full_books[0]:
            self._rows.popleft()

    def align(self, cut: FeedCut) -> int:
        """Renumber the rows so that the last one up to the cut has the cut's number. Return the offset.

        Each attempt numbers its own rows, and readers of the table treat a jump in the numbers as missing rows.
        """
        before = [row for row in self._rows if row.timestamp <= cut.time]
        offset = cut.number - before[-1].number if before and cut.is_whole else 0
        for row in self._rows:
            row.number += offset
        return offset

    def after(self, cut: FeedCut) -> tuple[list[bytes], int] | None:
        """Return the rows to store, and by how much their numbers have moved.

        The result is None until a later row shows that all updates of the cut's time have arrived. The numbers continue
        from the cut if both books are valid and equal at its time, and jump otherwise.
        """
        if not self._rows or self._rows[-1].timestamp <= cut.time:
            return None
        held = list(self._rows)
        start = next(index for index, row in enumerate(held) if row.timestamp > cut.time)
        start = _index_within_instant(held, start, cut)
        whole = (
            self._full_book_at(held[:start], held[start], cut.time) if start else self._backdate_book_to_cut(cut, held)
        )
        rows = [*whole, *held[start:]]
        is_continued = bool(whole) and cut.is_whole
        ends = _end_of_other_book(cut, whole, held[:start]) if is_continued and not cut.is_mark else []
        offset = cut.number + len(ends) + 1 - rows[0].number
        if ends or not is_continued:
            offset = max(0, offset + 1)
        for row in rows:
            row.number += offset
        return [row.SerializeToString() for row in (*ends, *rows)], offset

    def _full_book_at(self, before: Sequence[BookUpdate], following: BookUpdate, time_ns: int) -> list[BookUpdate]:
        """Rebuild the book from the rows ``before``, and return it as snapshot rows to store ahead of ``following``.

        Return an empty list if the rows contain no full book, or if a row since then is missing or marks it invalid.
        """
        first = max((index for index, row in enumerate(before) if _begins_full_book(row)), default=None)
        if first is None:
            return []
        run = before[first:]
        if following.number != run[0].number + len(run) or any(row.kind == BookUpdate.INVALID for row in run):
            return []
        return self._snapshot(run, following, time_ns)

    def _backdate_book_to_cut(self, cut: FeedCut, held: Sequence[BookUpdate]) -> list[BookUpdate]:
        """Return the first buffered book as snapshot rows dated back to the time of the cut.

        Return an empty list unless that book equals the predecessor's book at the cut.
        """
        first = held[0]
        if not _begins_full_book(first) or not first.HasField("sequence") or first.timestamp - cut.time > CHECKPOINT_NS:
            return []
        last = next(index for index, row in enumerate(held) if not row.more)
        parts = held[: last + 1]
        is_same = book_state_id(first.sequence, _levels_after(parts)) == cut.last
        return self._snapshot(parts, first, cut.time) if is_same else []

    def _snapshot(self, run: Sequence[BookUpdate], following: BookUpdate, time_ns: int) -> list[BookUpdate]:
        levels = _levels_after(run)
        head = BookUpdate(
            ticker=following.ticker,
            kind=BookUpdate.SNAPSHOT,
            timestamp=time_ns,
            received_at=run[-1].received_at,
            attempt=self._attempt,
            amount_unit=self._amount_unit,
        )
        for name, source in (
            ("sequence", run[-1]),
            ("complete_from", run[0]),
            ("complete_to", run[0]),
            ("depth", run[0]),
        ):
            if source.HasField(name):
                setattr(head, name, getattr(source, name))
        parts = [BookUpdate.FromString(head.SerializeToString() + part) for part in levels.encode(0)]
        for index, part in enumerate(parts):
            part.part = index
            part.more = index + 1 < len(parts)
            part.number = following.number - len(parts) + index
        return parts


def _index_within_instant(held: Sequence[BookUpdate], start: int, cut: FeedCut) -> int:
    """Return the index of the first row after the cut, which may lie between two updates of one timestamp.

    Args:
        start: the index of the first row that is later than the cut.
    """
    sequence, _, _ = cut.last.partition(b" ")
    for index in reversed(range(start)):
        row = held[index]
        if row.timestamp < cut.time:
            break
        if not row.more and row.HasField("sequence") and str(row.sequence).encode() == sequence:
            return index + 1
    return start


def _end_of_other_book(cut: FeedCut, whole: Sequence[BookUpdate], before: Sequence[BookUpdate]) -> list[BookUpdate]:
    """Return the row that ends the predecessor's run, or none if its book at the cut equals the successor's.

    Args:
        whole: the successor's book at the cut.
        before: the successor's rows up to the cut.
    """
    first = whole[0]
    own = book_state_id(first.sequence if first.HasField("sequence") else None, _levels_after(whole))
    # Releases before 0.7.0 send neither the time of their last update, nor the state of a book without sequences.
    was_quiet = 0 < cut.until < cut.time
    is_other = cut.last not in (b"", own)
    has_other_best = is_other and _best_digits(own) != _best_digits(cut.last)
    is_loss = was_quiet and (has_other_best or any(_is_delta_after(row, cut.until + STEP_NS) for row in before))
    if not is_loss and not is_other:
        return []
    end = BookUpdate(
        ticker=first.ticker,
        kind=BookUpdate.INVALID,
        number=cut.number + 1,
        timestamp=cut.time,
        received_at=first.received_at,
        reason=BEFORE_SNAPSHOT if is_loss else _CONTINUED,
    )
    return [end]


def _best_digits(state_id: bytes) -> list[bytes]:
    """Return the best levels of a :func:`book_state_id` without trailing zeros, since decimals can differ."""
    return [number.rstrip(b"0") for number in state_id.split()[1:]]


def _is_delta_after(row: BookUpdate, time_ns: int) -> bool:
    return row.kind == BookUpdate.DELTA and row.timestamp > time_ns and bool(row.bid_prices or row.ask_prices)


def _levels_after(run: Sequence[BookUpdate]) -> PriceLevels:
    levels = PriceLevels(run[0].price_decimals, run[0].amount_decimals)
    for row in run:
        levels.apply_message(row.SerializeToString())
    return levels


def _begins_full_book(row: BookUpdate) -> bool:
    return row.kind in _FULL_BOOK_KINDS and not row.part
