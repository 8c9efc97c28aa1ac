"""Checks that a book's updates lead to its next snapshot or checkpoint, and that its bids lie below its asks."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from decimal import Decimal

from relay.model.books.levels import known_counts
from relay.model.books.stored import BookCursor, BookPage, Stretch
from relay.model.ranges import Range, intersect
from relay.model.scaled import plain_text
from relay.tables.check_results import CheckResult, Difference, DifferenceCollector

__all__ = ["BookSnapshotCheck"]

_DEPTH = 1_000
_Level = tuple[Decimal, Decimal]


class BookSnapshotCheck:
    """Checks the snapshots and checkpoints of one market's day while the book is replayed.

    A checkpoint is the ingestor's own book, which has passed the exchange's checksums where there are any. A later
    snapshot is the exchange's, and can be compared only if it has the sequence number of the update before it.
    """

    def __init__(self, span: Range) -> None:
        self._span = span
        self._cursor = BookCursor()
        self._since_ns = 0
        self._pending: list[list[_Level]] | None = None
        self._checked: list[Range] = []
        self._findings = DifferenceCollector()
        self._order = DifferenceCollector()
        self._has_sides = False

    def watching(self, stretches: Iterable[Stretch]) -> Iterator[Stretch]:
        """Check each stretch, and yield it unchanged so that another check can use the same read."""
        for stretch in stretches:
            self._replay_stretch(stretch)
            yield stretch

    def results(self) -> list[CheckResult]:
        """Return the results of the checks ``snapshots`` and ``spread``."""
        checked = intersect(self._span, self._checked)
        sided = [self._span] if self._has_sides else []
        return [
            self._findings.result("snapshots", checked, "no whole book follows an update", is_independent=False),
            self._order.result("spread", sided, "no whole book has both sides", is_independent=False),
        ]

    def _replay_stretch(self, stretch: Stretch) -> None:
        page = stretch.page
        played = stretch.start
        if not stretch.is_continued:
            self._pending = None
        elif self._pending is not None:
            played = self._apply_and_check_snapshot(page, played, stretch.end)
        for start in page.starts[(page.starts >= played) & (page.starts < stretch.end)].tolist():
            self._cursor.play(page, played, start)
            is_repeated = (start > stretch.start or stretch.is_continued) and self._restates_current_book(page, start)
            self._pending = self._known_bids_and_asks() if is_repeated else []
            played = self._apply_and_check_snapshot(page, start, stretch.end)
        self._cursor.play(page, played, stretch.end)

    def _restates_current_book(self, page: BookPage, start: int) -> bool:
        if page.value("kind", start) == "CHECKPOINT":
            return True
        sequence = page.value("sequence", start)
        return bool(sequence) and self._cursor.value("kind") == "DELTA" and sequence == self._cursor.value("sequence")

    def _apply_and_check_snapshot(self, page: BookPage, start: int, end: int) -> int:
        """Apply the rows of a whole book, and check it if its last row is here. Return the index after them."""
        last = start
        while last < end - 1 and page.more[last]:
            last += 1
        self._cursor.play(page, start, last + 1)
        if page.more[last]:
            return end
        time_ns = int(page.times[last])
        if self._span.start_ns <= time_ns < self._span.end_ns:
            self._check_sides_not_swapped(time_ns)
            if self._pending:
                self._compare_with_rebuilt(time_ns, self._pending)
        self._pending = None
        self._since_ns = time_ns
        return last + 1

    def _check_sides_not_swapped(self, time_ns: int) -> None:
        """Report a book whose sides are swapped. Crossed best levels are not enough, because auctions have them."""
        bid, bid_amount, ask, ask_amount = self._cursor.levels.best()
        self._has_sides |= bid_amount > 0 and ask_amount > 0
        if bid <= ask:
            return
        bids, asks = self._known_bids_and_asks()
        if min(len(bids), len(asks)) > 1 and bids[-1][0] > asks[-1][0] and self._order.admits(time_ns):
            stored = f"all bids from {plain_text(bids[-1][0])}, all asks up to {plain_text(asks[-1][0])}"
            self._order.add(Difference(time_ns, "book", stored, "bids below the asks"))

    def _compare_with_rebuilt(self, time_ns: int, rebuilt: list[list[_Level]]) -> None:
        self._checked.append(Range(self._since_ns, time_ns + 1))
        for name, ours, theirs in zip(("bid", "ask"), rebuilt, self._known_bids_and_asks(), strict=True):
            # The two books may differ in depth, so only the levels that both have are compared.
            pairs = zip(ours, theirs, strict=False)
            unequal = next((pair for pair in pairs if pair[0] != pair[1]), None)
            if unequal and self._findings.admits(time_ns):
                self._findings.add(Difference(time_ns, f"{name} level", *map(_format_level, unequal)))

    def _known_bids_and_asks(self) -> list[list[_Level]]:
        """Return the known bids and asks, the best first."""
        levels = self._cursor.levels
        counts = known_counts(levels.copy(_DEPTH), self._cursor.bounds)
        price_decimals, amount_decimals = levels.decimals
        return [
            [
                (Decimal(price).scaleb(-price_decimals), Decimal(amount).scaleb(-amount_decimals))
                for price, amount in side
            ]
            for side in (levels.side(is_ask, 0, counts[is_ask]) for is_ask in (False, True))
        ]


def _format_level(level: _Level) -> str:
    return f"{plain_text(level[1])} at {plain_text(level[0])}"
