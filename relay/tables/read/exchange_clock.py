"""Estimates the exchange time of rows that came without one, such as Binance's spot quotes (decision 0077).

Such a row is assumed to have the latency of the market's fastest trade or book update around it. It cannot have been
much faster, so the estimate tends to be late, and the offset of the host's clock cancels out. That holds only on one
host, so messages are used only if they have the quotes' source, or their prices show that they share its clock.
"""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import chain

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.books.received import OFFSET_MAX_NS
from relay.model.books.withdrawals import ReadPage
from relay.model.kinds.kind import Kind
from relay.model.kinds.registry import BOOK, QUOTE, TICK
from relay.model.periods import HOUR_NS, MINUTE_NS, SECOND_NS
from relay.model.ranges import Range, union
from relay.tables.read.rows_before import Times
from relay.tables.read.shared_clocks import are_clocks_aligned, count_price_matches
from relay.tables.rows.receipts import RECEIPT_COLUMNS, has_receipt

__all__ = ["ESTIMATED", "EXCHANGE", "OFFSET_MAX_NS", "UNKNOWN", "ExchangeClock", "is_undated"]

EXCHANGE = "exchange"
ESTIMATED = "estimated"
UNKNOWN = -1
"""The result for a time that cannot be estimated."""
_REACH_NS = 3 * OFFSET_MAX_NS + MINUTE_NS
"""Messages further than this from a time cannot affect its conversion."""
_BUSY_SECONDS = 30
"""A market is busy if it has messages in at least this many different seconds of three minutes.

The smallest delay among those messages is then close to the true minimum.
"""
_BUSY_MARGIN_NS = 10**6
_QUIET_MARGIN_NS = 5 * 10**6
"""Subtracted from a quiet market's smallest delay, because even its fastest trade may be slower than a quote."""
_HOURS_AT_ONCE = 24
_NONE = 2**62
_BOOK_COLUMNS = ("number", "time_ns", "received_ns", "kind", "fetched_from", "imported_from")
_TRADE_COLUMNS = (*RECEIPT_COLUMNS, "imported_from")
_QUOTE_COLUMNS = ("time_ns", "received_ns", "imported_from")
_Source = str | None
"""The name of an imported file, or None for the platform's feeds."""


