"""A recorded order book, served with its own times and sequence numbers."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Mapping
from itertools import accumulate, pairwise

from ingestors.simulation.books.stream import applied
from ingestors.simulation.records import BookStep
from relay.protocol.v1.book_pb2 import BookUpdate

__all__ = ["RecordedBook"]


class RecordedBook:
    """A book made from journal rows, with at least one snapshot. The first snapshot also applies to earlier times."""

    def __init__(self, rows: Iterable[BookUpdate]) -> None:
        rows = list(rows)
        rescaling = {row.number for before, row in pairwise(rows) if _is_rescaling(before, row)}
        rescaled: list[int] = []
        kept = [row for row in rows if row.kind in (BookUpdate.SNAPSHOT, BookUpdate.DELTA)]
        self.decimals = max(row.price_decimals for row in kept), max(row.amount_decimals for row in kept)
        self._steps: list[BookStep] = []
        for row in kept:
            price = 10 ** (self.decimals[0] - row.price_decimals)
            amount = 10 ** (self.decimals[1] - row.amount_decimals)
            bids, asks = (
                {price * units: amount * size for units, size in zip(accumulate(steps), amounts, strict=True)}
                for steps, amounts in ((row.bid_prices, row.bid_amounts), (row.ask_prices, row.ask_amounts))
            )
            if row.part:
                self._steps[-1].bids.update(bids)
                self._steps[-1].asks.update(asks)
                continue
            if row.number in rescaling:
                rescaled.append(len(self._steps))
            previous = self._steps[-1].sequence if self._steps else 0
            sequence = row.sequence if row.HasField("sequence") else previous + 1
            is_snapshot = row.kind == BookUpdate.SNAPSHOT
            self._steps.append(BookStep(row.timestamp, sequence, previous, self.decimals, bids, asks, is_snapshot))
        self.times_ns = list(accumulate((step.time_ns for step in self._steps), max))
        self._snapshots = [position for position, step in enumerate(self._steps) if step.is_snapshot]
        self._subscribed: int | None = None
        for position in rescaled:
            self._steps[position] = _as_delta(self.state(position - 1), self._steps[position])
            self._snapshots.remove(position)

    def position_at(self, time_ns: int) -> int:
        return max(0, bisect_right(self.times_ns, time_ns) - 1)

    def state(self, position: int) -> BookStep:
        start = self._snapshot_before(position)
        book = self._steps[start].best()
        for step in self._steps[start + 1 : position + 1]:
            book = applied(book, step)
        return book

    def step(self, position: int) -> BookStep:
        return self._steps[position]

    def fetched(self, time_ns: int, depth: int) -> BookStep:  # noqa: ARG002 - the port's signature
        """Return a REST snapshot: first the book at the time of subscription, afterwards only recorded snapshots.

        A newer snapshot cannot be built, because levels outside the recorded snapshot's price range are unknown.
        """
        position = self._subscribed
        self._subscribed = None
        return self.state(self._snapshot_before(self.position_at(time_ns)) if position is None else position).best()

    def on_subscribed(self, position: int) -> None:
        self._subscribed = position

    def _snapshot_before(self, position: int) -> int:
        return self._snapshots[bisect_right(self._snapshots, position) - 1]


def _is_rescaling(before: BookUpdate, row: BookUpdate) -> bool:
    """Return whether a snapshot row is really a delta, which was stored in full because it needed more decimals.

    Such a row must be served as a delta, or a stream without snapshots would lack it.
    """
    is_in_run = row.number == before.number + 1 and before.kind != BookUpdate.INVALID
    has_grown = row.price_decimals > before.price_decimals or row.amount_decimals > before.amount_decimals
    return row.kind == BookUpdate.SNAPSHOT and is_in_run and has_grown


def _as_delta(before: BookStep, whole: BookStep) -> BookStep:
    bids = _changed_levels(before.bids, whole.bids)
    asks = _changed_levels(before.asks, whole.asks)
    return whole._replace(bids=bids, asks=asks, is_snapshot=False)


def _changed_levels(before: Mapping[int, int], after: Mapping[int, int]) -> dict[int, int]:
    removed = {price: 0 for price in before if price not in after}
    return removed | {price: amount for price, amount in after.items() if before.get(price) != amount}
