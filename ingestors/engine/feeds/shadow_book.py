"""The rows of a shadow's book, until they can follow its predecessor's last row (decision 0085).

The two books are never mixed: a whole book of the shadow's, as it was at that row's time, stands between them.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence

from ingestors.engine.feeds.shadow import HOLD_NS
from relay.protocol.books.levels import PriceLevels
from relay.protocol.v1.book_pb2 import BookUpdate
from relay.protocol.v1.work_pb2 import FeedCut

__all__ = ["HeldBook"]

_WHOLE = (BookUpdate.SNAPSHOT, BookUpdate.CHECKPOINT)


class HeldBook:
    """Takes a journal's rows in place of the log, back to a whole book that is at least :data:`HOLD_NS` old.

    Args:
        attempt, amount_unit: named in snapshots.

    Attributes:
        from_ns: the time from which the present run shows the book; None while there is none.
    """

    def __init__(self, *, attempt: int, amount_unit: str) -> None:
        self._attempt = attempt
        self._amount_unit = amount_unit
        self._rows: deque[BookUpdate] = deque()
        self._wholes: deque[BookUpdate] = deque()
        self.from_ns: int | None = None

    def add(self, body: bytes) -> None:
        """Take a serialized row."""
        row = BookUpdate.FromString(body)
        if row.kind == BookUpdate.INVALID or not self._rows or row.number != self._rows[-1].number + 1:
            self.from_ns = None
        self._rows.append(row)
        if not _begins_whole(row):
            return
        self.from_ns = self.from_ns or row.timestamp
        self._wholes.append(row)
        while len(self._wholes) > 1 and row.timestamp - self._wholes[1].timestamp > HOLD_NS:
            self._wholes.popleft()
        while self._rows[0] is not self._wholes[0]:
            self._rows.popleft()

    def align(self, cut: FeedCut) -> int:
        """Renumber the rows so that the last one up to the cut has the cut's number. Return the offset."""
        before = [row for row in self._rows if row.timestamp <= cut.time]
        offset = cut.number - before[-1].number if before and cut.is_whole else 0
        for row in self._rows:
            row.number += offset
        return offset

    def after(self, cut: FeedCut) -> tuple[list[bytes], int] | None:
        """Return the rows to store, and by how much their numbers have moved.

        Only a later row shows that no more updates of the cut's time will come; until then the answer is None.
        The numbers go on from the cut's if both books are whole at its time, and leave a hole otherwise.
        """
        if not self._rows or self._rows[-1].timestamp <= cut.time:
            return None
        held = list(self._rows)
        start = next(index for index, row in enumerate(held) if row.timestamp > cut.time)
        whole = self._whole_at(held[:start], held[start], cut.time)
        rows = [*whole, *held[start:]]
        offset = cut.number + 1 - rows[0].number
        if not (whole and cut.is_whole):
            offset = max(0, offset + 1)
        for row in rows:
            row.number += offset
        return [row.SerializeToString() for row in rows], offset

    def _whole_at(self, before: Sequence[BookUpdate], following: BookUpdate, time_ns: int) -> list[BookUpdate]:
        """Return the book after ``before`` as snapshot rows that precede ``following``; empty if the run is broken."""
        first = max((index for index, row in enumerate(before) if _begins_whole(row)), default=None)
        if first is None:
            return []
        run = before[first:]
        if following.number != run[0].number + len(run) or any(row.kind == BookUpdate.INVALID for row in run):
            return []
        levels = PriceLevels(run[0].price_decimals, run[0].amount_decimals)
        for row in run:
            levels.apply_message(row.SerializeToString())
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


def _begins_whole(row: BookUpdate) -> bool:
    return row.kind in _WHOLE and not row.part
