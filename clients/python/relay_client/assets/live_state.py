"""Keeps the newest states and the running sums of an asset's live feeds, and samples them. No I/O."""

from __future__ import annotations

from collections.abc import Mapping

import numpy as np

from relay.model.kinds.derivative.value import DerivativeTicker
from relay.model.kinds.liquidation.value import Liquidation
from relay.model.kinds.quote.value import QUOTE_NUMBERS, Quote
from relay.model.kinds.registry import BOOK, DERIVATIVE, LIQUIDATION, OPEN_INTEREST, QUOTE, TICK
from relay.model.periods import SECOND_NS
from relay.model.venues import is_inverse_future
from relay.protocol.topics import feed_name, split_feed
from relay.tables.assets.grid import AssetGrid
from relay.tables.assets.markets import Floats, unknown_values
from relay.tables.assets.notices import plan_notices, value_notices
from relay.tables.assets.plan import AssetPlan
from relay.tables.assets.sizes import jump_notice
from relay.tables.assets.states import CONTRACT_VALUES, FUNDING_INTERVALS_SECONDS, SETTLING_NS, book_depths
from relay.tables.assets.sums import LIQUIDATION_SUMS, TRADE_SUMS, liquidation_terms, trade_terms
from relay_client.assets.live_sums import DelayedSum
from relay_client.values.book import Book
from relay_client.values.feed_events import (
    BookUnavailable,
    CaughtUp,
    FeedEvent,
    FeedState,
    Gap,
    Lagging,
    Loss,
    Overrun,
    StateChanged,
)
from relay_client.values.tick import Tick

__all__ = ["LiveAssetState"]

_LIVE_KINDS = {BOOK.name: QUOTE.name, OPEN_INTEREST.name: DERIVATIVE.name}
"""The feeds that give live what these stored kinds give."""
_STATES = {QUOTE.name: QUOTE_NUMBERS, DERIVATIVE.name: CONTRACT_VALUES}
_SUMS = {TICK.name: TRADE_SUMS, LIQUIDATION.name: LIQUIDATION_SUMS}


