"""Turns the rows of declared messages into the events of each data kind."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from typing import cast

import msgspec

from ingestors.exchanges.declared.declaration import DeclaredBooks, DeclaredLiquidations
from ingestors.exchanges.declared.fields import MessageRow
from ingestors.exchanges.declared.forms import FeedForms
from ingestors.exchanges.derivatives import make_derivative, make_liquidation
from ingestors.exchanges.quotes import level_json, quote_of_levels
from ingestors.exchanges.trade_parsing import Scale, make_trade, make_unnumbered
from ingestors.feeds.engine.skipped_ids import SkippedIdDetector
from ingestors.feeds.engine.values import BookChange, FeedEvent, LiveTrade, Messages, Trades
from relay.model.books.levels import PriceLevels
from relay.model.periods import SECOND_NS
from relay.protocol.v1.book_pb2 import Quote

__all__ = ["EventBuilder", "builder_of", "position_of", "quote_of", "trade_of"]


def trade_of(row: MessageRow, scale: Scale, received_ns: int) -> LiveTrade:
    """Return a row's trade."""
    time_ns = row.time_ns or row.sent_ns
    if not time_ns:
        raise ValueError("expected the time of a trade, found none")
    make: Callable[..., LiveTrade] = make_trade if row.trade_id is None else make_unnumbered
    return make(
        scale,
        row.trade_number if row.trade_id is None else row.trade_id,
        time_ns,
        price=row.price,
        amount=row.amount,
        taker_buy=row.is_buy,
        received_ns=received_ns,
        sequence=row.sequence,
        is_block=row.is_block,
    )


def quote_of(row: MessageRow, scale: Scale, received_ns: int) -> Quote:
    """Return a row's quote."""
    bids = row.bids or level_json(row.bid_price, row.bid_amount)
    asks = row.asks or level_json(row.ask_price, row.ask_amount)
    time_ns = row.time_ns or row.sent_ns
    return quote_of_levels(scale, bids, asks, time_ns=time_ns, received_ns=received_ns, sequence=row.sequence)


def position_of(row: MessageRow) -> int:
    """Return the number by which updates and a REST snapshot are joined: the sequence, or the time in microseconds."""
    return (row.time_ns or row.sent_ns) // 1_000 if row.sequence is None else row.sequence


class EventBuilder(ABC):
    """Builds the events of one connection.

    Attributes:
        positions: by ticker, the count or position of the last message, where the next is checked against it. The
            lanes read and update it too.
    """

    def __init__(self, forms: FeedForms) -> None:
        self._feed = forms.feed
        self.positions: dict[str, int] = {}

    @abstractmethod
    def build(self, scale: Scale, rows: list[MessageRow], received_ns: int) -> Sequence[FeedEvent]:
        """Return the events of a message's rows of one market. Raise ValueError if a value is invalid."""

    def on_subscribed(self, ticker: str, received_ns: int) -> None:  # noqa: B027
        """Note that a market's messages begin."""

    def on_interrupted(self, ticker: str) -> None:  # noqa: B027
        """Note that a market's next message may not follow its last."""


class _TradeBuilder(EventBuilder):
    def __init__(self, forms: FeedForms) -> None:
        super().__init__(forms)
        self._skips = SkippedIdDetector(self.positions)

    def build(self, scale: Scale, rows: list[MessageRow], received_ns: int) -> Sequence[FeedEvent]:
        trades = [trade_of(row, scale, received_ns) for row in rows]
        is_snapshot = rows[0].is_snapshot
        if is_snapshot and trades[0].number > trades[-1].number:
            trades.reverse()
        event = Trades(scale.ticker, trades, is_snapshot)
        if rows[0].previous is None:
            return (event,)
        return self._skips.checked(event, [trade.sequence or 0 for trade in trades])

    def on_interrupted(self, ticker: str) -> None:
        self._skips.forget(ticker)


class _QuoteBuilder(EventBuilder):
    def build(self, scale: Scale, rows: list[MessageRow], received_ns: int) -> Sequence[FeedEvent]:
        return (Messages(scale.ticker, [quote_of(row, scale, received_ns) for row in rows]),)


