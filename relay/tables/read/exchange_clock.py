"""Estimates the exchange time of rows that came without one, such as Binance's spot quotes (decision 0077).

Such a row is taken to have travelled as fast as the market's fastest trade or book update around it. It cannot have
been much faster, so the estimate errs towards late, and the offset of the host's clock cancels out.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator, Sequence
from itertools import chain

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from relay.protocol.books.received import OFFSET_MAX_NS
from relay.protocol.books.withdrawals import ReadPage
from relay.protocol.kinds.kind import Kind
from relay.protocol.kinds.registry import BOOK, QUOTE, TICK
from relay.protocol.ranges import Range, union
from relay.tables.read.rows_before import Times
from relay.tables.rows.receipts import RECEIPT_COLUMNS, has_receipt

__all__ = ["ESTIMATED", "EXCHANGE", "OFFSET_MAX_NS", "UNKNOWN", "ExchangeClock", "is_undated"]

EXCHANGE = "exchange"
ESTIMATED = "estimated"
UNKNOWN = -1
"""Stands for a time that cannot be estimated."""
_SECOND_NS = 10**9
_MINUTE_NS = 60 * _SECOND_NS
_HOUR_NS = 60 * _MINUTE_NS
_REACH_NS = 3 * OFFSET_MAX_NS + _MINUTE_NS
"""No minute further from a time can change its conversion."""
_BUSY_SECONDS = 30
"""With messages in so many seconds of three minutes, one of them was nearly as fast as any can be."""
_BUSY_MARGIN_NS = 10**6
_QUIET_MARGIN_NS = 5 * 10**6
"""The fastest of few messages may be a trade that its own quote has overtaken."""
_HOURS_AT_ONCE = 24
_NONE = 2**62
_BOOK_COLUMNS = ("number", "time_ns", "received_ns", "kind", "fetched_from", "imported_from")
_TRADE_COLUMNS = (*RECEIPT_COLUMNS, "imported_from")


def is_undated(rows: pa.Table | pa.RecordBatch) -> npt.NDArray[np.bool_]:
    """Return which rows have their time of receipt in place of an exchange time."""
    return np.asarray(np.asarray(rows["time_ns"]) == np.asarray(rows["received_ns"]), np.bool_)


class ExchangeClock:
    """Converts between the exchange's and the host's clock for one market. It reads an hour when it first needs it.

    The conversions keep the order of times, depend on no range of a call, and agree with each other: a row that was
    received at ``r`` is before the exchange time ``t`` by :meth:`to_exchange` exactly if ``r < to_receipt(t)``.
    """

    def __init__(self, trades: ReadPage, books: ReadPage, quotes: ReadPage | None = None) -> None:
        self._quotes = quotes
        self._is_recorded: dict[int, bool] = {}
        self._trades = trades
        self._books = books
        self._measured: dict[int, Times] = {}
        self._lock = threading.Lock()

    def to_receipt(self, times: Times) -> Times:
        """Return when a row of each exchange time would have been received, or ``UNKNOWN``."""
        starts, delays, limits = self._minutes_near(times)
        at = starts.searchsorted(times, "right") - 1
        found = np.minimum(times + delays[at], limits[at])
        return np.where(times < starts[at] + _MINUTE_NS, found, UNKNOWN)

    def to_exchange(self, received: Times) -> Times:
        """Return the estimated exchange time for each time of receipt, or ``UNKNOWN``."""
        starts, delays, limits = self._minutes_near(received)
        at = np.minimum(starts + delays, limits).searchsorted(received, "right") - 1
        times = received - delays[at]
        ends = starts[at] + _MINUTE_NS
        is_followed = np.append(np.diff(starts) == _MINUTE_NS, False)
        return np.where(is_followed[at] | (times < ends), np.minimum(times, ends - 1), UNKNOWN)

    def times_of(self, rows: pa.Table | pa.RecordBatch, times: Times | None = None) -> Times:
        """Return each row's exchange time, stated or estimated; or convert other times that are on each row's clock."""
        found = np.asarray(rows["time_ns"] if times is None else times, np.int64).copy()
        if (undated := is_undated(rows)).any():
            found[undated] = self.to_exchange(found[undated])
        return found

    def _minutes_near(self, times: Times) -> tuple[Times, Times, Times]:
        """Return the starts of the minutes that have a delay, their delays, and the earliest receipt of a later one.

        They begin with a minute before all times, so that every time has one that starts no later.
        """
        minutes = times // _MINUTE_NS
        # Most times share the minute of the one before, and to drop those costs less than to sort them.
        minutes = np.unique(minutes[np.diff(minutes, prepend=-_NONE) != 0]) * _MINUTE_NS
        hours = np.unique(np.concatenate([minutes - _REACH_NS, minutes + _REACH_NS]) // _HOUR_NS)
        self._measure({hour + step for hour in hours.tolist() for step in (-1, 0, 1)})
        starts = np.append(-_NONE, hours[:, None] * _HOUR_NS + np.arange(60) * _MINUTE_NS)
        delays = np.concatenate([np.zeros(1, np.int64), *map(self._delays, hours.tolist())])
        has_delay = delays != _NONE
        starts = starts[has_delay]
        delays = delays[has_delay]
        earliest = np.minimum.accumulate((starts + delays)[::-1])[::-1]
        return starts, delays, np.append(earliest[1:], _NONE)

    def _delays(self, hour: int) -> Times:
        """Return the delay for each minute of an hour: from the minutes next to it if they are busy, else the hours."""
        smallest, seconds = np.concatenate([self._measured[near] for near in (hour - 1, hour, hour + 1)], axis=1)
        # A backlog is read at once, so its delay falls by about a minute from each minute to the next.
        falls = np.append(-np.diff(smallest), 0)
        is_backlog = (falls > _MINUTE_NS // 2) & (falls < 2 * _MINUTE_NS)
        is_backlog |= np.roll(is_backlog, 1)
        smallest[is_backlog] = _NONE
        seconds[is_backlog] = 0
        if not seconds.any():
            return np.full(60, _NONE)
        around = np.arange(60, 120)[:, None] + [-1, 0, 1]
        is_busy = seconds[around].sum(axis=1) >= _BUSY_SECONDS
        when_busy = smallest[around].min(axis=1) - _BUSY_MARGIN_NS
        delays: Times = np.where(is_busy, when_busy, smallest.min() - _QUIET_MARGIN_NS)
        return delays

    def _measure(self, hours: set[int]) -> None:
        """Read the hours that are not known yet. Neighbors are read together, because they share row groups."""
        with self._lock:
            for span in union(Range(hour, hour + 1) for hour in hours - self._measured.keys()):
                for first in range(span.start_ns, span.end_ns, _HOURS_AT_ONCE):
                    count = min(_HOURS_AT_ONCE, span.end_ns - first)
                    self._measured.update(enumerate(self._minutes_of(first, count), first))

    def _minutes_of(self, hour: int, count: int) -> Times:
        """Return for each minute of some hours the smallest delay, and how many of its seconds have a message."""
        start_ns = hour * _HOUR_NS
        within = Range(max(0, start_ns), max(0, start_ns + count * _HOUR_NS))
        smallest = np.full(count * 3_600, _NONE)
        for rows in chain(_pages(self._trades, TICK, _TRADE_COLUMNS, within), _updates(self._books, within)):
            times = rows["time_ns"].to_numpy()
            delays = rows["received_ns"].to_numpy() - times
            is_usable = has_receipt(rows) & (delays != 0) & (np.abs(delays) < OFFSET_MAX_NS - _QUIET_MARGIN_NS)
            is_usable &= ~self._are_foreign(times, is_usable & rows["imported_from"].is_valid().to_numpy())
            np.minimum.at(smallest, (times[is_usable] - start_ns) // _SECOND_NS, delays[is_usable])
        by_minute = smallest.reshape(count, 60, 60)
        return np.stack([by_minute.min(axis=2), (by_minute != _NONE).sum(axis=2)], axis=1)

    def _are_foreign(self, times: Times, is_imported: npt.NDArray[np.bool_]) -> npt.NDArray[np.bool_]:
        """Return which imported rows lie beside a feed's quotes. Their times of receipt are on another host's clock."""
        hours = times // _HOUR_NS
        imported = np.unique(hours[is_imported]).tolist()
        foreign = [hour for hour in imported if any(map(self._has_recorded_quotes, (hour, hour - 1, hour + 1)))]
        return is_imported & np.isin(hours, foreign)

    def _has_recorded_quotes(self, hour: int) -> bool:
        """Judge an hour by its first page."""
        if self._quotes is not None and hour not in self._is_recorded:
            within = Range(max(0, hour * _HOUR_NS), (hour + 1) * _HOUR_NS)
            page = next(_pages(self._quotes, QUOTE, ("time_ns", "imported_from"), within), None)
            self._is_recorded[hour] = page is not None and page["imported_from"].null_count > 0
        return self._is_recorded.get(hour, False)


def _updates(read: ReadPage, within: Range) -> Iterator[pa.Table]:
    """Yield the rows of a book that are messages. One that repeats the book has the receipt of the row before it."""
    last: list[pa.Table] = []
    for page in _pages(read, BOOK, _BOOK_COLUMNS, within):
        rows = pa.concat_tables([*last, page])
        last = [page[-1:]]
        is_new = (np.diff(rows["number"].to_numpy()) == 1) & (np.diff(rows["received_ns"].to_numpy()) != 0)
        # An hour's first row never counts, so that the estimate does not depend on which hours are read together.
        is_new &= np.diff(rows["time_ns"].to_numpy() // _HOUR_NS) == 0
        updates = rows[1:].filter(is_new & pc.equal(rows["kind"], "DELTA").to_numpy()[1:])
        if len(updates):
            yield updates


def _pages(read: ReadPage, kind: Kind, names: Sequence[str], within: Range) -> Iterator[pa.Table]:
    columns = pa.schema(map(kind.storage.columns.field, names))
    while within:
        rows, end_ns = read(within, columns)
        within = Range(end_ns, within.end_ns)
        if len(rows):
            yield rows
