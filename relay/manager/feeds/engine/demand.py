"""Derives the wanted feeds from the market topics that gateways subscribe to."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import islice

from relay.model.periods import WANTED_PERIODS_MAX
from relay.protocol.topics import ANY_TICKER, is_prefix_of_bars, parse_feed_subscription, parse_holder_topic

__all__ = ["DemandTracker", "PeriodGrace"]


class DemandTracker:
    """The subscribed topics of each feed. Subscriptions to prefixes and to private topics start no feed.

    Each bar period costs work at every trade, so a ticker's periods are limited. Further ones wait.

    Args:
        periods_max: the most bar periods of one ticker. Those that were requested first are served.
    """

    def __init__(self, *, periods_max: int = WANTED_PERIODS_MAX) -> None:
        self._periods_max = periods_max
        self._topics: dict[str, set[bytes]] = {}
        self._periods: dict[str, dict[int, None]] = {}
        self._bar_prefixes: set[bytes] = set()
        self._holders: dict[str, set[str]] = {}

    @property
    def feeds(self) -> frozenset[str]:
        """The names of the feeds that are wanted now."""
        return frozenset(self._topics)

    @property
    def periods(self) -> dict[str, frozenset[int]]:
        """Periods (seconds) of wanted bars, by ticker; tickers without are left out.

        Subscriptions by prefix appear as ``ANY_TICKER``, whose period has no meaning.
        """
        periods = {ticker: frozenset(islice(asked, self._periods_max)) for ticker, asked in self._periods.items()}
        if self._bar_prefixes:
            periods[ANY_TICKER] = frozenset({1})
        return periods

    @property
    def refused(self) -> dict[str, int]:
        """How many requested periods exceed the limit, by ticker. They are admitted as others end."""
        return {
            t: len(asked) - self._periods_max for t, asked in self._periods.items() if len(asked) > self._periods_max
        }

    def subscriber_marks(self, feed: str) -> set[str]:
        """Return the id tags of the users who subscribe to a feed. Only gateways with keys report them."""
        return self._holders.get(feed, set())

    def changed(self, topic: bytes, *, on: bool) -> bool:
        """Record a subscription or its end. Return whether the wanted feeds or their users have changed."""
        if holder := parse_holder_topic(topic):
            return self._update_holder(*holder, on=on)
        parsed = parse_feed_subscription(topic)
        if parsed is None:
            if not on:
                self._bar_prefixes.discard(topic)
            elif is_prefix_of_bars(topic):
                self._bar_prefixes.add(topic)
            return False
        # Bars are made from ticks, whose feed has the name of its ticker.
        feed = parsed.feed
        period_seconds = parsed.period_seconds
        before = feed in self._topics
        if on:
            self._topics.setdefault(feed, set()).add(topic)
            if period_seconds:
                self._periods.setdefault(feed, {}).setdefault(period_seconds)
        elif before:
            self._topics[feed].discard(topic)
            if not self._topics[feed]:
                del self._topics[feed]
            if period_seconds and feed in self._periods:
                self._periods[feed].pop(period_seconds, None)
                if not self._periods[feed]:
                    del self._periods[feed]
        return before != (feed in self._topics)

    def _update_holder(self, mark: str, feed: str, *, on: bool) -> bool:
        marks = self._holders.setdefault(feed, set())
        if on:
            marks.add(mark)
        else:
            marks.discard(mark)
        if not marks:
            del self._holders[feed]
        return feed in self._topics


class PeriodGrace:
    """Keeps periods wanted for a while after their subscribers have gone.

    A gateway's restart drops all subscriptions, and bars that were not built meanwhile could not be repaired.
    """

    def __init__(self, grace_ns: int, *, periods_max: int = WANTED_PERIODS_MAX) -> None:
        self._grace_ns = grace_ns
        self._periods_max = periods_max
        self._seen_ns: dict[str, dict[int, int]] = {}

    def wanted(self, subscribed: Mapping[str, frozenset[int]], now_ns: int) -> dict[str, frozenset[int]]:
        """Return the subscribed periods and, as far as the bound leaves room, the recently subscribed ones."""
        before = self._seen_ns
        self._seen_ns = {}
        for ticker in before.keys() | subscribed.keys():
            seen = dict.fromkeys(subscribed.get(ticker, ()), now_ns)
            for period_seconds, seen_ns in before.get(ticker, {}).items():
                if abs(now_ns - seen_ns) < self._grace_ns and len(seen) < self._periods_max:
                    seen.setdefault(period_seconds, seen_ns)
            if seen:
                self._seen_ns[ticker] = seen
        return {ticker: frozenset(seen) for ticker, seen in self._seen_ns.items()}