class _BookBuilder(EventBuilder):
    def __init__(self, forms: FeedForms) -> None:
        super().__init__(forms)
        feed = cast("DeclaredBooks", forms.feed)
        self._depth = feed.depth
        self._update_depth = feed.update_depth
        self._checksums = () if feed.checksum is None else (feed.checksum, *feed.checksum_variants)
        self._is_fetched = feed.snapshot is not None
        self._needs_order = forms.is_ordered_by_adapter
        self._subscribed_ns: dict[str, int] = {}

    def build(self, scale: Scale, rows: list[MessageRow], received_ns: int) -> Sequence[FeedEvent]:
        changes = []
        for row in rows:
            if row.price:
                _move_level_to_side(row)
            time_ns = row.time_ns or row.sent_ns or received_ns
            previous = None if row.is_snapshot else row.previous
            depth = (row.depth or self._depth) if row.is_snapshot else self._update_depth
            change = BookChange(
                scale.ticker, row.bids, row.asks, time_ns, received_ns, row.is_snapshot, row.sequence, previous, depth
            )
            # Some exchanges give a snapshot no checksum.
            if self._checksums and (row.checksum or not row.is_snapshot):
                change.verify = self._has_checksum
                change.checksum = row.checksum
            if self._needs_order:
                self._order(change, row)
            changes.append(change)
        return changes

    def on_subscribed(self, ticker: str, received_ns: int) -> None:
        self._subscribed_ns[ticker] = received_ns

    def on_interrupted(self, ticker: str) -> None:
        self.positions.pop(ticker, None)
        self._subscribed_ns.pop(ticker, None)

    def _has_checksum(self, levels: PriceLevels, checksum: int) -> bool:
        return any((checksum_of(levels) - checksum) % 2**32 == 0 for checksum_of in self._checksums)

    def _order(self, change: BookChange, row: MessageRow) -> None:
        """Check the order of updates that name no predecessor, and link them if a REST snapshot has to join them."""
        position = position_of(row)
        last = self.positions.get(change.ticker)
        if last is not None and position < last and not row.is_snapshot:
            raise ValueError("expected updates in the order of their times")
        self.positions[change.ticker] = position
        if not self._is_fetched:
            return
        if last is None:
            last = position - 1
            if row.sequence is None:
                # The book has not changed since the subscription, so any snapshot from then on can be joined.
                quiet_ns = change.received_ns - self._subscribed_ns.get(change.ticker, change.received_ns)
                last -= max(0, quiet_ns) // 1_000
        change.sequence = position
        change.previous = last


def _move_level_to_side(row: MessageRow) -> None:
    level = msgspec.json.encode(((row.price, row.amount),))
    if row.is_buy:
        row.bids = level
    else:
        row.asks = level


class _DerivativeBuilder(EventBuilder):
    def build(self, scale: Scale, rows: list[MessageRow], received_ns: int) -> Sequence[FeedEvent]:
        changes = []
        for row in rows:
            seconds = row.funding_seconds
            if row.funding_ns and row.later_funding_ns:
                seconds = (row.later_funding_ns - row.funding_ns) // SECOND_NS
            values = row.mark_price, row.index_price, row.funding_rate, seconds, row.funding_ns, row.open_interest
            if values.count(None) == len(values):
                continue
            change = make_derivative(
                scale.ticker,
                time_ns=row.time_ns or row.sent_ns,
                received_ns=received_ns,
                mark_price=row.mark_price,
                index_price=row.index_price,
                funding_rate=row.funding_rate,
                funding_interval_seconds=seconds,
                funding_time_ns=row.funding_ns,
                open_interest=row.open_interest,
            )
            changes.append(change)
        return (Messages(scale.ticker, changes),) if changes else ()


class _LiquidationBuilder(EventBuilder):
    def build(self, scale: Scale, rows: list[MessageRow], received_ns: int) -> Sequence[FeedEvent]:
        liquidations = [
            make_liquidation(
                scale.ticker,
                time_ns=row.time_ns or row.sent_ns,
                received_ns=received_ns,
                price=row.price,
                amount=row.amount,
                is_long=not row.is_buy,
                is_sample=cast("DeclaredLiquidations", self._feed).is_sample,
            )
            # A snapshot repeats old liquidations, which have no id by which a stored one could be recognised.
            for row in rows
            if not row.is_snapshot
        ]
        return (Messages(scale.ticker, liquidations),) if liquidations else ()


_BUILDERS: dict[str, type[EventBuilder]] = {
    "tick": _TradeBuilder,
    "quote": _QuoteBuilder,
    "book": _BookBuilder,
    "derivative": _DerivativeBuilder,
    "liquidation": _LiquidationBuilder,
}


def builder_of(forms: FeedForms) -> EventBuilder:
    """Return a new builder for a feed's data kind."""
    return _BUILDERS[forms.feed.kind](forms)
