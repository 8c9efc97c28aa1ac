"""A market's rows as the events of a backtest, each with the exchange's time and a local one."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from decimal import Decimal
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.books.stored import ReadPage
from relay.model.books.updates import level_table, update_pages
from relay.model.contracts import AmountUnit
from relay.model.kinds.quote.value import QUOTE_NUMBERS
from relay.model.kinds.storage import STORED_NUMBER
from relay.model.ranges import Range, union
from relay.model.tickers import Ticker
from relay.model.times import TIME_NS_MAX
from relay.tables.read.exchange_clock import OFFSET_MAX_NS, is_undated
from relay.tables.rows.receipts import has_receipt
from relay_client.common.files import write_batches

__all__ = ["Events", "Instrument"]

_UPDATES_AT_ONCE = 2_048
_SCALE: int = 10**STORED_NUMBER.scale
_LEVELS = pa.schema(
    dict.fromkeys(("time_ns", "received_ns", "number", "sequence"), pa.int64())
    | {"is_snapshot": pa.bool_(), "side": pa.string(), "price": STORED_NUMBER, "amount": STORED_NUMBER}
    | dict.fromkeys(("complete_from", "complete_to"), STORED_NUMBER)
)


@dataclass(frozen=True, slots=True)
class Instrument:
    """A market for a backtester. ``native_symbol`` and ``expires_at_ns`` are empty if it is not listed."""

    ticker: Ticker
    native_symbol: str
    unit: AmountUnit
    price_step: Decimal
    amount_step: Decimal
    expires_at_ns: int


class Events:
    """Buffers backtest events in a folder, because tick size, lot size and local times depend on all of them.

    Attributes:
        counts: the number of events of each kind. Each changed level of a book is one event.
        without_receipt: by kind, the rows that were not received live.
        left_out: by kind, the rows that lack a price or an amount.
        without_side: the number of trades whose taker side is unknown.
        shift_ns: what is added to each time of receipt, so that all are after their exchange times.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.counts = Counter[str]()
        self.without_receipt = Counter[str]()
        self.left_out = Counter[str]()
        self.without_side = 0
        self.shift_ns = 0
        self._delay_sum_ns = 0.0
        self._delay_count = 0
        self._divisors = {"price": 0, "amount": 0}
        self._left_out_quotes: list[Range] = []
        self._left_out_since_ns: int | None = None

    @property
    def delay_ns(self) -> int:
        """The mean delay from exchange time to receipt, plus ``shift_ns``. It is used for rows not received live."""
        return round(self._delay_sum_ns / max(1, self._delay_count)) + self.shift_ns

    @property
    def left_out_quote_time(self) -> list[Range]:
        """The time in which a quote held that is left out. A backtester would see the previous quote there."""
        if self._left_out_since_ns is None:
            return union(self._left_out_quotes)
        return union([*self._left_out_quotes, Range(self._left_out_since_ns, TIME_NS_MAX)])

    def step(self, what: str, listed: str) -> Decimal:
        """Return the greatest common divisor of the listed increment and all prices or all amounts (``what``)."""
        divisor = math.gcd(self._divisors[what], _scaled_integer(Decimal(listed or 0)))
        return Decimal(divisor or _SCALE) / _SCALE

    def add(self, kind: str, batches: Iterable[pa.RecordBatch]) -> None:
        """Store all trades, quotes or funding rates, which must be sorted by exchange time."""
        self._write_events(
            kind, (self._measure_delays(kind, self._drop_unusable(kind, pa.table(rows))) for rows in batches)
        )

    def add_book(self, read: ReadPage, span: Range) -> None:
        """Store a book's level changes. A row without a side clears the book, at a hole and before a snapshot."""
        self._write_events("book", self._book_levels(read, span))

    def read(self, kind: str) -> Iterator[pa.RecordBatch]:
        """Yield a kind's events with the column ``local_ns``. Both it and ``time_ns`` are non-decreasing."""
        if not self.counts[kind]:
            return
        reached_ns = 0
        with pa.OSFile(str(self._folder / kind)) as file:
            batches = pa.ipc.open_file(file)
            for rows in map(batches.get_batch, range(batches.num_record_batches)):
                times = rows["time_ns"].to_numpy()
                received = rows["received_ns"].to_numpy()
                local = np.where(received > 0, received + self.shift_ns, times + self.delay_ns)
                local = np.maximum.accumulate(np.maximum(local, times).clip(reached_ns))
                reached_ns = int(local[-1])
                yield rows.append_column("local_ns", pa.array(local))

    def _write_events(self, kind: str, pages: Iterable[pa.Table]) -> None:
        self.counts[kind] = write_batches(
            map(self._update_divisors, filter(len, pages)), self._folder / kind, "feather"
        )

    def _update_divisors(self, rows: pa.Table) -> pa.Table:
        for name in {"price", "amount", *QUOTE_NUMBERS}.intersection(rows.column_names):
            what = name.rpartition("_")[2]
            numbers = rows[name].unique().drop_null().to_pylist()
            self._divisors[what] = math.gcd(self._divisors[what], *map(_scaled_integer, numbers))
        return rows.combine_chunks()

    def _drop_unusable(self, kind: str, rows: pa.Table) -> pa.Table:
        is_usable = np.ones(len(rows), bool)
        for name in {"amount", *QUOTE_NUMBERS}.intersection(rows.column_names):
            is_usable &= pc.sign(rows[name]).fill_null(0).to_numpy() == 1
        usable = rows.filter(is_usable)
        self.left_out[kind] += len(rows) - len(usable)
        if kind == "tick":
            self.without_side += usable["taker_buy"].null_count
        if kind == "quote":
            self._note_left_out_quotes(rows["time_ns"].to_numpy(), is_usable)
        return usable

    def _note_left_out_quotes(self, times: npt.NDArray[np.int64], is_usable: npt.NDArray[np.bool_]) -> None:
        is_change = np.diff(is_usable, prepend=self._left_out_since_ns is None)
        for time_ns in times[is_change].tolist():
            if self._left_out_since_ns is None:
                self._left_out_since_ns = time_ns
            else:
                self._left_out_quotes.append(Range(self._left_out_since_ns, time_ns))
                self._left_out_since_ns = None

    def _measure_delays(self, kind: str, rows: pa.Table) -> pa.Table:
        """Measure the delays of receipt. Return the rows with ``received_ns`` 0 where they were not received live."""
        if not len(rows) or kind == "funding":
            # A funding rate applies at its settlement time, so the time at which it was fetched is ignored.
            return _with_column(rows, "received_ns", np.zeros(len(rows), np.int64))
        # A single impossible time of receipt must not shift all rows.
        is_live = has_receipt(rows) & (rows["time_ns"].to_numpy() - rows["received_ns"].to_numpy() < OFFSET_MAX_NS)
        is_measured = is_live & ~is_undated(rows)
        if kind == "book":
            # Measure only deltas, because a snapshot may repeat a book that arrived long before.
            is_measured &= pc.equal(rows["kind"], "DELTA").to_numpy()
        received = rows["received_ns"].to_numpy()
        delays = (received - rows["time_ns"].to_numpy())[is_measured]
        self.shift_ns = max(self.shift_ns, 1 - int(delays.min(initial=1)))
        self._delay_sum_ns += float(delays.sum(dtype=float))
        self._delay_count += len(delays)
        self.without_receipt[kind] += int((~is_live).sum())
        return _with_column(rows, "received_ns", np.where(is_live, received, 0))

    def _book_levels(self, read: ReadPage, span: Range) -> Iterator[pa.Table]:
        proved_ns = 0
        for page, proved, _ in update_pages(read, span):
            updates = self._measure_delays("book", page)
            for part in proved:
                if span.start_ns < proved_ns < min(part.start_ns, span.end_ns):
                    count = int(updates["time_ns"].to_numpy().searchsorted(proved_ns))
                    yield from _updates_to_level_events(updates[:count])
                    yield _clear_event_for_hole(proved_ns)
                    updates = updates[count:]
                proved_ns = part.end_ns
            yield from _updates_to_level_events(updates)
        if span.start_ns < proved_ns < span.end_ns:
            yield _clear_event_for_hole(proved_ns)


