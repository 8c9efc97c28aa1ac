"""Puts the stages of a feed together, by the ordering that its exchange declares."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any

from ingestors.engine.values import Listing
from ingestors.exchanges.definition import BookSync, ConsecutiveIds, LocalNumbers, SteadyState
from ingestors.feeds.dependencies import FeedDependencies
from ingestors.feeds.engine.commands import GapFillRules
from ingestors.feeds.engine.messages.engine import MessageEngine
from ingestors.feeds.engine.records import FeedRecordEncoder
from ingestors.feeds.engine.resumption import Resumption, local_resumption, requested_resume_position
from ingestors.feeds.engine.trades import TradeEngine
from ingestors.feeds.engine.values import TradeMark
from ingestors.feeds.kinds.book_quotes import BookQuoteFeed
from ingestors.feeds.kinds.books import BookFeed
from ingestors.feeds.kinds.feed import Feed
from ingestors.feeds.kinds.messages import MessageFeed
from ingestors.feeds.kinds.numbered_trades import NumberedTradeFeed
from ingestors.feeds.kinds.states import StateFeed
from ingestors.feeds.kinds.trades import TradeFeed
from ingestors.feeds.live_market import LiveMarket
from ingestors.slots.engine.log_watermark import LogWatermark
from relay.model.kinds.registry import BOOK, TICK
from relay.protocol.v1.work_pb2 import DataRequest

__all__ = ["FeedBuilder"]

_CHECK_NS = 2_000_000_000
_CLOCK_BEHIND_MAX_NS = 600_000_000_000
"""How far the host's clock may lag the exchange's. The sink refuses trades that are further ahead."""


class FeedBuilder:
    """Makes the feeds of one process."""

    def __init__(self, shared: FeedDependencies, source_id: str, rules: GapFillRules) -> None:
        self._shared = shared
        self._source_id = source_id
        self._rules = rules
        self._numbered: dict[str, TradeMark] = {}

    def build(
        self, listing: Listing, market: LiveMarket, request: DataRequest, lease_end_ns: Callable[[], int]
    ) -> Feed:
        """Return the feed of an attempt."""
        shared = self._shared
        asked = request.realtime
        kind = asked.kind or TICK.name
        unit = None if listing.unit.is_base else listing.unit
        records = FeedRecordEncoder(
            request.ticker, self._source_id, shared.stamper.epoch, request.attempt, kind, unit, market.corrections
        )
        resubscribe = partial(market.connections.resubscribe, request.ticker)
        lane = None if market.own_connections is None else market.own_connections.lane_of(listing)
        quiet_ns = self._rules.quiet_ns
        match ordering := market.ordering:
            case BookSync() if kind == BOOK.name:
                return BookFeed(listing, ordering, records, shared, resubscribe, lane=lane)
            case BookSync():
                return BookQuoteFeed(listing, ordering, records, shared, resubscribe, quiet_ns=quiet_ns, lane=lane)
            case LocalNumbers():
                published = self._numbered.get(request.ticker)
                start, numbering = local_resumption(
                    asked, published, has_composite_ids=ordering.has_composite_ids, attempt=request.attempt
                )
                parts = self._trade_feed_arguments(
                    listing, records, start, replace(self._rules, fill_trades_max=0, hold_ns=0)
                )
                return NumberedTradeFeed(
                    ordering, numbering, is_resumed=request.attempt > 1, lane=lane, lease_end_ns=lease_end_ns, **parts
                )
            case ConsecutiveIds():
                rules = replace(
                    self._rules,
                    fill_deadline_ns=self._rules.fill_deadline_ns + market.settling_ns,
                    fill_trades_max=max(self._rules.fill_trades_max, asked.fill_trades_min),
                    check_ns=_CHECK_NS,
                )
                parts = self._trade_feed_arguments(listing, records, requested_resume_position(asked), rules)
                return TradeFeed(filler=ordering.filler, settling_ns=market.settling_ns, lane=lane, **parts)
        engine = MessageEngine(
            ordering, quiet_ns=quiet_ns, sends_changes_only=market.sends_changes_only, attempt=records.attempt
        )
        if isinstance(ordering, SteadyState):
            return StateFeed(listing, engine, records, shared, resubscribe, state=ordering)
        return MessageFeed(listing, engine, records, shared, resubscribe, lane=lane, lease_end_ns=lease_end_ns)

    def ended(self, ticker: str, feed: Feed) -> None:
        """Remember a stopped feed's last local trade number for the ticker's next feed in this process."""
        if isinstance(feed, NumberedTradeFeed) and (published := feed.published):
            self._numbered[ticker] = published

    def _trade_feed_arguments(
        self, listing: Listing, records: FeedRecordEncoder, start: Resumption, rules: GapFillRules
    ) -> dict[str, Any]:
        engine = TradeEngine(
            resume_after=start.number,
            resumed_ns=start.time_ns,
            until_ns=start.until_ns or self._shared.wall_ns() + _CLOCK_BEHIND_MAX_NS,
            rules=rules,
            count=self._shared.counters.add,
        )
        watermark = LogWatermark(*start)
        return {
            "listing": listing,
            "engine": engine,
            "records": records,
            "shared": self._shared,
            "watermark": watermark,
        }
