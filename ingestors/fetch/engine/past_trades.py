"""Turns fetched trades into log records that claim only what consecutive ids prove (spec 0033). No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from ingestors.feeds.engine.values import LiveTrade
from relay.model.kinds.matching import TIME_STEP_NS
from relay.model.ranges import Range
from relay.protocol.v1 import common_pb2, market_pb2

__all__ = [
    "RECORD_TRADES_MAX",
    "TradeColumns",
    "TradeIdRangeCursor",
    "trades_to_column_runs",
    "unnumbered_records",
]

RECORD_TRADES_MAX = 32_000
"""The most trades in one record. At 25 bytes each, they fit the log's limit."""
_UNNUMBERED_TRADES_MAX = 10_000
"""The most trades without consecutive ids in one record: fewer, because each may carry a UUID."""


class TradeColumns(NamedTuple):
    """Trades with consecutive ids from ``first`` on. Prices and amounts are scaled integers.

    Attributes:
        blocks: the ids of block trades; it may name others too.
    """

    first: int
    times: NDArray[np.int64]
    prices: NDArray[np.int64]
    amounts: NDArray[np.int64]
    taker_buys: NDArray[np.bool_]
    price_decimals: int
    amount_decimals: int
    blocks: Sequence[int] = ()

    @property
    def last(self) -> int:
        """The id of the last trade."""
        return self.first + len(self.times) - 1

    def part(self, start: int, end: int) -> TradeColumns:
        """Return the trades at the indexes [start, end)."""
        at = slice(start, end)
        columns = self.times[at], self.prices[at], self.amounts[at], self.taker_buys[at]
        return TradeColumns(self.first + start, *columns, self.price_decimals, self.amount_decimals, self.blocks)


def trades_to_column_runs(trades: Sequence[LiveTrade]) -> Iterator[TradeColumns]:
    """Yield an ascending page as runs of consecutive ids and one scale."""

    def run_group_key(item: tuple[int, LiveTrade]) -> tuple[int, int, int]:
        return item[1].number - item[0], item[1].price_decimals, item[1].amount_decimals

    for (_, price_decimals, amount_decimals), items in groupby(enumerate(trades), run_group_key):
        run = [trade for _, trade in items]
        times, prices, amounts = np.array([(t.time_ns, t.price, t.amount) for t in run], np.int64).T
        sides = np.array([trade.taker_buy for trade in run])
        blocks = [trade.number for trade in run if trade.is_block]
        yield TradeColumns(run[0].number, times, prices, amounts, sides, price_decimals, amount_decimals, blocks)


