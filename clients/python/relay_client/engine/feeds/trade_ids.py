"""Trade ids of one ticker: repeats, the newest, and which ids are known never to have been published."""

from __future__ import annotations

from relay.model.intervals import Interval, IntervalSet

__all__ = ["TradeIds", "parse_trade_number"]

_TEXT_IDS_MAX = 100_000
_DIGITS_MAX = 18


def parse_trade_number(trade_id: str) -> int | None:
    """Return the number of an id; None if it is not a plain number."""
    return int(trade_id) if trade_id.isascii() and trade_id.isdigit() and len(trade_id) <= _DIGITS_MAX else None


class TradeIds:
    """The trade ids received so far: as ranges if they are numbers (contiguous within a market), else as text.

    Args:
        spans_max: ranges of numbers to remember; what lies below the oldest counts as seen.

    Attributes:
        newest: the highest number received or, before any trade, reported by a heartbeat; otherwise None.
        declared: numbers in gaps that the ingestor declared: they come as backfill, or never.
        expected_backfill: the declared numbers that are being fetched or have been published as backfill.
        lost: numbers that were reported lost.
        backfilled: numbers that arrived as backfill, and therefore say nothing about lost messages.
    """

    def __init__(self, *, spans_max: int) -> None:
        self.newest: int | None = None
        self.declared = IntervalSet(spans_max=spans_max)
        self.expected_backfill = IntervalSet(spans_max=spans_max)
        self.lost = IntervalSet(spans_max=spans_max)
        self.backfilled = IntervalSet(spans_max=spans_max)
        self._seen = IntervalSet(spans_max=spans_max)
        self._forgotten = IntervalSet(spans_max=spans_max)
        self._unfillable = IntervalSet(spans_max=spans_max)
        self._text_ids: dict[str, None] = {}

    def take(self, trade_id: str, number: int | None) -> bool:
        """Record a trade id as seen; return whether it is new."""
        if number is None:
            return self._add_text_id(trade_id)
        if not self._seen.add(number):
            return False
        if self.newest is None or number > self.newest:
            self.newest = number
        return True

    def mark_range_seen(self, first: int, last: int) -> None:
        """Record a range of consecutive trade ids as seen."""
        self._seen.add_span(first, last)
        self.newest = max(last, self.newest or 0)

    def declare(self, first: int, last: int, *, is_fillable: bool = True) -> None:
        """Record a gap that the ingestor declares, except for ids that were received and then passed to ``forget``."""
        self.declared.add_span(first, last)
        if is_fillable:
            for span in self._unfillable.absent(first, last):
                self.expected_backfill.add_span(*span)
        else:
            self._unfillable.add_span(first, last)
            self.expected_backfill.remove_span(first, last)
        for span in self._forgotten.present(first, last):
            self.declared.remove_span(*span)

    def forget(self, trade_id: str, number: int | None) -> None:
        """Mark a trade as unseen again."""
        if number is None:
            self._text_ids.pop(trade_id, None)
            return
        self._seen.remove(number)
        self.backfilled.remove(number)
        self._forgotten.add(number)
        self.declared.remove(number)

    def last_known(self, until: int) -> int | None:
        """Return the highest known trade number that is at most ``until``, or None.

        Before any trade has arrived, the number reported by a heartbeat counts as known.
        """
        if self.newest is not None and self.newest <= until:
            return self.newest
        seen = self._seen.present(0, until)
        return seen[-1][1] if seen else None

    def missing(self, first: int, last: int) -> list[Interval]:
        """Return the numbers from first to last that are neither seen nor declared missing."""
        return [span for low, high in self._seen.absent(first, last) for span in self.declared.absent(low, high)]

    def unseen_backfill(self) -> list[Interval]:
        """Return the numbers that are expected as backfill and have not arrived."""
        return [span for low, high in self.expected_backfill.spans for span in self._seen.absent(low, high)]

    def outstanding(self, first: int, last: int) -> int:
        """Return how many numbers from first to last have not been seen, except as backfill."""
        unseen = sum(high - low + 1 for low, high in self._seen.absent(first, last))
        return unseen + self.backfilled.count(first, last)

    def _add_text_id(self, trade_id: str) -> bool:
        if trade_id in self._text_ids:
            return False
        self._text_ids[trade_id] = None
        if len(self._text_ids) > _TEXT_IDS_MAX:
            del self._text_ids[next(iter(self._text_ids))]
        return True
