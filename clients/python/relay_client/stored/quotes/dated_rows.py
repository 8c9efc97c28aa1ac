"""Puts rows without an exchange time on the exchange's clock, so that a replay can merge them with other topics."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Sequence

import numpy as np
import pyarrow as pa

from relay.model.kinds.storage import STORED_TIME
from relay.model.ranges import Range, intersect
from relay.model.scaled import INT64_MAX
from relay.tables.read.exchange_clock import OFFSET_MAX_NS, UNKNOWN, ExchangeClock, is_undated
from relay.tables.read.rows_before import Times
from relay_client.stored.record_pages import RecordPages

__all__ = ["IS_ESTIMATED", "DatedRows"]

IS_ESTIMATED = "is_time_estimated"
"""The column that :meth:`DatedRows.add` appends."""
_LOG = logging.getLogger(__name__)


class DatedRows:
    """Replaces receipt times by estimated exchange times in the rows of one topic and range.

    The range is given in exchange time. If the rows at its ends are stored by time of receipt, its bounds are converted
    to that clock for reading.

    Attributes:
        stored_span: the replay's range on the clock of the stored rows.
        warning: set once a row is found whose exchange time cannot be estimated.
    """

    def __init__(
        self, pages: RecordPages, ticker: str, span: Range, clock: ExchangeClock, *, logs: bool = True
    ) -> None:
        self._logs = logs
        self._topic = f"{ticker}|{pages.kind.name}"
        self._span = span
        self._clock = clock
        self._reached_ns = 0
        self.warning = ""
        edges = [_first_rows(pages, ticker, from_ns, span.end_ns) for from_ns in (span.start_ns, span.end_ns)]
        self._is_undated = any(is_undated(rows).any() for rows in edges)
        self.stored_span = span
        if self._is_undated:
            asked = np.array([span.start_ns, span.end_ns])
            start_ns, end_ns = _fill_unknown(clock.to_receipt(asked), asked).tolist()
            self.stored_span = Range(start_ns, max(start_ns, end_ns))
            for rows in edges:
                self.dated(rows)

    @property
    def read_span(self) -> Range:
        """The stored times of all rows that may be played, with or without an exchange time."""
        spans = self._span, self.stored_span
        return Range(min(one.start_ns for one in spans), max(one.end_ns for one in spans))

    def holes(self, missing: Iterable[Range]) -> list[Range]:
        """Return the missing parts of ``stored_span`` on the exchange's clock."""
        if not self._is_undated:
            return list(missing)
        stored = np.array([(one.start_ns, one.end_ns) for one in missing], np.int64).ravel()
        edges = _fill_unknown(self._clock.to_exchange(stored), stored)
        edges[stored == self.stored_span.start_ns] = self._span.start_ns
        edges[stored == self.stored_span.end_ns] = self._span.end_ns
        pairs = edges.reshape(-1, 2).tolist()
        return intersect(self._span, (Range(start_ns, max(start_ns + 1, end_ns)) for start_ns, end_ns in pairs))

    def add(self, rows: pa.Table, end_ns: int) -> tuple[pa.Table, Times, int]:
        """Convert the next page of rows to exchange time.

        Return the rows, the time at which each is played, and the earliest play time that a later page can have.

        Args:
            end_ns: the stored time that these rows reach; ``INT64_MAX`` for the last ones.
        """
        rows = self.dated(rows)
        # Keep play times ascending, so that rows stay in order where a series switches between the two clocks.
        times = np.maximum.accumulate(np.maximum(rows["time_ns"].to_numpy(), self._reached_ns))
        if len(times):
            self._reached_ns = int(times[-1]) + 1
        if end_ns == INT64_MAX:
            self._reached_ns = INT64_MAX
        return rows, times, self._reached_ns

    def dated(self, rows: pa.Table) -> pa.Table:
        """Return the range's rows with exchange times. A row without an estimate keeps its time of receipt."""
        found = self._clock.times_of(rows)
        is_unknown = found == UNKNOWN
        times = _fill_unknown(found, rows["time_ns"].to_numpy())
        is_inside = (times >= self._span.start_ns) & (times < self._span.end_ns)
        if (is_unknown & is_inside).any() and not self.warning:
            self.warning = (
                f"{self._topic} shares no clock with the other topics: it has no exchange time, and no trade or book "
                "update of the same host within an hour lets it be estimated. Such rows are played by the host's "
                'clock, and may come early; record the trades too, or use clock="receipt"'
            )
            if self._logs:
                _LOG.warning("%s", self.warning)
        rows = rows.append_column(IS_ESTIMATED, pa.array(is_undated(rows) & ~is_unknown))
        for name, column in (("time_ns", pa.array(times)), ("time", pa.array(times // 1_000, STORED_TIME))):
            rows = rows.set_column(rows.schema.get_field_index(name), rows.schema.field(name), column)
        return rows if is_inside.all() else rows.filter(is_inside)


def _first_rows(pages: RecordPages, ticker: str, from_ns: int, to_ns: int) -> pa.Table:
    """Read the time columns of the first non-empty page between two exchange times.

    The range is widened by the largest clock offset, because rows may be stored by their time of receipt.
    """
    names: Sequence[str] = ("time", "time_ns", "received_ns")
    near = Range(max(0, from_ns - OFFSET_MAX_NS), to_ns + OFFSET_MAX_NS)
    columns = pa.schema(map(pages.kind.storage.columns.field, names))
    rows = columns.empty_table()
    while near and not len(rows):
        rows, end_ns = pages.read(ticker, near, 1_024, columns)
        near = Range(end_ns, near.end_ns)
    return rows


def _fill_unknown(converted: Times, given: Times) -> Times:
    return np.where(converted == UNKNOWN, given, converted)
