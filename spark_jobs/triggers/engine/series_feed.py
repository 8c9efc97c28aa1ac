"""Passes a series such as the mid price to the matcher: its values, its watermark and its gaps."""

from __future__ import annotations

from typing import Any

import msgspec

from relay.patterns.series import SERIES, split_series
from relay.protocol.v1 import market_pb2
from spark_jobs.triggers.engine.matcher import Matcher
from spark_jobs.triggers.engine.values import MatcherOutput, SourceWatermark, TickEvent

__all__ = ["SeriesFeed"]

_LATE_MAX = 16


class SeriesFeed(msgspec.Struct, array_like=True):
    """Tracks one series: the number of its last value, and the time up to which its values or gaps are known.

    Attributes:
        late: the numbers of the first values after recent gaps. A level that they cross was crossed in the gap.
    """

    name: str
    number: int = -1
    known_ns: int = 0
    late: list[int] = msgspec.field(default_factory=list)

    def on_message(self, matcher: Matcher, message: Any, offset: int) -> list[MatcherOutput]:
        """Pass a logged value or heartbeat of this series to the matcher. Other messages are ignored."""
        series = SERIES[split_series(self.name)[1]]
        if isinstance(message, market_pb2.Heartbeat):
            if message.feed != series.kind.name or message.state != market_pb2.Heartbeat.UP:
                return []
            reached_ns = message.exchange_time_reached
            if reached_ns > self.known_ns:
                if message.last_trade_id != str(self.number):
                    matcher.mark_missing(self.name, self.known_ns, reached_ns)
                self.known_ns = reached_ns
            return matcher.on_watermark(SourceWatermark(self.name, reached_ns, 0))
        if not isinstance(message, series.kind.message):
            return []
        row: Any = message
        # Skip old rows, because an attempt that was replaced may still log its own, lower numbers.
        if (row.number <= self.number and row.timestamp <= self.known_ns) or (value := series.value(row)) is None:
            return []
        if row.number != self.number + 1 and row.timestamp > self.known_ns:
            matcher.mark_missing(self.name, self.known_ns, row.timestamp - 1)
        if series.is_slow and 0 <= self.number != row.number - 1:
            self.late = [*self.late, row.number][-_LATE_MAX:]
        self.number = row.number
        self.known_ns = max(self.known_ns, row.timestamp)
        return matcher.on_tick(TickEvent(self.name, row.timestamp, row.number, *value, 0, 0, offset))
