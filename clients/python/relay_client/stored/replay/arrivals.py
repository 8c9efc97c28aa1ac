"""Puts the stored rows of a feed into the order in which they arrived. No I/O.

The tables are sorted by exchange time. A first pass finds the largest value of exchange time minus time of receipt.
With that bound, each row is buffered only until no unread row can have arrived before it.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from relay.errors import SettingsError
from relay.model.kinds.registry import BOOK
from relay.model.ranges import Range
from relay.model.scaled import INT64_MAX
from relay.model.times import format_ns
from relay.tables.rows.receipts import has_receipt

__all__ = ["ArrivalBuffer", "ArrivalClock", "Arrivals"]

Times = npt.NDArray[np.int64]


@dataclass(frozen=True, slots=True)
class ArrivalClock:
    """Computes the arrival time of each row of one ticker and kind.

    Attributes:
        latency_ns: the latency assumed for a row without a time of receipt; None refuses such rows.
    """

    ticker: str
    kind: str
    latency_ns: int | None

    @property
    def is_book(self) -> bool:
        """Whether each row builds on the one before, so that none may overtake another."""
        return self.kind == BOOK.name

    def times(self, rows: pa.Table) -> Times:
        """Return the arrival of each row.

        Raises:
            SettingsError: a row has no time of receipt, and no latency is stated.
        """
        times = rows["time_ns"].to_numpy()
        received = rows["received_ns"].to_numpy()
        if self.is_book:
            # Cap each row's time at its time of receipt for the check below. A row that repeats an unchanged book keeps
            # the time of receipt of the last update, which may be much older.
            updated = np.where(received > 0, np.minimum(times, received), times)
            rows = rows.drop_columns("time_ns").append_column("time_ns", pa.array(updated))
        is_received = has_receipt(rows)
        if self.latency_ns is None and not is_received.all():
            raise SettingsError(
                f"expected a time of receipt for each row of {self.ticker}|{self.kind}, but that of "
                f"{format_ns(int(times[is_received.argmin()]))} was fetched, or imported without one; "
                'state how long such rows would have taken to arrive, such as latency="50ms", or use clock="exchange"'
            )
        return np.asarray(np.where(is_received, received, times + (self.latency_ns or 0)), np.int64)

    def scan_arrival_times(self, pages: Iterable[pa.Table], holes: Sequence[Range]) -> Arrivals:
        """Scan all rows' times to find how far they are reordered, and when each hole is played.

        The pages must ascend by time and not be empty.
        """
        starts = np.array([hole.start_ns for hole in holes], np.int64)
        latest_before = np.zeros(len(holes), np.int64)
        earliest_after = starts.copy()
        leads = []
        for page in pages:
            times = page["time_ns"].to_numpy()
            arrivals = self.times(page)
            leads.append(int((times - arrivals).max()))
            counts = times.searchsorted(starts)
            latest = np.concatenate([[0], np.maximum.accumulate(arrivals)])
            earliest = np.concatenate([np.minimum.accumulate(arrivals[::-1])[::-1], [INT64_MAX]])
            latest_before = np.maximum(latest_before, latest[counts])
            earliest_after = np.minimum(earliest_after, earliest[counts])
        return Arrivals(self, max(leads, default=0), starts, np.maximum(latest_before + 1, earliest_after))


@dataclass(frozen=True, slots=True)
class Arrivals:
    """The result of scanning a range's arrival times, which is needed to replay it in order of receipt.

    Attributes:
        lead_ns: an upper bound on any row's exchange time minus its arrival time. It is negative if the exchange's and
            the host's clocks are both right.
        hole_starts, hole_times: where each hole begins, and when it is played: after every row before it.
    """

    clock: ArrivalClock
    lead_ns: int
    hole_starts: Times
    hole_times: Times


class ArrivalBuffer:
    """Reorders rows by arrival time, buffering each until no later page can hold an earlier arrival."""

    def __init__(self, arrivals: Arrivals, start_ns: int) -> None:
        self._arrivals = arrivals
        self._start_ns = start_ns
        self._held: list[pa.Table] = []
        self._times: Times = np.empty(0, np.int64)
        self._reached_ns = 0

    def add(self, rows: pa.Table, end_ns: int) -> tuple[pa.Table, Times, int]:
        """Buffer a page of rows, and release those that no later page can precede.

        Return the released rows, their arrival times, and the earliest arrival time that a later row can have.

        Args:
            end_ns: the exchange time that these rows reach; ``INT64_MAX`` for the last ones.
        """
        arrivals = self._arrivals
        # Clamp arrivals to the time already played, in case a row was stored after the first pass.
        times = np.maximum(arrivals.clock.times(rows), self._reached_ns)
        if not arrivals.clock.is_book:
            self._reached_ns = max(self._reached_ns, end_ns - arrivals.lead_ns)
        elif len(rows):
            times = self._ordered_book_arrivals(rows["time_ns"].to_numpy(), times)
            self._reached_ns = int(times[-1])
        if end_ns == INT64_MAX:
            self._reached_ns = INT64_MAX
        times = np.concatenate([self._times, times])
        order = np.argsort(times, kind="stable")
        rows = pa.concat_tables([*self._held, rows])
        due, waiting = np.split(order, [times[order].searchsorted(self._reached_ns)])
        self._held = [rows.take(waiting)]
        self._times = times[waiting]
        return rows.take(due), times[due], self._reached_ns

    def _ordered_book_arrivals(self, exchange_times: Times, times: Times) -> Times:
        if not self._reached_ns and exchange_times[0] == self._start_ns:
            # Move the first book's arrival forward: it may be hours old, and a paced replay would wait that long.
            times[0] = max(times[0], times[1:2].min(initial=self._start_ns))
        holes_before = self._arrivals.hole_starts.searchsorted(exchange_times, "right")
        after_holes = np.concatenate([[0], self._arrivals.hole_times])[holes_before]
        ordered: Times = np.maximum.accumulate(np.maximum(times, after_holes))
        return ordered
