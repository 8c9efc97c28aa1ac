"""Checks silent channels of quotes and books against the market's other feeds, and against REST (decision 0076)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

import structlog

from ingestors.clock import Clock
from ingestors.engine.feeds.values import Messages, SocketEvent, Stalled
from ingestors.engine.feeds.witness import BOOK_RULES, QUOTE_RULES, Best, ChannelWatch, Sighting
from ingestors.engine.values import Listing
from ingestors.exchanges.definition import BestPrices
from ingestors.exchanges.quotes import best_of
from ingestors.live.feed import Feed
from relay.errors import RelayError
from relay.observability import Counters
from relay.protocol.kinds.registry import BOOK, QUOTE
from relay.protocol.periods import NANOSECONDS
from relay.protocol.topics import feed_name

__all__ = ["Channel", "Witnesses"]

_LOG = structlog.get_logger(__name__)
_UNWITNESSED_NS = 12 * NANOSECONDS
"""Trades count as a witness once no other has answered for so long."""


@dataclass(frozen=True, slots=True)
class Channel:
    """A feed of quotes or of a book, and its subscription.

    Attributes:
        source: names the exchange and segment. Their feeds share requests.
        begins_empty: the exchange answers a subscription with no present state.
        deliver: passes an event to the feed, as its socket would.
        passed_ns: returns the wall time before which all that the exchange has sent on its connection has come.
        note: keeps something among its raw messages, so that parsing those again gives the same rows.
    """

    listing: Listing
    kind: str
    feed: Feed
    source: str
    prices: BestPrices | None
    begins_empty: bool
    deliver: Callable[[SocketEvent], None]
    resubscribe: Callable[[], None]
    passed_ns: Callable[[], int]
    note: Callable[[Mapping[str, object]], None]


@dataclass(slots=True)
class _Watched:
    channel: Channel
    watch: ChannelWatch
    ticker: str
    sibling: str
    looked_ns: int
    heard: int | None = None
    compared_ns: int = 0
    traded_ns: int = 0
    is_unproved: bool = False


class Witnesses:
    """The watches of one process.

    Args:
        feed_of: returns the running feed of a name, or None.
    """

    def __init__(self, feed_of: Callable[[str], Feed | None], clock: Clock, counters: Counters) -> None:
        self._feed_of = feed_of
        self._clock = clock
        self._counters = counters
        self._watched: dict[str, _Watched] = {}
        self._polls: dict[str, asyncio.Task[None]] = {}

    def add(self, channel: Channel) -> None:
        """Watch a channel."""
        ticker = str(channel.listing.ticker)
        is_quote = channel.kind == QUOTE.name
        now_ns = self._clock.monotonic_ns()
        has_amounts = channel.prices is None or channel.prices.has_amounts
        watch = ChannelWatch(QUOTE_RULES if is_quote else BOOK_RULES, now_ns, has_amounts=has_amounts)
        sibling = feed_name(ticker, BOOK.name if is_quote else QUOTE.name)
        self._watched[feed_name(ticker, channel.kind)] = _Watched(channel, watch, ticker, sibling, now_ns)

    def remove(self, name: str) -> None:
        """Stop watching a feed's channel."""
        self._watched.pop(name, None)

    def close(self) -> None:
        """End the requests."""
        for task in self._polls.values():
            task.cancel()

    def look(self) -> None:
        """Look at every channel. Call it once a second."""
        now_ns = self._clock.monotonic_ns()
        offset_ns = self._clock.wall_ns() - now_ns
        watched = list(self._watched.values())
        silent = [one for one in watched if not self._hears(one, now_ns)]
        for one in silent:
            self._compare(one, now_ns)
            if one.watch.is_suspected and one.watch.falls_mute(one.channel.passed_ns() - offset_ns, now_ns):
                self._on_mute(one)
            elif one.channel.prices is not None and one.channel.source not in self._polls and self._is_due(one, now_ns):
                polling = self._poll(one.channel.source, one.channel.prices)
                self._polls[one.channel.source] = asyncio.get_running_loop().create_task(polling)
        for one in watched:
            if one.channel.prices is not None and one.channel.kind == QUOTE.name:
                self._vouch(one, now_ns, offset_ns)
            if one.watch.subscribes_again(now_ns):
                one.channel.resubscribe()

    def _vouch(self, one: _Watched, now_ns: int, offset_ns: int) -> None:
        """Tell a feed of quotes how much of its silence is proved. A book's sequence shows a loss by itself."""
        is_unproved = one.watch.is_unproved(now_ns)
        one.channel.feed.on_witnessed(one.watch.proved_ns + offset_ns, is_recent=not is_unproved)
        if is_unproved != one.is_unproved:
            one.is_unproved = is_unproved
            one.channel.note({"is_unproved": is_unproved})

    def _hears(self, one: _Watched, now_ns: int) -> bool:
        """Return whether a message has come since the last call, or none can be expected."""
        since_ns = one.looked_ns
        one.looked_ns = now_ns
        heard = one.channel.feed.heard(one.heard)
        if heard is not None and heard == one.heard:
            return False
        one.heard = heard
        one.traded_ns = 0
        one.watch.on_heard(since_ns, now_ns)
        return True

    def _compare(self, one: _Watched, now_ns: int) -> None:
        """Take what the market's other feeds in this process have shown since the last call."""
        watch = one.watch
        other = self._watched.get(one.sibling)
        if other is not None and other.watch.proved_ns > one.compared_ns and not other.channel.feed.is_in_doubt:
            one.compared_ns = other.watch.proved_ns
            seen_ns = one.compared_ns - other.channel.feed.age_ms * 1_000_000
            if watch.is_settled(seen_ns) and (shown := other.channel.feed.best) is not None:
                self._on_witness(one, shown, seen_ns, now_ns)
        if now_ns - watch.proved_ns >= _UNWITNESSED_NS and (trades := self._feed_of(one.ticker)) is not None:
            if 0 < one.traded_ns < trades.newest_ns:
                watch.on_trade(now_ns)
            one.traded_ns = trades.newest_ns

    def _on_witness(self, one: _Watched, shown: Best, seen_ns: int, now_ns: int) -> Sighting:
        own = one.channel.feed.best
        if own is None and one.channel.kind == BOOK.name:
            return Sighting.NOTHING
        return one.watch.on_witness(own, shown, seen_ns, now_ns)

    def _on_mute(self, one: _Watched) -> None:
        self._counters.add(f"live.{one.channel.kind}.muted")
        _LOG.warning("channel_fell_mute", ticker=one.ticker, kind=one.channel.kind)
        one.channel.note({"is_mute": True})
        one.channel.feed.on_mute()
        one.channel.deliver(Stalled(one.ticker))

    def _is_due(self, one: _Watched, now_ns: int) -> bool:
        return self._due_ns(one) <= now_ns and not (one.watch.is_suspected or one.channel.feed.is_in_doubt)

    def _due_ns(self, one: _Watched) -> int:
        return one.watch.poll_due_ns(is_waiting=one.channel.feed.is_waiting)

    async def _poll(self, source: str, prices: BestPrices) -> None:
        """Ask for the markets that are due, the longest waiting first, until none is."""
        try:
            while True:
                now_ns = self._clock.monotonic_ns()
                own = [one for one in self._watched.values() if one.channel.source == source]
                due = sorted((one for one in own if self._is_due(one, now_ns)), key=self._due_ns)
                if not due:
                    return
                tickers = {one.ticker for one in due[: prices.markets_max]}
                if prices.markets_max is None:
                    # The others come along for nothing, and are then due together.
                    tickers.update(one.ticker for one in own if one.watch.is_settled(now_ns))
                await self._ask(prices, [one for one in own if one.ticker in tickers], now_ns)
                await self._clock.sleep_ns(prices.pause_ns)
        finally:
            del self._polls[source]

    async def _ask(self, prices: BestPrices, asked: Sequence[_Watched], asked_ns: int) -> None:
        for one in asked:
            one.watch.on_polled(asked_ns)
        listings = {one.ticker: one.channel.listing for one in asked}
        self._counters.add("live.best_prices.polls")
        try:
            quotes = {quote.ticker: quote for quote in await prices.fetch(list(listings.values()))}
        except (RelayError, ValueError, LookupError, TypeError) as error:
            self._counters.add("live.best_prices.polls_failed")
            _LOG.warning("poll_failed", ticker=asked[0].ticker, reason=str(error)[:200])
            return
        now_ns = self._clock.monotonic_ns()
        for one in asked:
            is_running = self._watched.get(feed_name(one.ticker, one.channel.kind)) is one
            if not is_running or (quote := quotes.get(one.ticker)) is None or self._hears(one, now_ns):
                continue
            sighting = self._on_witness(one, best_of(quote), asked_ns, now_ns)
            if sighting is Sighting.PRESENT_STATE and one.channel.begins_empty and not one.channel.feed.is_in_doubt:
                one.channel.note({"quote": quote.SerializeToString()})
                one.channel.deliver(Messages(one.ticker, [quote]))
