"""Packs the rows of a book's journal into log records, each of which can be read alone (spec 0033). No I/O."""

from __future__ import annotations

from collections.abc import Sequence

from relay.model.ranges import Range, intersect
from relay.protocol.v1.book_pb2 import BookUpdate
from relay.protocol.v1.market_pb2 import PastRows

__all__ = ["BookRecordBuilder"]

_RECORD_BYTES = 400_000
"""The size at which a record is closed. One more section, about ten times the book, still fits the log's limit."""
_KIND_TAG = BookUpdate(kind=BookUpdate.SNAPSHOT).SerializeToString()[0]


class BookRecordBuilder:
    """Keeps each section (a full book and its deltas) that overlaps the requested time. The Spark job trims them."""

    def __init__(self, ticker: str, wanted: Sequence[Range]) -> None:
        self._wanted = wanted
        self._kind_at = len(BookUpdate(ticker=ticker).SerializeToString())
        self._section: list[bytes] = []
        self._section_ns = 0
        self._parts = 0
        self._bodies: list[bytes] = []
        self._bytes = 0
        self._proved: list[Range] = []
        self._claimed_ns = 0
        self._is_open = False
        self._ready: list[PastRows] = []

    def add(self, body: bytes) -> None:
        """Add the journal's next row."""
        # Protobuf omits the field ``kind`` for deltas, its default value. So one byte identifies a delta, and nearly
        # all rows need no parsing.
        if body[self._kind_at] != _KIND_TAG:
            self._section.append(body)
            return
        row = BookUpdate.FromString(body)
        if row.kind == BookUpdate.INVALID:
            self._end_section(None)
            return
        if not row.part:
            self._end_section(row)
            self._section_ns = row.timestamp
        self._parts = row.part + 1
        self._section.append(body)

    def take(self) -> list[PastRows]:
        """Return the records that are full."""
        ready = self._ready
        self._ready = []
        return ready

    def finish(self) -> list[PastRows]:
        """Return the rest, once the journal's run has ended."""
        if self._bodies:
            self._flush(2**63 - 1)
        return self.take()

    def _end_section(self, following: BookUpdate | None) -> None:
        section = self._section
        self._section = []
        if not section:
            return
        last = BookUpdate.FromString(section[-1])
        goes_on = following is not None and following.number == last.number + 1
        proved = Range(self._section_ns, (following if following and goes_on else last).timestamp + 1)
        is_wanted = any(one.start_ns <= proved.end_ns and proved.start_ns < one.end_ns for one in self._wanted)
        is_full = self._bytes >= _RECORD_BYTES
        if self._is_open and (is_full or not is_wanted):
            # Include this full book, which shows that the previous section is complete up to here.
            self._bodies += section[: self._parts]
        if is_full:
            self._flush(self._known_until_ns(section))
        if is_wanted:
            self._bodies += section
            self._bytes += sum(map(len, section))
            self._proved.append(proved)
        self._is_open = is_wanted and goes_on

    def _known_until_ns(self, section: Sequence[bytes]) -> int:
        """Return the exclusive end of the time for which the current log record is complete.

        The record's last timestamp is included, unless the next section has a delta with the same timestamp.
        """
        deltas = section[self._parts : self._parts + 1]
        is_shared = any(BookUpdate.FromString(one).timestamp == self._section_ns for one in deltas)
        return self._section_ns + (1 if self._is_open and not is_shared else 0)

    def _flush(self, until_ns: int) -> None:
        record = PastRows(messages=self._bodies)
        for wanted in intersect(Range(self._claimed_ns, until_ns), self._wanted):
            for span in intersect(wanted, self._proved):
                record.spans.add(start=span.start_ns, end=span.end_ns)
        self._ready.append(record)
        self._bodies = []
        self._bytes = 0
        self._proved = []
        self._claimed_ns = until_ns
