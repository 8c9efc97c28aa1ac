"""Tells the user why a job that builds bars from trades is slow, and how long it will take."""

from __future__ import annotations

from dataclasses import dataclass

from ingestors.engine.values import Capabilities
from relay.model.periods import SECOND_NS
from relay.model.ranges import Range
from relay.model.times import format_ns

__all__ = ["TradesCost"]


@dataclass(slots=True)
class TradesCost:
    """The pages that a segment of trades has taken since ``started_ns``."""

    capabilities: Capabilities
    span: Range
    started_ns: int
    pages: int = 0

    def notice(self, settled_ns: int, now_ns: int) -> str:
        """Return the text, with an estimate from the progress up to ``settled_ns``."""
        exchange = self.capabilities.exchange
        rows = self.capabilities.history_rows
        limit = f"serves only its newest {rows} candles of a period" if rows else "has no candles of this period"
        text = f"{exchange} {limit}, so the bars before {format_ns(self.span.end_ns)} are built from trades"
        done_ns = settled_ns - self.span.start_ns
        left_ns = self.span.end_ns - settled_ns
        if done_ns > 0 and self.pages:
            minutes = -(-(now_ns - self.started_ns) * left_ns // done_ns // (60 * SECOND_NS))
            time = f"{minutes} min" if minutes < 120 else f"{minutes // 60} h"
            text += f": about {self.pages * left_ns // done_ns} more requests and {time} at the rate so far"
        return f"{text}; ask for a later start, or load the exchange's files with `relay import`"