class LiveAssetState:
    """A state counts while its feed is up and on time, and a sum if that has been so since its interval began.

    Attributes:
        feeds: the names of the feeds to subscribe to: of each listed market, those whose values are stored.
        book_tickers: the markets whose whole books are needed for the depth.
    """

    def __init__(self, plan: AssetPlan, now_ns: int, *, only_quotes: bool = False) -> None:
        self._plan = plan
        self._markets = {market.ticker: market for market in plan.markets}
        wanted = {QUOTE.name} if only_quotes else {*_STATES, *_SUMS}
        feeds = {feed_name(ticker, QUOTE.name) for ticker in plan.converters}
        listed = [market for market in plan.markets if market.counts_at(np.array([now_ns]))[0]]
        for market in listed:
            kinds = wanted & {_LIVE_KINDS.get(kind, kind) for kind in market.series}
            feeds.update(feed_name(market.ticker, kind) for kind in kinds)
        self.feeds = sorted(feeds)
        self.book_tickers = [market.ticker for market in listed if plan.query.depth_bps and BOOK.name in market.series]
        self._books: dict[str, Book] = {}
        self._with_states: set[str] = set()
        """The markets that have had a quote or a derivative ticker."""
        self._states: dict[str, object] = {}
        self._sums = {
            feed: DelayedSum(len(_SUMS[kind]), now_ns) for feed in feeds if (kind := split_feed(feed)[1]) in _SUMS
        }
        self._now_ns = now_ns
        self._up: set[str] = set()
        self._lagging: set[str] = set()
        self._sampled_ns = now_ns
        self._previous: dict[str, dict[str, float]] = {}
        self._funding = {market.ticker: market.last_funding for market in plan.markets}
        self._traded_sizes: dict[str, float] = {}
        self._changed_ns: dict[str, int] = {}
        """By ticker, the time of the first sample that had its newest derivative ticker."""
        self._interests: dict[str, tuple[int, float]] = {}
        """By ticker, the last known open interest with its time."""
        self._jumps: dict[str, str] = {}
        """These notices stay, because the plan's contract sizes are never read again."""
        self._notices: dict[tuple[str, str], str] = {}

    @property
    def notices(self) -> tuple[str, ...]:
        """Those of the last sample. A lasting one keeps its first text, so that Python shows its warning once."""
        return *plan_notices(self._plan), *self._jumps.values(), *self._notices.values()

    def on_time(self, now_ns: int) -> None:
        """Set the time by which the following messages and events have arrived."""
        self._now_ns = now_ns

    def on_item(self, item: object) -> None:
        """Take a message of a feed."""
        if isinstance(item, Quote):
            self._states[feed_name(item.ticker, QUOTE.name)] = item
        elif isinstance(item, DerivativeTicker):
            self._states[feed_name(item.ticker, DERIVATIVE.name)] = item
            self._changed_ns.pop(item.ticker, None)
            self._follow_settlements(item)
        elif isinstance(item, Book):
            self._books[item.ticker] = item
        elif isinstance(item, Liquidation):
            numbers = _floats(item.price, item.amount, item.position_side == "long", item.is_sample)
            terms = liquidation_terms(self._markets[item.ticker], *numbers)
            self._add(feed_name(item.ticker, LIQUIDATION.name), item.time_ns, terms)
        elif isinstance(item, Tick) and item.backfill:
            # The feed had missed this trade, and so may have missed others of its time.
            self._interrupt(item.ticker, min(item.time_ns, self._now_ns))
        elif isinstance(item, Tick):
            numbers = _floats(item.price, item.amount, item.quote_amount)
            self._add(item.ticker, item.time_ns, trade_terms(self._markets[item.ticker], *numbers))

    def on_event(self, event: FeedEvent) -> None:
        """Take an event of the subscription."""
        if isinstance(event, StateChanged):
            self._on_state(feed_name(event.ticker, event.kind), event.state)
        elif isinstance(event, BookUnavailable):
            self._books.pop(event.ticker, None)
        elif isinstance(event, Lagging):
            self._lagging.add(event.ticker)
        elif isinstance(event, CaughtUp):
            self._lagging.discard(event.ticker)
            for kind in _SUMS:
                self._forget(feed_name(event.ticker, kind))
        elif isinstance(event, Gap) and event.state != "FILLED":
            self._forget(feed_name(event.ticker, event.kind))
        elif isinstance(event, Loss):
            self._forget(feed_name(*split_feed(event.topic)))
        elif isinstance(event, Overrun):
            self._states.clear()
            for feed in self._sums:
                self._forget(feed)

    def sample(self, now_ns: int, confirmed_ns: Mapping[str, int], *, is_on_time: bool = True) -> AssetGrid:
        """Return the present values, and begin new sums. Those of an overlong interval are unknown.

        Args:
            confirmed_ns: by feed, when the last heartbeat arrived that said that it works.
        """
        current = {feed for feed in self._up if split_feed(feed)[0] not in self._lagging}
        states = {feed: state for feed, state in self._states.items() if feed in current}
        current -= self._feeds_of_silent_markets(states)
        for feed in self._sums.keys() - current:
            self._interrupt(feed, now_ns)
        sums = {feed: own.take(now_ns, confirmed_ns=confirmed_ns.get(feed, 0)) for feed, own in self._sums.items()}
        if not is_on_time:
            sums = {}
        present = {ticker: _values(ticker, states, sums) for ticker in (*self._plan.converters, *self._markets)}
        for ticker in self._markets:
            self._add_history(ticker, present[ticker], now_ns)
            present[ticker] |= self._depths(ticker)
        readings = {ticker: _pairs(self._previous.get(ticker, {}), values) for ticker, values in present.items()}
        prices = {ticker: (own["bid_price"] + own["ask_price"]) / 2 for ticker, own in readings.items()}
        times = np.array([self._sampled_ns, now_ns])
        self._previous = present
        self._sampled_ns = now_ns
        grid = AssetGrid(self._plan, times, map(readings.__getitem__, self._markets), prices)
        self._find_jumps(grid, now_ns)
        self._notices = {key: self._notices.get(key, text) for key, text in value_notices(grid).items()}
        return grid

    def _feeds_of_silent_markets(self, states: Mapping[str, object]) -> set[str]:
        """Return the feeds of sums whose market has lost all its states.

        An ingestor of 0.6.0 reports a silent connection only for states, so its trades would seem quiet.
        """
        heard = {split_feed(feed)[0] for feed in states}
        self._with_states |= heard
        return {feed_name(ticker, kind) for ticker in self._with_states - heard for kind in _SUMS}

    def _depths(self, ticker: str) -> dict[str, float]:
        query = self._plan.query
        book = self._books.get(ticker)
        if book is None or ticker in self._lagging or not book.is_complete:
            return dict.fromkeys(query.depth_columns, np.nan)
        is_inverse = is_inverse_future(self._markets[ticker].name)
        depths = book_depths(book._levels, book._bounds, query.depth_bps, is_inverse=is_inverse)
        return dict(zip(query.depth_columns, depths, strict=True))

    def _find_jumps(self, grid: AssetGrid, now_ns: int) -> None:
        """Compare with the last known open interest, since a feed may be down while its contract size changes."""
        for ticker, interest in zip(grid.tickers, grid.values["open_interest"][:, -1], strict=True):
            if interest > 0:
                before_ns, before = self._interests.get(ticker, (now_ns, interest))
                self._interests[ticker] = now_ns, interest
                if text := jump_notice(np.array([before_ns, now_ns]), np.array([before, interest])):
                    self._jumps.setdefault(ticker, f"{ticker} {text}")

    def _follow_settlements(self, item: DerivativeTicker) -> None:
        """Learn the funding interval when the time of the next settlement advances."""
        due_ns, _ = self._funding[item.ticker]
        if item.funding_time_ns and float(item.funding_time_ns) != due_ns:
            seconds = np.round((item.funding_time_ns - due_ns) / SECOND_NS)
            is_regular = seconds in FUNDING_INTERVALS_SECONDS and abs(item.time_ns - due_ns) <= SETTLING_NS
            self._funding[item.ticker] = float(item.funding_time_ns), seconds if is_regular else np.nan

    def _add_history(self, ticker: str, values: dict[str, float], now_ns: int) -> None:
        """Add the readings that depend on earlier messages."""
        due_ns, seconds = self._funding[ticker]
        if np.isnan(values["funding_interval_seconds"]) and values["funding_time_ns"] == due_ns:
            values["funding_interval_seconds"] = seconds
        if values["quote_volume"] > 0:
            self._traded_sizes[ticker] = values["stated_quote_volume"] / values["quote_volume"]
        values["traded_size"] = self._traded_sizes.get(ticker, np.nan)
        if feed_name(ticker, DERIVATIVE.name) in self._states:
            values["derivative_age_ns"] = now_ns - self._changed_ns.setdefault(ticker, now_ns)

    def _add(self, feed: str, time_ns: int, terms: list[Floats]) -> None:
        if feed in self._sums:
            self._sums[feed].add(time_ns, terms, self._now_ns)

    def _interrupt(self, feed: str, until_ns: int) -> None:
        if feed in self._sums:
            self._sums[feed].interrupt(until_ns)

    def _on_state(self, feed: str, state: FeedState) -> None:
        if state is FeedState.UP:
            self._up.add(feed)
            self._interrupt(feed, self._now_ns)
        else:
            self._up.discard(feed)
            self._forget(feed)

    def _forget(self, feed: str) -> None:
        self._states.pop(feed, None)
        self._interrupt(feed, self._now_ns)


def _floats(*numbers: object) -> Floats:
    """Return numbers as floats, with NaN for None."""
    return np.array(numbers, np.float64)


def _values(ticker: str, states: Mapping[str, object], sums: Mapping[str, Floats]) -> dict[str, float]:
    values: dict[str, float] = {}
    for kind, names in _STATES.items():
        state = states.get(feed_name(ticker, kind))
        values |= zip(names, _floats(*(getattr(state, name, None) for name in names)), strict=True)
    for kind, summed in _SUMS.items():
        values |= zip(summed, sums.get(feed_name(ticker, kind), unknown_values(len(summed))), strict=True)
    return values


def _pairs(previous: Mapping[str, float], present: Mapping[str, float]) -> dict[str, Floats]:
    return {name: _floats(previous.get(name), value) for name, value in present.items()}