def _updates_to_level_events(updates: pa.Table) -> Iterator[pa.Table]:
    for start in range(0, len(updates), _UPDATES_AT_ONCE):
        part = updates.slice(start, _UPDATES_AT_ONCE)
        part = _with_column(part, "number", np.arange(len(part)))
        levels = level_table(part).select(_LEVELS.names).cast(_LEVELS)
        snapshots = part.filter(pc.equal(part["kind"], "SNAPSHOT")).select(_LEVELS.names[:4]).to_pylist()
        rows = pa.concat_tables([_book_clear_events(snapshots), levels.filter(levels["side"].is_valid())])
        # Removals come first, so that a book which is changed level by level is never crossed in between.
        order = np.lexsort((pc.sign(rows["amount"]).fill_null(-1).to_numpy(), rows["number"].to_numpy()))
        yield rows.take(order)


def _clear_event_for_hole(time_ns: int) -> pa.Table:
    return _book_clear_events([{"time_ns": time_ns, "received_ns": 0, "number": 0}])


def _book_clear_events(heads: Sequence[dict[str, int]]) -> pa.Table:
    return pa.Table.from_pylist([head | {"is_snapshot": True} for head in heads], _LEVELS)


def _with_column(rows: pa.Table, name: str, cells: object) -> pa.Table:
    return rows.set_column(rows.schema.get_field_index(name), name, pa.array(cells, pa.int64()))


def _scaled_integer(number: Decimal) -> int:
    numerator, denominator = number.as_integer_ratio()
    return int(numerator * _SCALE // denominator)
