"""Times in which a feed with local numbers may have lost trades, and the pages that decide it (decision 0094)."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence

from ingestors.feeds.engine.hole_before_run import RecoveredTrades, time_step_ns, whole_from_ns
from ingestors.feeds.engine.values import LiveTrade
from relay.model.evidence import Span
from relay.model.periods import SECOND_NS, align_down_ns, align_up_ns
from relay.model.ranges import Range

__all__ = ["DoubtedTimes"]

_DOUBTS_MAX = 8
_FETCHES_MAX = 6
_LAG_NS = 5 * SECOND_NS
"""A page that is fetched this long after a doubt has all its trades, even if it has no later one."""
_STORED_NS = 30 * SECOND_NS
"""A page waits this long, so that the sink has usually stored the feed's own trades of its time."""
_TRADES_MAX = 10_000


class DoubtedTimes:
    """Times that stay missing until a page has all their trades. Times named ``now_ns`` are monotonic."""

    def __init__(self) -> None:
        self._doubts = deque[tuple[Range, int]](maxlen=_DOUBTS_MAX)
        self._answers = deque[tuple[int, RecoveredTrades]]()
        self._fetches = 0

    @property
    def needs_page(self) -> bool:
        """Whether to request the recent trades."""
        return bool(self._doubts)

    @property
    def has_answers(self) -> bool:
        """Whether :meth:`take_answers` has something, now or later."""
        return bool(self._answers)

    def add(self, within: Range, now_ns: int) -> Range:
        """Note a time, and return it widened to whole seconds and by one more, since channels are not in step."""
        doubt = Range(align_down_ns(within.start_ns, 1) - SECOND_NS, align_up_ns(within.end_ns, 1) + SECOND_NS)
        self._doubts.append((doubt, now_ns))
        self._fetches = 0
        return doubt

    def on_page(self, page: Sequence[LiveTrade], now_ns: int, *, streamed_ns: int) -> list[LiveTrade] | None:
        """Decide the times that a page has passed. Return their trades; None if it does not reach back far enough.

        Args:
            page: the exchange's newest trades, oldest first; empty if the request has failed.
            streamed_ns: the time of the feed's newest trade.
        """
        self._fetches += 1
        decided: list[LiveTrade] = []
        is_reached = True
        is_current = bool(page) and page[-1].time_ns + time_step_ns(page[-1]) > streamed_ns
        for doubt, since_ns in list(self._doubts):
            is_quiet = is_current and now_ns - since_ns >= _LAG_NS
            has_passed = is_quiet or (bool(page) and page[-1].time_ns >= doubt.end_ns)
            if not has_passed and self._fetches < _FETCHES_MAX:
                continue
            self._doubts.remove((doubt, since_ns))
            parts = _parts_within(doubt, page[-_TRADES_MAX:]) if has_passed else []
            self._answers += [(now_ns + _STORED_NS, part) for part in parts]
            decided += [trade for part in parts for trade in part.trades]
            is_reached &= has_passed and whole_from_ns(page) <= doubt.start_ns
        return decided if is_reached else None

    def take_answers(self, now_ns: int | None) -> list[RecoveredTrades]:
        """Return the pages that have waited long enough, or all of them without a time."""
        due = []
        while self._answers and (now_ns is None or self._answers[0][0] <= now_ns):
            due.append(self._answers.popleft()[1])
        return due


def _parts_within(doubt: Range, page: Sequence[LiveTrade]) -> list[RecoveredTrades]:
    start_ns = min(max(doubt.start_ns, whole_from_ns(page)), doubt.end_ns)
    # The oldest instant goes alone, or the consecutive numbers of the stored trades would prove its time too.
    oldest = RecoveredTrades([one for one in page if doubt.start_ns <= one.time_ns < start_ns], ())
    spans = [Span(start_ns, doubt.end_ns)] if start_ns < doubt.end_ns else []
    others = RecoveredTrades([one for one in page if start_ns <= one.time_ns < doubt.end_ns], spans)
    return [part for part in (oldest, others) if part.trades or part.spans]
