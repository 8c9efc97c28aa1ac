"""Checks silent channels of quotes and books against the market's other feeds, and against REST (decision 0076)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

import structlog

from ingestors.clock import Clock
from ingestors.engine.pauses import PauseWatch
from ingestors.engine.request_plan import Need
from ingestors.engine.timetable import Timetable
from ingestors.engine.values import Listing
from ingestors.exchanges.definition import BestPrices
from ingestors.exchanges.host_gate import needed_as
from ingestors.exchanges.quotes import best_of
from ingestors.feeds.engine.values import Connected, Messages, SocketEvent, Stalled
from ingestors.feeds.engine.witness import BOOK_RULES, QUOTE_RULES, BestLevels, MuteChannelDetector, WitnessResult
from ingestors.feeds.kinds.feed import Feed
from ingestors.feeds.kinds.witnessed import WitnessedFeed
from relay.errors import RelayError
from relay.model.kinds.registry import BOOK, QUOTE
from relay.model.periods import SECOND_NS
from relay.observability import Counters
from relay.protocol.topics import feed_name, split_feed
from relay.protocol.v1.book_pb2 import Quote

__all__ = ["MuteChannelMonitor", "WatchedChannel"]

_LOG = structlog.get_logger(__name__)
_LATE_NS = 3 * 10**9
_CLOCK_STEP_NS = SECOND_NS // 10
_CHECK_INTERVAL_MAX_NS = 10 * SECOND_NS
_AT_ONCE = 64
_REQUESTS_AT_ONCE = 4
"""Concurrent polls where each market needs its own, so that the budget sets the pace and not the round trip."""
_BULK_CHANNELS_MAX = 400
"""Above this many channels, a bulk poll compares only those due before the next poll, to save CPU."""
_BOOK_DELAY_NS = 60 * 10**9
"""How long book polls yield to quote polls. Book polls only detect faults; quotes need theirs to be complete."""
_BOOK_WAIT_NS = 6 * SECOND_NS
"""How long quotes after an unconfirmed silence wait for a book update to confirm it before they are stored."""
_ONE_CHECK_NS = 3 * SECOND_NS // 2
"""The tolerance between quotes and book, which may show the same change in successive checks."""


@dataclass(frozen=True, slots=True)
class WatchedChannel:
    """A feed of quotes or of a book, and its subscription.

    Attributes:
        source: names the exchange and segment. Their feeds share requests.
        begins_empty: the exchange answers a subscription with no present state.
        deliver: passes an event to the feed, as its socket would.
        passed_ns: returns the wall time up to which all of the connection's messages have arrived.
        clock_lead_ns: returns by how much the wall clock is ahead of the exchange's at most.
        note: stores an annotation among the raw messages, so that parsing them again gives the same rows.
    """

    listing: Listing
    kind: str
    feed: WitnessedFeed
    source: str
    prices: BestPrices | None
    begins_empty: bool
    deliver: Callable[[SocketEvent], None]
    resubscribe: Callable[[], None]
    passed_ns: Callable[[], int]
    clock_lead_ns: Callable[[], int]
    note: Callable[[Mapping[str, object]], None]


@dataclass(slots=True)
class _ChannelWatchState:
    """A channel and its evidence.

    Attributes:
        best, chain: the feed's values at the last check. Quotes that wait for a witness keep their earlier values.
        unchanged_ns: for quotes, the time until which a book update shows that ``best`` was unchanged.
        ended_ns: the last check before a silence ended that still needs a witness; otherwise 0.
    """

    name: str
    channel: WatchedChannel
    watch: MuteChannelDetector
    ticker: str
    sibling: str
    checked_ns: int
    heard: int | None = None
    compared_ns: int = 0
    traded_ns: int = 0
    is_unproved: bool = False
    best: BestLevels | None = None
    chain: int | None = None
    unchanged_ns: int = 0
    ended_ns: int = 0


class MuteChannelMonitor:
    """Checks a process's channels for muteness, each at its deadline or after a message of its market.

    Args:
        feed_of: returns the running feed of a name, or None.
    """

    def __init__(self, feed_of: Callable[[str], Feed | None], clock: Clock, counters: Counters) -> None:
        self._feed_of = feed_of
        self._clock = clock
        self._counters = counters
        self._watched: dict[str, _ChannelWatchState] = {}
        self._polls: dict[str, asyncio.Task[None]] = {}
        self._asked_ns: dict[str, int] = {}
        self._timetable = Timetable()
        self._pauses = PauseWatch()
        self._checked_ns = 0
        self._offset_ns = 0
        self._is_unfinished = False
        """Whether the last round of checks did not finish, which leaves the remaining channels unscheduled."""

    def add(self, channel: WatchedChannel) -> None:
        """Watch a channel."""
        ticker = str(channel.listing.ticker)
        is_quote = channel.kind == QUOTE.name
        now_ns = self._clock.monotonic_ns()
        has_amounts = channel.prices is None or channel.prices.has_amounts
        watch = MuteChannelDetector(QUOTE_RULES if is_quote else BOOK_RULES, now_ns, has_amounts=has_amounts)
        sibling = feed_name(ticker, BOOK.name if is_quote else QUOTE.name)
        name = feed_name(ticker, channel.kind)
        self._watched[name] = _ChannelWatchState(name, channel, watch, ticker, sibling, now_ns)
        self._timetable.put(name)

    def activate(self, name: str) -> None:
        """Schedule a check of the affected channels, because this feed may have had a message."""
        if (one := self._watched.get(name)) is not None:
            one.checked_ns = max(one.checked_ns, self._checked_ns)
            self._timetable.put(name)
            return
        ticker, _ = split_feed(name)
        for kind in (QUOTE, BOOK):
            self._timetable.put(feed_name(ticker, kind.name))

    def remove(self, name: str) -> None:
        """Stop watching a feed's channel."""
        self._watched.pop(name, None)

    def close(self) -> None:
        """Cancel the running polls."""
        for task in self._polls.values():
            task.cancel()

    async def check_due(self) -> None:
        """Check the channels that are due, and yield to the loop between batches. Call this once a second."""
        names = self._pop_due_channels()
        for start in range(0, len(names), _AT_ONCE):
            now_ns = self._clock.monotonic_ns()
            offset_ns = self._clock.wall_ns() - now_ns
            self._allow_for_pause(now_ns)
            for name in names[start : start + _AT_ONCE]:
                if (one := self._watched.get(name)) is not None:
                    self._check_channel(one, now_ns, offset_ns)
                    self._schedule(one, now_ns)
            await asyncio.sleep(0)
        self._is_unfinished = False

    def _pop_due_channels(self) -> list[str]:
        now_ns = self._clock.monotonic_ns()
        offset_ns = self._clock.wall_ns() - now_ns
        self._allow_for_pause(now_ns)
        # Check all channels after a clock step, because feeds store their confirmed time as wall time.
        has_stepped = abs(offset_ns - self._offset_ns) >= _CLOCK_STEP_NS
        is_late = any(now_ns - asked_ns >= _LATE_NS for asked_ns in self._asked_ns.values())
        names = self._timetable.take(now_ns // SECOND_NS)
        if has_stepped or is_late or self._is_unfinished:
            names = list(self._watched)
            self._offset_ns = offset_ns
        self._checked_ns = now_ns
        self._is_unfinished = True
        return names

    def _allow_for_pause(self, now_ns: int) -> None:
        if paused_ns := self._pauses.on_running(now_ns):
            self._asked_ns = dict.fromkeys(self._asked_ns, now_ns)
            for one in self._watched.values():
                one.watch.on_resumed(now_ns - paused_ns, now_ns)

    def _schedule(self, one: _ChannelWatchState, now_ns: int) -> None:
        """Schedule a channel's next check, and one of the market's other channel if there is new evidence for it."""
        other = self._watched.get(one.sibling)
        if other is not None and one.watch.proved_ns > other.compared_ns:
            self._timetable.put(other.name)
        self._timetable.put(one.name, self._next_check_ns(one, now_ns) // SECOND_NS)

    def _next_check_ns(self, one: _ChannelWatchState, now_ns: int) -> int:
        watch = one.watch
        if one.ended_ns or watch.is_suspected_mute or watch.is_mute or not watch.is_settled(now_ns):
            return now_ns
        if one.channel.prices is None:
            return now_ns + _CHECK_INTERVAL_MAX_NS
        poll_ns = self._poll_due_ns(one)
        if poll_ns <= now_ns and one.channel.source in self._polls:
            poll_ns = now_ns + _CHECK_INTERVAL_MAX_NS
        return poll_ns if one.is_unproved else min(poll_ns, watch.unproved_from_ns)

    def _check_channel(self, one: _ChannelWatchState, now_ns: int, offset_ns: int) -> None:
        """Check one channel against its witnesses. ``offset_ns`` is the wall clock minus the monotonic one."""
        channel = one.channel
        if not self._has_new_message(one, now_ns):
            if now_ns - self._asked_ns.get(channel.source, now_ns) >= _LATE_NS:
                one.watch.on_answer_late()
            self._compare_with_other_feeds(one, now_ns)
            if one.watch.is_suspected_mute and one.watch.detect_mute(channel.passed_ns() - offset_ns, now_ns):
                self._on_mute(one)
            elif channel.prices is not None and channel.source not in self._polls and self._is_poll_due(one, now_ns):
                self._polls[channel.source] = asyncio.create_task(self._poll(channel.source, channel.prices))
        if channel.prices is not None and channel.kind == QUOTE.name:
            self._release_held_quotes(one, now_ns)
            self._report_confirmed_silence(one, now_ns, offset_ns)
        if one.watch.is_mute and channel.feed.best is not None:
            one.watch.is_mute = False
            channel.deliver(Connected(one.ticker))
        elif one.watch.take_due_resubscription(now_ns):
            channel.resubscribe()

    def _report_confirmed_silence(self, one: _ChannelWatchState, now_ns: int, offset_ns: int) -> None:
        """Report to a quote feed how much of its silence is confirmed. A book's sequence reveals a loss by itself."""
        is_unproved = one.watch.is_unproved(now_ns)
        witnessed_ns = one.watch.proved_ns + offset_ns
        may_be_proved = is_unproved and not one.watch.is_suspected_mute and self._other_channel_agrees(one)
        lead_ns = one.channel.clock_lead_ns()
        feed = one.channel.feed
        feed.on_witnessed(witnessed_ns, is_recent=not is_unproved, lead_ns=lead_ns, may_be_proved=may_be_proved)
        if is_unproved != one.is_unproved:
            one.is_unproved = is_unproved
            one.channel.note({"is_unproved": is_unproved})

    def _release_held_quotes(self, one: _ChannelWatchState, now_ns: int) -> None:
        """Release the quotes after a silence, once the book has confirmed the silence or the wait has timed out."""
        if not one.ended_ns:
            return
        feed = one.channel.feed
        is_proved = one.unchanged_ns >= one.ended_ns - _ONE_CHECK_NS
        if is_proved or not feed.awaits_witness or now_ns - one.ended_ns >= _BOOK_WAIT_NS:
            feed.settle(is_proved=is_proved)
            one.ended_ns = 0
            one.unchanged_ns = 0
            one.best = feed.best

    def _other_channel_agrees(self, one: _ChannelWatchState) -> bool:
        """Return whether the market's other channel had the same best levels at its last check."""
        other = self._watched.get(one.sibling)
        return other is not None and one.watch.agrees(one.best, other.best)

    def _has_new_message(self, one: _ChannelWatchState, now_ns: int) -> bool:
        """Return whether a message has come since the last call, or none can be expected."""
        since_ns = one.checked_ns
        one.checked_ns = now_ns
        feed = one.channel.feed
        heard = feed.heard(one.heard)
        is_chained = one.chain is not None and one.chain == feed.chain
        one.chain = feed.chain
        if heard is not None and heard == one.heard:
            return False
        if is_chained:
            self._on_next_update(one, since_ns)
        if feed.awaits_witness:
            one.ended_ns = one.ended_ns or since_ns
        else:
            one.best = feed.best
            one.unchanged_ns = 0
        one.heard = heard
        one.traded_ns = 0
        one.watch.reset_silence(since_ns, now_ns)
        return True

    def _on_next_update(self, book: _ChannelWatchState, since_ns: int) -> None:
        """Record that the market's quotes were unchanged until ``since_ns``, if they match the book.

        The evidence is that the book had no update until then.
        """
        quotes = self._watched.get(book.sibling)
        if quotes is not None and quotes.watch.agrees(quotes.best, book.best):
            quotes.unchanged_ns = since_ns - book.channel.feed.lag.age_ms * 1_000_000

    def _compare_with_other_feeds(self, one: _ChannelWatchState, now_ns: int) -> None:
        """Compare a silent channel with what the market's other feeds have received since the last call."""
        watch = one.watch
        if one.best is not None and not one.ended_ns and one.unchanged_ns > watch.proved_ns:
            watch.on_other_channel_levels(one.best, one.best, one.unchanged_ns, now_ns)
            one.unchanged_ns = 0
        other = self._watched.get(one.sibling)
        if other is not None and other.watch.proved_ns > one.compared_ns and not other.channel.feed.is_stale:
            one.compared_ns = other.watch.proved_ns
            seen_ns = one.compared_ns - other.channel.feed.lag.age_ms * 1_000_000
            if watch.is_settled(seen_ns) and _is_comparable(one) and (shown := other.channel.feed.best) is not None:
                watch.on_other_channel_levels(one.channel.feed.best, shown, seen_ns, now_ns)
        if (trades := self._feed_of(one.ticker)) is not None:
            if 0 < one.traded_ns < trades.output.newest_ns:
                watch.on_trade(now_ns, has_sibling=self._other_channel_agrees(one))
            one.traded_ns = trades.output.newest_ns

    def _on_mute(self, one: _ChannelWatchState) -> None:
        self._counters.add(f"live.{one.channel.kind}.muted")
        _LOG.warning("channel_fell_mute", ticker=one.ticker, kind=one.channel.kind)
        one.channel.note({"is_mute": True})
        one.channel.feed.on_mute()
        one.channel.deliver(Stalled(one.ticker))

    def _is_poll_due(self, one: _ChannelWatchState, now_ns: int) -> bool:
        return self._poll_due_ns(one) <= now_ns and one.heard is not None and not one.channel.feed.is_stale

    def _poll_due_ns(self, one: _ChannelWatchState) -> int:
        return one.watch.poll_due_ns(is_waiting=one.channel.feed.is_waiting)

    def _poll_order_ns(self, one: _ChannelWatchState) -> int:
        return self._poll_due_ns(one) + (_BOOK_DELAY_NS if one.channel.kind == BOOK.name else 0)

    async def _poll(self, source: str, prices: BestPrices) -> None:
        """Poll the best prices of all markets that are due, the longest waiting first."""
        try:
            while True:
                now_ns = self._clock.monotonic_ns()
                own = [one for one in self._watched.values() if one.channel.source == source]
                due = sorted((one for one in own if self._is_poll_due(one, now_ns)), key=self._poll_order_ns)
                if not due:
                    return
                self._asked_ns[source] = now_ns
                groups = [
                    [one for one in own if one.ticker in group]
                    for group in _group_tickers_by_request(prices, due, own, now_ns)
                ]
                with needed_as(Need.WITNESS):
                    await asyncio.gather(*(self._fetch_prices(prices, group, now_ns) for group in groups))
                del self._asked_ns[source]
                await self._clock.sleep_ns(prices.pause_ns)
        finally:
            del self._polls[source]
            self._asked_ns.pop(source, None)

    async def _fetch_prices(self, prices: BestPrices, asked: Sequence[_ChannelWatchState], asked_ns: int) -> None:
        for one in asked:
            one.watch.on_polled(asked_ns)
        listings = {one.ticker: one.channel.listing for one in asked}
        self._counters.add("live.best_prices.polls")
        quotes = {}
        try:
            quotes = {quote.ticker: quote for quote in await prices.fetch(list(listings.values()))}
        except (RelayError, ValueError, LookupError, TypeError) as error:
            self._counters.add("live.best_prices.polls_failed")
            _LOG.warning("poll_failed", ticker=asked[0].ticker, reason=str(error)[:200])
        now_ns = self._clock.monotonic_ns()
        for one in asked:
            self._timetable.put(one.name)
            if not self._is_unfinished:
                # Count the channel as silent up to the last round of checks, because any message would have scheduled
                # it for that round.
                one.checked_ns = max(one.checked_ns, self._checked_ns)
            if self._watched.get(one.name) is one and not self._has_new_message(one, now_ns):
                self._on_answer(one, quotes.get(one.ticker), asked_ns, now_ns)

    def _on_answer(self, one: _ChannelWatchState, quote: Quote | None, asked_ns: int, now_ns: int) -> None:
        channel = one.channel
        if quote is None or not _is_comparable(one):
            one.watch.on_unanswered(now_ns)
            return
        other = self._watched.get(one.sibling)
        sibling = None if other is None or other.channel.feed.is_stale else other.channel.feed.best
        sighting = one.watch.on_answer(channel.feed.best, best_of(quote), asked_ns, now_ns, sibling=sibling)
        if sighting is WitnessResult.PRESENT_STATE and channel.begins_empty and not channel.feed.is_stale:
            channel.note({"quote": quote.SerializeToString()})
            channel.deliver(Messages(one.ticker, [quote]))


def _group_tickers_by_request(
    prices: BestPrices, due: Sequence[_ChannelWatchState], own: Sequence[_ChannelWatchState], now_ns: int
) -> list[set[str]]:
    """Return the tickers of each of the next requests."""
    tickers = list(dict.fromkeys(one.ticker for one in due))
    if (size := prices.markets_max) is None:
        # One request returns all markets, so check the others too. They are then due together.
        if len(own) > _BULK_CHANNELS_MAX:
            until_ns = now_ns + prices.pause_ns
            own = [one for one in own if one.watch.poll_due_ns(is_waiting=False) <= until_ns]
        return [{*tickers, *(one.ticker for one in own if one.watch.is_settled(now_ns))}]
    return [set(tickers[start : start + size]) for start in range(0, len(tickers), size)[:_REQUESTS_AT_ONCE]]


def _is_comparable(one: _ChannelWatchState) -> bool:
    """Return whether a witness can be compared: with quotes always, with a book unless crossed or incomplete."""
    return one.channel.kind == QUOTE.name or one.channel.feed.best is not None
