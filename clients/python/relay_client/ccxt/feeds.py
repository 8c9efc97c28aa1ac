"""Shared subscriptions that buffer their newest rows. Each caller reads them from its own cursor."""

from __future__ import annotations

import itertools
import threading
import time
from collections import deque
from collections.abc import Iterable
from decimal import Decimal
from typing import Any

from relay.errors import RelayError, RetryableError
from relay.model.kinds.derivative.value import DerivativeTicker
from relay.model.kinds.quote.value import Quote
from relay_client.ccxt.rows import book_row, candle_row, derivative_row, quote_row, trade_row
from relay_client.ccxt.running import RunningCandles
from relay_client.client import Client
from relay_client.live.subscription import Subscription
from relay_client.values.bar import Bar
from relay_client.values.book import Book
from relay_client.values.feed_events import (
    BookUnavailable,
    CaughtUp,
    FeedState,
    Gap,
    Lagging,
    Loss,
    Overrun,
    StateChanged,
)
from relay_client.values.tick import Tick

__all__ = ["KEPT_ROWS", "Feeds", "WatchedTopic"]

KEPT_ROWS = 10_000
_IDLE_S = 600
_CURRENT_STATES = (FeedState.UP, FeedState.HALTED)


class WatchedTopic:
    """One subscribed topic and its buffered rows. The attributes are guarded by ``Feeds.changed``.

    Attributes:
        live_rows: rows received live, each with its cursor number. An incomplete bar has only its start time.
        recovered: trades that came after later ones, and wait for the next trade to be passed to watchers.
        trades: the newest trades by id, including late and fetched ones.
        complete_from_ns: the time from which ``trades`` is complete; None until past trades have been fetched.
    """

    def __init__(self, topic: str, subscription: Subscription[Any]) -> None:
        self.topic = topic
        self.subscription = subscription
        self.used_s = time.monotonic()
        self.live_rows: deque[tuple[int, Any]] = deque(maxlen=KEPT_ROWS if "|tick" in topic or "|ohlc" in topic else 1)
        self.recovered: deque[list[Any]] = deque(maxlen=KEPT_ROWS)
        self.trades: dict[str, list[Any]] = {}
        self.running = RunningCandles()
        self.complete_from_ns: int | None = None
        self.losses = self.lag_ms = 0
        self._opened_s = self.used_s
        self._was_current = False
        self.unavailable_reason = ""
        self.error: RelayError | None = None

    @property
    def is_state_topic(self) -> bool:
        """Whether the topic carries quotes or a contract's state, of which only the latest value matters."""
        return self.topic.endswith(("|quote", "|derivative"))

    def is_current(self, start_timeout_s: float) -> bool:
        """Return whether the feed is up, or False while it is still starting.

        Raises:
            RetryableError: the feed is down or lagging, so its rows may be stale.
        """
        states = set(self.subscription.states.values())
        if (
            self.error is None
            and not self.lag_ms
            and not self.unavailable_reason
            and states
            and states <= set(_CURRENT_STATES)
        ):
            self._was_current = True
            return True
        if self.error is None and not self._was_current and time.monotonic() < self._opened_s + start_timeout_s:
            return False
        reason = (
            self.error
            or self.unavailable_reason
            or (f"{self.lag_ms} ms late" if self.lag_ms else ", ".join(sorted(states)))
        )
        raise RetryableError(f"the feed {self.topic} is not current: {reason}")

    def add_trades(self, rows: Iterable[list[Any]]) -> None:
        """Add trades, and forget the oldest."""
        self.trades.update((row[1], row) for row in rows)
        if len(self.trades) > 2 * KEPT_ROWS:
            newest = self.sorted_trades()[-KEPT_ROWS:]
            self.trades = {row[1]: row for row in newest}
            if self.complete_from_ns is not None:
                self.complete_from_ns = (newest[0][0] + 1) * 1_000_000

    def sorted_trades(self) -> list[list[Any]]:
        """Return the trades, oldest first."""
        return sorted(self.trades.values(), key=_trade_sort_key)

    def is_out_of_order(self, trade: list[Any]) -> bool:
        """Return whether a trade is older than the last one in ``live_rows``."""
        return bool(self.live_rows) and _trade_sort_key(trade) < _trade_sort_key(self.live_rows[-1][1])


