"""Detects rows that are deleted or expire during a long read, after their time was reported as complete."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from relay.errors import RetryableError
from relay.model.kinds.kind import Kind
from relay.model.ranges import Range, describe, intersect, subtract
from relay.protocol.codes import ErrorCode
from relay.protocol.v1 import request_pb2
from relay_client.stored.tick_flows import completeness_by_ticker

if TYPE_CHECKING:
    import pyarrow as pa

    from relay_client.connection.context import ClientContext

__all__ = ["Proof"]


@dataclass(frozen=True, slots=True)
class Proof:
    """The ranges of a series that were complete when a call began. Its methods block on table reads."""

    context: ClientContext
    reply: request_pb2.ProbeReply
    kind: Kind
    ticker: str
    proved: Sequence[Range]

    def lost(self, within: Range) -> list[Range]:
        """Return the parts of a range that were complete and no longer are. Call it after reading the rows."""
        if not (proved := intersect(within, self.proved)):
            return []
        hull = Range(proved[0].start_ns, proved[-1].end_ns)
        with self.context.lake.reader(self.reply) as tables:
            report = completeness_by_ticker(tables, self.kind, [self.ticker], hull, now_ns=time.time_ns())[self.ticker]
        return subtract(hull, [*subtract(hull, proved), *subtract(hull, report.missing_ranges)])

    def checked(self, pages: Iterable[pa.Table], end_ns: int) -> Iterator[pa.Table]:
        """Yield the pages, and check completeness again wherever their row numbers are not consecutive.

        Raises:
            RetryableError: time between the first row and the range's end is no longer proved.
        """
        import numpy as np

        last: tuple[int, int] | None = None
        for page in pages:
            times = page["time_ns"]
            numbers = page[self.kind.storage.number].to_numpy()
            after_ns, number = last or (times[0].as_py(), int(numbers[0]) - 1)
            last = times[-1].as_py(), int(numbers[-1])
            if number < 0 or numbers[0] != number + 1 or (np.diff(numbers) != 1).any():
                self._check_rows_still_stored(Range(after_ns + 1, last[0]))
            yield page
        if last is not None:
            self._check_rows_still_stored(Range(last[0] + 1, end_ns))

    def _check_rows_still_stored(self, within: Range) -> None:
        if lost := self.lost(within):
            raise RetryableError(
                f"expected the rows of {self.ticker}|{self.kind.name} that were stored when the call began, but "
                f"{describe(lost)} has gone missing since, such as by a deletion; call again",
                code=ErrorCode.STORAGE,
            )