class TradeIdRangeCursor:
    """Walks upwards through the ids of one range of time.

    Args:
        within: trades outside it are dropped, and nothing outside it is claimed.
        first: the first id. If ``is_start_proved``, the range has no earlier trade.
        last: the last id. The range has no later trade before ``quiet_until_ns``.

    Attributes:
        next: the lowest id that is still wanted.
        next_ns: the time of the trade before it, or the start of the range.
        skipped: how many ids never came.
    """

    def __init__(
        self, within: Range, first: int, last: int, *, quiet_until_ns: int, is_start_proved: bool = True
    ) -> None:
        self._quiet_until_ns = quiet_until_ns
        self.within = within
        self.next = first
        self.last = last
        self.next_ns = within.start_ns
        self.skipped = 0
        self._proved_ns: int | None = within.start_ns if is_start_proved else None
        self._newest: tuple[int, int] | None = None
        self._is_unbroken = is_start_proved

    @property
    def is_done(self) -> bool:
        """Whether no id is wanted any more."""
        return self.next > self.last

    def take(self, trades: TradeColumns) -> Iterator[market_pb2.PastRows]:
        """Yield the log records for some trades. Lower ids that are still missing are skipped."""
        trades = trades.part(max(0, self.next - trades.first), max(0, self.last + 1 - trades.first))
        if not len(trades.times):
            return
        self.skip_to(trades.first)
        self.next = trades.last + 1
        self.next_ns = int(trades.times[-1])
        # Slice the trades by index instead of filtering by time. Times may be slightly out of order, and the ids must
        # stay consecutive.
        started = np.flatnonzero(trades.times >= self.within.start_ns)
        start = 0 if self._newest is not None else int(started[0]) if len(started) else len(trades.times)
        if start and self._newest is None:
            self._proved_ns = self.within.start_ns
            self._is_unbroken = True
        before_end = np.flatnonzero(trades.times < self.within.end_ns)
        end = int(before_end[-1]) + 1 if len(before_end) else 0
        for at in range(start, end, RECORD_TRADES_MAX):
            yield self._build_record(trades.part(at, min(at + RECORD_TRADES_MAX, end)))
        if end < len(trades.times):
            self.last = min(self.last, trades.first + end - 1)
            self._quiet_until_ns = self.within.end_ns

    def skip_to(self, number: int) -> None:
        """Give up the ids below a number."""
        if number > self.next:
            self.skipped += number - self.next
            self.next = number
            self._proved_ns = None
            self._is_unbroken = False

    def finish(self) -> market_pb2.PastRows:
        """Return the record that marks the time after the last trade as complete, if no id is missing there."""
        self.skip_to(self.last + 1)
        record = market_pb2.PastRows()
        end_ns = min(self.within.end_ns, self._quiet_until_ns)
        if self._proved_ns is not None and self._proved_ns < end_ns:
            record.covered.CopyFrom(common_pb2.TimeRange(start=self._proved_ns, end=end_ns))
            record.spans.add(start=self._proved_ns, end=end_ns, last_number=self._newest and self._newest[0])
        return record

    def shared_ids(self, trades: TradeColumns) -> Iterator[market_pb2.PastRows]:
        """Yield a record for a file's first or last trade of a run, if its time is wanted but another trade has its id.

        Binance's last aggregate of a day may have the id of the next day's first (binance/binance-public-data#353).
        """
        count = len(trades.times)
        edges = set()
        if count and trades.first == self.next - 1:
            newest = self._newest
            is_later = newest is not None and newest[0] == trades.first and trades.times[0] - newest[1] >= TIME_STEP_NS
            if is_later or (newest is None and self._is_unbroken):
                edges.add(0)
        if count and trades.last == self.last + 1:
            edges.add(count - 1)
        for at in edges:
            if self.within.start_ns <= trades.times[at] < self.within.end_ns:
                second = _columns_record(trades.part(at, at + 1))
                second.first_number = trades.first + at
                yield market_pb2.PastRows(second_of_id=second)

    def _build_record(self, trades: TradeColumns) -> market_pb2.PastRows:
        first_ns = int(trades.times[0])
        last_ns = int(trades.times[-1])
        record = _columns_record(trades)
        record.first_number = trades.first
        record.block_numbers.extend(number for number in trades.blocks if trades.first <= number <= trades.last)
        if self._newest is None and self._is_unbroken:
            record.spans.add(start=self.within.start_ns, end=first_ns + 1, first_number=trades.first)
        # Exclude both edge times: a missing trade may share the first, and the next record's trades the last.
        start_ns = first_ns + 1 if self._proved_ns is None else self._proved_ns
        if start_ns < last_ns:
            record.covered.CopyFrom(common_pb2.TimeRange(start=start_ns, end=last_ns))
        self._proved_ns = max(start_ns, last_ns)
        self._newest = (trades.last, last_ns)
        return record


def unnumbered_records(trades: TradeColumns, ids: Sequence[str], within: Range) -> Iterator[market_pb2.PastRows]:
    """Yield the records of all trades of a range, in time order. Each marks its own time as complete.

    Args:
        ids: the exchange's id of each trade, or empty.
    """
    times = trades.times
    start = 0
    start_ns = within.start_ns
    while start_ns < within.end_ns:
        end = min(len(times), start + _UNNUMBERED_TRADES_MAX)
        end_ns = within.end_ns
        if end < len(times):
            # The trades of one moment stay together.
            end_ns = max(int(times[end]), int(times[start]) + 1)
            end = int(times.searchsorted(end_ns))
        record = _columns_record(trades.part(start, end))
        record.is_unnumbered = True
        record.exchange_ids.extend(ids[start:end])
        record.block_numbers.extend(index - start for index in trades.blocks if start <= index < end)
        record.spans.add(start=start_ns, end=end_ns)
        yield record
        start = end
        start_ns = end_ns


def _columns_record(trades: TradeColumns) -> market_pb2.PastRows:
    return market_pb2.PastRows(
        times=_to_int64_bytes(trades.times),
        prices=_to_int64_bytes(trades.prices),
        amounts=_to_int64_bytes(trades.amounts),
        taker_buys=trades.taker_buys.astype(np.uint8).tobytes(),
        price_decimals=trades.price_decimals,
        amount_decimals=trades.amount_decimals,
    )


def _to_int64_bytes(column: NDArray[Any]) -> bytes:
    return column.astype("<i8", copy=False).tobytes()
