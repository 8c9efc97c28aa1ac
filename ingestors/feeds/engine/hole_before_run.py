"""Recovers the trades before a run of local numbers from the exchange's snapshots and pages (decision 0081).

The feed cannot number them, because an earlier attempt may have published some. The job that stores past rows adds
those whose ids the table lacks.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

from ingestors.feeds.engine.values import LiveTrade
from relay.model.evidence import Span, instant_end_ns
from relay.model.periods import MILLISECOND_NS, SECOND_NS, align_down_ns

__all__ = ["HoleBeforeRun", "RecoveredTrades", "time_step_ns", "whole_from_ns"]

_TRADES_MAX = 10_000
"""So many fit into one log record."""
_FETCHES_MAX = 12


class RecoveredTrades(NamedTuple):
    """Trades without a gap between them, and the time that is complete once they are stored."""

    trades: Sequence[LiveTrade]
    spans: Sequence[Span]


def whole_from_ns(page: Sequence[LiveTrade]) -> int:
    """Return the time from which a page has every trade. Its oldest trade may share a rounded time with absent ones."""
    return instant_end_ns(page[0].time_ns)


def time_step_ns(trade: LiveTrade) -> int:
    """Return the coarsest unit to which an exchange may have rounded a trade's time down."""
    return MILLISECOND_NS if trade.time_ns % SECOND_NS else SECOND_NS


class HoleBeforeRun:
    """The time from the last known trade to the first one of the next run.

    Args:
        is_fetched: whether the recent trades are requested for it, and not only snapshots used.

    Attributes:
        first: the run's first trade, with its number; None until it has come.
        is_closed: no later page can add anything.
    """

    def __init__(self, from_ns: int, *, is_fetched: bool = True) -> None:
        self.from_ns = from_ns
        self.is_fetched = is_fetched
        self.first: LiveTrade | None = None
        self.is_closed = False
        self._fetches = 0

    @property
    def needs_page(self) -> bool:
        """Whether to request the recent trades now."""
        return self.is_fetched and self.first is not None and not self.is_closed

    def on_fetch_ended(self) -> None:
        """Count a request, and give up after some minutes of them."""
        self._fetches += 1
        self.is_closed |= self.first is not None and self._fetches >= _FETCHES_MAX

    def recover(
        self, page: Sequence[LiveTrade], is_numbered: Callable[[str], bool], *, is_snapshot: bool = False
    ) -> list[RecoveredTrades]:
        """Return what a page adds.

        Args:
            page: trades without a gap between them, oldest first.
            is_numbered: returns whether the feed has numbered the trade with an id.
        """
        if not page or self.is_closed:
            return []
        first = self.first
        at = next((index for index, one in enumerate(page) if first and one.native_id == first.native_id), None)
        if first is None or at is None:
            self.is_closed = first is not None and page[-1].time_ns > first.time_ns
            earlier = [one for one in page if first is None or one.time_ns < first.time_ns]
            return self._parts(page, earlier, until_ns=earlier[-1].time_ns) if earlier else []
        # The recent trades usually reach further back than a snapshot.
        self.is_closed = not is_snapshot or whole_from_ns(page) <= self.from_ns
        # REST may order the trades of one instant differently than the stream, which has begun among them.
        level = [one for one in page if one.time_ns == page[at].time_ns and not is_numbered(one.native_id)]
        trades = [*(one for one in page[:at] if one.time_ns != page[at].time_ns), *level]
        # This span names the run's first trade, so it has no effect until the sink has stored that.
        at_first = Span(first.time_ns, first.time_ns + 1, first=first.number)
        return self._parts(page, trades, at_first, until_ns=first.time_ns)

    def _parts(
        self, page: Sequence[LiveTrade], trades: Sequence[LiveTrade], *more: Span, until_ns: int
    ) -> list[RecoveredTrades]:
        # The page's times may be rounded down further than that of the last known trade.
        start_ns = align_down_ns(self.from_ns, 1)
        wanted = [one for one in trades if one.time_ns >= start_ns]
        start_ns = max(start_ns, whole_from_ns(page))
        # The oldest instant goes alone, or the consecutive numbers of the stored trades would prove its time too.
        parts = [RecoveredTrades([one for one in wanted if one.time_ns < start_ns], ())]
        wanted = [one for one in wanted if one.time_ns >= start_ns]
        while len(wanted) > _TRADES_MAX and start_ns < (end_ns := wanted[_TRADES_MAX].time_ns):
            parts.append(RecoveredTrades([one for one in wanted if one.time_ns < end_ns], [Span(start_ns, end_ns)]))
            wanted = [one for one in wanted if one.time_ns >= end_ns]
            start_ns = end_ns
        parts.append(RecoveredTrades(wanted, [Span(start_ns, until_ns), *more] if start_ns < until_ns else []))
        return [part for part in parts if part.trades or part.spans]