def _trade_sort_key(row: list[Any]) -> tuple[int, int, str]:
    return row[0], len(row[1]), row[1]


class Feeds:
    """Opens a feed when it is first asked for, and closes those that nobody has asked for in ten minutes."""

    def __init__(self, client: Client) -> None:
        self.changed = threading.Condition()
        self._client = client
        self._numbers = itertools.count(1)
        self._opening = threading.Lock()
        self._feeds: dict[str, WatchedTopic] = {}

    def get(self, topic: str, *, timeout_s: float) -> WatchedTopic:
        """Return the feed of a topic, or of ``TICKER|book:DEPTH``."""
        with self._opening:
            now_s = time.monotonic()
            for old in [one for one in self._feeds.values() if one.error or now_s - one.used_s > _IDLE_S]:
                self._feeds.pop(old.topic).subscription.close()
            if topic not in self._feeds:
                self._feeds[topic] = self._open(topic, timeout_s)
            self._feeds[topic].used_s = now_s
            return self._feeds[topic]

    def _open(self, topic: str, timeout_s: float) -> WatchedTopic:
        ticker, _, depth = topic.partition("|book:")
        if depth:
            subscription = self._client.books(ticker, depth=int(depth), timeout=timeout_s)
        else:
            subscription = self._client.subscribe(topic, timeout=timeout_s)
        feed = WatchedTopic(topic, subscription)
        threading.Thread(target=self._read, args=(feed,), name="relay-ccxt-feed", daemon=True).start()
        return feed

    def _read(self, feed: WatchedTopic) -> None:
        try:
            for item in feed.subscription.items():
                with self.changed:
                    self._on_item(feed, item)
                    self.changed.notify_all()
            feed.error = RetryableError("it has ended")
        except RelayError as error:
            feed.error = error

    def _on_item(self, feed: WatchedTopic, item: Any) -> None:
        if isinstance(item, Loss | Overrun | Gap | StateChanged) or (
            isinstance(item, Tick) and (item.backfill or item.repaired)
        ):
            feed.running.forget()
        elif isinstance(item, Tick):
            feed.running.add(item.time_ns, Decimal(item.price), Decimal(item.amount))
        if isinstance(item, Tick):
            self._on_trade(feed, item)
        elif isinstance(item, Bar):
            row = candle_row(item)
            feed.live_rows.append((next(self._numbers), row[:1] if item.incomplete else row))
        elif isinstance(item, Lagging | CaughtUp):
            feed.lag_ms = getattr(item, "age_ms", 0)
        elif isinstance(item, Loss | Overrun) or (
            isinstance(item, Gap) and item.state == "UNFILLABLE" and item.from_trade_id
        ):
            feed.complete_from_ns = None
            feed.losses = feed.losses + 1
        elif isinstance(item, Book):
            feed.unavailable_reason = ""
            feed.live_rows.append((next(self._numbers), book_row(item)))
        elif feed.is_state_topic:
            self._on_state_item(feed, item)
        elif isinstance(item, BookUnavailable):
            feed.unavailable_reason = item.reason or "the book is unavailable"
            feed.live_rows.clear()

    def _on_trade(self, feed: WatchedTopic, trade: Tick) -> None:
        row = trade_row(trade)
        feed.add_trades([row])
        if (trade.backfill or trade.repaired) and feed.is_out_of_order(row):
            # ccxt programs assume that the last trade of a result is the newest, so this one cannot come alone.
            feed.recovered.append(row)
            return
        feed.live_rows.extend((next(self._numbers), one) for one in (*feed.recovered, row))
        feed.recovered.clear()

    def _on_state_item(self, feed: WatchedTopic, item: Any) -> None:
        if isinstance(item, Quote):
            feed.live_rows.append((next(self._numbers), quote_row(item)))
        elif isinstance(item, DerivativeTicker):
            feed.live_rows.append((next(self._numbers), derivative_row(item)))
        elif isinstance(item, StateChanged) and item.state not in _CURRENT_STATES:
            # Drop the last value, which would be stale when the feed is up again.
            feed.live_rows.clear()
