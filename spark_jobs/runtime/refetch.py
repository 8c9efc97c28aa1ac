"""Asks the feeds, through the manager, for trades that the log has lost."""

from __future__ import annotations

from collections.abc import Iterable

import structlog

from relay.model.periods import SECOND_NS
from relay.protocol.topics import REFETCH_PREFIX
from relay.protocol.v1 import market_pb2
from spark_jobs.runtime.stream_job import JobContext

__all__ = ["LostTrades", "RefetchRequests"]

_LOG = structlog.get_logger(__name__)
_RETRY_NS = 15 * SECOND_NS
_RETRY_MAX_NS = 600 * SECOND_NS

LostTrades = tuple[str, int, int, int, int]
"""Ticker, first and last id, and the times around them."""


class RefetchRequests:
    """Repeats each request until its trades have come: a notification may be lost, or the ticker may have no feed."""

    def __init__(self, context: JobContext, job: str) -> None:
        self._context = context
        self._job = job
        self._due: dict[LostTrades, tuple[int, int]] = {}

    def update(self, lost: Iterable[LostTrades]) -> None:
        """Replace the set of missing ranges, and send the requests that are due."""
        before = self._due
        self._due = {}
        for one in lost:
            self._due[one] = before.get(one, (0, _RETRY_NS))
            if one not in before:
                self._context.counters.add(f"{self._job}.holes.found")
                _LOG.error("trades_lost_in_log", job=self._job, ticker=one[0], first=one[1], last=one[2])
        self._context.counters.set(f"{self._job}.holes.open", len(self._due))
        self.send()

    def send(self) -> None:
        """Send the requests that are due."""
        for lost, (due_ns, wait_ns) in self._due.items():
            if (now_ns := self._context.clock()) >= due_ns:
                self._due[lost] = now_ns + wait_ns, min(2 * wait_ns, _RETRY_MAX_NS)
                ticker, first, last, from_ns, to_ns = lost
                gap = market_pb2.Gap(
                    ticker=ticker,
                    from_trade_id=str(first),
                    to_trade_id=str(last),
                    from_time=from_ns,
                    to_time=to_ns,
                    cause=market_pb2.Gap.DROPPED,
                )
                self._context.notifier.send(REFETCH_PREFIX + ticker.encode(), gap)