@dataclass(frozen=True, slots=True)
class _HourDelays:
    """The message delays and the quoted time of each source in one hour.

    Attributes:
        delays: for each source and minute, the smallest message delay and the number of seconds that have a message.
        quoted: for each source, the time from its first to its last quote without an exchange time.
    """

    delays: dict[_Source, Times] = field(default_factory=dict)
    quoted: dict[_Source, Range] = field(default_factory=dict)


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
        self._matches: dict[tuple[int, _Source], dict[_Source, Times]] = {}
        self._trades = trades
        self._books = books
        self._measured: dict[int, _HourDelays] = {}
        self._lock = threading.Lock()

    def to_receipt(self, times: Times) -> Times:
        """Return when a row of each exchange time would have been received, or ``UNKNOWN``."""
        starts, delays, limits = self._minutes_near(times)
        at = starts.searchsorted(times, "right") - 1
        found = np.minimum(times + delays[at], limits[at])
        return np.where(times < starts[at] + MINUTE_NS, found, UNKNOWN)

    def to_exchange(self, received: Times) -> Times:
        """Return the estimated exchange time for each time of receipt, or ``UNKNOWN``."""
        starts, delays, limits = self._minutes_near(received)
        at = np.minimum(starts + delays, limits).searchsorted(received, "right") - 1
        times = received - delays[at]
        ends = starts[at] + MINUTE_NS
        is_followed = np.append(np.diff(starts) == MINUTE_NS, False)
        return np.where(is_followed[at] | (times < ends), np.minimum(times, ends - 1), UNKNOWN)

    def times_of(self, rows: pa.Table | pa.RecordBatch, times: Times | None = None) -> Times:
        """Return each row's exchange time, stated or estimated. ``times``, if given, replaces the rows' ``time_ns``."""
        found = np.asarray(rows["time_ns"] if times is None else times, np.int64).copy()
        if (undated := is_undated(rows)).any():
            found[undated] = self.to_exchange(found[undated])
        return found

    def _minutes_near(self, times: Times) -> tuple[Times, Times, Times]:
        """Return three arrays that describe the minutes near ``times`` whose message delay is known.

        They hold each minute's start, its delay, and the earliest time of receipt of any later minute. The first entry
        is a sentinel before all times, so that a search always finds a minute.
        """
        minutes = times // MINUTE_NS
        # Drop consecutive duplicates first, which costs less than sorting them.
        minutes = np.unique(minutes[np.diff(minutes, prepend=-_NONE) != 0]) * MINUTE_NS
        hours = np.unique(np.concatenate([minutes - _REACH_NS, minutes + _REACH_NS]) // HOUR_NS)
        self._load_missing_hours({hour + step for hour in hours.tolist() for step in (-1, 0, 1)})
        starts = np.append(-_NONE, hours[:, None] * HOUR_NS + np.arange(60) * MINUTE_NS)
        delays = np.concatenate([np.zeros(1, np.int64), *map(self._minute_delays, hours.tolist())])
        has_delay = delays != _NONE
        starts = starts[has_delay]
        delays = delays[has_delay]
        earliest = np.minimum.accumulate((starts + delays)[::-1])[::-1]
        return starts, delays, np.append(earliest[1:], _NONE)

    def _minute_delays(self, hour: int) -> Times:
        """Return the delay for each minute of an hour, on the clock of the quotes that are nearest to the minute."""
        near = [self._measured[hour + step] for step in (-1, 0, 1)]
        quoted = [pair for one in near for pair in one.quoted.items()]
        senders = {source for one in near for source in one.delays}
        if not quoted:
            return self._min_delay_per_minute(near, {None} if None in senders else senders)
        by_source = {
            source: self._min_delay_per_minute(near, self._sources_with_same_clock(hour, source, senders))
            for source in dict(quoted)
        }
        delays = np.stack([by_source[source] for source, _ in quoted])
        middles = hour * HOUR_NS + np.arange(60) * MINUTE_NS + MINUTE_NS // 2
        distances = np.stack([np.abs(middles - middles.clip(span.start_ns, span.end_ns)) for _, span in quoted])
        is_near = distances <= distances.min(axis=0) + MINUTE_NS
        # Where two sources meet, use the smaller delay, so that no quote is dated too early.
        smallest = np.where(is_near, delays, _NONE).min(axis=0)
        return np.where((is_near & (delays == _NONE)).any(axis=0), _NONE, smallest)

    def _sources_with_same_clock(self, hour: int, source: _Source, senders: set[_Source]) -> set[_Source]:
        """Return the sources of messages that are known to share the clock of a source of quotes."""
        if source is None or source in senders or not senders:
            return {source}
        sums: dict[_Source, Times] = {}
        for near in (hour - 1, hour, hour + 1):
            with self._lock:
                if (near, source) not in self._matches:
                    self._matches[near, source] = self._count_price_matches(near, source)
            for sender, matches in self._matches[near, source].items():
                sums[sender] = matches + sums.get(sender, 0)
        return {sender for sender, matches in sums.items() if are_clocks_aligned(matches)}

    def _count_price_matches(self, hour: int, source: _Source) -> dict[_Source, Times]:
        """Compare a source's first page of quotes in an hour with the trades of each source."""
        measured = self._measured[hour]
        if self._quotes is None or source not in measured.quoted:
            return {}
        pages = _read_nonempty_pages(
            self._quotes, QUOTE, (*_QUOTE_COLUMNS, "bid_price", "ask_price"), measured.quoted[source]
        )
        quotes = next((rows for page in pages for name, rows in _split_by_source(page) if name == source), None)
        if quotes is None:
            return {}
        start_ns = max(hour * HOUR_NS, quotes["time_ns"][0].as_py() - OFFSET_MAX_NS)
        end_ns = min((hour + 1) * HOUR_NS, quotes["time_ns"][-1].as_py() + OFFSET_MAX_NS)
        names = ("time_ns", "imported_from", "price", "taker_buy")
        found: dict[_Source, Times] = {}
        for page in _read_nonempty_pages(self._trades, TICK, names, Range(start_ns, end_ns)):
            for sender, trades in _split_by_source(page):
                if sender in measured.delays:
                    delay_ns = int(measured.delays[sender][0].min()) - _QUIET_MARGIN_NS
                    found[sender] = count_price_matches(trades, quotes, delay_ns) + found.get(sender, 0)
        return found

    @staticmethod
    def _min_delay_per_minute(near: Sequence[_HourDelays], senders: set[_Source]) -> Times:
        """Return the smallest delay for each minute of the middle hour.

        It is taken from the adjacent minutes if they are busy, and otherwise from all three hours.
        """
        smallest = np.full(180, _NONE)
        seconds = np.zeros(180, np.int64)
        for index, hour in enumerate(near):
            minutes = slice(60 * index, 60 * (index + 1))
            for sender in senders & hour.delays.keys():
                smallest[minutes] = np.minimum(smallest[minutes], hour.delays[sender][0])
                seconds[minutes] = np.maximum(seconds[minutes], hour.delays[sender][1])
        # Ignore backlogs. One is received all at once, so its delay falls by about a minute per minute.
        falls = np.append(-np.diff(smallest), 0)
        is_backlog = (falls > MINUTE_NS // 2) & (falls < 2 * MINUTE_NS)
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

    def _load_missing_hours(self, hours: set[int]) -> None:
        """Read the hours that are not known yet. Neighbors are read together, because they share row groups."""
        with self._lock:
            for span in union(Range(hour, hour + 1) for hour in hours - self._measured.keys()):
                for first in range(span.start_ns, span.end_ns, _HOURS_AT_ONCE):
                    count = min(_HOURS_AT_ONCE, span.end_ns - first)
                    self._measured.update(enumerate(self._read_hour_delays(first, count), first))

    def _read_hour_delays(self, hour: int, count: int) -> list[_HourDelays]:
        start_ns = hour * HOUR_NS
        within = Range(max(0, start_ns), max(0, start_ns + count * HOUR_NS))
        hours = [_HourDelays() for _ in range(count)]
        for source, by_second in self._smallest_delays(within, start_ns, count).items():
            for one, by_minute in zip(hours, by_second.reshape(count, 60, 60), strict=True):
                seconds = (by_minute != _NONE).sum(axis=1)
                if seconds.any():
                    one.delays[source] = np.stack([by_minute.min(axis=1), seconds])
        edges = start_ns + np.arange(1, count) * HOUR_NS
        for source, times in self._undated_times(within):
            for one, inside in zip(hours, np.split(times, times.searchsorted(edges)), strict=True):
                if len(inside):
                    first_ns = one.quoted[source].start_ns if source in one.quoted else int(inside[0])
                    one.quoted[source] = Range(first_ns, int(inside[-1]) + 1)
        return hours

    def _smallest_delays(self, within: Range, start_ns: int, hours: int) -> dict[_Source, Times]:
        """Return each source's smallest delay in each second of some hours."""
        smallest: dict[_Source, Times] = defaultdict(lambda: np.full(hours * 3_600, _NONE))
        for page in chain(
            _read_nonempty_pages(self._trades, TICK, _TRADE_COLUMNS, within), _exchange_book_deltas(self._books, within)
        ):
            for source, rows in _split_by_source(page):
                times = rows["time_ns"].to_numpy()
                delays = rows["received_ns"].to_numpy() - times
                is_usable = has_receipt(rows) & (delays != 0) & (np.abs(delays) < OFFSET_MAX_NS - _QUIET_MARGIN_NS)
                np.minimum.at(smallest[source], (times[is_usable] - start_ns) // SECOND_NS, delays[is_usable])
        return smallest

    def _undated_times(self, within: Range) -> Iterator[tuple[_Source, Times]]:
        if self._quotes is None:
            return
        for page in _read_nonempty_pages(self._quotes, QUOTE, _QUOTE_COLUMNS, within):
            for source, rows in _split_by_source(page):
                yield source, rows["time_ns"].to_numpy()[is_undated(rows)]


def _split_by_source(rows: pa.Table) -> Iterator[tuple[_Source, pa.Table]]:
    names = rows["imported_from"]
    sources = names.unique().to_pylist()
    if len(sources) == 1:
        yield sources[0], rows
        return
    for source in sources:
        yield source, rows.filter(names.is_null() if source is None else pc.equal(names, source))


def _exchange_book_deltas(read: ReadPage, within: Range) -> Iterator[pa.Table]:
    """Yield a book's deltas that came from the exchange. Generated rows repeat the previous time of receipt."""
    last: list[pa.Table] = []
    for page in _read_nonempty_pages(read, BOOK, _BOOK_COLUMNS, within):
        rows = pa.concat_tables([*last, page])
        last = [page[-1:]]
        is_new = (np.diff(rows["number"].to_numpy()) == 1) & (np.diff(rows["received_ns"].to_numpy()) != 0)
        # Skip each hour's first row, so that the estimate does not depend on which hours are read together.
        is_new &= np.diff(rows["time_ns"].to_numpy() // HOUR_NS) == 0
        updates = rows[1:].filter(is_new & pc.equal(rows["kind"], "DELTA").to_numpy()[1:])
        if len(updates):
            yield updates


def _read_nonempty_pages(read: ReadPage, kind: Kind, names: Sequence[str], within: Range) -> Iterator[pa.Table]:
    columns = pa.schema(map(kind.storage.columns.field, names))
    while within:
        rows, end_ns = read(within, columns)
        within = Range(end_ns, within.end_ns)
        if len(rows):
            yield rows
