"""Trade ids of one ticker: repeats, the newest, and which ids are known never to have been published."""

from __future__ import annotations

from relay.model.intervals import Interval, IntervalSet

__all__ = ["TradeIds", "number_of"]

_TEXTS_MAX = 100_000
_DIGITS_MAX = 18


def number_of(trade_id: str) -> int | None:
    """Return the number of an id; None if it is not a plain number."""
    return int(trade_id) if trade_id.isascii() and trade_id.isdigit() and len(trade_id) <= _DIGITS_MAX else None


class TradeIds:
    """What has been seen, by number where ids are numbers (contiguous within a market), else by text.

    Args:
        spans_max: ranges of numbers to remember; what lies below the oldest counts as seen.

    Attributes:
        newest: highest number seen or said by a heartbeat before the first trade; None before.
        declared: numbers in gaps that the ingestor declared: they come as backfill, or never.
        awaited: the declared numbers that are being fetched or have been published as backfill.
        lost: numbers that were reported lost.
        backfilled: numbers that arrived as backfill, and therefore say nothing about lost messages.
    """

    def __init__(self, *, spans_max: int) -> None:
        self.newest: int | None = None
        self.declared = IntervalSet(spans_max=spans_max)
        self.awaited = IntervalSet(spans_max=spans_max)
        self.lost = IntervalSet(spans_max=spans_max)
        self.backfilled = IntervalSet(spans_max=spans_max)
        self._seen = IntervalSet(spans_max=spans_max)
        self._forgotten = IntervalSet(spans_max=spans_max)
        self._given_up = IntervalSet(spans_max=spans_max)
        self._texts: dict[str, None] = {}

    def take(self, trade_id: str, number: int | None) -> bool:
        """Note a trade; return whether it is new."""
        if number is None:
            return self._take_text(trade_id)
        if not self._seen.add(number):
            return False
        if self.newest is None or number > self.newest:
            self.newest = number
        return True

    def take_span(self, first: int, last: int) -> None:
        """Note trades with consecutive ids."""
        self._seen.add_span(first, last)
        self.newest = max(last, self.newest or 0)

    def declare(self, first: int, last: int, *, is_fillable: bool = True) -> None:
        """Note a gap that the ingestor declares; what came from it and was forgotten has been published after all."""
        self.declared.add_span(first, last)
        if is_fillable:
            for span in self._given_up.absent(first, last):
                self.awaited.add_span(*span)
        else:
            self._given_up.add_span(first, last)
            self.awaited.remove_span(first, last)
        for span in self._forgotten.present(first, last):
            self.declared.remove_span(*span)

    def forget(self, trade_id: str, number: int | None) -> None:
        """Mark a trade as unseen again."""
        if number is None:
            self._texts.pop(trade_id, None)
            return
        self._seen.remove(number)
        self.backfilled.remove(number)
        self._forgotten.add(number)
        self.declared.remove(number)

    def last_known(self, until: int) -> int | None:
        """Return the highest number up to this one that was seen, or that a heartbeat named before any was."""
        if self.newest is not None and self.newest <= until:
            return self.newest
        seen = self._seen.present(0, until)
        return seen[-1][1] if seen else None

    def wanted(self, first: int, last: int) -> list[Interval]:
        """Return the numbers from first to last that are neither seen nor declared missing."""
        return [span for low, high in self._seen.absent(first, last) for span in self.declared.absent(low, high)]

    def unseen_backfill(self) -> list[Interval]:
        """Return the awaited numbers that have not come."""
        return [span for low, high in self.awaited.spans for span in self._seen.absent(low, high)]

    def outstanding(self, first: int, last: int) -> int:
        """Return how many numbers from first to last have not been seen, except as backfill."""
        unseen = sum(high - low + 1 for low, high in self._seen.absent(first, last))
        return unseen + self.backfilled.count(first, last)

    def _take_text(self, trade_id: str) -> bool:
        if trade_id in self._texts:
            return False
        self._texts[trade_id] = None
        if len(self._texts) > _TEXTS_MAX:
            del self._texts[next(iter(self._texts))]
        return True
